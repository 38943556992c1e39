//! Entries of the log as an operator reads them: shortened, and without secrets.

use bytes::Bytes;

/// Some entries of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excerpt {
    /// The first index in the log.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// The highest committed one.
    pub commit: u64,
    /// The entries, newest first.
    pub entries: Vec<Entry>,
}

/// One entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// `command`, `configuration` or `empty`.
    pub kind: &'static str,
    /// Its time, if it has one, in Unix milliseconds.
    pub at_ms: Option<u64>,
    /// Its size.
    pub bytes: usize,
    /// Its first commands.
    pub commands: Vec<Command>,
    /// How many other commands it has.
    pub more: usize,
    /// A description of the entry, if its commands don't say what it does.
    pub text: Option<String>,
}

/// A command of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Its database.
    pub db: u8,
    /// Its name and arguments. Where something is left out, a text says so.
    pub args: Vec<Bytes>,
    /// True if something is left out.
    pub is_cut: bool,
}
