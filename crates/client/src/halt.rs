//! Defines the error type of imports, exports and other CLI commands. The variant tells the caller
//! whether the operation can be retried or resumed.

use std::fmt;

use quorate_rdb::Quoted;

const REFUSES: &str = "refuses";

/// Whether and how a step can be tried again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// A connection broke, or a server can't serve at the moment: worth another attempt.
    Broken(String),
    /// One value or command can't be taken. `--check` goes on to the next.
    Unfit(String),
    /// The same command goes on from here once the cause is gone.
    Failed(String),
    /// What was copied can't become complete any more.
    Spoiled(String),
    /// Another thread has failed, and reports why.
    Elsewhere,
}

/// The result of a step.
pub type Outcome<T> = Result<T, Halt>;

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(text) | Self::Unfit(text) | Self::Failed(text) | Self::Spoiled(text) => {
                f.write_str(text)
            }
            Self::Elsewhere => f.write_str("another part of the import has failed"),
        }
    }
}

impl Halt {
    /// True if another attempt is worth it.
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    /// The server at `addr` has answered `command` with the error `text`.
    pub(crate) fn refusal(addr: &str, command: &str, text: &str) -> Self {
        Self::Failed(format!("{addr} {REFUSES} {command}: {text}"))
    }

    /// True if a server has answered `command` with an error.
    pub fn is_refusal_of(&self, command: &str) -> bool {
        matches!(self, Self::Failed(text) if text.contains(&format!(" {REFUSES} {command}: ")))
    }

    /// The same, with `place` in front of its text.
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
    format!("key {} of database {db}", Quoted(key))
}
