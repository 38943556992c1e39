//! Performs a node's TLS handshakes. The cryptographic work runs on a worker thread, so that it
//! never blocks the event loop.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_env::tasks::Job;
use quorate_env::{Lane, Stream};
use rustls::Connection;
use tokio::sync::oneshot;

use crate::reasons::failed;
use crate::wire::Transport;

/// A value that several threads use.
pub(crate) type ArcMutex<T> = Arc<Mutex<T>>;

pub(crate) fn shared<T>(it: T) -> ArcMutex<T> {
    Arc::new(Mutex::new(it))
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `job` on the worker thread `lane`, and returns its result.
pub(crate) async fn on_lane<T: Send + 'static>(
    lane: &Mutex<Box<dyn Lane>>,
    job: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (back, outcome) = oneshot::channel();
    locked(lane).submit(Box::new(move || drop(back.send(job()))));
    result(outcome).await
}

async fn result<T>(outcome: oneshot::Receiver<T>) -> T {
    match outcome.await {
        Ok(outcome) => outcome,
        // The worker runs every submitted job, unless one of the jobs panics.
        Err(_) => std::future::pending().await,
    }
}

/// Whether a job is the first step of a handshake or a later step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakePhase {
    First,
    Later,
}

/// A worker thread for handshakes, which take several steps each. Handshakes in progress have
/// priority. If they had to wait behind thousands of new ones, all would time out and none would
/// finish.
#[derive(Clone)]
pub(crate) struct HandshakeWorker(Arc<HandshakeQueue>);

struct HandshakeQueue {
    lane: Mutex<Box<dyn Lane>>,
    first: Mutex<VecDeque<Job>>,
    later: Mutex<VecDeque<Job>>,
}

impl HandshakeWorker {
    pub(crate) fn new(lane: Box<dyn Lane>) -> Self {
        let (first, later) = Default::default();
        Self(Arc::new(HandshakeQueue { lane: Mutex::new(lane), first, later }))
    }

    /// Runs `job` on the worker, and returns its result. If the caller is cancelled first, `job`
    /// never runs.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        turn: HandshakePhase,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (back, outcome) = oneshot::channel();
        let job: Job = Box::new(move || {
            if !back.is_closed() {
                drop(back.send(job()));
            }
        });
        let queue = if turn == HandshakePhase::First { &self.0.first } else { &self.0.later };
        locked(queue).push_back(job);
        // Use a weak reference, so that the worker does not keep itself alive.
        let waiting = Arc::downgrade(&self.0);
        locked(&self.0.lane).submit(Box::new(move || {
            let Some(waiting) = waiting.upgrade() else { return };
            let later = locked(&waiting.later).pop_front();
            let next = later.or_else(|| locked(&waiting.first).pop_front());
            drop(waiting);
            if let Some(job) = next {
                job();
            }
        }));
        result(outcome).await
    }
}

/// The TLS state after a handshake, and its connection.
pub(crate) type TlsSession = (Box<Connection>, Transport);

/// Performs the handshake of `tls`, as a client or as a server.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the other side does not speak TLS, or one side refuses the
/// other. Other kinds if the connection breaks.
pub(crate) async fn shake(
    handshakes: &HandshakeWorker,
    stream: Box<dyn Stream>,
    tls: impl Into<Connection>,
) -> io::Result<TlsSession> {
    let (mut tls, mut wire) = (Box::new(tls.into()), Transport::new(stream));
    // A client sends the first message.
    poll_fn(|cx| wire.poll_send(cx, &mut tls)).await?;
    let mut turn = HandshakePhase::First;
    while tls.is_handshaking() {
        if poll_fn(|cx| wire.poll_receive(cx, &mut tls)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (back, outcome) = handshakes
            .run(turn, move || {
                let outcome = tls.process_new_packets();
                (tls, outcome)
            })
            .await;
        (tls, turn) = (back, HandshakePhase::Later);
        // This also sends the reason for a failed handshake to the other side.
        let sent = poll_fn(|cx| wire.poll_send(cx, &mut tls)).await;
        outcome.map_err(failed)?;
        sent?;
    }
    Ok((tls, wire))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;
    use std::rc::Rc;
    use std::task::Poll;

    use quorate_env::real::{Executor, env};

    use super::*;

    #[test]
    fn handshakes_that_have_begun_are_finished_before_new_ones_begin() {
        Executor::new().unwrap().run(async {
            let env = env();
            let handshakes = HandshakeWorker::new(env.tasks.lane("handshakes"));
            let (open, closed) = std::sync::mpsc::channel::<()>();
            let order = Rc::new(RefCell::new(Vec::new()));
            let start = |name: &'static str, turn: HandshakePhase, job: Job| {
                let (handshakes, order) = (handshakes.clone(), Rc::clone(&order));
                env.tasks.spawn(Box::pin(async move {
                    handshakes.run(turn, job).await;
                    order.borrow_mut().push(name);
                }));
            };
            // Keep the worker busy until all other jobs are queued.
            let (is_busy, mut busy) = oneshot::channel();
            let job = move || {
                is_busy.send(()).unwrap();
                assert!(closed.recv().is_err());
            };
            start("busy", HandshakePhase::First, Box::new(job));
            while busy.try_recv().is_err() {
                env.clock.sleep(std::time::Duration::from_millis(1)).await;
            }
            for name in ["new", "newer"] {
                start(name, HandshakePhase::First, Box::new(|| ()));
            }
            start("begun", HandshakePhase::Later, Box::new(|| ()));
            quorate_env::tasks::yield_now().await;
            {
                // This job's caller is cancelled, so the job must not run.
                let mut abandoned =
                    pin!(handshakes.run(HandshakePhase::Later, || -> () { panic!("it ran") }));
                let polled = poll_fn(|cx| Poll::Ready(abandoned.as_mut().poll(cx).is_pending()));
                assert!(polled.await);
            }
            drop(open);
            while order.borrow().len() < 4 {
                env.clock.sleep(std::time::Duration::from_millis(1)).await;
            }
            assert_eq!(*order.borrow(), ["busy", "begun", "new", "newer"]);
        });
    }
}
