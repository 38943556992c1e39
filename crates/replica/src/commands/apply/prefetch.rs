//! Loads the records that an entry will read before the entry is applied, so that the event loop
//! does not block on the disk.
//!
//! The entry's arguments identify most of these records, including the elements that a command
//! names. The records that housekeeping or a pop reads depend on the data, so a dry run on a worker
//! thread finds them. The dry run does not affect results: a record that it misses only causes a
//! blocking read.

mod seen_keys;

use quorate_api::command::{Family, Flags};
use quorate_api::limits::DATABASES;
use quorate_consensus::{CommittedEntry, EntryBody, Index};
use quorate_engine::{FetchJob, PrefetchRequest};
use quorate_keyspace::{
    EntryContext, FenceGrowth, FetchedRecords, Keyspace, RecordAccess, reads_elements,
};

use self::seen_keys::SeenKeys;
use crate::commands::apply::queue::ApplyQueue;
use crate::commands::jobs::{CommandJobResult, PrefetchReason};
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::cleaning::CleanupScheduler;
use crate::context::local::ReplicaContext;
use crate::encoding::entry::{self, CleanupLimits, Part, PartDecoder};
use crate::state::carry;
use crate::state::error::ApplyError;
use crate::state::placed::BatchReads;

/// The maximum number of records that one job fetches.
const FETCHED_MAX: usize = 64;

/// The records that an entry reads.
#[derive(Default)]
pub(super) struct ReadSet {
    /// The records to prefetch. The list is valid until the databases are swapped or flushed.
    needs: Vec<PrefetchRequest>,
    placement: [u32; DATABASES as usize],
    timestamp_ms: u64,
    housekeep: Option<CleanupParams>,
    /// The indexes in `needs` of the keys whose elements the entry may read.
    collections: Vec<usize>,
    /// Whether one of `collections` is very large and not in memory. `None` until the records of
    /// the keys are in memory.
    has_cold_elements: Option<bool>,
    /// The entry has commands on versioned (etcd) keys, which may read records not in `needs`.
    has_versioned: bool,
    /// How many jobs are fetching the entry's records.
    fetching: usize,
    /// The dry run, which finds the records that the entry's arguments don't name, has been started
    /// on the state that immediately precedes the entry, or is not needed.
    pub(super) has_run: bool,
    /// The entry's records can't be read. Applying the entry will report the error.
    unreadable: bool,
}

impl ReadSet {
    fn add(&mut self, keyspace: &Keyspace, access: &RecordAccess<'_>, seen: &mut SeenKeys) {
        if access.identity().is_some_and(|(key, usage)| !seen.insert(key, usage)) {
            return;
        }
        let before = self.needs.len();
        keyspace.add_needs_of(access, self.timestamp_ms, &mut self.needs);
        match *access {
            RecordAccess::Key { command, .. } => {
                let (earlier, added) = self.needs.split_at(before);
                let Some(record) = added.last() else { return };
                // Consecutive commands such as HSET and EXPIRE often use the same key.
                let index = if earlier.last() == Some(record) {
                    self.needs.pop();
                    before - 1
                } else {
                    self.needs.len() - 1
                };
                self.collections.extend(reads_elements(command).then_some(index));
            }
            RecordAccess::Internal { command, .. } => self.has_versioned |= reads_elements(command),
            RecordAccess::Read { .. } | RecordAccess::Watch { .. } | RecordAccess::Once { .. } => {}
        }
    }

    /// Adds the elements that the entry names in very large collections that are not in memory.
    /// The records of its keys must be in memory. Returns true if `needs` has grown, which happens
    /// at most once.
    fn add_elements(&mut self, keyspace: &Keyspace, entry: &CommittedEntry) -> bool {
        let (EntryBody::Normal(bytes), None) = (&entry.body, self.has_cold_elements) else {
            return false;
        };
        let mut collections = self.collections.iter().filter_map(|at| self.needs.get(*at));
        let is_cold = collections.any(|need| keyspace.is_cold_collection(need));
        self.has_cold_elements = Some(is_cold);
        let before = self.needs.len();
        if is_cold {
            accesses_of(bytes, &[], &mut |it| keyspace.add_element_needs(&it, &mut self.needs));
        }
        self.needs.len() > before
    }

