//! Defines the errors for unreadable RDB data, including the affected key and the byte offset.

use std::{fmt, io};

use crate::piece::QuotedName;

/// The reason why RDB data cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// Reading the input failed.
    #[error("{0}")]
    Io(io::Error),
    /// The input ends too early.
    #[error("the data is truncated")]
    Cut,
    /// The checksum does not match the data.
    #[error("the checksum does not match the data")]
    Checksum,
    /// The data does not start with an RDB header.
    #[error("not an RDB file: the data does not begin with REDIS or VALKEY and a version number")]
    NotRdb,
    /// The node that wrote the file could not complete the export, for the given reason.
    #[error("the export has failed: {0}")]
    BrokenOff(String),
    /// The data is malformed.
    #[error("the data is damaged: {0}")]
    Damaged(&'static str),
    /// A value type or an opcode that is not known.
    #[error("type {0} is unknown: the data is damaged, or was written by a newer server")]
    UnknownType(u8),
    /// The data uses a type or feature that Quorate does not support, such as "an array".
    #[error("Quorate can't hold {0}")]
    Unsupported(String),
    /// A payload exceeds the limit of [`crate::DumpReader::within`].
    #[error("the payload decompresses to more than {0} bytes")]
    UnpacksBeyond(usize),
    /// A key, value or command exceeds a size limit.
    #[error("{what} has {bytes} bytes, and the limit is {bytes_max}")]
    TooLong {
        /// A description of the oversized item, such as "the key".
        what: &'static str,
        /// The item's length in bytes.
        bytes: u64,
        /// The limit.
        bytes_max: usize,
    },
}

/// A [`Cause`], with the key and the offset at which it occurred.
#[derive(Debug)]
pub struct Error {
    /// The database and name of the affected key, if any. An overlong name is truncated.
    pub key: Option<(u64, Vec<u8>)>,
    /// The number of bytes that had been read when the error was detected.
    pub offset: u64,
    /// The reason for the error.
    pub cause: Cause,
    pub(crate) is_passable: bool,
}

impl Error {
    /// Creates a fatal error, after which nothing more can be read.
    pub(crate) fn at(offset: u64, cause: Cause) -> Self {
        Self { key: None, offset, cause, is_passable: false }
    }

    /// True if the error affects only one value, so that [`crate::Reader::next_item`] can continue.
    #[must_use]
    pub fn is_passable(&self) -> bool {
        self.is_passable
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((db, name)) = &self.key {
            write!(f, "key {} of database {db}, ", QuotedName(name))?;
        }
        write!(f, "at byte {}: {}", self.offset, self.cause)
    }
}

impl std::error::Error for Error {}
