//! Creates backups. A backup is one file that contains the state at one log index, and the node
//! continues to serve requests while writing it. The crate `offline` restores backups.
//!
//! `file` defines the format, and `stream` streams a backup from a node. `export` streams an RDB
//! file instead. `entries` uses the backup format for archived log entries. `parts` combines the
//! backups of the root group and all shards into one file.

mod entries;
mod export;
mod file;
mod parts;
mod stream;

pub use entries::{EntryReader, EntryWriter};
pub(crate) use export::export;
pub use file::{BackupError, BlockReader, Header, START_BYTES};
pub use parts::{
    CENSUS_FORMAT, FrozenGroupView, OwnershipStamp, ShardSummary, TableOfContents, put_census,
    read_census,
};
pub use stream::{ConsumerKind, write_backup};
pub(crate) use stream::{back_up, barrier, on_lane};
