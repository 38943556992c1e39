//! Applies this suite's binary and deadline to the shared launcher, and sends commands to nodes.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use crate::launcher;
pub(crate) use crate::launcher::{ExitOutput, TestDir};

/// A deadline that only ends hanging tests. It is far longer than any step needs, even on a busy
/// machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(180);

/// The binary, without settings that the developer's environment may have.
pub(crate) fn quorate() -> Command {
    let mut command = launcher::command(env!("CARGO_BIN_EXE_quorate"));
    command.stdin(Stdio::null());
    command
}

/// Runs the binary with `args` to completion.
pub(crate) fn run(args: &[&str]) -> ExitOutput {
    run_command(quorate().args(args))
}

/// Runs `command` to completion.
pub(crate) fn run_command(command: &mut Command) -> ExitOutput {
    launcher::run(command, DEADLINE)
}

/// Waits until `condition` returns a value.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    launcher::until(what, DEADLINE, || condition().ok_or_else(|| "no result".to_owned()))
}

/// A background process whose waits end at [`DEADLINE`].
#[derive(Debug)]
pub(crate) struct Process(launcher::Process);

impl Process {
    /// Starts `command`, and writes its output to the file `log`.
    pub(crate) fn start(command: &mut Command, log: PathBuf) -> Self {
        // Empties the log, because a test must not match the output of an earlier process.
        std::fs::write(&log, "").unwrap();
        Self(launcher::Process::start(command, log))
    }

    /// Returns the output so far.
    pub(crate) fn text(&self) -> String {
        self.0.log_text()
    }

    /// Waits until the output contains `words`, and returns the output.
    pub(crate) fn says(&mut self, words: &str) -> String {
        self.0.wait_for_log(words, DEADLINE)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.0.signal(signal);
    }

    pub(crate) fn close_stdin(&mut self) {
        self.0.close_stdin();
    }

    /// Waits until the process exits, and returns its exit code.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        self.0.wait(DEADLINE).code()
    }

    /// Sends SIGTERM, and returns the exit code.
    pub(crate) fn terminate(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait()
    }
}

/// A node, and where it listens.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) addr: String,
}

impl Node {
    /// Starts `n1` on a free port, with its data in `dir`.
    pub(crate) fn start(dir: &Path, args: &[&str]) -> Self {
        Self::start_as("n1", dir, args)
    }

    /// Starts a node on a free port.
    pub(crate) fn start_as(id: &str, dir: &Path, args: &[&str]) -> Self {
        let mut command = quorate();
        launcher::add_serve_args(&mut command, id, "127.0.0.1:0", dir);
        Self::start_command(command.args(args), dir)
    }

    /// Starts `command`, which runs a node, and writes its output to a log file next to `dir`.
    pub(crate) fn start_command(command: &mut Command, dir: &Path) -> Self {
        let mut process = Process::start(command, dir.with_extension("log"));
        let addr = process.0.wait_until_listening(DEADLINE);
        Self { process, addr }
    }

    /// Sends an inline command, retrying until there is a leader, and returns the first line of the
    /// reply.
    pub(crate) fn ask(&self, command: &str) -> String {
        until(command, || {
            let reply = ask(&self.addr, command)?;
            let early = ["-TRYAGAIN", "-CLUSTERDOWN", "-LOADING"];
            (!early.iter().any(|word| reply.starts_with(word))).then_some(reply)
        })
    }
}

/// The first line of the reply to an inline command, or the value of a bulk string.
pub(crate) fn ask(addr: &str, command: &str) -> Option<String> {
    let mut stream = TcpStream::connect(addr).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let line = line.trim_end().to_owned();
    match line.strip_prefix('$').and_then(|length| length.parse::<usize>().ok()) {
        Some(length) => {
            let mut value = vec![0; length];
            reader.read_exact(&mut value).ok()?;
            Some(String::from_utf8_lossy(&value).into_owned())
        }
        None => Some(line),
    }
}
