//! Shares a node's memory and disk space among its replicas in a sharded cluster
//! (`docs/design/memory.md`).
//!
//! Each replica updates its data size in a node-wide counter after applying an entry and before
//! replying. Followers report their node's total to the leader. The leader admits or rejects a
//! request based on the fullest of these nodes, just as an unsharded node does based on its own
//! data.
//!
//! A node can briefly exceed its limit: each shard's leader may admit one request just below the
//! limit, and a report omits the writes that the node has not applied yet.

pub(crate) mod line;
mod parts;
mod profile;
mod quota;
mod sampling;
pub(crate) mod scale;
#[cfg(test)]
mod tests;
mod versioned;

use std::time::Duration;

use quorate_consensus::ResourceShare;
use quorate_env::Mono;

use self::parts::{MemoryRequestHandle, MemoryRequestTable, ReplicaUsage};
pub(crate) use self::profile::EvictionHistogram;
use self::sampling::SamplingState;
pub(crate) use self::versioned::StoredKeyKinds;
use crate::context::disk_share::DiskUsage;
use crate::context::local::reserve;
use crate::context::memory_share::line::ExclusiveWorkQueue;
use crate::context::memory_share::scale::{ByteContribution, SharedByteTotal};

/// The disk space for two snapshots and a minimal log is twice the data size, plus the data size
/// divided by this.
const LOG_PART: u64 = 4;
/// The volume size divided by this is always split equally among the replicas, so that a replica
/// with little data still has space for its log.
const EQUAL_PART: u64 = 4;
/// A replica reports to its leader immediately when the other replicas' data size has changed by
/// the free memory divided by this (and by `TOLD_BYTES_MIN`), so a fuller node reports more often.
const TOLD_PART: u64 = 16;
const TOLD_BYTES_MIN: u64 = 16 * 1024;
/// How long a replica's measured size of unevictable data stays valid. The size can be measured
/// only while no key is evictable. It must expire, because that data may shrink or get a TTL
/// unnoticed.
const KEPT_LIFETIME: Duration = Duration::from_secs(10);
/// After a node starts or reconnects, its replicas find their leaders one by one. For this long, a
/// replica that has a leader does not evict keys to make room for the outdated data of replicas
/// that have none.
const RETURN_TIME: Duration = Duration::from_secs(30);

/// How current a replica's copy of its shard is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaFreshness {
    /// The replica is up to date.
    Recent,
    /// The replica is catching up. The leader may already have deleted its data, so the node's
    /// other replicas evict no keys to make room for that data.
    Behind,
    /// The replica has had no leader for a while, so it can't evict keys.
    CutOff,
}

/// The counters that all replicas on a node share. Each replica has a clone.
#[derive(Clone, Debug, Default)]
pub struct NodeUsageCounters {
    /// The number of shard replicas on the node. Each counts from before it opens its directory
    /// until it is dropped.
    shards: SharedByteTotal,
    /// The total data size, which counts against the memory limit.
    data: SharedByteTotal,
    /// With eviction: the share of the memory limit that each replica requests.
    claims: MemoryRequestTable,
    /// The total memory use of the replicas' storage engines.
    memory: SharedByteTotal,
    /// The total size of the logs, snapshots and engine files.
    files: SharedByteTotal,
    /// The queue of large commands that wait to run as many short writes, because a node runs only
    /// one such command at a time.
    pub(crate) staged: ExclusiveWorkQueue,
}

impl NodeUsageCounters {
    /// Counts one shard replica until the returned value is dropped.
    pub fn count_member(&self) -> ByteContribution {
        self.shards.put(1)
    }

    /// Each replica's share of the limits that are divided equally.
    pub fn share(&self) -> ResourceShare {
        ResourceShare::with_shards(u16::try_from(self.shards.bytes()).unwrap_or(u16::MAX))
    }
}

/// The memory use of a node, as seen by one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMemoryUsage {
    /// The node's limit on the data size.
    pub limit_bytes: u64,
    /// The data size of the node's other replicas.
    pub others_bytes: u64,
    /// With eviction: the maximum data size of this replica.
    pub part_bytes: u64,
    /// The number of shards on the node.
    pub shards: u64,
}

impl NodeMemoryUsage {
    /// Returns the usage of a node of which only the memory limit is known.
    pub fn unknown(limit_bytes: u64) -> Self {
        Self { limit_bytes, others_bytes: 0, part_bytes: limit_bytes, shards: 0 }
    }

    /// The maximum data size of this replica. Negative if the other replicas exceed the limit.
    pub fn room(self, evicts: bool) -> i128 {
        if evicts || self.limit_bytes == u64::MAX {
            return self.part_bytes.into();
        }
        i128::from(self.limit_bytes) - i128::from(self.others_bytes)
    }

