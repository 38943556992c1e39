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

mod parts;
mod profile;
mod quota;
mod sampling;
#[cfg(test)]
mod tests;
mod versioned;

use std::time::Duration;

use quorate_consensus::Share;
use quorate_env::Mono;

use self::parts::{Claims, Holding, Part};
pub(crate) use self::profile::Profile;
use self::sampling::Sampling;
pub(crate) use self::versioned::KeyKinds;
use crate::line::Line;
use crate::local::reserve;
use crate::scale::{SharedLoad, SharedScale};
use crate::snapshots::disk_share::Measured;

/// Two snapshots and the smallest log take twice the data, and this fraction of them on top.
const LOG_PART: u64 = 4;
/// This fraction of the volume is divided equally in any case, so that a member with
/// little data still has a log.
const EQUAL_PART: u64 = 4;
/// The leader hears at once when the other members' data have changed by the free memory divided
/// by this, unless that is only a few bytes. So reports get more frequent as a machine fills.
const TOLD_PART: u64 = 16;
const TOLD_BYTES_MIN: u64 = 16 * 1024;
/// What a member can't evict is known only while it has no key to evict. That counts for so long
/// afterwards: the data may shrink or get a TTL, and a member that keeps them would never find out.
const KEPT_LIFETIME: Duration = Duration::from_secs(10);
/// The members of a machine that starts or comes back find their leaders one by one. For so long,
/// the first ones make no room for the old data of the others.
const RETURN_TIME: Duration = Duration::from_secs(30);

/// How far a member's data are those of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is up to date.
    Recent,
    /// It replays or catches up. Its data may be long gone, so no key is evicted for them.
    Behind,
    /// It has had no leader for a while, and so can't evict.
    CutOff,
}

/// What the members of a process count together. Each gets a clone.
#[derive(Clone, Debug, Default)]
pub struct Neighbours {
    /// The members of shards, from before they open their directories until they are dropped.
    shards: SharedScale,
    /// What counts against the memory limit.
    data: SharedScale,
    /// With eviction: what each member asks of that limit.
    claims: Claims,
    /// The memory of the engines.
    memory: SharedScale,
    /// Logs, snapshots and the files of the engines.
    files: SharedScale,
    /// The commands that are to be staged.
    pub(crate) staged: Line,
}

impl Neighbours {
    /// Counts the member of a shard until the result is dropped.
    pub fn count_member(&self) -> SharedLoad {
        self.shards.put(1)
    }

    /// Each member's part of the limits that are divided.
    pub fn share(&self) -> Share {
        Share::with_shards(u16::try_from(self.shards.bytes()).unwrap_or(u16::MAX))
    }
}

/// A machine, as one of its members sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPressure {
    /// Its limit for the data.
    pub limit_bytes: u64,
    /// What the data of its other members take.
    pub others_bytes: u64,
    /// With eviction: the most that this member's data may take.
    pub part_bytes: u64,
    /// How many shards it has.
    pub shards: u64,
}

impl MemoryPressure {
    /// That of a machine of which only the limit is known.
    pub fn unknown(limit_bytes: u64) -> Self {
        Self { limit_bytes, others_bytes: 0, part_bytes: limit_bytes, shards: 0 }
    }

    /// The most that the member's data may take. It is negative if the others exceed the limit.
    pub fn room(self, evicts: bool) -> i128 {
        if evicts || self.limit_bytes == u64::MAX {
            return self.part_bytes.into();
        }
        i128::from(self.limit_bytes) - i128::from(self.others_bytes)
    }

    /// Returns the pressure after the other members have evicted enough for this member's part.
    #[must_use]
    pub fn after_eviction(self) -> Self {
        let left_bytes = self.limit_bytes.saturating_sub(self.part_bytes);
        Self { others_bytes: self.others_bytes.min(left_bytes), ..self }
    }

    /// True if it is far from `told`, for a member that holds `own_bytes`.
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

/// What a member's keyspace has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Data {
    /// With foreign keys, and without them.
    pub(crate) used_bytes: u64,
    pub(crate) own_bytes: u64,
    pub(crate) can_evict: bool,
    /// True if a `volatile` policy or the cache list excludes keys from eviction.
    pub(crate) spares_keys: bool,
}

/// The data that a limit applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Level {
    pub(crate) used: u64,
    pub(crate) limit: u64,
    /// What this member's entries may add before it looks again.
    pub(crate) free: u64,
}

impl Level {
    /// That of a member which has `limit` for itself.
    #[inline]
    pub(crate) fn own(used: u64, limit: u64) -> Self {
        Self { used, limit, free: limit.saturating_sub(used) }
    }
}

