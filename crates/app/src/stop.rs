//! Handles signals. SIGTERM, SIGINT and optionally the end of standard input request a shutdown,
//! and SIGHUP requests a configuration reload.

use std::future::poll_fn;
use std::io::{self, Read as _};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::serve::logging;

/// The exit code after a second signal, the same as shells use for SIGINT.
const INTERRUPTED_CODE: i32 = 130;
/// A repeated signal of the same kind within this time is ignored. For example, `timeout` signals
/// both the process and its group.
const ECHO: Duration = Duration::from_millis(500);

/// A handle that reports whether a shutdown has been requested.
#[derive(Clone, Debug)]
pub(crate) struct ShutdownFlag {
    asked: watch::Receiver<bool>,
}

impl ShutdownFlag {
    /// Waits until the process must stop.
    pub(crate) async fn asked(&mut self) {
        // The sender lives as long as the process.
        drop(self.asked.wait_for(|asked| *asked).await);
    }

    /// Whether the process must stop.
    pub(crate) fn is_asked(&self) -> bool {
        *self.asked.borrow()
    }
}

/// The action for SIGHUP. Without one, SIGHUP ends the process, as usual.
pub(crate) type ReloadFn = Box<dyn Fn() + Send>;

/// The signals for a shutdown and for reading the settings again.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    reload: Option<(Signal, ReloadFn)>,
}

impl Signals {
    async fn next(&mut self) -> &'static str {
        poll_fn(|cx| {
            if let Some((hangup, reload)) = &mut self.reload {
                while hangup.poll_recv(cx).is_ready() {
                    reload();
                }
            }
            if self.terminate.poll_recv(cx).is_ready() {
                return Poll::Ready("SIGTERM");
            }
            self.interrupt.poll_recv(cx).map(|_| "SIGINT")
        })
        .await
    }
}

/// Starts handling signals on a dedicated thread, so that a second signal terminates even a node
/// that is busy recovering its log.
///
/// # Errors
/// The system can't provide a thread or a handler.
pub(crate) fn on_signals(with_eof: bool, reload: Option<ReloadFn>) -> io::Result<ShutdownFlag> {
    let (sender, asked) = watch::channel(false);
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _guard = runtime.enter();
        Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            reload: match reload {
                Some(reload) => Some((signal(SignalKind::hangup())?, reload)),
                None => None,
            },
        }
    };
    if with_eof {
        let sender = sender.clone();
        spawn("stdin", move || {
            wait_for_eof();
            tracing::info!("standard input has ended");
            sender.send_replace(true);
        })?;
    }
    spawn("signals", move || listen(&runtime, signals, &sender))?;
    Ok(ShutdownFlag { asked })
}

/// Runs `clean_up` when a signal arrives. If `clean_up` returns true, the process exits
/// immediately.
///
/// # Errors
/// As [`on_signals`].
pub(crate) fn at_signal(clean_up: impl FnOnce() -> bool + Send + 'static) -> io::Result<()> {
    let (mut stop, runtime) = (on_signals(false, None)?, Builder::new_current_thread().build()?);
    spawn("clean-up", move || {
        runtime.block_on(stop.asked());
        if clean_up() {
            logging::end(INTERRUPTED_CODE);
        }
    })
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // The handle is dropped: the thread lives as long as the process.
    drop(std::thread::Builder::new().name(name.to_owned()).spawn(work)?);
    Ok(())
}

fn listen(runtime: &Runtime, mut signals: Signals, sender: &watch::Sender<bool>) {
    runtime.block_on(async {
        let (first, at) = (signals.next().await, Instant::now());
        tracing::info!("{first}; a second one ends this process at once");
        sender.send_replace(true);
        let mut name = signals.next().await;
        while name == first && at.elapsed() < ECHO {
            name = signals.next().await;
        }
        tracing::warn!("{name} again; ending at once");
        logging::end(INTERRUPTED_CODE);
    });
}

fn wait_for_eof() {
    let mut buffer = [0; 1024];
    while io::stdin().read(&mut buffer).is_ok_and(|bytes| bytes > 0) {}
}
