//! Implements savepoints, which allow the entry that is being applied to be rolled back. A rollback
//! restores both the engine's records and the store's in-memory state.

use quorate_api::KeyEvents;

use super::Store;
use super::changes::ChangePosition;
use super::digest::Digest;
use super::long_hash::BlockSumCache;
use super::system_records::SystemRecords;

/// The store's in-memory state before an entry.
pub(super) struct Savepoint {
    digest: Digest,
    system: SystemRecords,
    key_events: KeyEvents,
    /// `flushed`, `freed`, `expired` and `puts`.
    counts: [u64; 4],
    changes: ChangePosition,
}

impl Store {
    /// Sets a savepoint and limits the work after it; false if the engine has no savepoints.
    pub(crate) fn set_savepoint(&mut self) -> bool {
        if !self.engine.engine.set_savepoint() {
            return false;
        }
        // A new field must be named here, and saved if commands change it.
        let Self {
            engine,
            digest,
            system,
            key_events,
            flushed,
            freed,
            expired,
            puts,
            changes,
            savepoint,
            state: _,
            gathered_bytes_max: _,
            index_changes: _,
            scratch: _,
            elements: _,
            long_hashes: _,
            told: _,
        } = self;
        *savepoint = Some(Savepoint {
            digest: *digest,
            system: system.clone(),
            key_events: *key_events,
            counts: [*flushed, *freed, *expired, *puts],
            changes: changes.mark(),
        });
        engine.meter.limit_work();
        true
    }

    /// Keeps what was done since the savepoint.
    pub(crate) fn release_savepoint(&mut self) {
        self.savepoint = None;
        self.engine.meter.lift_limit();
        self.engine.engine.release_savepoint();
    }

    /// Goes back to the savepoint.
    ///
    /// # Panics
    /// If no savepoint is set.
    pub(crate) fn roll_back(&mut self) {
        let saved = self.savepoint.take().expect("there is a savepoint");
        self.engine.meter.lift_limit();
        self.engine.engine.roll_back();
        (self.digest, self.system) = (saved.digest, saved.system);
        self.set_key_events(saved.key_events);
        [self.flushed, self.freed, self.expired, self.puts] = saved.counts;
        self.changes.roll_back(saved.changes);
        self.long_hashes = BlockSumCache::default();
    }
}
