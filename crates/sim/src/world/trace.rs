//! Records the trace of a run, with one line per event. Every line is hashed into a digest, but the
//! text is kept only on request.
//!
//! The trace verifies determinism: two runs of a seed must produce the same digest, and the same
//! text if it is recorded. Log messages of the code under test appear in the text but are not
//! hashed, so enabling recording does not change the digest.

use std::fmt::{self, Write as _};

use super::host::HostId;
use super::rng::fold;
use super::time::SimTime;

/// How much of the text is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraceMode {
    /// Only the digest.
    #[default]
    Digest,
    /// The digest and the most important lines, without messages and disk operations.
    Story,
    /// The digest and every line, with the log messages of the real code.
    Text,
}

/// The digest and, if recorded, the text of the events so far.
#[derive(Debug)]
pub(crate) struct Trace {
    recording: TraceMode,
    digest: u64,
    lines: u64,
    line: String,
    text: String,
}

impl Trace {
    pub(crate) fn new(seed: u64, recording: TraceMode) -> Self {
        Self { recording, digest: seed, lines: 0, line: String::new(), text: String::new() }
    }

    /// Adds a line that is left out of a short trace.
    pub(crate) fn detail(&mut self, at: SimTime, host: Option<HostId>, what: fmt::Arguments<'_>) {
        self.fold_in(at, host, what);
        if self.recording == TraceMode::Text {
            self.text.push_str(&self.line);
        }
    }

    /// Adds a line.
    pub(crate) fn event(&mut self, at: SimTime, host: Option<HostId>, what: fmt::Arguments<'_>) {
        self.fold_in(at, host, what);
        if self.recording != TraceMode::Digest {
            self.text.push_str(&self.line);
        }
    }

    fn fold_in(&mut self, at: SimTime, host: Option<HostId>, what: fmt::Arguments<'_>) {
        self.line.clear();
        self.lines += 1;
        let written = match host {
            Some(host) => writeln!(self.line, "{at} {host} {what}"),
            None => writeln!(self.line, "{at} -- {what}"),
        };
        debug_assert!(written.is_ok(), "a String takes all");
        self.digest = fold(self.digest, self.line.as_bytes());
    }

    /// Adds a number to the digest without a trace line, for events that are too frequent to list.
    pub(crate) fn count(&mut self, number: u64) {
        self.digest = fold(self.digest, &number.to_le_bytes());
    }

    /// Adds a log message of the real code, which is not part of the digest.
    pub(crate) fn log(&mut self, at: SimTime, host: Option<HostId>, what: &str) {
        if self.recording != TraceMode::Digest {
            let who = host.map_or_else(|| "--".to_owned(), |host| host.to_string());
            let written = writeln!(self.text, "{at} {who} log {what}");
            debug_assert!(written.is_ok(), "a String takes all");
        }
    }

    pub(crate) fn recording(&self) -> TraceMode {
        self.recording
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}
