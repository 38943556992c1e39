//! Backups: one file that holds the state at one index, made while the node goes on.
//!
//! `file` is the format, and `making` streams a backup from a node. The crate `offline` restores
//! it. `exporting` streams an RDB file instead. `entries` is the same format for the archive.

mod entries;
mod exporting;
mod file;
mod making;

pub use entries::{EntryReader, EntryWriter};
pub(crate) use exporting::export;
pub use file::{BackupError, Header, START_BYTES, Unpacker};
pub use making::write_backup;
pub(crate) use making::{Reader, back_up, on_lane};
