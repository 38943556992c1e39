//! Libraries of functions (FUNCTION LOAD), as they pass from Lua into the state.

use std::time::Duration;

use bytes::Bytes;

use crate::limits::LIBRARIES_BYTES_MAX;
use crate::reply::{ErrorCode, ReplyError};

/// The bytes that each library and each function count towards the limit, besides their texts.
pub const OVERHEAD_BYTES: usize = 256;

/// The error for deleting a library that does not exist.
pub const NOT_FOUND: &str = "Library not found";

/// Takes the place of a [`Policy`] on the way to the leader, in a cluster with shards: as
/// [`Policy::Append`], but it is no error if all libraries are there with the same code.
pub const REPEAT: &[u8] = b"REPEAT";

/// A library whose top level has run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// Its name, from the first line of its code.
    pub name: Bytes,
    /// The SHA-1 of its code, in hexadecimal digits.
    pub sha: [u8; 40],
    /// Its code, with the first line.
    pub code: Bytes,
    /// What it has registered.
    pub functions: Vec<Definition>,
}

/// What a library says of one function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Its name, which callers may write in any case.
    pub name: Bytes,
    /// For FUNCTION LIST.
    pub description: Option<Bytes>,
    /// The names of its flags, with commas between them.
    pub flags: Bytes,
}

impl Definition {
    /// What it counts towards [`LIBRARIES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.name.len() + self.description.as_ref().map_or(0, Bytes::len)
    }
}

impl Library {
    /// What it counts towards [`LIBRARIES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        let functions: usize = self.functions.iter().map(Definition::bytes).sum();
        OVERHEAD_BYTES + self.code.len() + functions
    }
}

/// What becomes of the libraries that are there when others are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// They stay, and one of the same name is an error.
    Append,
    /// Those of the same names are removed.
    Replace,
    /// All are removed.
    Flush,
}

impl Policy {
    /// Its word in FUNCTION RESTORE, and in the log.
    pub fn word(self) -> &'static [u8] {
        match self {
            Self::Append => b"APPEND",
            Self::Replace => b"REPLACE",
            Self::Flush => b"FLUSH",
        }
    }

    /// Parses a policy's word, in any case.
    pub fn from_word(word: &[u8]) -> Option<Self> {
        let all = [Self::Append, Self::Replace, Self::Flush];
        all.into_iter().find(|policy| policy.word().eq_ignore_ascii_case(word))
    }
}

/// A function that runs beside the loop, for FUNCTION STATS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// Its name.
    pub name: Bytes,
    /// The command that has called it; a long one is cut.
    pub command: Vec<Bytes>,
    /// How long it has run.
    pub duration: Duration,
}

/// The error for an FCALL of a function that no library has.
pub fn not_found() -> ReplyError {
    ReplyError { code: ErrorCode::Err, message: "Function not found".into() }
}

/// Why libraries are refused for their size.
pub fn too_large() -> String {
    format!(
        "all libraries together have at most {LIBRARIES_BYTES_MAX} bytes; make this smaller, or \
         remove others with FUNCTION DELETE"
    )
}
