//! Limits a shard to its part of its namespace's memory quota (`docs/design/memory.md`).
//!
//! Like the memory limit, a quota affects only what the leader proposes. Applying an entry never
//! depends on a quota, so replicas may learn of a change at different times.

use quorate_api::quota::{Quotas, part_of_shard};

use super::UsageAndLimit;
use crate::context::local::{ReplicaContext, reserve};

impl ReplicaContext {
    /// Computes and stores this shard's part of `quotas`, from the slots that the shard owns now.
    pub(crate) fn take_quotas(&mut self, quotas: &Quotas) {
        let owner = self.machine.catalog().ownership();
        let part = owner.and_then(|it| Some(part_of_shard(*quotas.get(&it.namespace)?, &it.slots)));
        if let Some(share) = &mut self.memory_share
            && share.quota_bytes != part
        {
            share.quota_bytes = part;
            self.tell_neighbours();
        }
    }

    /// Returns the size of the shard and its part of the quota, if this replica enforces a quota.
    /// With the disk engine, only a leader does, on behalf of members with the memory engine.
    #[inline]
    pub(crate) fn quota_level(&self) -> Option<UsageAndLimit> {
        let share = self.memory_share.as_ref()?;
        let quota_bytes = share.quota_bytes?;
        let keyspace = self.keyspace();
        if keyspace.may_be_cold() && (share.smallest_bytes == u64::MAX || !self.is_leading()) {
            return None;
        }
        Some(UsageAndLimit::own(
            share.told_bytes.unwrap_or_else(|| keyspace.own_bytes()),
            quota_bytes,
        ))
    }

    /// With an eviction policy: lowers the shard's share of the node's memory to its quota, so that
    /// the shard evicts its own keys at the quota.
    pub(crate) fn evict_at_quota(&mut self) {
        let Some(UsageAndLimit { used, limit, .. }) = self.quota_level() else { return };
        let Some(share) = &mut self.memory_share else { return };
        // Eviction in other shards cannot help a shard that its quota restricts.
        share.relies_on_neighbours &= self.memory_limit.max(used) < limit;
        share.eviction_bytes = share.eviction_bytes.min(limit);
        self.memory_limit = self.memory_limit.min(limit);
        self.memory_reserve = self.memory_reserve.min(reserve(limit));
    }

    /// Returns true if this shard's memory limit comes from its namespace's quota, not from its
    /// share of the node's memory: see [`ReplicaContext::evict_at_quota`].
    pub(crate) fn is_limit_a_quota(&self) -> bool {
        self.quota_level().is_some_and(|quota| quota.limit == self.memory_limit)
            && self.keyspace().eviction_policy().evicts()
    }

    /// Returns true if the shard exceeds its part of a quota.
    pub(crate) fn is_over_quota(&self) -> bool {
        self.quota_level().is_some_and(|quota| quota.used > quota.limit)
    }
}
