//! What a key means: data types, record layout, expiry.
//!
//! The crate is pure: a [`Keyspace`] has no clock, no randomness and no I/O besides its engine.
//! Time and a seed come with each entry ([`Moment`]), so applying is a function of state and entry,
//! the same on every replica; a rolling digest in the system space proves it.
//!
//! Start reading at [`keyspace`]. `docs/internals/format.md`, section "Records", shows every stored
//! byte.
//!
//! The modules are layers, lowest first. Each imports only from those before it, which `cargo xtask
//! tidy` checks against the order below.

mod layout;

mod store;

mod context;

mod types;

mod versioned;

mod generic;

mod system;

mod commands;

pub mod keyspace;

mod plan;

mod rdb_file;

pub mod snapshot;

#[cfg(test)]
mod testing;

pub use commands::read_set::{
    Access, depends_only_on_its_keys, leaves_keys_known, reads_elements, reads_only_named_keys,
    remakes_value, written_keys,
};
pub use context::awaited::{AwaitedKind, BlockedOn};
pub use context::budget::{Budget, reply_too_large};
pub use context::patience::Patience;
pub use generic::scan::{cursor_of_slot, slot_of_cursor};
pub use generic::sort::stored;
pub use keyspace::VersionedFigures;
pub use keyspace::code::StoredCode;
pub use keyspace::dry_run::{DryRun, Tried};
pub use keyspace::frozen::{FetchedRecords, Frozen};
pub use keyspace::{Counters, DatabaseFigures, Keyspace, Read};
pub use layout::revision::Moment;
pub use layout::slot::{SLOTS, slot};
pub use layout::system_space::CLUSTER_FORMAT;
pub use layout::{reply_codec, reply_size};
pub use plan::blocking::{Push, awaited_keys, blocked_on, is_sure_push, may_supply, push_of};
pub use plan::expect::Upcoming;
pub use plan::memory_bound::Sizes;
pub use plan::repeated::RepeatedRead;
pub use plan::staging::{Plan, Planned};
pub use plan::victims::Victims;
pub use quorate_api::glob;
pub use rdb_file::{RdbError, RdbFile};
pub use store::changes::{Change, DbKey, Flush, KeyChange};
pub use store::meter::Spent;
pub use store::once::{ONCE_BYTES_MAX, ONCE_RECORDS_MAX, ONCE_WINDOW_MS};
pub use store::usage::Usage;
pub use system::housekeep::Housekept;
pub use system::watch::WatchRef;
pub use system::{functions, scripts};
pub use versioned::VERSIONED_KEYS;