    /// True when the entry reads elements or versioned keys that it does not name, and that may be
    /// on the disk. All of `needs` must be in memory.
    fn needs_dry_run(&self, keyspace: &Keyspace, entry: &[u8]) -> bool {
        let (has_cold_elements, mut searches) = (self.has_cold_elements == Some(true), false);
        if self.has_versioned || has_cold_elements {
            let growth = &mut FenceGrowth::default();
            accesses_of(entry, &[], &mut |access| {
                searches = searches
                    || match access {
                        RecordAccess::Internal { command, args } => {
                            keyspace.reads_unnamed_records(command, args)
                        }
                        _ => has_cold_elements && keyspace.reads_unnamed_elements(&access, growth),
                    };
            });
        }
        searches
    }
}

/// The timestamp and the limits of one housekeeping round, which removes expired keys and garbage.
#[derive(Clone, Copy)]
struct CleanupParams {
    timestamp_ms: u64,
    limits: CleanupLimits,
}

/// Calls `access` for each data access of an entry and of the pipelined reads (`placed`) between
/// its writes, and returns the entry's housekeeping round. Malformed requests are reported when the
/// entry is applied.
fn accesses_of(
    bytes: &[u8],
    placed: &[BatchReads],
    access: &mut dyn FnMut(RecordAccess<'_>),
) -> Option<CleanupParams> {
    for (_, placed) in placed {
        placed.wanted_keys(&mut |db, key| access(RecordAccess::Read { db, key }));
    }
    let Ok((timestamp_ms, _, mut parts)) = PartDecoder::of_entry(bytes, Vec::new()) else {
        return None;
    };
    let mut housekeep = None;
    while let Ok(Some(part)) = parts.next() {
        for command in part.commands() {
            let args = parts.args(command);
            if command.spec.flags.has(Flags::INTERNAL)
                || matches!(command.spec.family, Family::Versioned | Family::Search)
            {
                access(RecordAccess::Internal { command: command.spec.id, args });
            }
            for at in command.spec.key_positions(args) {
                let (db, command) = (command.db, command.spec.id);
                access(RecordAccess::Key { db, command, args, at });
            }
        }
        match part {
            Part::Transaction { watches, .. } => {
                for watch in &watches {
                    access(RecordAccess::Watch { db: watch.db, key: &watch.key });
                }
            }

            Part::Once { client, sequence, .. } => {
                access(RecordAccess::Once { client: parts.client(client), sequence });
            }
            Part::Housekeep(limits) => {
                housekeep = Some(CleanupParams { timestamp_ms, limits });
            }
            Part::Command(_) | Part::Attempt { .. } | Part::Tried { .. } | Part::Origin { .. } => {}
        }
    }
    housekeep
}

impl ApplyQueue {
    /// Begins to fetch the records of a committed entry, unless that was done when it was proposed.
    pub(super) fn prefetch(
        &mut self,
        on: &mut ReplicaContext,
        writes: &PendingWrites,
        entry: &CommittedEntry,
    ) -> Option<ReadSet> {
        on.keyspace().may_be_cold().then_some(())?;
        // Drop all prefetches up to this index. Nothing else removes the prefetches of lost
        // proposals.
        let later = self.early.split_off(&entry.index.next());
        let mut early = std::mem::replace(&mut self.early, later);
        Some(match (early.remove(&entry.index), &entry.body) {
            (Some(read_set), _) => read_set,
            (None, EntryBody::Normal(bytes)) => {
                let placed = writes.in_flight.placed_in(on.node, entry.index, entry.term);
                fetch_for(on, entry.index, bytes, &placed)
            }
            (None, EntryBody::Empty | EntryBody::Change { .. }) => ReadSet::default(),
        })
    }

    /// Prefetches the read set of an entry while the entry is being replicated.
    pub(crate) fn fetch_early(
        &mut self,
        on: &mut ReplicaContext,
        index: Index,
        bytes: &[u8],
        placed: &[BatchReads],
    ) {
        if on.keyspace().may_be_cold() {
            self.early.insert(index, fetch_for(on, index, bytes, placed));
        }
    }

    /// True if the next entry can be applied without waiting for the disk.
    pub(super) fn is_next_known(
        &mut self,
        on: &mut ReplicaContext,
        writes: &PendingWrites,
        cleanup: &mut CleanupScheduler,
    ) -> bool {
        let Some(next) = self.entries.front_mut() else { return false };
        let Some(read_set) = next.read_set.as_mut().filter(|it| !it.unreadable) else {
            return true;
        };
        if read_set.fetching == 0 && !fetch_missing(on, writes, cleanup, &next.entry, read_set) {
            read_set.fetching = 1;
        }
        read_set.fetching == 0
    }

    /// Caches the records that a worker thread has fetched for the entry at `index`.
    pub(crate) fn keys_read(
        &mut self,
        on: &mut ReplicaContext,
        index: Index,
        fetched: FetchedRecords,
        purpose: PrefetchReason,
    ) {
        let keyspace = on.machine.keyspace_mut();
        let first = self.entries.front().map_or(Index(0), |waiting| waiting.entry.index);
        let at = usize::try_from(index.0.wrapping_sub(first.0)).unwrap_or(usize::MAX);
        let waiting = self.entries.get_mut(at).and_then(|waiting| waiting.read_set.as_mut());
        let is_next = purpose == PrefetchReason::Now && at == 0 && waiting.is_some();
        let Some(read_set) = waiting.or(self.early.get_mut(&index)) else {
            return keyspace.admit(fetched);
        };
        read_set.fetching = read_set.fetching.saturating_sub(1);
        if !is_next {
            return keyspace.admit(fetched);
        }
        match keyspace.hold(fetched) {
            Ok(true) => {}
            // The engine finished a flush to disk meanwhile, so the records may be stale. Repeat
            // the dry run.
            Ok(false) => read_set.has_run = false,
            Err(_) => read_set.unreadable = true,
        }
    }
}

/// Prefetches the read set of the entry `bytes` at `index`.
fn fetch_for(
    on: &mut ReplicaContext,
    index: Index,
    bytes: &[u8],
    placed: &[BatchReads],
) -> ReadSet {
    let mut read_set = read_set_of(on.keyspace(), bytes, placed);
    let keyspace = on.machine.keyspace_mut();
    let fetches: Vec<_> =
        read_set.needs.chunks(FETCHED_MAX).filter_map(|needs| keyspace.fetch(needs)).collect();
    read_set.fetching = fetches.len();
    for fetch in fetches {
        on.read_elsewhere(move || {
            CommandJobResult::KeysRead(index, fetch.run().into(), PrefetchReason::Later)
        });
    }
    read_set
}

/// Returns a job that reads the keys of the entry `bytes` from disk, unless all are in memory.
pub(crate) fn fetch_named(on: &mut ReplicaContext, bytes: &[u8]) -> Option<FetchJob> {
    on.keyspace().may_be_cold().then_some(())?;
    let needs = read_set_of(on.keyspace(), bytes, &[]).needs;
    on.machine.keyspace_mut().fetch(&needs)
}

/// Returns the records that the entry `bytes` reads, given where each database is currently stored.
/// Swapping or flushing databases changes that.
fn read_set_of(keyspace: &Keyspace, bytes: &[u8], placed: &[BatchReads]) -> ReadSet {
    let mut read_set = ReadSet { placement: keyspace.placement(), ..ReadSet::default() };
    // A very large or expensive entry is applied on a worker thread, which may block on the disk.
    // Collecting the entry's keys here would stall the event loop.
    if !entry::is_long(bytes) {
        let seen = &mut SeenKeys::new();
        read_set.timestamp_ms = PartDecoder::of_entry(bytes, Vec::new()).map_or(0, |head| head.0);
        read_set.housekeep =
            accesses_of(bytes, placed, &mut |access| read_set.add(keyspace, &access, seen));
    }
    read_set
}

/// True if all records of `entry`, the next to be applied, are in memory. Otherwise starts one job
/// to fetch them: a cache may have dropped some, or an engine flush may have made them stale.
fn fetch_missing(
    on: &mut ReplicaContext,
    writes: &PendingWrites,
    cleanup: &mut CleanupScheduler,
    entry: &CommittedEntry,
    read_set: &mut ReadSet,
) -> bool {
    let index = entry.index;
    assert_eq!(index, on.applied().next(), "this is the state that it will find");
    if read_set.placement != on.keyspace().placement()
        && let EntryBody::Normal(bytes) = &entry.body
    {
        let (has_run, placed) =
            (read_set.has_run, writes.in_flight.placed_in(on.node, index, entry.term));
        *read_set = ReadSet { has_run, ..read_set_of(on.keyspace(), bytes, &placed) };
    }
    let keyspace = on.machine.keyspace_mut();
    let mut fetch = keyspace.fetch(&read_set.needs);
    if fetch.is_none() && read_set.add_elements(keyspace, entry) {
        fetch = keyspace.fetch(&read_set.needs);
    }
    if let Some(fetch) = fetch {
        on.read_elsewhere(move || {
            CommandJobResult::KeysRead(index, fetch.run().into(), PrefetchReason::Now)
        });
        return false;
    }
    if std::mem::replace(&mut read_set.has_run, true) {
        return true;
    }
    if let EntryBody::Normal(bytes) = &entry.body
        && read_set.needs_dry_run(on.keyspace(), bytes)
    {
        let (dry_run, bytes) = (on.keyspace().dry_run(), bytes.clone());
        on.read_elsewhere(move || {
            // An error is ignored here: applying the entry meets it again, and reports it.
            let (_failure, fetched) = dry_run.run(|state| run_entry(state, &bytes));
            CommandJobResult::KeysRead(index, fetched, PrefetchReason::Now)
        });
        return false;
    }
    let Some(CleanupParams { timestamp_ms, limits }) = read_set.housekeep else {
        return true;
    };
    cleanup.fetch(index, on.now());
    // Start the housekeeping dry run only when its entry is next. On an earlier state, the dry run
    // would prefetch the wrong records.
    let dry_run = on.keyspace().dry_run();
    let CleanupLimits { expire_max, clear_max, indexing } = limits;
    on.read_elsewhere(move || {
        let fetched = dry_run.housekeep(timestamp_ms, expire_max, clear_max, indexing);
        CommandJobResult::KeysRead(index, fetched, PrefetchReason::Now)
    });
    false
}

/// Executes `entry` as the next entry of `keyspace`, up to the event loop's work budget. An entry
/// that exceeds the budget is applied on a worker thread, which may block on the disk.
fn run_entry(keyspace: &mut Keyspace, entry: &[u8]) -> Result<(), ApplyError> {
    let (timestamp_ms, seed, mut parts) = PartDecoder::of_entry(entry, Vec::new())?;
    keyspace.limit_work();
    keyspace.begin(EntryContext { index: keyspace.applied() + 1, timestamp_ms, seed });
    while let Some(part) = parts.next()? {
        if let Part::Housekeep(limits) = part {
            keyspace.housekeep(limits.expire_max, limits.clear_max)?;
            keyspace.update_indexes(limits.indexing)?;
        }
        for command in part.commands() {
            carry::command(keyspace, &parts, command)?;
        }
    }
    Ok(())
}
