//! Manages the log archive, which stores committed Raft log entries next to the backups for
//! point-in-time recovery (`docs/design/backups.md`).
//!
//! ```text
//!   backups      B                 B                  B              B
//!   files     |----|--|-----|--|------|     gap     |---|--|----|------|--|
//!   spans        [====================]               [===================]
//! ```
//!
//! `upload` stores a node's archive files, and `upkeep` removes expired files. `state` rebuilds the
//! state at a restore target, `verify` replays the whole archive, and `spans` computes the
//! restorable time ranges. These modules find files by name, using the paginated reads in
//! `listing`. A group's `watermark` reveals missing files at the end of its archive.
//!
//! Each Raft `group` has its own archive in the same location, and its own section in each backup.
//! An unsharded cluster has only the root group. If a split created a shard after the backup, the
//! shard's replay starts from its parent's state; see `forks`.

mod clock;
mod ends;
mod entries;
mod error;
mod forks;
mod group;
mod listing;
mod name;
mod reading;
mod spans;
mod state;
mod target;
#[cfg(test)]
mod tests;
mod time;
mod upkeep;
mod upload;
mod verify;
mod watermark;

pub use quorate_api::backup::archive::{EntryRange, Gap, RecoveryPoint};

pub use self::clock::log_ahead_ms;
pub use self::entries::{ArchiveItem, Entries};
pub use self::error::ArchiveError;
pub use self::group::{Group, groups, has_split};
pub use self::listing::runs_after;
pub(crate) use self::reading::contents_of;
use self::reading::read_entries;
pub use self::spans::{RestorableSpan, end_of_all, goes_on_after, spans, spans_with_shards};
pub use self::state::{RebuiltCluster, RebuiltState, state_at};
pub use self::target::Target;
pub use self::time::{exact_time, parse_time};
pub(crate) use self::upkeep::restorable_with_shards;
pub use self::upkeep::{prune, restorable};
pub(crate) use self::upload::Uploader;
pub use self::upload::carry_out;
pub use self::verify::{ReplayResult, verify};
