//! Starts the child process of `quorate lock`, and forwards signals to that process.

use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{self, Command};
use std::task::Poll;

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::signal::unix::{self, SignalKind};

/// The signals that would end this process. They are caught, so that the command does not go on
/// without the lock.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(super) fn catch() -> io::Result<Self> {
        let catch = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        let usual = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
        let all = usual.into_iter().chain([Signal::USR1, Signal::USR2, Signal::ALARM]);
        // A signal that `nohup` ignores would reach the command if it were caught here.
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

/// A bit for each signal that this process ignores; none on a system that does not tell.
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// The exit code that shells give to a process that this signal has ended.
pub(super) fn code_of(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// A running command.
pub(super) struct Child {
    process: process::Child,
    /// It has a process group of its own, so that a signal reaches what it has started, too. At a
    /// terminal it stays in ours, because only that group may read from there.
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

    /// Its exit code, if it has ended.
    pub(super) fn code(&mut self) -> io::Result<Option<u8>> {
        Ok(self.process.try_wait()?.map(|status| match status.signal() {
            Some(signal) => code_of(signal),
            None => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX),
        }))
    }

    /// Passes on a signal that this process got, unless the terminal has sent it to both.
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

    /// True while something that it has started still runs.
    pub(super) fn has_rest(&self) -> bool {
        self.has_group && test_kill_process_group(Pid::from_child(&self.process)).is_ok()
    }

    /// Kills what it has started and left behind.
    pub(super) fn kill_rest(&self) {
        if self.has_group {
            self.send(Signal::KILL);
        }
    }
}
