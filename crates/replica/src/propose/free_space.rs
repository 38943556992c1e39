//! Computes how much data the next entry may add under the memory limit, and whether a trial
//! execution is needed to find out if the entry fits (`docs/design/memory.md`).
//!
//! ```text
//!   0 ── data ──┬── proposed, not applied ──┬── free ──┤ limit ── reserve ──┤ ceiling
//! ```
//!
//! Below the limit, any write may start. Above the limit, a write may start only if it first
//! removes data, as the script of a job queue worker does. No write may leave the data size above
//! the ceiling.

use quorate_api::{CommandId, command};
use quorate_env::Mono;
use quorate_keyspace::{Keyspace, Sizes};

use crate::entry::{EntryCost, Parts, Work};
use crate::local::{self, Local, RESERVE_BYTES_MIN};
use crate::memory_share::{Level, MemoryShare};
use crate::propose::carried::Carried;
use crate::tickets::queue::Attempts;
use crate::write::batch::Writes;
use crate::write::writes::FULL;

/// The error text for a write that would grow data that are at their limit, as Redis has it.
pub(crate) const OVER_MEMORY: &str = "command not allowed when used memory > 'maxmemory'.";

/// A trial may always hold this much, or a full store could not move its largest values.
const TRIAL_BYTES_MIN: u64 = 2 * quorate_api::limits::VALUE_BYTES_MAX as u64;
/// The most records to read for an entry's bounds. Beyond that, a trial costs no more.
const BOUNDS_RECORDS_MAX: u64 = 8 * 1024;

/// What the next entry may take, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreeSpace {
    /// 0: the store is full.
    pub(crate) below_limit: u64,
    pub(crate) below_ceiling: u64,
    /// The extra space that eviction will free, for a write that can't wait for the next entry.
    pub(crate) evictable: u64,
    /// What this node can hold while it tries or applies the entry.
    pub(crate) memory: u64,
    /// The error text for writes beyond the limit.
    pub(crate) why: &'static str,
}

/// Tracks the size of the data against the memory limit and the disk.
#[derive(Debug, Default)]
pub(crate) struct DataLimit {
    /// At the last tick, the data took more than the memory limit.
    pub(crate) is_exceeded: bool,
    /// Where the reserves of memory and disk begin: at the smallest size that the data have had
    /// since they went beyond that limit. So workers have a reserve even after the limit was
    /// lowered.
    memory: Option<u64>,
    disk: Option<u64>,
    /// When the limit of the system's tables was last proposed.
    tables_at: Option<Mono>,
}

fn lowest(low: Option<u64>, bytes: u64) -> u64 {
    low.map_or(bytes, |low| low.min(bytes))
}

impl FreeSpace {
    /// The bounds of the next entry, without its scripts; `None` if it may not fit. The entry has
    /// `attempts`. If `carried` is given, it also has the next writes and the attempts behind them.
    pub(crate) fn bounds(
        &self,
        on: &Local,
        writes: &Writes,
        attempts: &Attempts,
        carried: Option<&Carried>,
    ) -> Option<Bounds> {
        let (mut work, alone) = (attempts.work, carried.is_none());
        if let Some(carried) = carried {
            work.add(writes.next_work());
            work.add(carried.work);
        }
        let growth = if work.grows { work.memory_bytes() } else { 0 };
        let mut bounds = Bounds { growth, renames: work.renames };
        // Older members could not apply the part that refuses a write, so a trial would not help.
        let refusal = if alone { CommandId::AttemptRefused } else { CommandId::Eval };
        if on.format() < command::spec(refusal).format {
            return Some(bounds);
        }
        if work.cost != EntryCost::Short {
            let batches = writes.next_parts().filter(|_| !alone);
            let carried = carried.map(|carried| &*carried.parts);
            let batches = &mut std::iter::once(&*attempts.parts).chain(batches).chain(carried);
            bounds.add_by_state(on.keyspace(), writes, batches, self.memory)?;
        }
        (bounds.growth <= self.below_limit).then_some(bounds)
    }
}