/// One member's place among its neighbours.
#[derive(Debug)]
pub(crate) struct MemoryShare {
    pub(crate) neighbours: Neighbours,
    data: SharedLoad,
    part: Part,
    sampling: Sampling,
    /// The size above which this member evicts. Its limit is lower until the others have made room.
    pub(crate) eviction_bytes: u64,
    /// True for a shard that has no key to evict, while other shards can evict keys for it.
    pub(crate) relies_on_neighbours: bool,
    /// This shard's part of the quota of its namespace.
    quota_bytes: Option<u64>,
    /// Its last limit, while it leads and evicts.
    granted_bytes: Option<u64>,
    /// With the disk engine and eviction: what the data take on the members that have them in
    /// memory. Parts are in that measure, and the size of files can be far above or below it.
    pub(crate) told_bytes: Option<u64>,
    is_root: bool,
    memory: SharedLoad,
    files: SharedLoad,
    /// The files of all members and the free space, at the last measurement.
    volume_bytes: Option<u64>,
    /// What has come of its first snapshot.
    pub(crate) arriving_bytes: u64,
    /// The most that has come of one, until the member has caught up. A snapshot that had no room
    /// is sent again, and the others must go on evicting meanwhile.
    fetched_bytes: u64,
    standing: Standing,
    /// When it first was up to date, after its start or after it was cut off.
    returned_at: Option<Mono>,
    /// False if it has no key to evict.
    can_evict: bool,
    /// What its data took when it last had none, and when that is forgotten.
    kept_bytes: u64,
    kept_until: Option<Mono>,
    /// The limit of its machine, and the smallest one of all machines of its group.
    pub(crate) machine_bytes: u64,
    pub(crate) smallest_bytes: u64,
    /// The fullest of the other machines, with the smallest `part_bytes` of all of them.
    fullest: MemoryPressure,
    /// Their smallest limit for each shard.
    equal_part_bytes: u64,
}

impl MemoryShare {
    pub(crate) fn new(neighbours: Neighbours, is_root: bool, limit_bytes: u64) -> Self {
        Self {
            data: neighbours.data.put(0),
            part: neighbours.claims.join(),
            sampling: Sampling::NotStarted,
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
            standing: Standing::Behind,
            returned_at: None,
            can_evict: false,
            kept_bytes: 0,
            kept_until: None,
            machine_bytes: limit_bytes,
            smallest_bytes: limit_bytes,
            fullest: MemoryPressure::unknown(u64::MAX),
            equal_part_bytes: u64::MAX,
        }
    }

    /// On each tick, before [`MemoryShare::tell`].
    pub(crate) fn on_tick(&mut self, now: Mono, standing: Standing) {
        self.standing = standing;
        self.returned_at = match standing {
            Standing::Recent => self.returned_at.or(Some(now)),
            Standing::Behind => self.returned_at,
            Standing::CutOff => None,
        };
        self.part.heeds_cut_off = self.returned_at.is_some_and(|at| now.since(at) >= RETURN_TIME);
        if now >= *self.kept_until.get_or_insert(now + KEPT_LIFETIME) {
            self.kept_bytes = 0;
        }
    }

    /// Tells the neighbours what this member's data take, and what its engine takes.
    pub(crate) fn tell(&mut self, data: Data, memory_bytes: u64) {
        // The snapshot becomes the state before the next tick says that it has arrived.
        let used_bytes = data.used_bytes.max(self.arriving_bytes);
        self.data.set(used_bytes);
        self.memory.set(memory_bytes);
        let is_behind = self.standing != Standing::Recent;
        self.fetched_bytes =
            if is_behind { self.fetched_bytes.max(self.arriving_bytes) } else { 0 };
        self.can_evict = data.can_evict;
        // All members of a shard see this at the same entry, and so forget it together.
        self.kept_until = self.kept_until.filter(|_| data.can_evict);
        self.kept_bytes = match data {
            Data { spares_keys: false, .. } => 0,
            Data { can_evict: false, .. } => data.own_bytes,
            _ => data.own_bytes.min(self.kept_bytes),
        };
        let is_cut_off = self.standing == Standing::CutOff && self.fetched_bytes == 0;
        let evicts = data.can_evict || !self.is_root;
        let kept_bytes = if evicts && !is_cut_off { self.kept_bytes } else { data.own_bytes };
        let used_bytes = used_bytes.max(self.fetched_bytes);
        let holding =
            Holding { used_bytes, kept_bytes, evicts, can_evict: data.can_evict, is_cut_off };
        self.part.tell(holding, self.is_recent() || is_cut_off, self.machine_bytes, self.members());
    }

    fn is_recent(&self) -> bool {
        self.standing == Standing::Recent || self.fetched_bytes > 0
    }

    /// Takes the loads of the other machines of its group.
    pub(crate) fn hear(&mut self, loads: impl Iterator<Item = MemoryPressure>) {
        let mut fullest = MemoryPressure::unknown(u64::MAX);
        let [mut part_bytes, mut equal_part_bytes] = [u64::MAX; 2];
        for load in loads {
            fullest = std::cmp::min_by_key(fullest, load, |it| it.room(false));
            part_bytes = part_bytes.min(load.part_bytes);
            equal_part_bytes = equal_part_bytes.min(load.equal_part());
        }
        (self.fullest, self.equal_part_bytes) =
            (MemoryPressure { part_bytes, ..fullest }, equal_part_bytes);
    }