    /// Returns the node's usage once its other replicas have evicted enough keys to leave this
    /// replica its share.
    #[must_use]
    pub fn after_eviction(self) -> Self {
        let left_bytes = self.limit_bytes.saturating_sub(self.part_bytes);
        Self { others_bytes: self.others_bytes.min(left_bytes), ..self }
    }

    /// True if this usage differs so much from the last report, `told`, that a replica with
    /// `own_bytes` of data must send a new report to its leader.
    pub(crate) fn differs(self, told: Self, own_bytes: u64, evicts: bool) -> bool {
        let free = self.limit_bytes.saturating_sub(self.others_bytes + own_bytes);
        let tolerated = (free / TOLD_PART).max(TOLD_BYTES_MIN);
        self.room(false).abs_diff(told.room(false)) > tolerated.into()
            || (evicts && self.part_bytes != told.part_bytes)
    }

    fn equal_part(self) -> u64 {
        if self.limit_bytes == u64::MAX { u64::MAX } else { self.limit_bytes / self.shards.max(1) }
    }
}

/// The size and eviction state of a replica's keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyspaceUsage {
    /// The data size including keys that now belong to another shard. `own_bytes` excludes them.
    pub(crate) used_bytes: u64,
    pub(crate) own_bytes: u64,
    pub(crate) can_evict: bool,
    /// True if some keys are exempt from eviction, because the policy is `volatile-*`, or because
    /// eviction is restricted to the keys that are configured as caches.
    pub(crate) spares_keys: bool,
}

/// A data size and the limit that applies to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UsageAndLimit {
    pub(crate) used: u64,
    pub(crate) limit: u64,
    /// The bytes that this replica's entries may add before it checks the limit again.
    pub(crate) free: u64,
}

impl UsageAndLimit {
    /// Returns the usage and limit of a replica that does not share `limit` with other replicas.
    #[inline]
    pub(crate) fn own(used: u64, limit: u64) -> Self {
        Self { used, limit, free: limit.saturating_sub(used) }
    }
}

/// One replica's share of its node's memory and disk space.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    pub(crate) neighbours: NodeUsageCounters,
    data: ByteContribution,
    part: MemoryRequestHandle,
    sampling: SamplingState,
    /// The data size above which this replica evicts keys. Its limit for writes can be lower, until
    /// the node's other replicas have evicted enough.
    pub(crate) eviction_bytes: u64,
    /// True if this shard has no key to evict, but other shards can free memory for it by evicting
    /// theirs.
    pub(crate) relies_on_neighbours: bool,
    /// This shard's share of the memory quota of its namespace.
    quota_bytes: Option<u64>,
    /// The last computed data size limit for writes, while this replica is the leader and eviction
    /// is enabled.
    granted_bytes: Option<u64>,
    /// With the disk engine and eviction: the data size that a member with the memory engine has
    /// reported. Shares are measured in memory bytes, from which the file size can differ widely.
    pub(crate) told_bytes: Option<u64>,
    is_root: bool,
    memory: ByteContribution,
    files: ByteContribution,
    /// The size of all replicas' files plus the free disk space, at the last measurement.
    volume_bytes: Option<u64>,
    /// The bytes of this replica's first snapshot that have arrived.
    pub(crate) arriving_bytes: u64,
    /// The peak of `arriving_bytes`, kept until the replica has caught up. If the snapshot did not
    /// fit in memory, the leader sends it again, and the node's other replicas must keep evicting
    /// meanwhile.
    fetched_bytes: u64,
    freshness: ReplicaFreshness,
    /// When the replica first became up to date after startup, or after a period without a leader.
    returned_at: Option<Mono>,
    /// False if the replica has no evictable key.
    can_evict: bool,
    /// The data size when the replica last had no evictable key. It expires at `kept_until`.
    kept_bytes: u64,
    kept_until: Option<Mono>,
    /// This node's limit on the data size. `smallest_bytes` is the lowest limit of all nodes in the
    /// group.
    pub(crate) machine_bytes: u64,
    pub(crate) smallest_bytes: u64,
    /// The memory usage of the fullest other node, with the smallest `part_bytes` of all other
    /// nodes.
    fullest: NodeMemoryUsage,
    /// The smallest per-shard limit of the other nodes, if each divides its memory equally.
    equal_part_bytes: u64,
}

impl MemoryBudget {
    pub(crate) fn new(neighbours: NodeUsageCounters, is_root: bool, limit_bytes: u64) -> Self {
        Self {
            data: neighbours.data.put(0),
            part: neighbours.claims.join(),
            sampling: SamplingState::NotStarted,
            eviction_bytes: limit_bytes,
            relies_on_neighbours: false,
            quota_bytes: None,
            granted_bytes: None,
            told_bytes: None,
            is_root,
            memory: neighbours.memory.put(0),
            files: neighbours.files.put(0),
            neighbours,
            volume_bytes: None,
            arriving_bytes: 0,
            fetched_bytes: 0,
            freshness: ReplicaFreshness::Behind,
            returned_at: None,
            can_evict: false,
            kept_bytes: 0,
            kept_until: None,
            machine_bytes: limit_bytes,
            smallest_bytes: limit_bytes,
            fullest: NodeMemoryUsage::unknown(u64::MAX),
            equal_part_bytes: u64::MAX,
        }
    }

