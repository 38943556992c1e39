//! Abstracts the process control and socket addresses that differ between Linux and other Unix
//! systems, such as macOS. The portable fallbacks are also compiled into the tests on Linux.

use std::process::Child;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

#[cfg(target_os = "linux")]
pub(crate) use linux::{abstract_socket_addr, resume_when_parent_exits};
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::{abstract_socket_addr, resume_when_parent_exits};

/// True while `child` is stopped by a signal, whoever sent the signal.
pub(crate) fn is_paused(child: &Child) -> bool {
    // Without NOWAIT, only the first call would report the stop.
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let status = waitid(WaitId::Pid(Pid::from_child(child)), options);
    matches!(status, Ok(Some(status)) if status.stopped())
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    use rustix::process::{Signal, set_parent_process_death_signal};

    /// Requests SIGCONT when the parent exits. The POSIX rule for orphaned process groups is not
    /// enough on Linux, where a subreaper in the same session can adopt this process.
    pub(crate) fn resume_when_parent_exits() -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::CONT))?)
    }

    /// The address of a Unix socket in the abstract namespace.
    pub(crate) fn abstract_socket_addr(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use std::io;
    use std::os::unix::net::SocketAddr;

    use rustix::process::{getpgrp, getpid, setpgid};

    /// Ensures that this process has its own process group. The parent's exit orphans that group,
    /// and POSIX then requires SIGHUP and SIGCONT for the group if a member is stopped.
    pub(crate) fn resume_when_parent_exits() -> io::Result<()> {
        if getpgrp() != getpid() {
            setpgid(None, None)?;
        }
        Ok(())
    }

    pub(crate) fn abstract_socket_addr(_: &[u8]) -> io::Result<SocketAddr> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "abstract socket names require Linux"))
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};
    use std::time::{Duration, Instant};
    use std::{env, io, thread};

    use rustix::process::{Signal, getpid, kill_process, setsid};

    use super::*;

    fn until(what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !condition() {
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn a_child_is_paused_from_sigstop_until_sigcont() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        assert!(!is_paused(&child));
        kill_process(Pid::from_child(&child), Signal::STOP).unwrap();
        until("the child is paused", || is_paused(&child));
        assert_eq!(child.try_wait().unwrap(), None);
        assert!(is_paused(&child), "a query must not consume the state");
        kill_process(Pid::from_child(&child), Signal::CONT).unwrap();
        until("the child resumes", || !is_paused(&child));
        assert!(child.wait().unwrap().success());
        assert!(!is_paused(&child));
    }

    /// The test runs itself twice more: as a parent that exits, and as its paused child.
    #[test]
    #[expect(clippy::zombie_processes, reason = "the parent must exit before its child")]
    fn a_paused_orphan_exits_with_the_portable_fallback() {
        const ROLE: &str = "ORPHAN_TEST_ROLE";
        const TEST: &str = "platform::tests::a_paused_orphan_exits_with_the_portable_fallback";
        let run_as = |role: &str| {
            let mut command = Command::new(env::current_exe().unwrap());
            command.args(["--exact", TEST]).env(ROLE, role);
            command
        };
        match env::var(ROLE).as_deref() {
            Ok("child") => {
                portable::resume_when_parent_exits().unwrap();
                kill_process(getpid(), Signal::STOP).unwrap();
                io::read_to_string(io::stdin()).unwrap();
            }
            Ok(_) => {
                // As on macOS, the process that adopts the child must be in another session.
                setsid().unwrap();
                let child = run_as("child").stdin(Stdio::piped()).spawn().unwrap();
                until("the child is paused", || is_paused(&child));
            }
            Err(_) => {
                // The child inherits the output pipes, so they close only when both have exited.
                let parent = thread::spawn(move || run_as("parent").output().unwrap());
                until("the orphan exits", || parent.is_finished());
                let output = parent.join().unwrap();
                assert!(output.status.success(), "{output:?}");
                assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            }
        }
    }

    #[test]
    fn the_portable_fallback_rejects_abstract_socket_names() {
        let error = portable::abstract_socket_addr(b"name").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }
}
