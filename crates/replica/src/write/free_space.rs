//! How much the next entry may add to the data, and whether only a trial can tell that it fits
//! (`docs/decisions/0032`).
//!
//! ```text
//!   0 ── data ──┬── proposed, not applied ──┬── free ──┤ limit ── reserve ──┤ ceiling
//! ```
//!
//! Below the limit every write may begin. Beyond it only those may that remove something first, as
//! a worker's script does. No write may end beyond the ceiling.

use quorate_api::command;
use quorate_api::{CommandId, OwnedArgs};
use quorate_env::Mono;
use quorate_keyspace::Sizes;

use crate::entry::{EntryCost, Parts, Work};
use crate::memory;
use crate::replica::Replica;
use crate::tickets::queue::Attempts;
use crate::write::writes::FULL;

/// The error text for a write that would grow data that are at their limit, as Redis has it.
pub(crate) const OVER_MEMORY: &str = "command not allowed when used memory > 'maxmemory'.";

/// The reserve is this fraction of the memory limit, and at least so large. A full disk has the
/// smallest one, because its free space is needed for deletions.
const RESERVE_SHARE: u64 = 8;
const RESERVE_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// A trial may always hold this much, or a full store could not move its largest values.
const TRIAL_BYTES_MIN: u64 = 2 * quorate_api::limits::VALUE_BYTES_MAX as u64;
/// Finding the bounds of an entry may take so many records. Beyond that, a trial costs no more.
const BOUNDS_RECORDS_MAX: u64 = 8 * 1024;

/// What the next entry may take, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreeSpace {
    /// 0: the store is full.
    pub(crate) below_limit: u64,
    pub(crate) below_ceiling: u64,
    /// What eviction will free besides, for a write that can't wait for the next entry.
    pub(crate) evictable: u64,
    /// What this node can hold while it tries or applies the entry.
    pub(crate) memory: u64,
    /// The error text for writes beyond the limit.
    pub(crate) why: &'static str,
}

/// Where the reserves begin: at the least that the data have taken since they are beyond a limit.
/// So workers have one also after the limit was lowered.
#[derive(Debug, Default)]
pub(crate) struct LowWater {
    memory: Option<u64>,
    disk: Option<u64>,
    /// When the limit of the system's tables was last proposed.
    tables_at: Option<Mono>,
}

fn lowest(low: Option<u64>, bytes: u64) -> u64 {
    low.map_or(bytes, |low| low.min(bytes))
}

/// How far the data may go beyond `limit`.
pub(crate) fn reserve(limit: u64) -> u64 {
    (limit / RESERVE_SHARE).max(RESERVE_BYTES_MIN)
}

impl LowWater {
    fn note(&mut self, used: u64, limit: u64, is_disk_full: bool) {
        // One entry may fill the reserve. That must not open another one behind it.
        let is_in_reserve = self.memory.is_none() && used <= limit.saturating_add(reserve(limit));
        self.memory =
            (used > limit).then(|| if is_in_reserve { limit } else { lowest(self.memory, used) });
        self.disk = is_disk_full.then(|| lowest(self.disk, used));
    }
}

impl Replica {
    /// On each tick: compares what the data take with the limits.
    pub fn watch_memory(&mut self) {
        let (used, is_disk_full) = (self.used_bytes(), self.is_disk_full());
        self.over_memory = used > self.memory_limit;
        self.low_water.note(used, self.memory_limit, is_disk_full);
    }

    /// What the data take of the memory limit.
    pub(crate) fn used_bytes(&self) -> u64 {
        memory::used_bytes(self.keyspace(), &self.settings)
    }

    /// The most that the entries add which are proposed and not applied.
    pub(crate) fn proposed_bytes(&self) -> u64 {
        self.writes.proposed.iter().map(|entry| entry.bounds.growth).fold(0, u64::saturating_add)
    }

    /// See [`FreeSpace`].
    pub(crate) fn free_space(&mut self) -> FreeSpace {
        let (limit, used) = (self.memory_limit, self.used_bytes());
        // Until the next tick, each entry would otherwise find a reserve of its own.
        self.low_water.note(used, limit, self.is_disk_full());
        let taken = used.saturating_add(self.proposed_bytes());
        let ceiling = self.low_water.memory.unwrap_or(0).max(limit).saturating_add(reserve(limit));
        let mut space = FreeSpace {
            below_limit: limit.saturating_sub(taken),
            below_ceiling: ceiling.saturating_sub(taken),
            memory: memory::spare_bytes(self.keyspace(), &self.settings).max(TRIAL_BYTES_MIN),
            evictable: 0,
            why: OVER_MEMORY,
        };
        // Eviction takes back what the entry adds, and the next one waits for that if necessary.
        if self.eviction.admits_at.is_some() && self.can_free_memory() {
            space.below_limit = space.below_limit.max(reserve(limit) / 2);
            space.below_ceiling = space.below_ceiling.max(reserve(limit));
            space.evictable = (limit / 2).min(quorate_api::limits::VALUE_BYTES_MAX as u64);
        }
        if let Some(low) = self.low_water.disk {
            let ceiling = low + RESERVE_BYTES_MIN;
            space.below_ceiling = space.below_ceiling.min(ceiling.saturating_sub(taken));
            (space.below_limit, space.evictable, space.why) = (0, 0, FULL);
        }
        space
    }

