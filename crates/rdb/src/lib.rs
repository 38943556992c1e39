//! The RDB files and DUMP payloads of Redis and Valkey (`docs/decisions/0034`).
//!
//! A value of any size is a sequence of [`Piece`]s, whatever form a server has given it.
//!
//! ```text
//!   file ──► Reader ─┐            ┌─► Rebuild ──► commands
//!                    ├─► pieces ──┼─► Writer ───► file
//!   payload ─► Dump ─┘            └─► dump ─────► payload
//! ```
//!
//! Nothing here believes a length: no more memory is taken than for the bytes that have arrived, or
//! for what they unpack to within the limits.

mod crc;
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
    Consumer, Counters, Entry, Field, Fill, Group, Id, Key, Kind, Pending, Piece, Quoted,
};
pub use quorate_api::backup::Target;
pub use read::{Dump, Item, Reader};
pub use rebuild::Rebuild;
pub use write::{GroupPart, Joiner, NoForm, Outline, Writer, dump};
