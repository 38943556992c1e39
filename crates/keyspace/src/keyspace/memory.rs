//! Computes how much memory the data uses and how much remains below the node's memory limit.

use super::Keyspace;

/// A command's result may always use the memory limit divided by this.
const SPARE_SHARE: u64 = 8;
/// Memory that the disk engine needs but does not report: for flushes and compactions, and for
/// caches that have not filled yet.
const UNCOUNTED_BYTES_ON_DISK: u64 = 128 * 1024 * 1024;

/// The minimum size of the system records, which no flush frees.
const SYSTEM_BYTES_MIN: u64 = 256;

impl Keyspace {
    /// Estimates how many of `bytes` belong to flushed databases. Includes foreign keys if they are
    /// being removed or `with_foreign` is set. Assumes that all keys have the average size.
    fn part_of_flushed(&self, bytes: u64, with_foreign: bool) -> u64 {
        let databases = self.store.system.databases.get();
        let foreign = databases.foreign.as_ref().map_or(0, |foreign| foreign.keys());
        let goes = if with_foreign || databases.is_removing() { foreign } else { 0 };
        let flushed = self.flushed_keys() + goes;
        if flushed == 0 {
            return 0;
        }
        let own = databases.rows().map(|(_, row)| row.keys).sum::<u64>();
        let all = self.flushed_keys() + foreign + own;
        let bytes = bytes.saturating_sub(SYSTEM_BYTES_MIN);
        let part = u128::from(bytes) * u128::from(flushed) / u128::from(all);
        u64::try_from(part).unwrap_or(bytes)
    }

    /// Returns the bytes that the data occupies, and how many of those bytes are about to be freed.
    fn held_and_waiting(&self, with_foreign: bool) -> (u64, u64) {
        let stats = self.engine().stats();
        // On disk, count the size of the data instead of the cache: a member that keeps everything
        // in memory must be able to apply whatever this one admits.
        let (held, freed) = if self.may_be_cold() {
            (stats.payload_bytes, 0)
        } else {
            (stats.memory_bytes, stats.waiting_bytes)
        };
        let freed = held.min(freed + self.store.system.staged_bytes);
        (held, freed + self.part_of_flushed(held - freed, with_foreign))
    }

    /// Bytes that are about to be freed. They do not count against the limit.
    pub fn waiting_bytes(&self) -> u64 {
        self.held_and_waiting(false).1
    }

    /// Returns the bytes that count against the memory limit.
    pub fn used_bytes(&self) -> u64 {
        let (held, waiting) = self.held_and_waiting(false);
        held.saturating_sub(waiting)
    }

    /// Like [`Keyspace::used_bytes`], but excludes the foreign keys that can't be removed yet. The
    /// shard must not evict its own keys to make space for foreign keys.
    pub fn own_bytes(&self) -> u64 {
        let (held, waiting) = self.held_and_waiting(true);
        held.saturating_sub(waiting)
    }

    /// The memory that evicting all keys would free. `None` if memory is only a cache: files shrink
    /// long after keys were deleted.
    pub fn evictable_bytes(&self) -> Option<u64> {
        let live = || self.own_bytes().saturating_sub(self.engine().stats().held_bytes);
        (!self.may_be_cold()).then(live)
    }

    /// Returns the maximum data size for a node with a memory limit of `limit` bytes.
    pub fn data_limit(&self, limit: u64) -> u64 {
        if self.may_be_cold() { u64::MAX } else { limit }
    }

    /// How much memory is left below a node's `limit`. The result is never less than a fixed share
    /// of the limit, because the host has free memory above the limit.
    pub fn spare_bytes(&self, limit: u64) -> u64 {
        let spare = if self.may_be_cold() {
            let stats = self.engine().stats();
            let used = stats.memory_bytes.saturating_sub(stats.waiting_bytes);
            // Count only half of the free memory: caches fragment the heap, and a large result does
            // not fit into the gaps.
            limit.saturating_sub(used + UNCOUNTED_BYTES_ON_DISK) / 2
        } else {
            limit.saturating_sub(self.used_bytes())
        };
        spare.max(limit / SPARE_SHARE)
    }
}
