//! Checks whether external programs are available, and runs them with a timeout while capturing
//! their output.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::patience::{say, until};

/// Whether a program succeeded, and its combined standard output and standard error.
#[derive(Debug)]
pub(crate) struct ToolOutput {
    pub(crate) success: bool,
    pub(crate) text: String,
}

/// Returns false and reports that the test is skipped if `command` cannot run. In CI, fails the
/// test instead.
pub(crate) fn is_there(command: &[&str]) -> bool {
    let is_there = works(command);
    if !is_there {
        lacks(&does_not_work(command));
    }
    is_there
}

/// Reports that the test is skipped, and why. In CI, fails the test instead.
pub(crate) fn lacks(why: &str) {
    assert!(std::env::var("CI").is_err(), "{why}, and CI must not skip");
    skip(why);
}

/// Like [`is_there`], but also skips in CI. Use it for requirements that a container may forbid or
/// a package index may not offer.
pub(crate) fn is_permitted(command: &[&str]) -> bool {
    works(command) || skip(&does_not_work(command))
}

fn works(command: &[&str]) -> bool {
    let mut check = Command::new(command[0]);
    check.args(&command[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    check.status().is_ok_and(|status| status.success())
}

fn does_not_work(command: &[&str]) -> String {
    format!("`{}` does not work on this machine", command.join(" "))
}

fn skip(why: &str) -> bool {
    let test = thread::current().name().unwrap_or("a test").to_owned();
    say(&format!("SKIPPED {test}: {why}"));
    false
}

/// Runs `command` with `input`; it must end within `limit`.
pub(crate) fn run(command: &[&str], input: &str, limit: Duration) -> ToolOutput {
    let mut child = Command::new(command[0])
        .args(&command[1..])
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("QUORATE_CONNECTION", "off")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    drop(stdin);
    let readers = [
        read_all(Box::new(child.stdout.take().unwrap())),
        read_all(Box::new(child.stderr.take().unwrap())),
    ];
    let pid = child.id();
    let guard = ChildGuard(child);
    let mut guard = guard;
    let status = until(&format!("{command:?} (process {pid}) ends"), limit, || {
        guard.0.try_wait().unwrap().ok_or_else(|| "it still runs".to_owned())
    });
    let text = readers.map(|reader| reader.join().unwrap()).concat();
    ToolOutput { success: status.success(), text }
}

/// Runs `command`, which must succeed, and returns its output.
pub(crate) fn output_of(command: &[&str], input: &str, limit: Duration) -> String {
    let said = run(command, input, limit);
    assert!(said.success, "{command:?} failed:\n{}", said.text);
    said.text
}

/// A child process that is killed on drop.
pub(crate) struct ChildGuard(pub(crate) std::process::Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process has usually exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn read_all(mut from: Box<dyn Read + Send>) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
