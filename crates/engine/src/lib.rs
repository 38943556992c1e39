//! The storage engine: an ordered map of bytes that survives a crash.
//!
//! An engine knows nothing of keys, types or time. It stores records, finds them in byte order, and
//! gives frozen views. The Raft log is the write-ahead log: an engine never syncs on the hot path.
//! It stores the applied index in the same atomic batch, and reports up to which index its state is
//! durable.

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

pub use background::{Background, Grouping};
pub use disk::{DiskFactory, DiskOptions};
pub use engine::{Deferral, Engine, EngineError, EngineStats, Found, Reader, Replaced, View};
pub use factory::{EngineFactory, EngineKind, MemoryFactory};
pub use lent::{Lender, Lent};
pub use memory::{MemoryEngine, Reclaim};
pub use patch::Patch;
pub use scratch::{Diversion, Scratch};
pub use work::{Fetch, Fetched, Prefetch, Work, WorkKind};
