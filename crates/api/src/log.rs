//! Represents Raft log entries for display to operators, with long content truncated and secrets
//! removed.

use bytes::Bytes;

/// A range of entries from a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excerpt {
    /// The first index in the log.
    pub first: u64,
    /// The last index in the log.
    pub last: u64,
    /// The highest committed index.
    pub commit: u64,
    /// The entries, newest first.
    pub entries: Vec<Entry>,
}

/// A summary of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The entry's log index.
    pub index: u64,
    /// The entry's Raft term.
    pub term: u64,
    /// The entry type: `command`, `configuration` or `empty`.
    pub kind: &'static str,
    /// The entry's timestamp in Unix milliseconds, if it has one.
    pub at_ms: Option<u64>,
    /// The entry's size in bytes.
    pub bytes: usize,
    /// The first commands in the entry.
    pub commands: Vec<Command>,
    /// The number of commands omitted from `commands`.
    pub more: usize,
    /// A description of the entry, if its commands don't say what it does.
    pub text: Option<String>,
}

/// A command in a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The logical database in which the command runs.
    pub db: u8,
    /// The command's name and arguments. A placeholder text marks omitted content.
    pub args: Vec<Bytes>,
    /// True if any content is omitted from `args`.
    pub is_cut: bool,
}
