//! The archive: the committed log in files beside the backups (`docs/decisions/0065`).
//!
//! ```text
//!   backups      B                 B                  B              B
//!   files     |----|--|-----|--|------|     gap     |---|--|----|------|--|
//!   spans        [====================]               [===================]
//! ```
//!
//! `upload` stores files for a node, and `upkeep` removes them. `state` builds the state at a
//! target, `verify` replays everything, and `spans` says what can be restored. All go by the names
//! of the files, which `listing` reads a page at a time.
//!
//! Each Raft `group` has such an archive in the same location, and a part in each backup. An
//! unsharded cluster has one group, the root. A shard that a split has created since the backup
//! begins with its parent's state: see `forks`.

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

pub use quorate_api::backup::archive::{Gap, Point, Run};

pub use self::clock::log_ahead_ms;
pub use self::entries::{Entries, Found};
pub use self::error::ArchiveError;
pub use self::group::{Group, groups, has_split};
pub use self::listing::runs_after;
pub(crate) use self::reading::contents_of;
use self::reading::read_entries;
pub use self::spans::{Span, end_of_all, goes_on_after, spans, spans_with_shards};
pub use self::state::{Built, BuiltCluster, state_at};
pub use self::target::Target;
pub use self::time::{exact_time, parse_time};
pub(crate) use self::upkeep::restorable_with_shards;
pub use self::upkeep::{prune, restorable};
pub(crate) use self::upload::Uploader;
pub use self::upload::carry_out;
pub use self::verify::{Replayed, verify};
