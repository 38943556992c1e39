//! Serializes a frozen view of the state as a snapshot stream, and restores a keyspace from such a
//! stream.
//!
//! ```text
//! "QUORKS01" [applied index u64]
//! [01][key length u32][value length u32][key][value]     every record, in byte order of keys
//! [00][records u64]                                      the end
//! ```
//!
//! Equal states produce identical bytes. The code that transfers the stream is responsible for
//! chunking, checksums and files. This module verifies that a stream is complete and contains the
//! state of a keyspace.

mod counts;
mod export;
mod merge;
mod restore;
mod sieve;
mod stream;

use quorate_engine::EngineError;

pub use counts::{CountsReader, DatabaseCounts, GroupCounts, KeyCounts};
pub use export::{ExportSummary, SnapshotExporter, export};
pub use merge::{OmittedData, SnapshotMerger};
pub use restore::{SnapshotRestorer, work_off};
pub use sieve::{PartSink, StreamPart, StreamSplitter};
pub use stream::{RecordSink, StreamReader, StreamRecord, StreamWriter};

/// The magic bytes at the start of a snapshot stream. The last two characters are the version.
const MAGIC: [u8; 8] = *b"QUORKS01";
const RECORD: u8 = 1;
const END: u8 = 0;

/// Why a stream can't become a keyspace. The part that was already restored must be thrown away.
#[derive(Debug)]
pub enum RestoreError {
    /// The stream was not written by [`export()`], or is incomplete.
    Malformed(&'static str),
    /// The engine failed, or the result is not the state of a keyspace.
    Engine(EngineError),
}

impl std::fmt::Display for RestoreError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Malformed(what) => write!(f, "malformed snapshot: {what}"),
            Self::Engine(error) => write!(f, "restore snapshot: {error}"),
        }
    }
}

impl std::error::Error for RestoreError {}

impl From<EngineError> for RestoreError {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

#[cfg(test)]
mod tests;