impl Bounds {
    /// Adds the growth that depends on the stored data. `None`: applying may take more than
    /// `memory_max`, or finding out takes too much work.
    fn add_by_state(
        &mut self,
        keyspace: &Keyspace,
        writes: &Writes,
        batches: &mut dyn Iterator<Item = &[u8]>,
        memory_max: u64,
    ) -> Option<()> {
        let are_renamed = self.renames || writes.proposed.iter().any(|entry| entry.bounds.renames);
        let added = writes.proposed_bytes();
        let (records_max, mut memory) = (keyspace.spent().records + BOUNDS_RECORDS_MAX, 0_u64);
        // Loading long values from the disk can't take more memory than all of them together.
        let (load_max, mut load) = (keyspace.engine().stats().long_value_bytes, 0_u64);
        for bytes in batches {
            let mut parts = Parts::bare(bytes, Vec::new());
            while let Ok(Some(part)) = parts.next() {
                if part.is_tried() {
                    continue;
                }
                for command in part.commands() {
                    let args = parts.args(command);
                    let grown = Sizes::GrownBy(added.saturating_add(self.growth));
                    let sizes = if are_renamed { Sizes::Unknown } else { grown };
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

impl DataLimit {
    /// On each tick: compares what the data take with the limits.
    pub(crate) fn watch(&mut self, on: &Local) {
        let level = on.level();
        self.is_exceeded = level.used > level.limit;
        self.note(on, level);
    }

    fn note(&mut self, on: &Local, Level { used, limit, .. }: Level) {
        // If one entry has just filled the reserve, the reserve still begins at the limit.
        // Otherwise a second one would open beyond it.
        let is_in_reserve =
            self.memory.is_none() && used <= limit.saturating_add(on.memory_reserve);
        self.memory =
            (used > limit).then(|| if is_in_reserve { limit } else { lowest(self.memory, used) });
        self.disk = on.is_disk_full().then(|| lowest(self.disk, used));
    }

    /// What the next entry may take. `evicts`: eviction lets the next entry grow the data.
    pub(crate) fn free_space(&mut self, on: &Local, writes: &Writes, evicts: bool) -> FreeSpace {
        let (level @ Level { used, limit, free }, reserve) = (on.level(), on.memory_reserve);
        // Update this now: until the next tick, each entry would otherwise get a new reserve.
        self.note(on, level);
        let proposed = writes.proposed_bytes();
        let taken = used.saturating_add(proposed);
        let ceiling = self.memory.unwrap_or(0).max(limit).saturating_add(reserve);
        let mut space = FreeSpace {
            below_limit: free.saturating_sub(proposed),
            below_ceiling: ceiling.saturating_sub(taken),
            memory: on.spare_bytes().max(TRIAL_BYTES_MIN),
            evictable: 0,
            why: OVER_MEMORY,
        };
        // Eviction takes back what the entry adds, and the next one waits for that if necessary.
        if evicts && on.can_free_memory() {
            space.below_limit = space.below_limit.max(reserve / 2);
            space.below_ceiling = space.below_ceiling.max(reserve);
            // One request may be as large as without shards, because the other shards evict too.
            let whole = on.smallest_memory_bytes();
            space.evictable = (whole / 2).min(quorate_api::limits::VALUE_BYTES_MAX as u64)
                + local::reserve(whole).saturating_sub(reserve);
        }
        if let Some(low) = self.disk {
            let ceiling = low + RESERVE_BYTES_MIN;
            space.below_ceiling = space.below_ceiling.min(ceiling.saturating_sub(taken));
            (space.below_limit, space.evictable, space.why) = (0, 0, FULL);
        }
        space
    }

    /// On each tick: the leader sizes the system's tables for the memory limit.
    pub(crate) fn size_tables(&mut self, on: &Local, writes: &mut Writes) {
        // A share moves with the data of other shards, and a table that shrinks loses records.
        let steady = on.memory_share.as_ref().map(MemoryShare::steady_part);
        if let Some(bytes) = on.keyspace().limit_to_store(steady.unwrap_or(on.memory_limit)) {
            writes.push_setting(
                on,
                &mut self.tables_at,
                CommandId::MemoryLimit,
                &[&bytes.to_string()],
            );
        }
    }
}

/// What an entry can do to the data at most.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bounds {
    /// Bytes that it adds.
    pub(crate) growth: u64,
    /// It may move a value to another key.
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