    /// Updates the replica's freshness and timers. Call on each tick, before
    /// [`MemoryBudget::tell`].
    pub(crate) fn on_tick(&mut self, now: Mono, freshness: ReplicaFreshness) {
        self.freshness = freshness;
        self.returned_at = match freshness {
            ReplicaFreshness::Recent => self.returned_at.or(Some(now)),
            ReplicaFreshness::Behind => self.returned_at,
            ReplicaFreshness::CutOff => None,
        };
        self.part.heeds_cut_off = self.returned_at.is_some_and(|at| now.since(at) >= RETURN_TIME);
        if now >= *self.kept_until.get_or_insert(now + KEPT_LIFETIME) {
            self.kept_bytes = 0;
        }
    }

    /// Publishes this replica's data size and engine memory to the node's other replicas.
    pub(crate) fn tell(&mut self, data: KeyspaceUsage, memory_bytes: u64) {
        // Take the maximum, not the sum: an installed snapshot is already part of `used_bytes`
        // before the next tick resets `arriving_bytes`.
        let used_bytes = data.used_bytes.max(self.arriving_bytes);
        self.data.set(used_bytes);
        self.memory.set(memory_bytes);
        let is_behind = self.freshness != ReplicaFreshness::Recent;
        self.fetched_bytes =
            if is_behind { self.fetched_bytes.max(self.arriving_bytes) } else { 0 };
        self.can_evict = data.can_evict;
        // All replicas of a shard restart this timer at the same entry, so their `kept_bytes`
        // expire at about the same time.
        self.kept_until = self.kept_until.filter(|_| data.can_evict);
        self.kept_bytes = match data {
            KeyspaceUsage { spares_keys: false, .. } => 0,
            KeyspaceUsage { can_evict: false, .. } => data.own_bytes,
            _ => data.own_bytes.min(self.kept_bytes),
        };
        let is_cut_off = self.freshness == ReplicaFreshness::CutOff && self.fetched_bytes == 0;
        let evicts = data.can_evict || !self.is_root;
        let kept_bytes = if evicts && !is_cut_off { self.kept_bytes } else { data.own_bytes };
        let used_bytes = used_bytes.max(self.fetched_bytes);
        let holding =
            ReplicaUsage { used_bytes, kept_bytes, evicts, can_evict: data.can_evict, is_cut_off };
        self.part.tell(holding, self.is_recent() || is_cut_off, self.machine_bytes, self.members());
    }

    fn is_recent(&self) -> bool {
        self.freshness == ReplicaFreshness::Recent || self.fetched_bytes > 0
    }

    /// Records the memory usage that the group's other nodes have reported.
    pub(crate) fn hear(&mut self, loads: impl Iterator<Item = NodeMemoryUsage>) {
        let mut fullest = NodeMemoryUsage::unknown(u64::MAX);
        let [mut part_bytes, mut equal_part_bytes] = [u64::MAX; 2];
        for load in loads {
            fullest = std::cmp::min_by_key(fullest, load, |it| it.room(false));
            part_bytes = part_bytes.min(load.part_bytes);
            equal_part_bytes = equal_part_bytes.min(load.equal_part());
        }
        (self.fullest, self.equal_part_bytes) =
            (NodeMemoryUsage { part_bytes, ..fullest }, equal_part_bytes);
    }

    /// Publishes the size of this replica's files, and records the volume's `free_bytes`.
    pub(crate) fn tell_files(&mut self, bytes: u64, free_bytes: u64) {
        self.files.set(bytes);
        self.volume_bytes = Some(free_bytes.saturating_add(self.neighbours.files.bytes()));
    }

    /// The data size of the node's other replicas.
    pub(crate) fn others_data(&self) -> u64 {
        self.data.others()
    }

    /// The engine memory of the node's other replicas.
    pub(crate) fn others_memory(&self) -> u64 {
        self.memory.others()
    }

    /// This node's memory usage, to report to the leader. A lagging replica reports the whole limit
    /// as its share, because another replica may still request memory for outdated data.
    pub(crate) fn load(&self) -> NodeMemoryUsage {
        let part_bytes = if self.is_recent() { self.part() } else { self.machine_bytes };
        NodeMemoryUsage { part_bytes, ..self.load_without_eviction() }
    }

