//! Backups: one file that holds the state at one index, made while the node goes on.
//!
//! `file` is the format, and `making` streams a backup from a node. The crate `offline` restores
//! it. `exporting` streams an RDB file instead. `entries` is the same format for the archive.
//! `parts` puts the backups of a root and its shards into one file.

mod entries;
mod export;
mod file;
mod parts;
mod stream;

pub use entries::{EntryReader, EntryWriter};
pub(crate) use export::export;
pub use file::{BackupError, Header, START_BYTES, Unpacker};
pub use parts::{Contents, Frozen, Holding, Part};
pub use stream::{Reader, write_backup};
pub(crate) use stream::{back_up, barrier, on_lane, passed};
