//! Provides the storage engines, which implement a crash-safe ordered map of byte strings.
//!
//! An engine is unaware of user keys, data types and time. It stores records, scans them in byte
//! order, and provides immutable point-in-time views. The Raft log is the write-ahead log, so an
//! engine never syncs on the hot path. It stores the applied index atomically with each batch, and
//! reports the index up to which its state is durable.

pub mod background;
mod cursor;
pub mod disk;
pub mod engine;
pub mod factory;
mod gaps;
pub mod lent;
pub mod memory;
pub mod patch;
pub mod point;
mod read_only;
pub mod scratch;
pub mod testing;
mod way;
pub mod work;

pub use background::{BackgroundOps, RangeGrouping};
pub use disk::{DiskFactory, DiskOptions};
pub use engine::{
    DeferReason, Engine, EngineError, EngineStats, FoundValue, OldRecord, Reader, View,
};
pub use factory::{EngineFactory, EngineKind, MemoryFactory};
pub use lent::{BorrowedEngine, EngineOwner};
pub use memory::{MemoryEngine, ReclaimQueue};
pub use patch::Patch;
pub use scratch::{RangeRedirect, ScratchEngine};
pub use work::{BackgroundJob, FetchJob, FetchResult, PrefetchRequest, WorkKind};
