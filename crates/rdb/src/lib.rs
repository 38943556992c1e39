//! Reads and writes the RDB files and DUMP payloads of Redis and Valkey (`docs/design/backups.md`).
//!
//! A value of any size is represented as a sequence of chunks called [`ValuePiece`]s, regardless of
//! how the server encoded it.
//!
//! ```text
//!   file ──► Reader ─┐            ┌─► Rebuild ──► commands
//!                    ├─► pieces ──┼─► Writer ───► file
//!   payload ─► Dump ─┘            └─► dump ─────► payload
//! ```
//!
//! The readers never trust a length in the input. They allocate memory only for bytes that have
//! arrived, or for the decompressed form of those bytes, subject to size limits.

mod crc;
pub mod document;
mod error;
mod format;
pub mod libraries;
mod piece;
mod read;
mod rebuild;
#[cfg(test)]
mod tests;
pub mod words;
mod write;

pub use error::{Cause, Error};
pub use format::Version;
pub use piece::{
    Consumer, Entry, EntryId, Field, Group, KeyMeta, Kind, PendingEntry, PieceSize, QuotedName,
    StreamMeta, ValuePiece,
};
pub use quorate_api::backup::Target;
pub use read::{DumpReader, Item, Reader};
pub use rebuild::CommandBuilder;
pub use write::{FileMerger, GroupPart, UnsupportedValue, ValueSummary, Writer, dump};
