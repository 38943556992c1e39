//! How the members of a process share its memory and its disk, if the cluster has shards
//! (`docs/decisions/0073`).
//!
//! Each member counts its data on a common scale, after every entry and before that is answered. A
//! follower does so, too, and tells its leader the sum. The leader judges a request by the fullest
//! of these machines, as a node without shards does by its own data.

use quorate_consensus::Share;

use crate::line::Line;
use crate::scale::{SharedLoad, SharedScale};
use crate::snapshots::disk_share::Measured;

/// With eviction, the root may grow by the free memory divided by this. It evicts nothing, so the
/// shards make room as it grows.
const ROOT_GROWTH_PART: u64 = 32;
/// With eviction, limits change in steps of an equal part divided by this. Whenever one changes,
/// writes stop waiting for eviction.
const STEPS: u64 = 64;
/// Two snapshots and the smallest log take twice the data, and this fraction of them on top.
const LOG_PART: u64 = 4;
/// This fraction of the volume is divided equally in any case, so that a member with
/// little data still has a log.
const EQUAL_PART: u64 = 4;
/// The leader hears at once when the other members' data have changed by the free memory divided
/// by this, unless that is only a few bytes. So reports get more frequent as a machine fills.
const TOLD_PART: u64 = 16;
const TOLD_BYTES_MIN: u64 = 16 * 1024;

/// What the members of a process count together. Each gets a clone.
#[derive(Clone, Debug, Default)]
pub struct Neighbours {
    /// The members of shards, from before they open their directories until they are dropped.
    shards: SharedScale,
    /// What counts against the memory limit.
    data: SharedScale,
    /// With eviction: the root's part of that, without foreign keys.
    root_data: SharedScale,
    /// 1 while the root evicts as a shard does, because it still has the keys.
    root_evicts: SharedScale,
    /// With eviction: the part of the shards that have nothing to evict.
    unevictable: SharedScale,
    /// The memory of the engines.
    memory: SharedScale,
    /// Logs, snapshots and the files of the engines.
    files: SharedScale,
    /// Large answers that connections have not taken.
    pub(crate) untaken: SharedScale,
    /// Blocked commands.
    pub(crate) blocked: SharedScale,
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
pub struct MachineLoad {
    /// Its limit for the data.
    pub limit_bytes: u64,
    /// What the data of its other members take.
    pub others_bytes: u64,
    /// With eviction: the most that this member's data may take.
    pub part_bytes: u64,
    /// How many shards it has.
    pub shards: u64,
}

impl MachineLoad {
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

    /// True if it is far from `told`, for a member that holds `own_bytes`.
    pub(crate) fn differs(self, told: Self, own_bytes: u64, evicts: bool) -> bool {
        let free = self.limit_bytes.saturating_sub(self.others_bytes + own_bytes);
        let tolerated = if evicts { 0 } else { (free / TOLD_PART).max(TOLD_BYTES_MIN) };
        self.room(evicts).abs_diff(told.room(evicts)) > tolerated.into()
    }

    fn equal_part(self) -> u64 {
        if self.limit_bytes == u64::MAX { u64::MAX } else { self.limit_bytes / self.shards.max(1) }
    }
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
    /// Its loads of `root_data` and `root_evicts`; `None` in a shard.
    of_root: Option<[SharedLoad; 2]>,
    unevictable: SharedLoad,
    memory: SharedLoad,
    files: SharedLoad,
    /// The files of all members and the free space, at the last measurement.
    volume_bytes: Option<u64>,
    /// What has come of its first snapshot.
    pub(crate) arriving_bytes: u64,
    /// The limit of its machine, and the smallest one of all machines of its group.
    pub(crate) machine_bytes: u64,
    pub(crate) smallest_bytes: u64,
    /// The fullest of the other machines, with the smallest `part_bytes` of all of them.
    fullest: MachineLoad,
    /// Their smallest limit for each shard.
    equal_part_bytes: u64,
}

impl MemoryShare {
    pub(crate) fn new(neighbours: Neighbours, is_root: bool, limit_bytes: u64) -> Self {
        Self {
            data: neighbours.data.put(0),
            of_root: is_root.then(|| [neighbours.root_data.put(0), neighbours.root_evicts.put(0)]),
            unevictable: neighbours.unevictable.put(0),
            memory: neighbours.memory.put(0),
            files: neighbours.files.put(0),
            neighbours,
            volume_bytes: None,
            arriving_bytes: 0,
            machine_bytes: limit_bytes,
            smallest_bytes: limit_bytes,
            fullest: MachineLoad::unknown(u64::MAX),
            equal_part_bytes: u64::MAX,
        }
    }

    pub(crate) fn is_root(&self) -> bool {
        self.of_root.is_some()
    }

    /// Tells the neighbours what this member's data take with and without foreign keys, and what
    /// its engine takes.
    pub(crate) fn tell(&mut self, [used_bytes, own_bytes]: [u64; 2], memory_bytes: u64) {
        // The snapshot becomes the state before the next tick says that it has arrived.
        self.data.set(used_bytes.max(self.arriving_bytes));
        self.of_root.iter_mut().for_each(|[data, _]| data.set(own_bytes));
        self.memory.set(memory_bytes);
    }

