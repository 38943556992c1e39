//! What a key means: data types, record layout, expiry.
//!
//! Pure: a [`Keyspace`] knows no clock, no chance and no I/O besides its engine. Time and a seed
//! come with each entry ([`Moment`]), so applying is a function of state and entry, the same on
//! every replica; a rolling digest in the system space proves it.
//!
//! Entry file: [`keyspace`]. Every byte is drawn in `docs/FORMAT.md`, section "Records", and in
//! `space`, `record` and `system`.

mod applying;
mod backups;
mod blocking;
mod budget;
mod chance;
mod changes;
mod code;
mod codec;
mod commands;
mod copies;
mod database;
mod digest;
mod dry_run;
mod events;
mod eviction;
mod expect;
mod expiry;
mod frozen;
pub mod functions;
mod generic;
mod hint;
mod housekeep;
mod import;
pub mod keyspace;
mod kv;
mod limits;
mod long_double;
mod long_hash;
mod memory_bound;
mod meter;
mod number;
mod once;
mod patience;
mod rdb_file;
mod read_set;
mod reading;
mod record;
mod repeated;
pub mod reply_codec;
pub mod reply_size;
mod revision;
pub mod scripts;
mod slot;
pub mod snapshot;
mod space;
mod staging;
mod stop;
mod store;
mod system;
mod tables;
#[cfg(test)]
mod testing;
mod types;
mod users;
mod versioned;
mod watch;

pub use blocking::{
    AwaitedKind, BlockedOn, Push, awaited_keys, blocked_on, is_sure_push, may_push, push_of,
};
pub use budget::{Budget, reply_too_large};
pub use changes::{Change, DbKey, KeyChange};
pub use code::StoredCode;
pub use dry_run::{DryRun, Tried};
pub use eviction::{Usage, Victims};
pub use expect::Upcoming;
pub use frozen::{FetchedRecords, Frozen};
pub use generic::sort::stored;
pub use housekeep::Housekept;
pub use keyspace::{Counters, DatabaseFigures, Keyspace, Read};
pub use memory_bound::Sizes;
pub use meter::Spent;
pub use once::{ONCE_BYTES_MAX, ONCE_RECORDS_MAX, ONCE_WINDOW_MS};
pub use patience::Patience;
pub use quorate_api::glob;
pub use rdb_file::{RdbError, RdbFile};
pub use read_set::{
    Access, depends_only_on_its_keys, leaves_keys_known, reads_elements, reads_only_named_keys,
    remakes_value, written_keys,
};
pub use repeated::RepeatedRead;
pub use revision::Moment;
pub use slot::{SLOTS, slot};
pub use staging::plan::{Plan, Planned};
pub use system::CLUSTER_FORMAT;
pub use versioned::{VERSIONED_KEYS, VersionedFigures};
pub use watch::WatchRef;
