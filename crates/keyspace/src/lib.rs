//! Implements Quorate's replicated state machine: the data types and their commands, the record
//! layout, and expiry.
//!
//! The crate is deterministic. A [`Keyspace`] has no clock, no source of randomness and no I/O
//! other than its storage engine. Each log entry supplies a timestamp and a random seed
//! ([`EntryContext`]), so the result of applying an entry depends only on the state and the entry.
//! A rolling digest, stored in a system record, verifies that all replicas compute the same result.
//!
//! Start reading at [`keyspace`]. The section "Records" of `docs/internals/format.md` documents
//! every stored byte.
//!
//! The modules form layers and are declared below from lowest to highest. A module may import only
//! from modules that are declared before it, which `cargo xtask tidy` enforces.

mod layout;

mod store;

mod context;

mod types;

mod versioned;

mod generic;

mod search;

mod system;

mod commands;

pub mod keyspace;

mod plan;

mod rdb_file;

pub mod snapshot;

#[cfg(test)]
mod testing;

pub use commands::read_set::{
    RecordAccess, depends_only_on_its_keys, leaves_keys_known, reads_elements,
    reads_only_named_keys, written_keys,
};
pub use context::awaited::{AwaitedType, BlockCondition};
pub use context::budget::{ReadBudget, reply_too_large};
pub use context::patience::BlockTimeout;
pub use generic::scan::{cursor_of_slot, is_before_cursor, slot_of_cursor};
pub use generic::sort::stored;
pub use keyspace::VersionedStats;
pub use keyspace::code::StoredCode;
pub use keyspace::dry_run::{DryRun, DryRunResult};
pub use keyspace::frozen::{FetchedRecords, FrozenView};
pub use keyspace::search_indexes::IndexDefinition;
pub use keyspace::{Counters, DatabaseStats, Keyspace, ReadOutcome};
pub use layout::clock_offset::ClockOffset;
pub use layout::list_reply::ListFormat;
pub use layout::revision::EntryContext;
pub use layout::slot::{SLOTS, slot};
pub use layout::system_space::CLUSTER_FORMAT;
pub use layout::{reply_codec, reply_size};
pub use plan::blocking::{PushEffect, awaited_keys, blocked_on, is_sure_push, may_supply, push_of};
pub use plan::expect::UpcomingCommand;
pub use plan::memory_bound::KeySizes;
pub use plan::repeated::BlockingRead;
pub use plan::staging::{PlanResult, StagingPlan};
pub use plan::victims::Victims;
pub use plan::victims::coldness::COLDNESS_CLASSES;
pub use quorate_api::glob;
pub use rdb_file::{RdbExportError, RdbFile};
pub use search::{DropCursor, IndexingLimits, search_timeout};
pub use store::changes::{Change, DbKey, FlushEvent, KeyChange};
pub use store::meter::WorkUnits;
pub use store::once::{ONCE_BYTES_MAX, ONCE_RECORDS_MAX, ONCE_WINDOW_MS};
pub use store::usage::AccessTable;
pub use system::housekeep::CleanupResult;
pub use system::staging::{StagedRequest, staged_object};
pub use system::watch::WatchRef;
pub use system::{functions, scripts};
pub use types::sorted_set::FenceGrowth;
pub use versioned::VERSIONED_KEYS;
