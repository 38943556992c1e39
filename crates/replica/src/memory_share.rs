//! How the members of a process share its memory and its disk, if the cluster has shards
//! (`docs/decisions/0073`).
//!
//! Each member counts its data on a common scale, after every entry and before that is answered. A
//! follower does so, too, so the leader of a shard knows the size of all others, wherever they are
//! led. It judges a request by that sum, as a node without shards does by its own data.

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

/// What the members of a process count together. Each gets a clone.
#[derive(Clone, Debug, Default)]
pub struct Neighbours {
    shards: u16,
    /// What counts against the memory limit.
    data: SharedScale,
    /// The root's part of that.
    root_data: SharedScale,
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
    /// For a root and `shards` shards.
    pub fn new(shards: u16) -> Self {
        Self { shards, ..Self::default() }
    }

    /// Each member's part of the limits that are divided.
    pub fn share(&self) -> Share {
        Share::with_shards(self.shards)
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
    neighbours: Neighbours,
    data: SharedLoad,
    /// `None` in a shard.
    root_data: Option<SharedLoad>,
    unevictable: SharedLoad,
    memory: SharedLoad,
    files: SharedLoad,
    /// The files of all members and the free space, at the last measurement.
    volume_bytes: Option<u64>,
    /// The smallest limit of all machines. They tell each other their whole limits: the share of
    /// one that is still empty, or has died, would hold a large shard down.
    pub(crate) smallest_bytes: u64,
}

impl MemoryShare {
    pub(crate) fn new(neighbours: Neighbours, is_root: bool, smallest_bytes: u64) -> Self {
        let (data, memory) = (neighbours.data.put(0), neighbours.memory.put(0));
        let root_data = is_root.then(|| neighbours.root_data.put(0));
        let (unevictable, files) = (neighbours.unevictable.put(0), neighbours.files.put(0));
        Self {
            neighbours,
            data,
            root_data,
            unevictable,
            memory,
            files,
            volume_bytes: None,
            smallest_bytes,
        }
    }

    pub(crate) fn is_root(&self) -> bool {
        self.root_data.is_some()
    }

    /// Tells the neighbours what this member's data and its engine take.
    pub(crate) fn tell(&mut self, used_bytes: u64, memory_bytes: u64) {
        self.data.set(used_bytes);
        self.root_data.iter_mut().for_each(|load| load.set(used_bytes));
        self.memory.set(memory_bytes);
    }

    /// With eviction: tells them whether eviction can make those data smaller.
    pub(crate) fn tell_eviction(&mut self, can_evict: bool) {
        self.unevictable.set(if can_evict || self.is_root() { 0 } else { self.data.bytes() });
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

    /// A shard's part of `limit`, whatever its data are.
    pub(crate) fn equal_part(&self, limit: u64) -> u64 {
        if limit == u64::MAX { limit } else { limit / u64::from(self.neighbours.shards.max(1)) }
    }

    fn members(&self) -> u64 {
        self.neighbours.share().members().into()
    }

    /// The most that this member's data may take now.
    pub(crate) fn limit(&self, evicts: bool) -> u64 {
        let limit = self.smallest_bytes;
        if limit == u64::MAX {
            return limit;
        }
        if !evicts {
            return limit.saturating_sub(self.others_data()).max(1);
        }
        let held = self.neighbours.root_data.bytes();
        let of_root = held + limit.saturating_sub(held) / ROOT_GROWTH_PART;
        let of_shard = self.equal_part(limit.saturating_sub(of_root));
        let step = (limit / self.members() / STEPS).max(1);
        if !self.is_root() {
            return (of_shard - of_shard % step).max(1);
        }
        // A shard that has nothing to evict makes no room for the root.
        (of_root - of_root % step).min(limit.saturating_sub(self.unevictable.others())).max(1)
    }

    /// The limit that the machine needs for this member to hold `own_bytes`.
    pub(crate) fn machine_bytes_for(&self, own_bytes: u64, evicts: bool) -> u64 {
        if evicts && !self.is_root() {
            self.neighbours.root_data.bytes() + own_bytes * u64::from(self.neighbours.shards)
        } else {
            own_bytes + self.others_data()
        }
    }

    /// The level of the whole machine, for a member that holds `own_bytes`. All leaders may fill
    /// the free memory at the same time, so each takes only its part of that at once.
    pub(crate) fn level(&self, own_bytes: u64) -> Level {
        let whole = Level::own(own_bytes + self.others_data(), self.smallest_bytes);
        Level { free: whole.free.div_ceil(self.members()), ..whole }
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

    /// What `ask` says, in MiB, about the root and four shards, which hold `held` MiB in this
    /// order.
    fn ask_all(held: [u64; 5], ask: impl Fn(&MemoryShare, u64) -> u64) -> [u64; 5] {
        let neighbours = Neighbours::new(4);
        let members: [_; 5] = std::array::from_fn(|at| {
            let mut member = MemoryShare::new(neighbours.clone(), at == 0, LIMIT);
            member.tell(held[at] * MIB, 0);
            member.tell_files(0, LIMIT);
            member
        });
        std::array::from_fn(|at| ask(&members[at], held[at] * MIB) / MIB)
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
    fn with_eviction_the_shards_get_equal_parts_of_what_the_root_leaves() {
        assert_eq!(ask_all([200, 700, 0, 0, 0], |it, _| it.limit(true)), [225, 193, 193, 193, 193]);
    }

    #[test]
    fn with_eviction_the_root_grows_only_into_what_the_shards_can_give_up() {
        let neighbours = Neighbours::new(1);
        let [mut root, mut shard] =
            [true, false].map(|is_root| MemoryShare::new(neighbours.clone(), is_root, LIMIT));
        root.tell(100 * MIB, 0);
        root.tell_eviction(false);
        shard.tell(900 * MIB, 0);
        for (can_evict, expected) in [(false, 100), (true, 125)] {
            shard.tell_eviction(can_evict);
            assert_eq!(root.limit(true) / MIB, expected);
        }
    }

    #[test]
    fn no_limit_stays_none() {
        let member = MemoryShare::new(Neighbours::new(4), false, u64::MAX);
        assert_eq!([member.limit(false), member.limit(true)], [u64::MAX; 2]);
        assert_eq!(member.equal_part(u64::MAX), u64::MAX);
    }

    #[test]
    fn a_large_shard_has_the_disk_space_for_its_snapshot_and_a_small_one_still_has_some() {
        let parts = |held| ask_all(held, |it, _| it.volume().unwrap().bytes());
        assert_eq!(parts([0; 5]), [200; 5]);
        assert_eq!(parts([0, 200, 0, 0, 0]), [110, 560, 110, 110, 110]);
        assert_eq!(parts([0, 400, 200, 0, 0]), [50, 550, 300, 50, 50]);
    }
}