    /// Tells them what its files take, while the volume has `free_bytes`.
    pub(crate) fn tell_files(&mut self, bytes: u64, free_bytes: u64) {
        self.files.set(bytes);
        self.volume_bytes = Some(free_bytes.saturating_add(self.neighbours.files.bytes()));
    }

    /// What the data of the other members take.
    pub(crate) fn others_data(&self) -> u64 {
        self.data.others()
    }

    /// What their engines take.
    pub(crate) fn others_memory(&self) -> u64 {
        self.memory.others()
    }

    /// That of its own machine. A member that is behind tells no part, because a neighbour may
    /// still claim old data.
    pub(crate) fn load(&self) -> MemoryPressure {
        let part_bytes = if self.is_recent() { self.part() } else { self.machine_bytes };
        MemoryPressure { part_bytes, ..self.load_without_eviction() }
    }

    fn load_without_eviction(&self) -> MemoryPressure {
        let (others_bytes, shards) = (self.others_data(), self.neighbours.shards.bytes());
        MemoryPressure { others_bytes, shards, ..MemoryPressure::unknown(self.machine_bytes) }
    }

    /// The machine that leaves this member the least room.
    fn fullest(&self) -> MemoryPressure {
        std::cmp::min_by_key(self.load_without_eviction(), self.fullest, |it| it.room(false))
    }

    /// A shard's part of the limits, whatever the data are.
    pub(crate) fn steady_part(&self) -> u64 {
        self.load_without_eviction().equal_part().min(self.equal_part_bytes)
    }

    fn members(&self) -> u64 {
        self.neighbours.share().members().into()
    }

    /// The most that this member's data may take now.
    pub(crate) fn limit(&self, evicts: bool) -> u64 {
        let room = |load: MemoryPressure| u64::try_from(load.room(false)).unwrap_or(0);
        if !evicts {
            return room(self.fullest()).max(1);
        }
        // The other machines learn a tick later that a shard has no key left to evict. Meanwhile
        // their parts alone would refuse its writes.
        let free = if self.can_evict || self.is_root { 0 } else { room(self.fullest) };
        self.part().min(self.fullest.part_bytes.max(free))
    }

    /// With eviction: the most that this member's data may take on its machine.
    fn part(&self) -> u64 {
        self.part.bytes(self.machine_bytes, self.members())
    }

    /// The limit from now on. With eviction, that of a leader may be below its part. The others go
    /// beyond their parts while they evict, so half of the reserve counts as free for it.
    pub(crate) fn take_limit(&mut self, evicts: bool, is_leading: bool) -> u64 {
        let (limit, before) = (self.limit(evicts), self.granted_bytes.take().unwrap_or(u64::MAX));
        let fullest @ MemoryPressure { limit_bytes, shards, .. } = self.fullest();
        self.eviction_bytes = limit;
        self.relies_on_neighbours =
            evicts && !self.can_evict && !self.is_root && self.can_neighbours_evict();
        if !evicts || !is_leading || limit_bytes == u64::MAX {
            return limit;
        }
        let room = fullest.room(false) + i128::from(reserve(limit_bytes) / 2);
        let room = u64::try_from(room).unwrap_or(0);
        let held = self.told_bytes.unwrap_or(self.data.bytes());
        let granted = parts::granted(before, held, room, limit_bytes, shards + 1);
        *self.granted_bytes.insert(limit.min(granted))
    }

    /// Another node reports a part beyond its free memory only if its shards can evict keys.
    fn can_neighbours_evict(&self) -> bool {
        self.part.can_others_evict() || self.fullest.room(true) > self.fullest.room(false).max(1)
    }

    /// With eviction: the level of a member that holds `own_bytes`, and may hold `limit`.
    pub(crate) fn level_of_part(&self, own_bytes: u64, limit: u64) -> Level {
        let whole = Level::own(self.told_bytes.unwrap_or(own_bytes), limit);
        Level { free: whole.free.div_ceil(self.members()), ..whole }
    }

    /// The level of the fullest machine, for a member that holds `own_bytes`. All leaders may fill
    /// its free memory at the same time, so each takes only its part of that at once.
    pub(crate) fn level(&self, own_bytes: u64) -> Level {
        let MemoryPressure { limit_bytes, others_bytes, shards, .. } = self.fullest();
        let whole = Level::own(own_bytes.saturating_add(others_bytes), limit_bytes);
        Level { free: whole.free.div_ceil(shards.saturating_add(1)), ..whole }
    }

    /// This member's part of the volume: what its data need there, and an equal part of the rest.
    /// `None` until the volume is measured.
    pub(crate) fn volume(&self) -> Option<Measured> {
        let (whole, own) = (self.volume_bytes?, self.data.bytes());
        let all = own + self.others_data();
        let needed = (2 * all + all / LOG_PART).min(whole - whole / EQUAL_PART);
        let of_data = u128::from(needed) * u128::from(own) / u128::from(all.max(1));
        let part = u64::try_from(of_data).unwrap_or(needed) + (whole - needed) / self.members();
        let used = self.files.bytes().min(part);
        Some(Measured { free: part - used, used })
    }
}