    /// With eviction: tells them whether eviction can make those data smaller.
    pub(crate) fn tell_eviction(&mut self, can_evict: bool, has_garbage: bool) {
        self.of_root.iter_mut().for_each(|[_, evicts]| evicts.set(can_evict.into()));
        let shrinks = can_evict || has_garbage || self.is_root();
        self.unevictable.set(if shrinks { 0 } else { self.data.bytes() });
    }

    /// Takes the loads of the other machines of its group.
    pub(crate) fn hear(&mut self, loads: impl Iterator<Item = MachineLoad>) {
        let mut fullest = MachineLoad::unknown(u64::MAX);
        let [mut part_bytes, mut equal_part_bytes] = [u64::MAX; 2];
        for load in loads {
            fullest = std::cmp::min_by_key(fullest, load, |it| it.room(false));
            part_bytes = part_bytes.min(load.part_bytes);
            equal_part_bytes = equal_part_bytes.min(load.equal_part());
        }
        (self.fullest, self.equal_part_bytes) =
            (MachineLoad { part_bytes, ..fullest }, equal_part_bytes);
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

    /// That of its own machine.
    pub(crate) fn load(&self) -> MachineLoad {
        MachineLoad { part_bytes: self.part(), ..self.load_without_eviction() }
    }

    fn load_without_eviction(&self) -> MachineLoad {
        let (others_bytes, shards) = (self.others_data(), self.neighbours.shards.bytes());
        MachineLoad { others_bytes, shards, ..MachineLoad::unknown(self.machine_bytes) }
    }

    /// The machine that leaves this member the least room.
    fn fullest(&self) -> MachineLoad {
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
        if evicts {
            return self.part().min(self.fullest.part_bytes);
        }
        u64::try_from(self.fullest().room(false)).unwrap_or(0).max(1)
    }

    /// With eviction: what the root keeps for itself, and how many members share the rest.
    fn evicting(&self) -> (Option<u64>, u64) {
        let Neighbours { shards, root_data, root_evicts, .. } = &self.neighbours;
        let root = root_evicts.bytes();
        ((root == 0).then(|| root_data.bytes()), (shards.bytes() + root).max(1))
    }

    /// With eviction: the most that this member's data may take on its machine.
    fn part(&self) -> u64 {
        let limit = self.machine_bytes;
        if limit == u64::MAX {
            return limit;
        }
        let (held, parts) = self.evicting();
        let of_root = held.map_or(0, |held| held + limit.saturating_sub(held) / ROOT_GROWTH_PART);
        let of_shard = limit.saturating_sub(of_root) / parts;
        let step = (limit / self.members() / STEPS).max(1);
        if !self.is_root() || held.is_none() {
            return (of_shard - of_shard % step).max(1);
        }
        // A shard that has nothing to evict makes no room for the root.
        (of_root - of_root % step).min(limit.saturating_sub(self.unevictable.others())).max(1)
    }

    /// The limit that the machine needs for this member to hold `own_bytes`.
    pub(crate) fn machine_bytes_for(&self, own_bytes: u64, evicts: bool) -> u64 {
        if evicts && !self.is_root() {
            let (held, parts) = self.evicting();
            held.unwrap_or(0) + own_bytes * parts
        } else {
            own_bytes + self.others_data()
        }
    }

    /// The level of the fullest machine, for a member that holds `own_bytes`. All leaders may fill
    /// its free memory at the same time, so each takes only its part of that at once.
    pub(crate) fn level(&self, own_bytes: u64) -> Level {
        let MachineLoad { limit_bytes, others_bytes, shards, .. } = self.fullest();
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

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LIMIT: u64 = 1000 * MIB;

    /// A member of `neighbours` that holds `held` MiB, and has keys to evict unless it is the root.
    fn member(
        neighbours: &Neighbours,
        is_root: bool,
        held: u64,
    ) -> (MemoryShare, Option<SharedLoad>) {
        let mut member = MemoryShare::new(neighbours.clone(), is_root, LIMIT);
        member.tell([held * MIB; 2], 0);
        member.tell_eviction(!is_root, false);
        member.tell_files(0, LIMIT);
        (member, (!is_root).then(|| neighbours.count_member()))
    }

    /// What `ask` says, in MiB, about the root and four shards, which hold `held` MiB in this
    /// order.
    fn ask_all(held: [u64; 5], ask: impl Fn(&MemoryShare, u64) -> u64) -> [u64; 5] {
        let neighbours = Neighbours::default();
        let members: [_; 5] = std::array::from_fn(|at| member(&neighbours, at == 0, held[at]));
        std::array::from_fn(|at| ask(&members[at].0, held[at] * MIB) / MIB)
    }

    #[test]
    fn a_member_may_take_all_that_the_others_leave_but_only_its_part_at_once() {
        let held = [100, 700, 100, 0, 0];
        assert_eq!(ask_all(held, |it, _| it.limit(false)), [200, 800, 200, 100, 100]);
        assert_eq!(ask_all(held, |it, own| it.level(own).used), [900; 5]);
        assert_eq!(ask_all(held, |it, own| it.level(own).free), [20; 5]);
        assert_eq!(ask_all([100, 300, 300, 300, 1], |it, own| it.level(own).free), [0; 5]);
    }

    #[test]
    fn a_first_snapshot_counts_once_when_it_has_become_the_state() {
        let neighbours = Neighbours::default();
        let (parent, _) = member(&neighbours, true, 400);
        let (mut learner, _counted) = member(&neighbours, false, 0);
        learner.arriving_bytes = 390 * MIB;
        for (held, left) in [(0, 610), (400, 600)] {
            learner.tell([held * MIB; 2], 0);
            assert_eq!(parent.limit(false) / MIB, left);
        }
    }

    #[test]
    fn with_eviction_the_shards_get_equal_parts_of_what_the_root_leaves() {
        assert_eq!(ask_all([200, 700, 0, 0, 0], |it, _| it.limit(true)), [225, 193, 193, 193, 193]);
    }

    #[test]
    fn with_eviction_the_root_grows_only_into_what_the_shards_can_give_up() {
        let neighbours = Neighbours::default();
        let (root, mut shard) = (member(&neighbours, true, 100), member(&neighbours, false, 900));
        for (can_evict, expected) in [(false, 100), (true, 125)] {
            shard.0.tell_eviction(can_evict, false);
            assert_eq!(root.0.limit(true) / MIB, expected);
        }
    }

    #[test]
    fn a_root_that_has_the_keys_evicts_only_what_the_learner_beside_it_needs() {
        let neighbours = Neighbours::default();
        let (mut root, _) = member(&neighbours, true, 990);
        root.tell_eviction(true, false);
        assert_eq!(root.limit(true) / MIB, 1000);
        let (child, _counted) = member(&neighbours, false, 500);
        assert_eq!([root.limit(true) / MIB, child.limit(true) / MIB], [500; 2]);
        // After the split its keys are foreign.
        root.tell([500 * MIB, 0], 0);
        root.tell_eviction(false, true);
        assert_eq!(child.limit(true) / MIB, 968);
    }

    #[test]
    fn a_member_that_goes_leaves_its_memory_its_part_and_its_volume_to_the_others() {
        let neighbours = Neighbours::default();
        let (stays, goes) = (member(&neighbours, false, 0), member(&neighbours, false, 300));
        let limits = || {
            let of = &stays.0;
            [of.limit(false), of.limit(true), of.volume().unwrap().bytes()].map(|it| it / MIB)
        };
        assert_eq!((limits(), neighbours.share().members()), ([700, 484, 108], 3));
        drop(goes);
        assert_eq!((limits(), neighbours.share().members()), ([1000, 968, 500], 2));
    }

    #[test]
    fn a_leader_judges_by_the_fullest_machine_and_each_machine_by_its_own_limit() {
        let neighbours = Neighbours::default();
        let (mut leader, _other) =
            (member(&neighbours, false, 50), member(&neighbours, false, 600));
        let load = |limit, others, part, shards| MachineLoad {
            limit_bytes: limit * MIB,
            others_bytes: others * MIB,
            part_bytes: part * MIB,
            shards,
        };
        let (small, full) = (load(500, 0, 300, 1), load(4000, 3900, 400, 9));
        leader.0.hear([small].into_iter());
        assert_eq!(leader.0.limit(false), 400 * MIB);
        leader.0.hear([small, full].into_iter());
        let level = Level { used: 3950 * MIB, limit: 4000 * MIB, free: 5 * MIB };
        assert_eq!((leader.0.level(50 * MIB), leader.0.limit(true)), (level, 300 * MIB));
        assert_eq!(leader.0.steady_part() / MIB, 444);

        // The same change is news only on a machine that is nearly full.
        let is_news = |it: MachineLoad| {
            it.differs(
                MachineLoad { others_bytes: it.others_bytes + 5 * MIB, ..it },
                50 * MIB,
                false,
            )
        };
        assert!(is_news(full) && !is_news(small) && !is_news(MachineLoad::unknown(u64::MAX)));
    }

    #[test]
    fn no_limit_stays_none() {
        let neighbours = Neighbours::default();
        let _other = member(&neighbours, false, 600);
        let member = MemoryShare::new(neighbours, false, u64::MAX);
        assert_eq!([member.limit(false), member.limit(true), member.steady_part()], [u64::MAX; 3]);
    }

    #[test]
    fn a_large_shard_has_the_disk_space_for_its_snapshot_and_a_small_one_still_has_some() {
        let parts = |held| ask_all(held, |it, _| it.volume().unwrap().bytes());
        assert_eq!(parts([0; 5]), [200; 5]);
        assert_eq!(parts([0, 200, 0, 0, 0]), [110, 560, 110, 110, 110]);
        assert_eq!(parts([0, 400, 200, 0, 0]), [50, 550, 300, 50, 50]);
    }
}
