//! Computes each replica's share of its node's memory when eviction is enabled
//! (`docs/design/memory.md`).
//!
//! A replica may use all memory that the other replicas leave free. When the node is full, the
//! largest shards evict keys until they reach a common size, and smaller shards keep their data.
//! However, no shard gives up data that is clearly warmer than the node's coldest data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::profile::{EvictionHistogram, first_cold_class};

/// A root group without Redis keys may grow by the free memory divided by this.
const ROOT_GROWTH_PART: u64 = 32;
/// Each shard gets headroom of an equal share of the node's memory divided by this, so that the
/// shard can grow while the other shards evict.
const GROWTH_PART: u64 = 32;
/// Each shard also gets headroom of its size divided by this. A round of eviction frees less than
/// that headroom, so the shares of a full cache stay stable.
const SLACK_PART: u64 = 64;
/// A replica's limit changes in steps of an equal share of the node's memory divided by this,
/// because each change causes a report to the leader.
const STEPS: u64 = 64;

/// The memory usage of one replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaUsage {
    /// The memory in use, including keys that the shard no longer owns and an incoming snapshot.
    pub(super) used_bytes: u64,
    /// The memory of the replica's own keys that eviction can't free.
    pub(super) kept_bytes: u64,
    /// True if the replica takes part in eviction and shares memory like a shard. False only for a
    /// root group that has no key to evict.
    pub(super) evicts: bool,
    /// True if the replica currently has keys that it can evict.
    pub(super) can_evict: bool,
    /// True if the replica has had no leader for a while.
    pub(super) is_cut_off: bool,
}

/// The memory that a replica requests from its node, in bytes.
#[derive(Debug, Default)]
struct MemoryRequest {
    /// The memory that the replica can't free.
    kept: u64,
    /// The share that the replica gets even on a full node: `kept` plus headroom.
    least: u64,
    /// The share that the replica gets if the node has enough memory: its usage plus headroom.
    most: u64,
    profile: Option<EvictionHistogram>,
    can_evict: bool,
    is_cut_off: bool,
    is_forking: bool,
}

impl MemoryRequest {
    /// Returns the replica's minimum share: `least`, raised so that the replica keeps all data that
    /// is warmer than the coldness class `cold_class`.
    fn floor(&self, cold_class: Option<usize>) -> u64 {
        let (Some(profile), Some(class)) = (&self.profile, cold_class) else { return self.least };
        self.least + profile.protected_bytes(class).saturating_sub(self.kept)
    }
}

/// The memory requests of all replicas in a process. Clones share the same table.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryRequestTable(Arc<Mutex<BTreeMap<u64, MemoryRequest>>>);

impl MemoryRequestTable {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, MemoryRequest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn join(&self) -> MemoryRequestHandle {
        let mut all = self.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, MemoryRequest::default());
        MemoryRequestHandle {
            claims: self.clone(),
            number,
            own: ReplicaUsage::default(),
            heeds_cut_off: false,
            profile: None,
            is_forking: false,
        }
    }
}

/// One replica's row in the table of memory requests. Dropping the handle removes the row.
#[derive(Debug)]
pub(super) struct MemoryRequestHandle {
    claims: MemoryRequestTable,
    number: u64,
    own: ReplicaUsage,
    /// True if this replica's share leaves memory for the requests of replicas that have no leader.
    pub(super) heeds_cut_off: bool,
    /// The replica's evictable bytes by coldness. `None` without eviction, and while the node has
    /// much free memory.
    pub(super) profile: Option<EvictionHistogram>,
    /// True if the replica is a learner that a split is about to turn into a new shard.
    pub(super) is_forking: bool,
}

impl MemoryRequestHandle {
    /// Records this replica's memory usage. Other replicas leave memory for it only if `counts` is
    /// true.
    pub(super) fn tell(&mut self, holding: ReplicaUsage, counts: bool, limit: u64, members: u64) {
        self.own = holding;
        let claim = if counts { self.claim(limit, members) } else { MemoryRequest::default() };
        self.claims.lock().insert(self.number, claim);
    }

