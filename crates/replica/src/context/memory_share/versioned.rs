//! Keeps Redis keys from taking the last memory from versioned (etcd) keys and leases
//! (`docs/design/memory.md`).
//!
//! When they share memory with Redis keys, versioned writes may exceed the memory limit by the
//! memory reserve. Consumers of Redis job queues use that reserve too, so while versioned data
//! exists, the part of the reserve that those consumers may use is smaller by a sixteenth of the
//! limit.

use super::UsageAndLimit;
use crate::context::local::{ReplicaContext, reserve};

/// The memory limit divided by this is reserved for versioned keys.
const RESERVED_DIVISOR: u64 = 16;

/// Whether a replica's memory limit covered Redis keys, versioned keys or both at the last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredKeyKinds {
    /// The replica belongs to a shard, or stores Redis keys.
    has_redis: bool,
    /// The cluster has versioned keys or leases. A shard learns this from the root group.
    pub(crate) has_versioned: bool,
}

impl ReplicaContext {
    /// Returns true if this group stores versioned keys or leases.
    pub fn has_versioned_data(&self) -> bool {
        let versioned = self.keyspace().versioned();
        versioned.keys > 0 || versioned.leases > 0
    }

    /// Updates [`StoredKeyKinds`]. Called on each tick.
    pub(crate) fn note_key_kinds(&mut self) {
        if self.machine.catalog().ownership().is_some() {
            self.key_kinds.has_redis = true;
        } else {
            let has_redis = self.keyspace().databases().iter().any(|row| row.keys > 0);
            self.key_kinds = StoredKeyKinds { has_redis, has_versioned: self.has_versioned_data() };
        }
    }

    /// Returns the bytes of the memory reserve that Redis writes may not use, because they are kept
    /// for versioned keys. `limit` is the memory limit.
    #[inline]
    pub(crate) fn bytes_closed_to_redis(&self, limit: u64) -> u64 {
        let StoredKeyKinds { has_redis, has_versioned } = self.key_kinds;
        if has_redis && has_versioned && !self.is_limit_a_quota() {
            limit / RESERVED_DIVISOR
        } else {
            0
        }
    }

    /// Returns how much versioned writes may add regardless of the limit for Redis keys. Returns 0
    /// if the ordinary limit applies, because Redis keys do not compete for the memory or can be
    /// evicted.
    pub(crate) fn versioned_reserve_bytes(&self) -> u64 {
        if self.machine.catalog().ownership().is_some() || self.keyspace().can_evict() {
            return 0;
        }
        let own_bytes = self.keyspace().used_bytes();
        let UsageAndLimit { used, limit, .. } = match &self.memory_share {
            Some(share) => share.level(own_bytes),
            None => UsageAndLimit::own(own_bytes, self.memory_limit),
        };
        // Use a threshold, because even shards without keys store some system records.
        let has_filled_shards = used - own_bytes > limit / RESERVED_DIVISOR;
        if !self.key_kinds.has_redis && !has_filled_shards {
            return 0;
        }
        limit.saturating_add(reserve(limit)).saturating_sub(used)
    }
}
