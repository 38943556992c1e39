//! Represents function libraries (FUNCTION LOAD) as they are passed from the Lua interpreter to the
//! state machine.

use std::time::Duration;

use bytes::Bytes;

use crate::limits::LIBRARIES_BYTES_MAX;
use crate::reply::{ErrorCode, ReplyError};

/// The fixed overhead that each library and each function counts towards [`LIBRARIES_BYTES_MAX`].
pub const OVERHEAD_BYTES: usize = 256;

/// The error for deleting a library that does not exist.
pub const NOT_FOUND: &str = "Library not found";

/// A keyword that is sent to the leader instead of a [`RestorePolicy`] in a sharded cluster. It
/// behaves like [`RestorePolicy::Append`], but also succeeds if all of the libraries already exist
/// with identical code.
pub const REPEAT: &[u8] = b"REPEAT";

/// A function library whose top-level code has been executed to register its functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// The library's name, taken from the first line of its code.
    pub name: Bytes,
    /// The SHA-1 hash of the library's code, in hexadecimal.
    pub sha: [u8; 40],
    /// The library's source code, including the first line.
    pub code: Bytes,
    /// The functions that the library has registered.
    pub functions: Vec<Definition>,
}

/// The metadata with which a library has registered a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The function's name, which is case-insensitive in calls.
    pub name: Bytes,
    /// The description that FUNCTION LIST shows.
    pub description: Option<Bytes>,
    /// The function's flags, separated by commas.
    pub flags: Bytes,
}

impl Definition {
    /// Returns the size that this function counts towards [`LIBRARIES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.name.len() + self.description.as_ref().map_or(0, Bytes::len)
    }
}

impl Library {
    /// Returns the size that this library and its functions count towards [`LIBRARIES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        let functions: usize = self.functions.iter().map(Definition::bytes).sum();
        OVERHEAD_BYTES + self.code.len() + functions
    }
}

/// Specifies how existing libraries are treated when libraries are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    /// Keeps existing libraries, and fails if a name is already in use.
    Append,
    /// Replaces existing libraries that have the same names.
    Replace,
    /// Removes all existing libraries first.
    Flush,
}

impl RestorePolicy {
    /// Returns the policy's keyword in FUNCTION RESTORE and in the log.
    pub fn word(self) -> &'static [u8] {
        match self {
            Self::Append => b"APPEND",
            Self::Replace => b"REPLACE",
            Self::Flush => b"FLUSH",
        }
    }

    /// Parses a policy keyword, ignoring case.
    pub fn from_word(word: &[u8]) -> Option<Self> {
        let all = [Self::Append, Self::Replace, Self::Flush];
        all.into_iter().find(|policy| policy.word().eq_ignore_ascii_case(word))
    }
}

/// A function that is running on a worker thread, as reported by FUNCTION STATS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningFunction {
    /// The function's name.
    pub name: Bytes,
    /// The command that called the function, truncated if it is long.
    pub command: Vec<Bytes>,
    /// How long the function has been running.
    pub duration: Duration,
}

/// The error for an FCALL of a function that no library has.
pub fn not_found() -> ReplyError {
    ReplyError { code: ErrorCode::Err, message: "Function not found".into() }
}

/// Returns the error message for libraries that exceed the total size limit.
pub fn too_large() -> String {
    format!(
        "all libraries together have at most {LIBRARIES_BYTES_MAX} bytes; make this smaller, or \
         remove others with FUNCTION DELETE"
    )
}
