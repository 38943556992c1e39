//! Starts the child process of `quorate lock`, and forwards signals to that process.

use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{self, Command};
use std::task::Poll;

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::signal::unix::{self, SignalKind};

/// Handlers for the signals that would terminate this process. Catching them prevents the child
/// from continuing to run without the lock.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(super) fn catch() -> io::Result<Self> {
        let catch = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        let usual = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
        let all = usual.into_iter().chain([Signal::USR1, Signal::USR2, Signal::ALARM]);
        // Leave ignored signals alone. Otherwise, a signal that `nohup` ignores would reach the
        // child.
        let ignored = ignored();
        let wanted = all.filter(|signal| ignored >> (signal.as_raw() - 1) & 1 == 0);
        wanted.map(catch).collect::<io::Result<_>>().map(Self)
    }

    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let mut all = self.0.iter_mut();
            let came = all.find_map(|(it, caught)| caught.poll_recv(cx).is_ready().then_some(*it));
            came.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns a bit mask of the signals that this process ignores, or 0 if the system does not report
/// it.
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// Returns the exit code that shells report for a process terminated by `signal`.
pub(super) fn code_of(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// A running command.
pub(super) struct Child {
    process: process::Child,
    /// True if the child has its own process group, so that signals also reach its descendants. At
    /// a terminal the child stays in our group, because only that group may read from the terminal.
    has_group: bool,
}

impl Child {
    pub(super) fn start(command: &mut Command) -> io::Result<Self> {
        let has_group = !io::stdin().is_terminal();
        if has_group {
            command.process_group(0);
        }
        Ok(Self { process: command.spawn()?, has_group })
    }

    /// Returns the child's exit code, or `None` while it runs.
    pub(super) fn code(&mut self) -> io::Result<Option<u8>> {
        Ok(self.process.try_wait()?.map(|status| match status.signal() {
            Some(signal) => code_of(signal),
            None => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX),
        }))
    }

    /// Forwards a signal to the child, unless the terminal has already sent it to both processes.
    pub(super) fn forward(&self, signal: Signal) {
        if self.has_group || ![Signal::INT, Signal::QUIT].contains(&signal) {
            self.send(signal);
        }
    }

    pub(super) fn send(&self, signal: Signal) {
        let kill = if self.has_group { kill_process_group } else { kill_process };
        match kill(Pid::from_child(&self.process), signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => {
                quorate_client::progress::say(&format!("can't signal the command: {error}"));
            }
        }
    }

    /// Returns true while any process in the child's process group is still running.
    pub(super) fn has_rest(&self) -> bool {
        self.has_group && test_kill_process_group(Pid::from_child(&self.process)).is_ok()
    }

    /// Kills the processes that remain in the child's process group.
    pub(super) fn kill_rest(&self) {
        if self.has_group {
            self.send(Signal::KILL);
        }
    }
}
