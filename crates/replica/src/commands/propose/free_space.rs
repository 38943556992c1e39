//! Computes how much data the next entry may add under the memory limit, and whether the leader
//! must execute the entry speculatively to find out if it fits (`docs/design/memory.md`).
//!
//! ```text
//!   0 ── data ──┬── proposed, not applied ──┬── free ──┤ limit ── reserve ──┤ ceiling
//! ```
//!
//! Below the limit, any write may start. Above the limit, a write may start only if it first
//! removes data, as the script of a job queue worker does. No write may leave the data size above
//! the ceiling.
//!
//! A shard's quota is a second limit with its own reserve, and an entry must fit under both.

use quorate_api::command::Family;
use quorate_api::quota::QUOTA_BYTES_MIN;
use quorate_api::{CommandId, Spec, command};
use quorate_env::Mono;
use quorate_keyspace::{KeySizes, Keyspace};

use crate::commands::propose::carried::BlockedRetries;
use crate::commands::tickets::queue::BlockedRetryBatch;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::inbound::LeaderQueue;
use crate::context::disk_state::DiskState;
use crate::context::local::{self, RESERVE_BYTES_MIN, ReplicaContext};
use crate::context::memory_share::{MemoryBudget, UsageAndLimit};
use crate::encoding::entry::{ApplyDurationClass, PartDecoder, WorkEstimate};

/// Redis's error text for a write that would grow the data at the memory limit.
const OVER_MEMORY: &str = "command not allowed when used memory > 'maxmemory'.";
/// The error text at a quota. It starts with [`OVER_MEMORY`], which some clients search for.
const OVER_QUOTA: &str = "command not allowed when used memory > 'maxmemory'. The namespace of \
    these keys has reached its quota: see `quorate quota list`.";

/// A speculative execution may always use this much memory, or a full store could not move its
/// largest values.
const TRIAL_BYTES_MIN: u64 = 2 * quorate_api::limits::VALUE_BYTES_MAX as u64;
/// The maximum number of records read to bound an entry's growth. Beyond that, executing the entry
/// speculatively is no more expensive.
const BOUNDS_RECORDS_MAX: u64 = 8 * 1024;

/// How many bytes the next entry may add to the data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrowthAllowance {
    /// The free bytes below the limit. 0 means that the store is full.
    pub(crate) below_limit: u64,
    pub(crate) below_ceiling: u64,
    /// The bytes that writes of versioned (etcd) keys may add, even if `below_limit` and
    /// `below_ceiling` are smaller.
    pub(crate) for_versioned: u64,
    /// The extra space that eviction will free, for a write that can't wait for the next entry.
    pub(crate) evictable: u64,
    /// The upper limit for `evictable` when an oversized request is executed again with higher
    /// limits (in a large trial).
    pub(crate) evictable_max: u64,
    /// The memory that this node may use while it executes the entry speculatively or applies it.
    pub(crate) memory: u64,
    /// The error text for writes beyond the limit.
    pub(crate) why: &'static str,
}

/// Tracks the size of the data against the memory limit and the disk.
#[derive(Debug, Default)]
pub(crate) struct DataLimitTracker {
    /// At the last tick, the data took more than the memory limit or a quota.
    pub(crate) is_exceeded: bool,
    /// The data sizes at which the reserves above the memory, quota and disk limits begin: the
    /// smallest size since the data exceeded that limit. Job queue workers thus have a reserve even
    /// after the limit was lowered.
    memory: Option<u64>,
    quota: Option<u64>,
    disk: Option<u64>,
    /// When this node last proposed MEMORY.LIMIT, which sizes the internal tables.
    tables_at: Option<Mono>,
}

fn lowest(low: Option<u64>, bytes: u64) -> u64 {
    low.map_or(bytes, |low| low.min(bytes))
}

/// Returns the data size at which the reserve above the limit begins, or `None` if the data is
/// within the limit. `before` is the previous result.
fn reserve_start(before: Option<u64>, level: UsageAndLimit, reserve: u64) -> Option<u64> {
    let UsageAndLimit { used, limit, .. } = level;
    // If one entry has just filled the reserve, the reserve still begins at the limit. Otherwise a
    // second reserve would open beyond the first.
    let is_in_reserve = before.is_none() && used <= limit.saturating_add(reserve);
    (used > limit).then(|| if is_in_reserve { limit } else { lowest(before, used) })
}

/// Returns the error text if the data leave no memory for the command `spec`, which adds data.
pub(crate) fn memory_refusal(on: &ReplicaContext, spec: &Spec) -> Option<&'static str> {
    let has_reserve = spec.family == Family::Versioned && on.versioned_reserve_bytes() > 0;
    if has_reserve || on.can_free_memory() {
        None
    } else if on.is_over_quota() {
        Some(OVER_QUOTA)
    } else {
        on.is_over_memory().then_some(OVER_MEMORY)
    }
}