    /// Computes this replica's request on a node that has `limit` bytes for `members` replicas.
    fn claim(&self, limit: u64, members: u64) -> MemoryRequest {
        let Self { own, is_forking, .. } = *self;
        let ReplicaUsage { used_bytes: used, kept_bytes: kept, evicts, can_evict, is_cut_off } =
            own;
        let (least, most) = if evicts {
            (kept + limit / members / GROWTH_PART, with_room_to_grow(used, limit, members))
        } else {
            let least = kept + limit.saturating_sub(kept) / ROOT_GROWTH_PART;
            (least, least)
        };
        let profile = self.profile.as_ref().filter(|_| evicts).map(|it| it.keeping(kept));
        MemoryRequest { kept, least, most, profile, can_evict, is_cut_off, is_forking }
    }

    /// True if another replica on the node has both a leader and keys to evict.
    pub(super) fn can_others_evict(&self) -> bool {
        let all = self.claims.lock();
        all.iter().any(|(it, claim)| *it != self.number && claim.can_evict && !claim.is_cut_off)
    }

    /// Returns the memory limit for this replica's data once the other replicas have finished
    /// evicting.
    pub(super) fn bytes(&self, limit: u64, members: u64) -> u64 {
        if limit == u64::MAX {
            return limit;
        }
        let own = self.claim(limit, members);
        let (all, step) = (self.claims.lock(), step(limit, members));
        let others = || {
            let others = all.iter().filter(|(it, _)| **it != self.number).map(|(_, claim)| claim);
            others.filter(|claim| self.heeds_cut_off || !claim.is_cut_off)
        };
        let cold_class = cold_class(&Vec::from_iter(others().chain([&own])), limit);
        // A replica without cold data may displace all cold data of the other replicas. Its share
        // must include that memory in advance. Otherwise a leader that writes faster than the nodes
        // report their shares would evict its own warm keys.
        let is_warm = own.profile.as_ref().zip(cold_class).is_some_and(|(profile, class)| {
            profile.bytes_from(class) <= limit / members / GROWTH_PART
        });
        let ranges = Vec::from_iter(others().map(|claim| {
            let floor = claim.floor(cold_class);
            (floor, if is_warm { floor } else { claim.most })
        }));
        let fits = |size: u64| {
            let taken = ranges.iter().map(|(floor, most)| size.min(*most).max(*floor));
            taken.fold(size, u64::saturating_add) <= limit
        };
        // Binary search for the largest common shard size that fits, as a multiple of `step`.
        let (mut low, mut high) = (0, if self.own.evicts { limit / step } else { 0 });
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if fits(middle * step) { (middle, high) } else { (low, middle - 1) };
        }
        let left = others().fold(limit, |left, it| left.saturating_sub(it.kept));
        let least = own.floor(cold_class);
        (low * step).max(least - least % step).min(left).max(1)
    }
}

/// Returns the warmest coldness class whose keys may be evicted, or `None` if only the shards'
/// sizes decide which shard evicts.
fn cold_class(claims: &[&MemoryRequest], limit: u64) -> Option<usize> {
    let profiles = Vec::from_iter(claims.iter().filter_map(|claim| claim.profile.as_ref()));
    let claimed = claims.iter().map(|claim| claim.most).fold(0, u64::saturating_add);
    let class = first_cold_class(&profiles, claimed.saturating_sub(limit))?;
    // A split's learner evicts only what its parent shard evicts, so both must get the same share.
    // Ignore coldness then: the learner's new usage table makes the same keys look warmer.
    Some(if claims.iter().any(|claim| claim.is_forking) { 0 } else { class })
}

/// Returns the size up to which a leader may fill its shard now. `before` is the previous limit,
/// `held` is the shard's size, and `room` is the size that fits on its fullest node.
///
/// A leader can write faster than other shards evict, so its shard grows only into free memory.
/// However, the shard does not shrink to make up for the other shards' excess, or each shard would
/// evict the whole node's excess.
pub(super) fn granted(before: u64, held: u64, room: u64, limit: u64, members: u64) -> u64 {
    let granted = before.min(with_room_to_grow(held, limit, members)).max(room);
    (granted - granted % step(limit, members)).max(1)
}

fn with_room_to_grow(used: u64, limit: u64, members: u64) -> u64 {
    used + used / SLACK_PART + limit / members / GROWTH_PART
}

fn step(limit: u64, members: u64) -> u64 {
    (limit / members / STEPS).max(1)
}

impl Drop for MemoryRequestHandle {
    fn drop(&mut self) {
        self.claims.lock().remove(&self.number);
    }
}
