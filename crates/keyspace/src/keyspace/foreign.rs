//! Exposes the steps by which a keyspace gives up keys during a shard split. Keys that belong to
//! the other Raft group after the split are called [foreign keys](crate::system::foreign).

use std::sync::Arc;

use quorate_api::shards::KeySet;
use quorate_engine::EngineError;

use super::Keyspace;
use crate::system::foreign;

impl Keyspace {
    /// Sets the keys that this shard serves, or `None` if the Raft group is not a shard. SORT then
    /// refuses to read keys of other namespaces. The value is not stored, and must be set again
    /// after a restart.
    pub fn set_served_keys(&mut self, keys: Option<KeySet>) {
        self.store.system.databases.change_unstored().served = keys.map(Arc::new);
    }

    /// Prepares [`Keyspace::keep_only`]: housekeeping counts the keys in each of `parts`, which
    /// must not overlap. Writes then keep these counts up to date, until
    /// [`Keyspace::remove_foreign`] or a call with other parts. A call without parts ends the
    /// counting.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn count_keys(&mut self, parts: &[KeySet]) {
        self.entry();
        foreign::count_keys(&mut self.store, parts);
    }

    /// True until housekeeping has finished the count that [`Keyspace::count_keys`] has requested.
    pub fn is_counting(&self) -> bool {
        self.store.system.databases.get().is_counting()
    }

    /// Makes all Redis keys outside of `keys` foreign, and likewise the versioned keys unless
    /// `versioned` is true. Foreign keys are not counted, listed or
    /// evicted, and cause no events. The caller must refuse commands that name them.
    ///
    /// Foreign keys remain stored until [`Keyspace::remove_foreign`], so a later call may select a
    /// different set. Only the alarms, roles and the backup history are removed immediately, unless
    /// `versioned` is true.
    ///
    /// The time is constant if `keys` consists of entire databases and of counted parts.
    /// Otherwise this counts the keys, which reads the indexes of the whole database.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn keep_only(&mut self, keys: &KeySet, versioned: bool) -> Result<(), EngineError> {
        self.entry();
        foreign::keep_only(&mut self.store, keys, versioned)
    }

    /// Lets housekeeping remove the keys that are currently foreign. A later
    /// [`Keyspace::keep_only`] stops the removal.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn remove_foreign(&mut self) -> Result<(), EngineError> {
        self.entry();
        foreign::release(&mut self.store)
    }

    /// True while foreign keys are left. The elements of foreign collections, and entirely foreign
    /// databases, may remain longer as [garbage](Keyspace::has_garbage).
    pub fn has_foreign(&self) -> bool {
        self.store.system.databases.get().foreign.as_ref().is_some_and(|it| !it.is_empty())
    }

    /// True while housekeeping has foreign keys to remove, or keys to count for a split or for the
    /// cache list.
    pub fn has_split_work(&self) -> bool {
        self.store.system.databases.get().has_split_work()
    }
}
