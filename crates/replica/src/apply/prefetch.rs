//! Brings the records that an entry reads into memory before its turn, so that the loop does not
//! wait for the disk.

use quorate_api::command::Flags;
use quorate_consensus::{Body, Committed, Index};
use quorate_keyspace::{Access, FetchedRecords, reads_elements};

use crate::apply::queue::state::{Housekeep, ReadSet};
use crate::apply::rehearsal;
use crate::entry::{self, Part, Parts};
use crate::jobs::{For, Job};
use crate::replica::Replica;
use crate::write::placed::Interposed;

/// Records that one job fetches.
const FETCHED_MAX: usize = 64;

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
    let Ok((timestamp_ms, _, mut parts)) = Parts::of_entry(bytes, Vec::new()) else { return None };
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
                housekeep = Some(Housekeep { timestamp_ms, expire_max, clear_max });
            }
            Part::Origin { .. } => {}
        }
    }
    housekeep
}

impl Replica {
    /// Begins to fetch the records of a committed entry, unless that was done when it was proposed.
    pub(super) fn prefetch(&mut self, entry: &Committed) -> Option<ReadSet> {
        self.storage.blocks().then_some(())?;
        // Nothing else removes the prefetches of lost proposals.
        let later = self.apply_queue.early.split_off(&entry.index.next());
        let mut early = std::mem::replace(&mut self.apply_queue.early, later);
        Some(match (early.remove(&entry.index), &entry.body) {
            (Some(read_set), _) => read_set,
            (None, Body::Normal(bytes)) => {
                self.fetch_for(entry.index, bytes, &self.placed_in(entry))
            }
            (None, Body::Empty | Body::Change { .. }) => ReadSet::default(),
        })
    }

    /// Prefetches the read set of an entry while the entry is being replicated.
    pub(crate) fn fetch_early(&mut self, index: Index, bytes: &[u8], placed: &[Interposed]) {
        if self.storage.blocks() {
            let read_set = self.fetch_for(index, bytes, placed);
            self.apply_queue.early.insert(index, read_set);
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
                    has_elements |= reads_elements(command);
                }
                keyspace.add_needs_of(&access, &mut needs);
            })
        };
        ReadSet {
            needs,
            placement: keyspace.placement(),
            housekeep,
            has_elements,
            ..ReadSet::default()
        }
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
        if let Some(housekeep) = read_set.housekeep.filter(|_| self.apply_queue.entries.is_empty())
        {
            // Garbage is read by range, which no cache would keep until the entry's turn.
            self.rehearse(index, Housekeep { clear_max: 0, ..housekeep }, For::Later);
            read_set.fetching += 1;
        }
        read_set
    }

    /// Runs housekeeping on a frozen state, to learn which records it reads.
    fn rehearse(&mut self, index: Index, housekeep: Housekeep, purpose: For) {
        let Housekeep { timestamp_ms, expire_max, clear_max } = housekeep;
        let rehearsal = self.machine.keyspace().rehearsal();
        self.read_elsewhere(move || {
            let fetched = rehearsal.housekeep(timestamp_ms, expire_max, clear_max);
            Job::KeysRead(index, fetched, purpose)
        });
    }

    /// True if the next entry can be applied without the device.
    pub(super) fn is_next_known(&mut self) -> bool {
        let Some(next) = self.apply_queue.entries.front_mut() else { return false };
        let Some(mut read_set) = next.read_set.take_if(|it| it.fetching == 0 && !it.unreadable)
        else {
            return next.read_set.as_ref().is_none_or(|it| it.unreadable);
        };
        let entry = next.entry.clone();
        let is_known = self.fetch_missing(&entry, &mut read_set);
        read_set.fetching = usize::from(!is_known);
        if let Some(next) = self.apply_queue.entries.front_mut() {
            next.read_set = Some(read_set);
        }
        is_known
    }

    /// True if nothing is missing for `entry`, whose turn it is. Otherwise starts one job: a cache
    /// may have dropped records, or a flush may have made the read stale.
    fn fetch_missing(&mut self, entry: &Committed, read_set: &mut ReadSet) -> bool {
        let index = entry.index;
        assert_eq!(index, self.machine.applied().next(), "this is the state that it will find");
        if read_set.placement != self.machine.keyspace().placement()
            && let Body::Normal(bytes) = &entry.body
        {
            let rehearsed = read_set.rehearsed;
            *read_set = ReadSet { rehearsed, ..self.read_set_of(bytes, &self.placed_in(entry)) };
        }
        if let Some(fetch) = self.machine.keyspace_mut().fetch(&read_set.needs) {
            self.read_elsewhere(move || Job::KeysRead(index, fetch.run().into(), For::Now));
            return false;
        }
        if std::mem::replace(&mut read_set.rehearsed, true) {
            return true;
        }
        if read_set.has_elements
            && let Body::Normal(bytes) = entry.body.clone()
            && rehearsal::is_needed(self.machine.keyspace(), &bytes)
        {
            let frozen = self.machine.keyspace().rehearsal();
            self.read_elsewhere(move || {
                // Applying the entry meets an error again, and reports it.
                let (_failure, fetched) = frozen.try_out(|state| rehearsal::run(state, &bytes));
                Job::KeysRead(index, fetched, For::Now)
            });
            return false;
        }
        let Some(housekeep) = read_set.housekeep else { return true };
        self.cleanup.rehearse(index, self.env.clock.now());
        self.rehearse(index, housekeep, For::Now);
        false
    }

    /// The records for the entry at `index` have arrived.
    pub(crate) fn keys_read(&mut self, index: Index, fetched: FetchedRecords, purpose: For) {
        let (keyspace, queue) = (self.machine.keyspace_mut(), &mut self.apply_queue);
        let first = queue.entries.front().map_or(Index(0), |waiting| waiting.entry.index);
        let at = usize::try_from(index.0.wrapping_sub(first.0)).unwrap_or(usize::MAX);
        let waiting = queue.entries.get_mut(at).and_then(|waiting| waiting.read_set.as_mut());
        let is_next = purpose == For::Now && at == 0 && waiting.is_some();
        let Some(read_set) = waiting.or(queue.early.get_mut(&index)) else {
            return keyspace.admit(fetched);
        };
        read_set.fetching = read_set.fetching.saturating_sub(1);
        if !is_next {
            return keyspace.admit(fetched);
        }
        match keyspace.hold(fetched) {
            Ok(true) => {}
            // A flush has ended meanwhile: once more.
            Ok(false) => read_set.rehearsed = false,
            Err(_) => read_set.unreadable = true,
        }
    }
}
