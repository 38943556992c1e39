//! Starts and stops `quorate` processes for `tests/cli` and `tests/processes`, and manages their
//! environment, ports, logs and directories. The callers choose the binary and the timeouts.
//!
//! The suites belong to different packages, so each includes this file as a module. The file must
//! use only dependencies of both packages, and never the simulator, which `cargo test` omits.

#![allow(dead_code, reason = "each suite uses only a part of this module")]

use std::fs::{self, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// These ports lie below the ephemeral range, so an outgoing connection cannot take the port of a
/// node that is down.
const PORTS: Range<u16> = 10_000..32_000;

/// Polls until `ask` succeeds, and returns its result.
///
/// # Panics
/// After `limit`, with the last error of `ask`.
#[track_caller]
pub(crate) fn until<T>(
    what: &str,
    limit: Duration,
    mut ask: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        match ask() {
            Ok(answer) => return answer,
            Err(reason) if Instant::now() >= deadline => {
                panic!("{what}: not within {limit:?}: {reason}")
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Returns a command for `program` that ignores the developer's saved connection and inherits no
/// `QUORATE_*` variable, because the binary would read such a variable as a setting.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"QUORATE_") {
            command.env_remove(name);
        }
    }
    command.env("QUORATE_CONNECTION", "off");
    command
}

/// Appends the arguments that start the node `id`.
pub(crate) fn add_serve_args(command: &mut Command, id: &str, addr: &str, data_dir: &Path) {
    command.args(["serve", "--id", id, "--listen", addr, "--data-dir"]).arg(data_dir);
}

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct ExitOutput {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs `command` to completion. Its output is read afterwards, and so must fit into a pipe.
#[track_caller]
pub(crate) fn run(command: &mut Command, limit: Duration) -> ExitOutput {
    let mut child = spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let args: Vec<_> = command.get_args().collect();
    let status = wait(&mut child, &format!("the command {args:?} ends"), limit);
    let output = child.wait_with_output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    ExitOutput { code: status.code(), out: text(&output.stdout), err: text(&output.stderr) }
}

#[track_caller]
fn spawn(command: &mut Command) -> Child {
    match command.spawn() {
        Ok(child) => child,
        Err(error) => panic!("cannot start {command:?}: {error}"),
    }
}

#[track_caller]
fn wait(child: &mut Child, what: &str, limit: Duration) -> ExitStatus {
    until(what, limit, || child.try_wait().unwrap().ok_or_else(|| "it still runs".to_owned()))
}

/// A background process, which is killed when this handle is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`, and appends its standard output and standard error to the file `log`.
    pub(crate) fn start(command: &mut Command, log: PathBuf) -> Self {
        let file = OpenOptions::new().create(true).append(true).open(&log).unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: spawn(command), log }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the log contains `words`, and returns the log. Fails at once if the process
    /// exits without logging them.
    #[track_caller]
    pub(crate) fn wait_for_log(&mut self, words: &str, limit: Duration) -> String {
        until(&format!("process {} logs {words:?}", self.id()), limit, || {
            // Order matters: the process may print `words` and exit between these two calls.
            let ended = self.ended();
            let text = self.log_text();
            if text.contains(words) {
                return Ok(text);
            }
            assert!(ended.is_none(), "ended ({ended:?}) without logging {words:?}: {text}");
            Err(text)
        })
    }

    /// Waits until a node listens, and returns the address that the node has logged.
    #[track_caller]
    pub(crate) fn wait_until_listening(&mut self, limit: Duration) -> String {
        const WORDS: &str = "listening on ";
        let text = self.wait_for_log(WORDS, limit);
        let rest = text.rsplit(WORDS).next().unwrap_or_default();
        rest.split_whitespace().next().unwrap_or_default().to_owned()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    pub(crate) fn close_stdin(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Returns the exit status, or `None` while the process runs.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Waits until the process exits. Unlike `Child::wait`, this leaves standard input open.
    #[track_caller]
    pub(crate) fn wait(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("process {} ends", self.id());
        wait(&mut self.child, &what, limit)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL also ends a stopped process. The process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
        // A process that is killed under libfaketime leaves these files behind, and a later process
        // with the same ID would use them. Most processes have none.
        let pid = self.id();
        for name in [format!("faketime_shm_{pid}"), format!("sem.faketime_sem_{pid}")] {
            drop(fs::remove_file(Path::new("/dev/shm").join(name)));
        }
    }
}

/// Returns the contents of a log, or an empty string if its process was never started.
pub(crate) fn read_log(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}

/// Returns the last lines of a log, preceded by its first panic.
pub(crate) fn tail(log: &Path, lines: usize) -> String {
    let text = read_log(log);
    let all: Vec<_> = text.lines().collect();
    let last = &all[all.len().saturating_sub(lines)..];
    match all.iter().position(|line| line.contains("panicked at")) {
        Some(at) => {
            let panic = &all[at..all.len().min(at + lines)];
            format!("{}\n...\n{}", panic.join("\n"), last.join("\n"))
        }
        None => last.join("\n"),
    }
}

/// A temporary directory for data and logs. Dropping deletes the directory unless the test failed.
#[derive(Debug)]
pub(crate) struct TestDir(TempDir);

impl TestDir {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn with_prefix(prefix: &str) -> Self {
        Self(TempDir::with_prefix(prefix).unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TestDir {
    #[allow(clippy::print_stderr, reason = "libtest shows this line with the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("data and logs are kept in {}", self.path().display());
        }
    }
}

pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Returns a free loopback address that no other test of this run receives.
///
/// The port does not depend on the test's seed, or concurrent runs would choose the same ports.
pub(crate) fn free_addr() -> String {
    static GIVEN: Mutex<Vec<u16>> = Mutex::new(Vec::new());
    let mut given = GIVEN.lock().unwrap();
    loop {
        let random = RandomState::new().hash_one(std::process::id());
        let port = PORTS.start + u16::try_from(random % PORTS.len() as u64).unwrap();
        if !given.contains(&port) && is_free(port) {
            given.push(port);
            return format!("127.0.0.1:{port}");
        }
    }
}

/// Returns the first of eight consecutive free ports, as `quorate demo` needs them. Each call
/// returns different ports.
pub(crate) fn free_ports() -> u16 {
    static OFFSET: AtomicU16 = AtomicU16::new(0);
    let from = PORTS.start + u16::try_from(std::process::id() % 250).unwrap() * 64;
    loop {
        let port = from + OFFSET.fetch_add(8, Ordering::Relaxed);
        if (0..8).all(|at| is_free(port + at)) {
            return port;
        }
    }
}