    fn load_without_eviction(&self) -> NodeMemoryUsage {
        let (others_bytes, shards) = (self.others_data(), self.neighbours.shards.bytes());
        NodeMemoryUsage { others_bytes, shards, ..NodeMemoryUsage::unknown(self.machine_bytes) }
    }

    /// The memory usage of the node that leaves this replica the least memory.
    fn fullest(&self) -> NodeMemoryUsage {
        std::cmp::min_by_key(self.load_without_eviction(), self.fullest, |it| it.room(false))
    }

    /// The smallest share that this shard would get on any node if each node divided its memory
    /// limit equally among its shards, regardless of their data sizes.
    pub(crate) fn steady_part(&self) -> u64 {
        self.load_without_eviction().equal_part().min(self.equal_part_bytes)
    }

    fn members(&self) -> u64 {
        self.neighbours.share().members().into()
    }

    /// The current maximum data size of this replica. `evicts` is true if the eviction policy
    /// allows evicting keys.
    pub(crate) fn limit(&self, evicts: bool) -> u64 {
        let room = |load: NodeMemoryUsage| u64::try_from(load.room(false)).unwrap_or(0);
        if !evicts {
            return room(self.fullest()).max(1);
        }
        // The other nodes learn one tick late that a shard has no evictable key. Until then, the
        // shares that they report would reject the shard's writes, so use their free memory too.
        let free = if self.can_evict || self.is_root { 0 } else { room(self.fullest) };
        self.part().min(self.fullest.part_bytes.max(free))
    }

    /// With eviction: the maximum data size of this replica on this node.
    fn part(&self) -> u64 {
        self.part.bytes(self.machine_bytes, self.members())
    }

    /// Recomputes and returns the data size above which writes are rejected. `evicts` is true if
    /// the eviction policy allows evicting keys.
    ///
    /// With eviction, a leader's limit is below its share until the node's other replicas have
    /// freed that memory. Those replicas exceed their shares while they evict, so half of the
    /// node's memory reserve counts as free.
    pub(crate) fn take_limit(&mut self, evicts: bool, admits_writes: bool) -> u64 {
        let (limit, before) = (self.limit(evicts), self.granted_bytes.take().unwrap_or(u64::MAX));
        let fullest @ NodeMemoryUsage { limit_bytes, shards, .. } = self.fullest();
        self.eviction_bytes = limit;
        self.relies_on_neighbours =
            evicts && !self.can_evict && !self.is_root && self.can_neighbours_evict();
        if !evicts || !admits_writes || limit_bytes == u64::MAX {
            return limit;
        }
        let room = fullest.room(false) + i128::from(reserve(limit_bytes) / 2);
        let room = u64::try_from(room).unwrap_or(0);
        let held = self.told_bytes.unwrap_or(self.data.bytes());
        let granted = parts::granted(before, held, room, limit_bytes, shards + 1);
        *self.granted_bytes.insert(limit.min(granted))
    }

    /// True if other shards, on this node or on another, can evict keys. Another node shows this by
    /// reporting a share for this shard that exceeds the node's free memory.
    fn can_neighbours_evict(&self) -> bool {
        self.part.can_others_evict() || self.fullest.room(true) > self.fullest.room(false).max(1)
    }

    /// With eviction: the usage and limit of a replica that has `own_bytes` of data and may grow to
    /// `limit`.
    pub(crate) fn level_of_part(&self, own_bytes: u64, limit: u64) -> UsageAndLimit {
        let whole = UsageAndLimit::own(self.told_bytes.unwrap_or(own_bytes), limit);
        UsageAndLimit { free: whole.free.div_ceil(self.members()), ..whole }
    }

    /// The usage and limit of the fullest node, for a replica with `own_bytes` of data. All leaders
    /// may fill that node's free memory concurrently, so each uses only an equal share of it at a
    /// time.
    pub(crate) fn level(&self, own_bytes: u64) -> UsageAndLimit {
        let NodeMemoryUsage { limit_bytes, others_bytes, shards, .. } = self.fullest();
        let whole = UsageAndLimit::own(own_bytes.saturating_add(others_bytes), limit_bytes);
        UsageAndLimit { free: whole.free.div_ceil(shards.saturating_add(1)), ..whole }
    }

    /// This replica's share of the volume: the space that its data needs, plus an equal share of
    /// the rest. `None` until the volume is measured.
    pub(crate) fn volume(&self) -> Option<DiskUsage> {
        let (whole, own) = (self.volume_bytes?, self.data.bytes());
        let all = own + self.others_data();
        let needed = (2 * all + all / LOG_PART).min(whole - whole / EQUAL_PART);
        let of_data = u128::from(needed) * u128::from(own) / u128::from(all.max(1));
        let part = u64::try_from(of_data).unwrap_or(needed) + (whole - needed) / self.members();
        let used = self.files.bytes().min(part);
        Some(DiskUsage { free: part - used, used })
    }
}