impl GrowthAllowance {
    pub(crate) const UNLIMITED: Self = Self {
        below_limit: u64::MAX,
        below_ceiling: u64::MAX,
        for_versioned: 0,
        evictable: 0,
        evictable_max: 0,
        memory: TRIAL_BYTES_MIN,
        why: OVER_MEMORY,
    };

    /// Bounds the growth of the next entry, excluding its scripts. Returns `None` if the entry may
    /// not fit. The entry contains `attempts` (retries of blocked commands) and, if `carried` is
    /// given, also the next writes and the retries that follow them.
    pub(crate) fn bounds(
        &self,
        on: &ReplicaContext,
        writes: &LeaderQueue<'_>,
        attempts: &BlockedRetryBatch,
        carried: Option<&BlockedRetries>,
    ) -> Option<EntryGrowthBounds> {
        let (mut work, alone) = (attempts.work, carried.is_none());
        if let Some(carried) = carried {
            work.add(writes.next_work());
            work.add(carried.work);
        }
        let growth = if work.grows { work.memory_bytes() } else { 0 };
        let mut bounds = EntryGrowthBounds { growth, renames: work.renames };
        // Older members could not apply a logged rejection of a write, so a speculative execution
        // would not help.
        let refusal = if alone { CommandId::AttemptRefused } else { CommandId::Eval };
        if on.format() < command::spec(refusal).format {
            return Some(bounds);
        }
        if work.cost != ApplyDurationClass::Short {
            let batches = writes.next_parts().filter(|_| !alone);
            let carried = carried.map(|carried| &*carried.parts);
            let batches = &mut std::iter::once(&*attempts.parts).chain(batches).chain(carried);
            bounds.add_by_state(on.keyspace(), writes.own, batches, self.memory)?;
        }
        (bounds.growth <= self.below_limit).then_some(bounds)
    }
}

impl EntryGrowthBounds {
    /// Adds the growth that depends on the stored data. Returns `None` if applying may need more
    /// than `memory_max`, or if computing the bound takes too much work.
    fn add_by_state(
        &mut self,
        keyspace: &Keyspace,
        writes: &PendingWrites,
        batches: &mut dyn Iterator<Item = &[u8]>,
        memory_max: u64,
    ) -> Option<()> {
        let proposed = writes.in_flight.bounds();
        let (are_renamed, added) = (self.renames || proposed.renames, proposed.growth);
        let (records_max, mut memory) = (keyspace.spent().records + BOUNDS_RECORDS_MAX, 0_u64);
        // Loading long values from the disk can't take more memory than all of them together.
        let (load_max, mut load) = (keyspace.engine().stats().long_value_bytes, 0_u64);
        for bytes in batches {
            let mut parts = PartDecoder::bare(bytes, Vec::new());
            while let Ok(Some(part)) = parts.next() {
                if part.is_tried() {
                    continue;
                }
                for command in part.commands() {
                    let args = parts.args(command);
                    let grown = KeySizes::GrownBy(added.saturating_add(self.growth));
                    let sizes = if are_renamed { KeySizes::Unknown } else { grown };
                    let bound = keyspace.memory_bound(command.db, command.spec, args, sizes);
                    memory = memory.saturating_add(bound);
                    if load < load_max {
                        let more = keyspace.load_bound(command.db, command.spec, args, sizes);
                        load = load.saturating_add(more).min(load_max);
                    }
                    if memory.saturating_add(load) > memory_max
                        || keyspace.spent().records > records_max
                    {
                        return None;
                    }
                    if command.spec.may_grow(args) {
                        self.growth = self.growth.saturating_add(bound);
                    }
                }
            }
        }
        Some(())
    }
}

impl DataLimitTracker {
    /// Called on each tick. Compares the data size with the limits.
    pub(crate) fn watch(&mut self, on: &ReplicaContext) {
        self.is_exceeded = on.is_over_memory() || on.is_over_quota();
        self.note(on, on.level(), on.quota_level());
    }

    fn note(&mut self, on: &ReplicaContext, level: UsageAndLimit, quota: Option<UsageAndLimit>) {
        self.memory = reserve_start(self.memory, level, on.memory_reserve);
        self.quota = quota.and_then(|it| reserve_start(self.quota, it, local::reserve(it.limit)));
        let is_low = on.limiting_disk_state() >= DiskState::LowOnSpace;
        self.disk = is_low.then(|| lowest(self.disk, level.used));
    }

