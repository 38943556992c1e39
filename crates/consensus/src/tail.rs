//! Implements the `Storage` trait of raft-rs, and caches the newest entries of a group's log in
//! memory.
//!
//! raft-rs reads its log synchronously. Recent entries are answered from memory. Older ones that a
//! slow follower needs are read on another thread (`LogTemporarilyUnavailable`). After a restart,
//! the entries to apply are read in parts, each just before raft asks for it
//! ([`CachedRaftStorage::prepare`]). So a log of gigabytes does not need gigabytes of memory, and a
//! failed read is an error instead of a panic in raft-rs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use raft::eraftpb::{Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};

use crate::configuration::{ConfigurationChange, MemberChange, MembershipConfig};
use crate::group::GroupError;
use crate::log::Log;
use crate::message;
use crate::{GroupId, Index, NodeId, Term};

/// A node's log, shared by its groups on one thread.
pub type SharedLog = Rc<RefCell<Log>>;

/// The metadata of a snapshot that exists as a durable file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// The index of the last entry that the snapshot includes.
    pub index: Index,
    /// The term of the last entry that the snapshot includes.
    pub term: Term,
    /// The group's membership as of `index`.
    pub configuration: MembershipConfig,
}

/// A request to read the entries `low..high` from disk for one follower.
#[derive(Debug)]
pub(crate) struct PendingEntryFetch {
    pub(crate) low: u64,
    pub(crate) high: u64,
    pub(crate) bytes_max: u64,
    pub(crate) context: GetEntriesContext,
}

/// The size limit of the entry cache. The cache keeps applied entries for followers that lag
/// slightly and, after a restart, entries that are not yet known to be committed.
const TAIL_BYTES: usize = 32 * 1024 * 1024;
/// The cache limit for applied entries that no follower is known to need. A few such entries are
/// kept because a new leader may have to send them.
///
/// A higher limit would use memory and evict data from the CPU cache.
const SPARE_BYTES: usize = 1024 * 1024;
/// How many bytes of old entries are read at once.
const PIECE_BYTES: u64 = 8 * 1024 * 1024;

/// The `Storage` of raft-rs for one group: the log, with its newest entries cached in memory.
pub(crate) struct CachedRaftStorage {
    group: GroupId,
    log: SharedLog,
    /// The cache: the newest entries of the log, without gaps.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Consecutive entries that precede the cache, read from disk because they are applied next.
    replay: Vec<Entry>,
    /// The nodes that each unapplied membership change would promote to voters, by log index.
    promotions: BTreeMap<u64, Vec<NodeId>>,
    bytes_max: usize,
    /// The index and term of the last entry that compaction removed.
    purged: (u64, u64),
    hard_state: HardState,
    configuration: MembershipConfig,
    pub(crate) snapshot: Option<SnapshotMetadata>,
    /// True when raft has asked for a snapshot that does not exist.
    pub(crate) snapshot_wanted: Cell<bool>,
    fetches: RefCell<Vec<PendingEntryFetch>>,
    /// The first index of each fetch in progress. Prevents duplicate fetches, because raft-rs
    /// repeats its request on every heartbeat response.
    fetching: RefCell<BTreeSet<u64>>,
    /// Entries fetched from disk for a follower, kept only while raft-rs retries the append.
    fetched: RefCell<Vec<Entry>>,
}

impl CachedRaftStorage {
    pub(crate) fn keep_to(&mut self, share: crate::ResourceShare) {
        self.bytes_max = share.of(TAIL_BYTES);
    }

    pub(crate) fn new(
        group: GroupId,
        log: SharedLog,
        hard_state: HardState,
        configuration: MembershipConfig,
    ) -> Self {
        let (index, term) = log.borrow().purged(group);
        let share = log.borrow().share();
        Self {
            group,
            log,
            entries: VecDeque::new(),
            bytes: 0,
            replay: Vec::new(),
            promotions: BTreeMap::new(),
            bytes_max: share.of(TAIL_BYTES),
            purged: (index.0, term.0),
            hard_state,
            configuration,
            snapshot: None,
            snapshot_wanted: Cell::new(false),
            fetches: RefCell::default(),
            fetching: RefCell::default(),
            fetched: RefCell::default(),
        }
    }

    /// Reads the entries after `known`, caches the newest ones, and records the promotions in all
    /// of them. Every entry up to `known` is applied or known to be committed.
    ///
    /// If there are two changes of members, the later one proves that the earlier one is committed:
    /// a leader appends a change only after it has applied the one before. A torn write may have
    /// kept both changes, but not the commit index that came with them. A member that used a
    /// configuration from before both changes could win an election with too few votes. So the
    /// commit index is raised to the second-to-last change.
    pub(crate) fn load(&mut self, known: Index) -> Result<(), GroupError> {
        let end = self.log.borrow().last_index(self.group).next();
        let mut low = known.next().max(Index(self.purged.0 + 1));
        let mut last_change = None;
        while low < end {
            let entries = self.read(low, end)?;
            for change in entries.iter().filter(|it| it.get_entry_type() != EntryType::EntryNormal)
            {
                let proven = last_change.replace(change.index).unwrap_or_default();
                self.hard_state.commit = self.hard_state.commit.max(proven);
            }
            self.append(&entries);
            self.forget_up_to(u64::MAX, self.bytes_max);
            low = entries.last().map_or(end, |last| Index(last.index + 1));
        }
        Ok(())
    }

