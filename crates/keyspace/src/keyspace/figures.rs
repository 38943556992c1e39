//! Reports keyspace statistics, which the node uses for INFO, for metrics and to schedule
//! housekeeping.

use quorate_engine::{DeferReason, EngineError};

use super::Keyspace;
use crate::system::housekeep;

/// Statistics since the process started. They are not part of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Keys that reads found.
    pub hits: u64,
    /// Keys that reads did not find.
    pub misses: u64,
    /// Keys that were removed because they had expired.
    pub expired: u64,
    /// Keys that were evicted.
    pub evicted: u64,
    /// Keys of flushed databases, and deleted collections, that housekeeping has cleared.
    pub freed: u64,
}

/// The key counts of a logical database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseStats {
    /// The database number.
    pub db: u8,
    /// Keys, expired ones included until they are removed (as Redis counts).
    pub keys: u64,
    /// Keys with an expiry.
    pub expiring: u64,
}

impl Keyspace {
    /// Returns the statistics since the process started.
    pub fn counters(&self) -> Counters {
        let (hits, misses) = (self.hits.get(), self.misses.get());
        Counters {
            hits,
            misses,
            evicted: self.store.system.eviction.evicted,
            expired: self.store.expired,
            freed: self.store.freed,
        }
    }

    /// Continues the counters of `other`, when one of the two keyspaces stands in for the other.
    pub fn take_counts(&mut self, other: &Self) {
        self.hits.set(other.hits.get());
        self.misses.set(other.misses.get());
        self.draws.set(other.draws.get());
        self.store.expired = self.store.expired.max(other.store.expired);
        self.store.freed = self.store.freed.max(other.store.freed);
        self.store.system.eviction.evicted =
            self.store.system.eviction.evicted.max(other.store.system.eviction.evicted);
    }

    /// The logical databases that have keys.
    pub fn databases(&self) -> Vec<DatabaseStats> {
        let rows = self.store.system.databases.get().rows();
        rows.filter(|(_, row)| row.keys > 0)
            .map(|(db, row)| DatabaseStats { db, keys: row.keys, expiring: row.expiring })
            .collect()
    }

    /// The earliest time at which [`Keyspace::housekeep`] can remove an expired key.
    ///
    /// # Errors
    /// The engine failed.
    pub fn next_expiry_ms(&self) -> Result<Option<u64>, EngineError> {
        housekeep::next_expiry_ms(&self.store)
    }

    /// True while records of flushed databases or deleted collections wait for clearing.
    pub fn has_garbage(&self) -> bool {
        self.store.system.garbage
    }

    /// Returns the number of keys that were flushed since the process started and have not been
    /// cleared yet.
    pub fn flushed_keys(&self) -> u64 {
        self.store.flushed
    }

    /// Returns a counter that increases by at least one for each key and each element record that
    /// is added.
    pub fn records_put(&self) -> u64 {
        self.store.puts
    }

    /// True when housekeeping in an entry with the timestamp `now_ms` would have work.
    ///
    /// # Errors
    /// The engine failed.
    pub fn housekeeping_due(&self, now_ms: u64) -> Result<bool, EngineError> {
        housekeep::due(&self.store, now_ms)
    }

    /// Like `housekeeping_due`, for a thread that must not wait for the disk.
    ///
    /// # Errors
    /// The engine failed, or only a [dry run](Keyspace::dry_run) on another thread can determine
    /// the result.
    pub fn try_housekeeping_due(&self, now_ms: u64) -> Result<bool, EngineError> {
        // The check searches indexes, whose ranges no cache keeps, so it may have to read the disk.
        if self.may_be_cold() {
            return Err(DeferReason::NotInMemory.into());
        }
        self.housekeeping_due(now_ms)
    }
}
