//! Runs the `credential_process` of an AWS profile, and parses the credentials that it prints.
//!
//! Errors contain neither the command line nor the output, because both can contain secrets. The
//! program inherits Quorate's standard error.

use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};

use super::cache::IssuedCredentials;
use crate::s3::profile::{self, DEFAULT, Sections};

const PATIENCE: Duration = Duration::from_secs(60);
const LOOKED_AT_EVERY: Duration = Duration::from_millis(10);

/// Runs `command`, and parses its credentials. An error message is a predicate whose subject is the
/// program, such as "prints nothing".
pub(super) fn fetch(command: &str) -> Result<IssuedCredentials, String> {
    let output = run(command, PATIENCE)?.remove(DEFAULT).unwrap_or_default();
    if output.get("Version").is_some_and(|version| version != "1") {
        return Err("prints an unsupported Version; only Version 1 is supported".to_owned());
    }
    IssuedCredentials::of(&output)?
        .ok_or_else(|| "prints no AccessKeyId and SecretAccessKey".to_owned())
}

/// A guard that kills and reaps the child process when it is dropped.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process has usually exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

pub(super) fn run(command: &str, patience: Duration) -> Result<Sections, String> {
    let words = words(command).ok_or("has a quote that is not closed")?;
    let (program, arguments) = words.split_first().ok_or("is empty")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
    let unstarted = |error| format!("can't be started: {error}; specify the program's full path");
    let mut running = ChildGuard(command.spawn().map_err(unstarted)?);
    let (output, (sender, read)) = (running.0.stdout.take(), mpsc::channel());
    let reader = std::thread::Builder::new().name("backup-keys".to_owned());
    reader
        .spawn(move || drop(output.map(|it| sender.send(profile::read(it)))))
        .map_err(unstarted)?;
    let began = Instant::now();
    while began.elapsed() < patience {
        match running
            .0
            .try_wait()
            .map_err(|error| format!("has an unknown exit status: {error}"))?
        {
            Some(status) if !status.success() => return Err(format!("has failed ({status})")),
            Some(_) => match read.try_recv() {
                Ok(read) => return read.map_err(|why| format!("prints no credentials: {why}")),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return Err("prints nothing".to_owned()),
            },
            None => {}
        }
        std::thread::sleep(LOOKED_AT_EVERY);
    }
    Err(format!("timed out after {} s", patience.as_secs()))
}

/// Splits as a shell does, and expands nothing. `None` if a quote is not closed.
pub(super) fn words(command: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut characters = command.chars().peekable();
    while let Some(character) = characters.next() {
        let literal = match (quote, character) {
            (None, ' ' | '\t') => {
                words.extend(word.take());
                continue;
            }
            (None, '"' | '\'') => {
                quote = Some(character);
                None
            }
            (Some(open), _) if open == character => {
                quote = None;
                None
            }
            (None, '\\') => characters.next(),
            (Some('"'), '\\') => characters.next_if(|it| matches!(it, '"' | '\\')).or(Some('\\')),
            _ => Some(character),
        };
        word.get_or_insert_default().extend(literal);
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