    /// Preloads entries from `low` on, which raft-rs will request next in order to apply them.
    pub(crate) fn prepare(&mut self, low: u64, high: u64) -> Result<(), GroupError> {
        let low = low.max(self.purged.0 + 1);
        let there = |entries: &[Entry]| {
            entries.first().is_some_and(|first| first.index <= low)
                && entries.last().is_some_and(|last| last.index >= low)
        };
        if !there(&self.replay) {
            self.replay = Vec::new();
            if low < high.min(self.front()) {
                self.replay = self.read(Index(low), Index(high.min(self.front())))?;
            }
        }
        Ok(())
    }

    fn read(&self, low: Index, high: Index) -> Result<Vec<Entry>, GroupError> {
        let log = self.log.borrow();
        let read = log.entries(self.group, low, high, log.share().of_u64(PIECE_BYTES))?;
        Ok(read.iter().map(message::from_log).collect::<Result<_, _>>()?)
    }

    fn last(&self) -> u64 {
        match self.entries.back() {
            Some(entry) => entry.index,
            None => self.log.borrow().last_index(self.group).0.max(self.purged.0),
        }
    }

    fn front(&self) -> u64 {
        self.entries.front().map_or(u64::MAX, |entry| entry.index)
    }

    /// Appends `entries`, replacing any existing entries at or after the first new index.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.entries.back().is_some_and(|entry| entry.index >= first.index) {
            self.bytes -= self.entries.pop_back().map_or(0, |entry| entry.data.len());
        }
        assert!(
            self.entries.back().is_none_or(|entry| entry.index + 1 == first.index),
            "a log has no gaps"
        );
        self.replay.retain(|entry| entry.index < first.index);
        if !self.promotions.is_empty() {
            drop(self.promotions.split_off(&first.index));
        }
        let changes = entries.iter().filter(|entry| !promoted_by(entry).is_empty());
        self.promotions.extend(changes.map(|entry| (entry.index, promoted_by(entry))));
        self.bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Evicts applied entries while the cache exceeds its size limit.
    pub(crate) fn shrink(&mut self, applied: u64) {
        if !self.promotions.is_empty() {
            self.promotions = self.promotions.split_off(&(applied + 1));
        }
        self.forget_up_to(applied, self.bytes_max);
    }

    /// True if the cache exceeds twice its limit and has no applied entry to evict.
    pub(crate) fn is_overfull(&self, applied: u64) -> bool {
        self.bytes > 2 * self.bytes_max && self.front() > applied
    }

    /// Evicts entries up to `index`, which are applied and replicated, until the cache holds at
    /// most `SPARE_BYTES`.
    pub(crate) fn forget_replicated(&mut self, index: u64) {
        self.forget_up_to(index, SPARE_BYTES);
    }

    fn forget_up_to(&mut self, index: u64, bytes_max: usize) {
        while self.bytes > bytes_max && self.entries.len() > 1 && self.front() <= index {
            self.bytes -= self.entries.pop_front().map_or(0, |entry| entry.data.len());
        }
    }

    /// Returns the nodes that membership changes after index `applied` would promote to voters.
    pub(crate) fn voters_to_come(&self, applied: u64) -> Vec<NodeId> {
        self.promotions.range(applied + 1..).flat_map(|(_, nodes)| nodes.iter().copied()).collect()
    }

    /// Records that the log was compacted up to and including `index`.
    pub(crate) fn purge(&mut self, index: u64, term: u64) {
        self.purged = (index, term);
        while self.front() <= index {
            self.bytes -= self.entries.pop_front().map_or(0, |entry| entry.data.len());
        }
    }

    /// Discards all cached entries, because the log restarts after the snapshot `mark`.
    pub(crate) fn reset(&mut self, mark: &SnapshotMetadata) {
        self.entries.clear();
        self.replay = Vec::new();
        self.promotions.clear();
        self.bytes = 0;
        self.purged = (mark.index.0, mark.term.0);
        self.configuration = mark.configuration.clone();
        self.snapshot = Some(mark.clone());
    }

    /// The last entry that is known to be committed.
    pub(crate) fn commit(&self) -> Index {
        Index(self.hard_state.commit)
    }

    pub(crate) fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    pub(crate) fn set_configuration(&mut self, configuration: MembershipConfig) {
        self.configuration = configuration;
    }

    pub(crate) fn configuration(&self) -> &MembershipConfig {
        &self.configuration
    }

    /// Removes and returns the pending fetches whose first index satisfies `is_due`.
    pub(crate) fn take_fetches(&self, is_due: impl Fn(u64) -> bool) -> Vec<PendingEntryFetch> {
        self.fetches.borrow_mut().extract_if(.., |fetch| is_due(fetch.low)).collect()
    }

    /// Completes the fetch that starts at `low`, and keeps its entries for the immediate retry by
    /// raft-rs. Drops entries that were replaced during the read. Returns true if any remain.
    pub(crate) fn offer_fetched(&self, low: u64, mut entries: Vec<Entry>) -> bool {
        self.fetching.borrow_mut().remove(&low);
        let stale = |entry: &Entry| raft::Storage::term(self, entry.index).ok() != Some(entry.term);
        if let Some(at) = entries.iter().position(stale) {
            entries.truncate(at);
        }
        let any = !entries.is_empty();
        *self.fetched.borrow_mut() = entries;
        any
    }

    /// Discards fetched entries that the retry did not use, because they could become stale.
    pub(crate) fn withdraw_fetched(&self) {
        self.fetched.borrow_mut().clear();
    }

    fn read_memory(&self, low: u64, high: u64, bytes_max: u64) -> Vec<Entry> {
        let skip = usize::try_from(low.saturating_sub(self.front())).unwrap_or(usize::MAX);
        first_of(self.entries.iter().skip(skip), high, bytes_max)
    }

    fn take_fetched(&self, low: u64) -> Option<Vec<Entry>> {
        let mut fetched = self.fetched.borrow_mut();
        let fits = fetched.first().is_some_and(|entry| entry.index == low);
        fits.then(|| std::mem::take(&mut *fetched))
    }

    fn read_disk(&self, low: u64, high: u64, bytes_max: u64) -> raft::Result<Vec<Entry>> {
        let failed = |error: Box<dyn std::error::Error + Send + Sync>| {
            raft::Error::Store(StorageError::Other(error))
        };
        let log = self.log.borrow();
        let entries = log
            .entries(self.group, Index(low), Index(high), bytes_max)
            .map_err(|error| failed(error.into()))?;
        entries.iter().map(|entry| message::from_log(entry).map_err(|e| failed(e.into()))).collect()
    }
}

