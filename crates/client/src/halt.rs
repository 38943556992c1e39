//! Defines the error type of imports, exports and other CLI commands. The variant tells the caller
//! whether the operation can be retried or resumed.

use std::fmt;

use quorate_rdb::QuotedName;

const REFUSES: &str = "refuses";

/// An error, classified by whether and how the step can be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepError {
    /// A connection broke, or a server is temporarily unavailable. A retry may succeed.
    Broken(String),
    /// One value or command is unsupported. An import with `--check` continues with the next one.
    Unfit(String),
    /// The step failed. Running the same command again resumes from here once the cause is fixed.
    Failed(String),
    /// The partial copy can never be completed.
    Spoiled(String),
    /// Another thread has failed, and reports why.
    Elsewhere,
}

/// The result of a step.
pub type Outcome<T> = Result<T, StepError>;

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(text) | Self::Unfit(text) | Self::Failed(text) | Self::Spoiled(text) => {
                f.write_str(text)
            }
            Self::Elsewhere => f.write_str("another part of the import has failed"),
        }
    }
}

impl StepError {
    /// Returns true if a retry may succeed.
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    /// Creates the error for a server at `addr` that replied to `command` with the error `text`.
    pub(crate) fn refusal(addr: &str, command: &str, text: &str) -> Self {
        Self::Failed(format!("{addr} {REFUSES} {command}: {text}"))
    }

    /// Returns true if this error is a server's error reply to `command`.
    pub fn is_refusal_of(&self, command: &str) -> bool {
        matches!(self, Self::Failed(text) if text.contains(&format!(" {REFUSES} {command}: ")))
    }

    /// Prefixes the error's text with `place`.
    pub fn within(mut self, place: impl fmt::Display) -> Self {
        if let Self::Broken(text) | Self::Unfit(text) | Self::Failed(text) | Self::Spoiled(text) =
            &mut self
        {
            *text = format!("{place}: {text}");
        }
        self
    }
}

/// Names a key in a message.
pub fn key_name(db: u64, key: &[u8]) -> String {
    format!("key {} of database {db}", QuotedName(key))
}