    /// The bounds of the next entry, without its scripts; `None` if it may not fit into `space`.
    pub(crate) fn bounds_of_next(&self, attempts: &Attempts, space: &FreeSpace) -> Option<Bounds> {
        let mut work = self.writes.next_work();
        work.add(attempts.work);
        let parts = &mut std::iter::once(&*attempts.parts).chain(self.writes.next_parts());
        self.bounds_of((work, parts), space, CommandId::Eval)
    }

    /// The same for an entry that has only `attempts`.
    pub(crate) fn bounds_of_attempts(
        &self,
        attempts: &Attempts,
        space: &FreeSpace,
    ) -> Option<Bounds> {
        let parts = &mut std::iter::once(&*attempts.parts);
        self.bounds_of((attempts.work, parts), space, CommandId::AttemptRefused)
    }

    /// A refusal of these parts needs the format of the command `refusal`.
    fn bounds_of(
        &self,
        (work, parts): (Work, &mut dyn Iterator<Item = &[u8]>),
        space: &FreeSpace,
        refusal: CommandId,
    ) -> Option<Bounds> {
        let growth = if work.grows { work.memory_bytes() } else { 0 };
        let mut bounds = Bounds { growth, renames: work.renames };
        // Older members could not apply the part that refuses a write.
        if self.format() < command::spec(refusal).format {
            return Some(bounds);
        }
        if work.cost != EntryCost::Short {
            self.add_bounds_by_state(&mut bounds, parts, space)?;
        }
        (bounds.growth <= space.below_limit).then_some(bounds)
    }

    fn add_bounds_by_state(
        &self,
        bounds: &mut Bounds,
        batches: &mut dyn Iterator<Item = &[u8]>,
        space: &FreeSpace,
    ) -> Option<()> {
        let keyspace = self.machine.keyspace();
        let proposed = || self.writes.proposed.iter().map(|entry| entry.bounds);
        let are_renamed = bounds.renames || proposed().any(|bounds| bounds.renames);
        let added = proposed().map(|bounds| bounds.growth).fold(0, u64::saturating_add);
        let (records_max, mut memory) = (keyspace.spent().records + BOUNDS_RECORDS_MAX, 0_u64);
        // A disk with few long values can give no more than those.
        let (load_max, mut load) = (keyspace.engine().stats().long_value_bytes, 0_u64);
        for bytes in batches {
            let mut parts = Parts::bare(bytes, Vec::new());
            while let Ok(Some(part)) = parts.next() {
                for command in part.commands().iter().filter(|_| !part.is_tried()) {
                    let args = parts.args(command);
                    let grown = Sizes::GrownBy(added.saturating_add(bounds.growth));
                    let sizes = if are_renamed { Sizes::Unknown } else { grown };
                    let bound = keyspace.memory_bound(command.db, command.spec, args, sizes);
                    memory = memory.saturating_add(bound);
                    if load < load_max {
                        let more = keyspace.load_bound(command.db, command.spec, args, sizes);
                        load = load.saturating_add(more).min(load_max);
                    }
                    if memory.saturating_add(load) > space.memory
                        || keyspace.spent().records > records_max
                    {
                        return None;
                    }
                    if command.spec.may_grow(args) {
                        bounds.growth = bounds.growth.saturating_add(bound);
                    }
                }
            }
        }
        Some(())
    }

    /// On each tick: the leader sizes the system's tables for the memory limit.
    pub(crate) fn size_tables(&mut self) {
        let (spec, now) = (command::spec(CommandId::MemoryLimit), self.now());
        let is_pending = |at| now.since(at) < self.settings.patience;
        if !self.is_leading()
            || self.format() < spec.format
            || self.low_water.tables_at.is_some_and(is_pending)
        {
            return;
        }
        if let Some(bytes) = self.machine.keyspace().limit_to_store(self.memory_limit) {
            self.low_water.tables_at = Some(now);
            self.writes.push_own(
                &*self.env.clock,
                self.machine.keyspace(),
                spec.id,
                OwnedArgs::new([spec.name, &bytes.to_string()]).as_args(),
            );
        }
    }
}

/// What an entry can do to the data at most.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bounds {
    /// Bytes that it adds.
    pub(crate) growth: u64,
    /// It may give values other keys.
    pub(crate) renames: bool,
}

impl Work {
    /// The most memory that its arguments take when they are stored.
    pub(crate) fn memory_bytes(&self) -> u64 {
        // A key and a member of a sorted set are stored twice.
        const ARGUMENT_BYTES: usize = 128;
        (2 * self.bytes + ARGUMENT_BYTES * self.args) as u64
    }
}