/// The nodes that an entry would make voters.
fn promoted_by(entry: &Entry) -> Vec<NodeId> {
    if entry.get_entry_type() == EntryType::EntryNormal {
        return Vec::new();
    }
    let steps = ConfigurationChange::decode(entry.context.clone())
        .map_or_else(|_| Vec::new(), |it| it.steps);
    let promoted = steps.into_iter().filter_map(|step| match step {
        MemberChange::Promote(node) | MemberChange::Fork(node) => Some(node),
        MemberChange::AddLearner(_) | MemberChange::Remove(_) => None,
    });
    promoted.collect()
}

/// Returns the leading entries below index `high` that fit in `bytes_max`, but at least one entry.
fn first_of(
    entries: impl Iterator<Item = impl std::ops::Deref<Target = Entry>>,
    high: u64,
    bytes_max: u64,
) -> Vec<Entry> {
    let (mut left, mut out) = (bytes_max, Vec::new());
    for entry in entries.take_while(|entry| entry.index < high) {
        let size = entry.data.len() as u64;
        if !out.is_empty() && size > left {
            break;
        }
        left = left.saturating_sub(size);
        out.push(entry.clone());
    }
    out
}

impl raft::Storage for CachedRaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.configuration.to_raft()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.purged.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        if low >= self.front() {
            return Ok(self.read_memory(low, high, bytes_max));
        }
        if !context.can_async() {
            let replay =
                first_of(self.replay.iter().skip_while(|it| it.index < low), high, bytes_max);
            return match replay.first() {
                Some(first) if first.index == low => Ok(replay),
                _ => self.read_disk(low, high, bytes_max),
            };
        }
        if let Some(entries) = self.take_fetched(low) {
            return Ok(entries);
        }
        if self.fetching.borrow_mut().insert(low) {
            self.fetches.borrow_mut().push(PendingEntryFetch { low, high, bytes_max, context });
        }
        Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.purged.0 {
            return Ok(self.purged.1);
        }
        if index < self.purged.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if index >= self.front() {
            let at = usize::try_from(index - self.front()).unwrap_or(usize::MAX);
            let entry = self.entries.get(at);
            return entry
                .map(|entry| entry.term)
                .ok_or(raft::Error::Store(StorageError::Unavailable));
        }
        let term = self.log.borrow().term(self.group, Index(index));
        term.map(|term| term.0).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.purged.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // raft-rs refuses a snapshot if the receiver is not a member in its configuration.
        let usable = self.snapshot.as_ref().filter(|mark| {
            mark.index.0 >= request_index
                && mark.index.0 >= self.purged.0
                && mark.configuration.members().contains(&NodeId(to))
        });
        let Some(mark) = usable else {
            self.snapshot_wanted.set(true);
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        };
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = mark.index.0;
        metadata.term = mark.term.0;
        metadata.set_conf_state(mark.configuration.to_raft());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests;