    /// Lowers `space` to what `quota` permits once the unapplied entries have added `proposed`
    /// bytes.
    fn keep_to_quota(&self, space: &mut GrowthAllowance, quota: UsageAndLimit, proposed: u64) {
        let start = self.quota.unwrap_or(0).max(quota.limit);
        let ceiling = start.saturating_add(local::reserve(quota.limit));
        let below_ceiling = ceiling.saturating_sub(quota.used.saturating_add(proposed));
        space.below_ceiling = space.below_ceiling.min(below_ceiling);
        let below_limit = quota.free.saturating_sub(proposed);
        if below_limit <= space.below_limit {
            (space.below_limit, space.why) = (below_limit, OVER_QUOTA);
        }
    }

    /// Returns how much the next entry may add. `evicts` is true if eviction permits it to grow the
    /// data.
    pub(crate) fn free_space(
        &mut self,
        on: &ReplicaContext,
        writes: &PendingWrites,
        evicts: bool,
    ) -> GrowthAllowance {
        let (level, quota, reserve) = (on.level(), on.quota_level(), on.memory_reserve);
        // Record where the reserves begin now. Otherwise, each entry until the next tick would get
        // a new reserve.
        self.note(on, level, quota);
        let proposed = writes.in_flight.bounds().growth;
        let taken = level.used.saturating_add(proposed);
        let ceiling = self.memory.unwrap_or(0).max(level.limit).saturating_add(reserve);
        let reserved = on.bytes_closed_to_redis(level.limit);
        let mut space = GrowthAllowance {
            below_limit: level.free.saturating_sub(proposed),
            below_ceiling: ceiling.saturating_sub(reserved).saturating_sub(taken),
            for_versioned: on.versioned_reserve_bytes().saturating_sub(proposed),
            memory: on.spare_bytes().max(TRIAL_BYTES_MIN),
            evictable: 0,
            evictable_max: 0,
            why: OVER_MEMORY,
        };
        if let Some(quota) = quota {
            self.keep_to_quota(&mut space, quota, proposed);
        }
        // Eviction frees as much as the entry adds, and the next entry waits for that if necessary.
        if evicts && on.can_free_memory() {
            space.below_limit = space.below_limit.max(reserve / 2);
            space.below_ceiling = space.below_ceiling.max(reserve);
            // Allow one request to be as large as in an unsharded cluster, because the node's other
            // shards also evict keys to make space.
            let whole = on.smallest_memory_bytes().min(quota.map_or(u64::MAX, |it| it.limit));
            space.evictable = (whole / 2).min(quorate_api::limits::VALUE_BYTES_MAX as u64)
                + local::reserve(whole).saturating_sub(reserve);
            space.evictable_max = whole;
        }
        if let Some(low) = self.disk {
            let ceiling = low + RESERVE_BYTES_MIN;
            space.below_ceiling = space.below_ceiling.min(ceiling.saturating_sub(taken));
            (space.below_limit, space.evictable, space.why) = (0, 0, on.disk_full_cause().text());
            (space.for_versioned, space.evictable_max) = (0, 0);
        }
        space
    }

    /// Called on each tick. The leader proposes to resize the internal tables if the memory limit
    /// has changed.
    pub(crate) fn size_tables(&mut self, on: &ReplicaContext, writes: &mut PendingWrites) {
        // Use a stable limit: a shard's share of the memory varies with other shards' data, and an
        // internal table that shrinks loses records.
        let steady = on.memory_share.as_ref().map(MemoryBudget::steady_part);
        // The internal tables count against a quota, and must not fill the quota on their own.
        let quota = on.quota_level().map_or(u64::MAX, |quota| quota.limit.max(QUOTA_BYTES_MIN));
        let limit = steady.unwrap_or(on.memory_limit).min(quota);
        if let Some(bytes) = on.keyspace().limit_to_store(limit) {
            writes.push_setting(
                on,
                &mut self.tables_at,
                CommandId::MemoryLimit,
                &[&bytes.to_string()],
            );
        }
    }
}

/// Upper bounds on an entry's effect on the data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryGrowthBounds {
    /// The maximum number of bytes that the entry adds.
    pub(crate) growth: u64,
    /// The entry may move a value to another key.
    pub(crate) renames: bool,
}

impl WorkEstimate {
    /// Returns the maximum memory that the commands' arguments occupy once they are stored.
    pub(crate) fn memory_bytes(&self) -> u64 {
        // Count the bytes twice, because a key and a member of a sorted set are stored twice.
        const ARGUMENT_BYTES: usize = 128;
        (2 * self.bytes + ARGUMENT_BYTES * self.args) as u64
    }
}
