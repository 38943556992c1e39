//! Defines the errors for unreadable RDB data, including the affected key and the byte offset.

use std::{fmt, io};

use crate::piece::Quoted;

/// What is wrong.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The input has failed.
    #[error("{0}")]
    Io(io::Error),
    /// The input ends too early.
    #[error("the data is truncated")]
    Cut,
    /// The checksum is not that of the data.
    #[error("the checksum does not match the data")]
    Checksum,
    /// The header is not that of an RDB file.
    #[error("not an RDB file: the data does not begin with REDIS or VALKEY and a version number")]
    NotRdb,
    /// The node that has written the file could not complete it, for this reason.
    #[error("the export has failed: {0}")]
    BrokenOff(String),
    /// No server writes this.
    #[error("the data is damaged: {0}")]
    Damaged(&'static str),
    /// A value type or an opcode that is not known.
    #[error("type {0} is unknown: the data is damaged, or was written by a newer server")]
    UnknownType(u8),
    /// Something that Quorate does not have, such as "an array".
    #[error("Quorate can't hold {0}")]
    Unsupported(String),
    /// A payload exceeds the limit of [`crate::Dump::within`].
    #[error("the payload decompresses to more than {0} bytes")]
    UnpacksBeyond(usize),
    /// Something exceeds a limit.
    #[error("{what} has {bytes} bytes, and the limit is {bytes_max}")]
    TooLong {
        /// Such as "the key".
        what: &'static str,
        /// Its length.
        bytes: u64,
        /// The limit.
        bytes_max: usize,
    },
}

/// A [`Cause`] and its place.
#[derive(Debug)]
pub struct Error {
    /// The database and the name of the key, if it is about one. Of a name that is too long, only
    /// the beginning.
    pub key: Option<(u64, Vec<u8>)>,
    /// How many bytes were read when it was noticed.
    pub offset: u64,
    /// What is wrong.
    pub cause: Cause,
    pub(crate) is_passable: bool,
}

impl Error {
    /// One after which nothing more can be read.
    pub(crate) fn at(offset: u64, cause: Cause) -> Self {
        Self { key: None, offset, cause, is_passable: false }
    }

    /// True if only one value is lost: [`crate::Reader::next_item`] goes on after it.
    #[must_use]
    pub fn is_passable(&self) -> bool {
        self.is_passable
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((db, name)) = &self.key {
            write!(f, "key {} of database {db}, ", Quoted(name))?;
        }
        write!(f, "at byte {}: {}", self.offset, self.cause)
    }
}

impl std::error::Error for Error {}
