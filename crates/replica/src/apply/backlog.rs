//! Committed entries that wait for their keys, or for room in the engine, in order.
//!
//! For reads, such an entry seems to be committed a moment later. With the memory engine no entry
//! waits.

pub(crate) mod state;

use quorate_api::command::Flags;
use quorate_consensus::{Body, Committed, Index};
use quorate_keyspace::{Access, Thawed};

use crate::apply::backlog::state::{Housekeep, ReadSet, WaitingEntry};
use crate::apply::rehearsal;
use crate::entry::{self, Part, Parts};
use crate::jobs::{For, Job};
use crate::replica::{Replica, Stop};
use crate::write::placed::Interposed;

/// Records that one job fetches.
const FETCHED_MAX: usize = 64;
/// Above this size the backlog takes no new entries: appends are dropped, and proposals wait.
pub(crate) const BACKLOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Waiting entries are applied in steps of this many bytes, or of one entry. Heartbeats go between
/// the steps.
pub(super) const STEP_BYTES: usize = 256 * 1024;
/// Beyond this they are applied without waiting for anything: at a start, the log may hold many.
const BACKLOG_BYTES_FORCED: usize = 128 * 1024 * 1024;

/// The read set of an entry, including the reads that were `placed` between its parts. Malformed
/// parts are reported when it is applied.
fn accesses_of(
    bytes: &[u8],
    placed: &[Interposed],
    access: &mut dyn FnMut(Access<'_>),
) -> Option<Housekeep> {
    for (_, placed) in placed {
        placed.wanted_keys(&mut |db, key| access(Access::Read { db, key }));
    }
    let Ok((stamp_ms, _, mut parts)) = Parts::of_entry(bytes, Vec::new()) else { return None };
    let mut housekeep = None;
    while let Ok(Some(part)) = parts.next() {
        let mut add_keys = |command: &entry::Command| {
            let args = parts.args(command);
            if command.spec.flags.has(Flags::INTERNAL) {
                access(Access::Internal { command: command.spec.id, args });
            }
            for at in command.spec.key_positions(args) {
                let (db, command) = (command.db, command.spec.id);
                access(Access::Key { db, command, args, at });
            }
        };
        match part {
            Part::Command(command) | Part::Attempt { command, .. } => add_keys(&command),
            Part::Transaction { watches, commands } => {
                commands.iter().for_each(&mut add_keys);
                for watch in &watches {
                    access(Access::Watch { db: watch.db, key: &watch.key });
                }
            }
            Part::Tried { commands, .. } => commands.iter().for_each(&mut add_keys),
            Part::Once { client, sequence, .. } => {
                access(Access::Once { client: parts.client(client), sequence });
            }
            Part::Housekeep { expire_max, clear_max } => {
                housekeep = Some(Housekeep { stamp_ms, expire_max, clear_max });
            }
            Part::Origin { .. } => {}
        }
    }
    housekeep
}

/// The memory that a waiting entry takes.
pub(crate) fn bytes_of(entry: &Committed) -> usize {
    match &entry.body {
        Body::Normal(bytes) => bytes.len(),
        Body::Empty | Body::Change { .. } => 0,
    }
}

impl Replica {
    /// Applies a committed entry, now or when its keys are known and those before it are applied.
    pub(crate) fn take_committed(&mut self, entry: Committed) -> Result<(), Stop> {
        if !self.storage.blocks() {
            return self.apply_in_order(entry);
        }
        // Nothing else removes the prefetches of lost proposals.
        let later = self.storage.backlog.early.split_off(&entry.index.next());
        let mut early = std::mem::replace(&mut self.storage.backlog.early, later);
        let read_set = match (early.remove(&entry.index), &entry.body) {
            (Some(read_set), _) => read_set,
            (None, Body::Normal(bytes)) => {
                let placed = self.placed_in(&entry);
                self.fetch_for(entry.index, bytes, &placed)
            }
            (None, Body::Empty | Body::Change { .. }) => ReadSet::default(),
        };
        self.storage.backlog.bytes += bytes_of(&entry);
        let waiting = WaitingEntry { entry, read_set, rehearsed: false, unreadable: false };
        self.storage.backlog.entries.push_back(waiting);
        if self.storage.backlog.entries.len() == 1 {
            self.apply_backlog()?;
        }
        Ok(())
    }

    /// Prefetches the read set of an entry while the entry is being replicated.
    pub(crate) fn fetch_early(&mut self, index: Index, bytes: &[u8], placed: &[Interposed]) {
        if self.storage.blocks() {
            let read_set = self.fetch_for(index, bytes, placed);
            self.storage.backlog.early.insert(index, read_set);
        }
    }

    fn read_set_of(&self, bytes: &[u8], placed: &[Interposed]) -> ReadSet {
        let keyspace = self.machine.keyspace();
        let (mut needs, mut has_elements) = (Vec::new(), false);
        // A long entry is applied on a lane, which may wait. Collecting its keys here would block
        // the loop.
        let housekeep = if entry::is_long(bytes) {
            None
        } else {
            accesses_of(bytes, placed, &mut |access| {
                if let Access::Key { command, .. } = access {
                    has_elements |= rehearsal::reads_elements(command);
                }
                keyspace.add_needs_of(&access, &mut needs);
            })
        };
        ReadSet { needs, placement: keyspace.placement(), housekeep, has_elements, fetching: 0 }
    }

    /// Prefetches the read set of the entry `bytes` at `index`.
    fn fetch_for(&mut self, index: Index, bytes: &[u8], placed: &[Interposed]) -> ReadSet {
        let mut read_set = self.read_set_of(bytes, placed);
        let keyspace = self.machine.keyspace_mut();
        let fetches: Vec<_> =
            read_set.needs.chunks(FETCHED_MAX).filter_map(|needs| keyspace.fetch(needs)).collect();
        read_set.fetching = fetches.len();
        for fetch in fetches {
            self.read_elsewhere(move || Job::KeysRead(index, fetch.run().into(), For::Later));
        }
        // If other entries wait, this one is rehearsed when its turn comes. Otherwise each waiting
        // entry would scan the records that earlier ones remove.
        if let Some(housekeep) =
            read_set.housekeep.filter(|_| self.storage.backlog.entries.is_empty())
        {
            // Garbage is read by range, which no cache would keep until the entry's turn.
            self.rehearse(index, Housekeep { clear_max: 0, ..housekeep }, For::Later);
            read_set.fetching += 1;
        }
        read_set
    }

    /// Runs housekeeping on a frozen state, to learn which records it reads.
    fn rehearse(&mut self, index: Index, housekeep: Housekeep, purpose: For) {
        let Housekeep { stamp_ms, expire_max, clear_max } = housekeep;
        let rehearsal = self.machine.keyspace().rehearsal();
        self.read_elsewhere(move || {
            let thawed = rehearsal.housekeep(stamp_ms, expire_max, clear_max);
            Job::KeysRead(index, thawed, purpose)
        });
    }

    /// True if the next entry can be applied without the device. Otherwise fetches the missing
    /// records: a cache may have dropped them, or a flush may have made the read stale.
    fn is_next_known(&mut self) -> bool {
        let placement = self.machine.keyspace().placement();
        let Some(next) = self.storage.backlog.entries.front() else { return false };
        if next.read_set.fetching > 0 || next.unreadable {
            return next.unreadable;
        }
        let mut read_set = None;
        if next.read_set.placement != placement
            && let Body::Normal(bytes) = &next.entry.body
        {
            read_set = Some(self.read_set_of(bytes, &self.placed_in(&next.entry)));
        }
        let Some(next) = self.storage.backlog.entries.front_mut() else { return false };
        if let Some(read_set) = read_set {
            next.read_set = read_set;
        }
        let index = next.entry.index;
        if let Some(fetch) = self.machine.keyspace_mut().fetch(&next.read_set.needs) {
            next.read_set.fetching = 1;
            self.read_elsewhere(move || Job::KeysRead(index, fetch.run().into(), For::Now));
            return false;
        }
        // Order matters: only now is this the state that the entry will find.
        if std::mem::replace(&mut next.rehearsed, true) {
            return true;
        }
        let (housekeep, has_elements) = (next.read_set.housekeep, next.read_set.has_elements);
        if has_elements
            && let Body::Normal(bytes) = next.entry.body.clone()
            && rehearsal::is_needed(self.machine.keyspace(), &bytes)
        {
            let frozen = self.machine.keyspace().rehearsal();
            self.read_elsewhere(move || {
                // Applying the entry meets an error again, and reports it.
                let (_failure, thawed) = frozen.try_out(|state| rehearsal::run(state, &bytes));
                Job::KeysRead(index, thawed, For::Now)
            });
        } else if let Some(housekeep) = housekeep {
            self.rounds.rehearse(index, self.env.clock.now());
            self.rehearse(index, housekeep, For::Now);
        } else {
            return true;
        }
        if let Some(next) = self.storage.backlog.entries.front_mut() {
            next.read_set.fetching = 1;
        }
        false
    }

    /// The records for the entry at `index` have arrived.
    pub(crate) fn keys_read(&mut self, index: Index, thawed: Thawed, purpose: For) {
        let keyspace = self.machine.keyspace_mut();
        let first =
            self.storage.backlog.entries.front().map_or(Index(0), |waiting| waiting.entry.index);
        let at = usize::try_from(index.0.wrapping_sub(first.0)).unwrap_or(usize::MAX);
        let Some(waiting) = self.storage.backlog.entries.get_mut(at) else {
            keyspace.thaw(thawed);
            if let Some(read_set) = self.storage.backlog.early.get_mut(&index) {
                read_set.fetching = read_set.fetching.saturating_sub(1);
            }
            return;
        };
        waiting.read_set.fetching = waiting.read_set.fetching.saturating_sub(1);
        if purpose == For::Later || at > 0 {
            return keyspace.thaw(thawed);
        }
        match keyspace.hold(thawed) {
            Ok(true) => {}
            // A flush has ended meanwhile: once more.
            Ok(false) => waiting.rehearsed = false,
            Err(_) => waiting.unreadable = true,
        }
    }

    /// Applies the next entries that need not wait any more. If there were any, call it again.
    pub fn apply_backlog(&mut self) -> Result<bool, Stop> {
        if !self.storage.blocks() {
            return self.apply_queued();
        }
        if self.storage.backlog.entries.is_empty() {
            return Ok(false);
        }
        let (mut any, mut bytes) = (false, 0);
        while !self.storage.backlog.entries.is_empty()
            && ((bytes < STEP_BYTES && !self.is_turn_spent())
                || self.storage.backlog.bytes > BACKLOG_BYTES_FORCED)
            && !self.long_entries.is_busy()
            && !self.effects.are_pausing()
        {
            let ready = self.takes_committed() && self.is_next_known();
            if !ready && self.storage.backlog.bytes <= BACKLOG_BYTES_FORCED {
                break;
            }
            let Some(WaitingEntry { entry, .. }) = self.storage.backlog.entries.pop_front() else {
                break;
            };
            self.storage.backlog.bytes -= bytes_of(&entry);
            bytes += bytes_of(&entry);
            let index = entry.index;
            let changed = match &entry.body {
                Body::Change { configuration, .. } => Some(configuration.clone()),
                Body::Empty | Body::Normal(_) => None,
            };
            self.apply_next(entry)?;
            self.machine.keyspace_mut().release();
            if let Some(configuration) = changed {
                self.note_configuration(index, configuration);
            }
            self.start_engine_work();
            any = true;
        }
        self.judge_crowd();
        Ok(any)
    }

    /// Whether the engine takes committed entries now, or a flush must end first.
    ///
    /// On a full disk no flush ends, but reads must see committed entries, so the engine takes them
    /// anyway. They are few, because no new ones are accepted, and they are in memory already.
    fn takes_committed(&self) -> bool {
        self.machine.has_room() || self.machine.keyspace().engine().stats().disk_full
    }

    /// True when committed entries wait for a long one, a flush or a rehearsal.
    pub(crate) fn is_apply_stalled(&self) -> bool {
        let backlog = &self.storage.backlog;
        self.long_entries.is_busy()
            || backlog.entries.front().is_some_and(|next| backlog.crowded || next.rehearsed)
    }

    pub(crate) fn judge_crowd(&mut self) {
        let full = !self.machine.has_room();
        if full {
            let now = self.now();
            self.storage.note_no_room(now);
        } else {
            self.storage.note_room();
        }
        let crowded = full || self.storage.backlog.bytes > BACKLOG_BYTES_MAX;
        if crowded != std::mem::replace(&mut self.storage.backlog.crowded, crowded) {
            tracing::debug!(crowded, full, "the engine takes no more writes, or does again");
        }
        if let Some(group) = &mut self.group {
            group.set_crowded(crowded);
        }
    }
}
