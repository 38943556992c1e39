//! Defines [`Keyspace`], the state machine that applies the commands of log entries and serves
//! reads.
//!
//! To apply an entry, first call [`Keyspace::begin`]. Then call any of `apply`, `transact`,
//! `once_before`, `once_after`, `housekeep` and `system_put`. Finally, call [`Keyspace::finish`],
//! which writes all changes as one atomic batch. Ordinary reads run between entries.

pub(crate) mod code;
pub(crate) mod dry_run;
mod eviction;
mod fetching;
mod figures;
mod foreign;
pub(crate) mod frozen;
mod limits;
mod listeners;
mod memory;
mod planted;
mod reads;
pub(crate) mod search_indexes;
mod system;
mod versioned;

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::Users;
use quorate_api::command::Flags;
use quorate_api::limits::{
    DATABASES, ENTRY_COMMANDS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX, OUTPUT_BYTES_MAX,
};
use quorate_api::reply::ReplyCause;
use quorate_api::{Args, ErrorCode, Reply, Spec};
use quorate_engine::{DeferReason, Engine, EngineError, FoundValue, View};

pub use self::figures::{Counters, DatabaseStats};
pub use self::reads::ReadOutcome;
pub use self::versioned::VersionedStats;
use crate::context::applying::WriteContext;
use crate::context::budget::ReadBudget;
use crate::layout::copies::ReplyArena;
pub use crate::store::hint::EXPECTED_MAX;
use crate::system::housekeep::{self, CleanupResult};

use crate::commands;
use crate::context::counts::CountCache;
use crate::context::stop::settle;
use crate::layout::revision::{EntryContext, revision, revision_after};
use crate::layout::system_space;
use crate::store::Store;
use crate::store::{chance, once};
use crate::system::watch::{self, WatchRef};

/// The log entry that is being applied.
#[derive(Clone, Copy, Debug)]
struct CurrentEntry {
    moment: EntryContext,
    /// The number of commands applied so far.
    position: u64,
}

impl CurrentEntry {
    fn revision(&self) -> u64 {
        revision(self.moment.index, self.position)
    }
}

/// All keys of one group's replica.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) store: Store,
    open: Option<CurrentEntry>,
    copies: ReplyArena,
    counts: Arc<CountCache>,
    hits: Cell<u64>,
    misses: Cell<u64>,
    /// Varies the random seed, so that RANDOMKEY calls in the same millisecond can differ.
    draws: Cell<u64>,
    /// True once a read within an entry has found a key that has expired since the previous entry.
    has_met_expiry: Cell<bool>,
    stand_in: dry_run::EmptyEngine,
}

impl Keyspace {
    /// Loads the system records of `engine`; an empty engine becomes an empty keyspace.
    ///
    /// # Errors
    /// The engine failed, or its records do not form a valid keyspace at its applied index.
    pub fn open(engine: Box<dyn Engine>) -> Result<Self, EngineError> {
        let mut store = Store::open(engine)?;
        store.system.eviction.fit_usage();
        Ok(Self::of(store))
    }

    /// The keyspace of `store`, between two entries.
    pub(crate) fn of(store: Store) -> Self {
        let zero = || Cell::new(0);
        Self {
            store,
            open: None,
            copies: ReplyArena::default(),
            counts: Arc::default(),
            hits: zero(),
            misses: zero(),
            draws: zero(),
            has_met_expiry: Cell::new(false),
            stand_in: dry_run::EmptyEngine::default(),
        }
    }

    /// Starts to apply the log entry that `moment` describes. A timestamp below the previous
    /// entry's timestamp is raised to that timestamp, so time never goes backwards.
    ///
    /// # Panics
    /// If the entry does not directly follow the last applied one, or that one is unfinished.
    /// Continuing would make this replica differ from the others.
    pub fn begin(&mut self, moment: EntryContext) {
        assert!(self.open.is_none(), "the entry before was not finished");
        let next = self.applied() + 1;
        assert_eq!(moment.index, next, "entries are applied in order and once");
        // A dry run, or an entry that was rolled back, may have left recorded flushes.
        self.store.changes.flushes.clear();
        let timestamp_ms = moment.timestamp_ms.max(self.timestamp_ms());
        self.open =
            Some(CurrentEntry { moment: EntryContext { timestamp_ms, ..moment }, position: 0 });
    }

    /// As [`Keyspace::begin`], but the index may jump ahead. A cluster that is recovered from
    /// another one's state uses this to skip all revisions that the old cluster may have issued.
    ///
    /// # Panics
    /// If the index is not above the last applied one, or that entry is unfinished.
    pub fn begin_beyond(&mut self, moment: EntryContext) {
        assert!(self.open.is_none(), "the entry before was not finished");
        assert!(moment.index > self.applied(), "indexes never go back");
        let timestamp_ms = moment.timestamp_ms.max(self.timestamp_ms());
        self.open =
            Some(CurrentEntry { moment: EntryContext { timestamp_ms, ..moment }, position: 0 });
    }

    /// Makes it possible to roll back the next entry, and ends its commands with
    /// [`EngineError::Deferred`] if they take too long for the event loop. Returns false if the
    /// engine has no savepoints.
    ///
    /// # Panics
    /// Within an entry.
    #[must_use]
    pub fn set_savepoint(&mut self) -> bool {
        assert!(self.open.is_none(), "only a whole entry can be taken back");
        self.store.set_savepoint()
    }

    /// Keeps the changes of the current entry, and lifts the limit on its work.
    pub fn release_savepoint(&mut self) {
        self.store.release_savepoint();
    }

    /// Undoes the current entry, so that it can be begun again.
    ///
    /// # Panics
    /// If no savepoint is set.
    pub fn roll_back(&mut self) {
        self.store.roll_back();
        self.open = None;
    }

    /// False between [`Keyspace::begin`] and [`Keyspace::finish`].
    pub(crate) fn is_between_entries(&self) -> bool {
        self.open.is_none()
    }

    /// The current entry.
    ///
    /// # Panics
    /// Outside of an entry.
    fn entry(&self) -> CurrentEntry {
        self.open.expect("state changes only between begin and finish")
    }

    /// Returns the random seeds of the next writes, if an entry is being applied.
    pub(crate) fn next_seeds(&self) -> impl Iterator<Item = u64> + use<> {
        self.open.into_iter().flat_map(|CurrentEntry { moment, position }| {
            let positions = position..ENTRY_COMMANDS_MAX as u64;
            positions.map(move |at| chance::seed_of_write(moment.seed, revision(moment.index, at)))
        })
    }

    /// Applies a command, write or read, at the entry's next position.
    ///
    /// # Errors
    /// The engine failed: the replica must stop. Or [`EngineError::Deferred`]: the command has
    /// exceeded a limit, and may be half done.
    ///
    /// # Panics
    /// Outside of an entry, or beyond [`quorate_api::limits::ENTRY_COMMANDS_MAX`] commands.
    pub fn apply(
        &mut self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Reply, EngineError> {
        let open = self.entry();
        let now_ms = open.moment.timestamp_ms;
        let revision = open.revision();
        self.open = Some(CurrentEntry { position: open.position + 1, ..open });
        if let Some(refusal) = refusal(db, spec, args) {
            return Ok(refusal);
        }
        if !spec.is_write() {
            return self.read_within(
                &self.budget_of_an_entry(),
                db,
                spec,
                args,
                [revision, 0],
                None,
            );
        }
        let before = self.store.meter().begin(spec, args)?;
        let returns_values = spec.flags.has(Flags::RETURNS_VALUES);
        let replies = self.store.metered_mut().begin_reply(returns_values);
        self.store.changes.revision = revision;
        self.store.system.eviction.note(self.store.system.databases.get(), db, spec, args);
        let (store, copies, seed) = (&mut self.store, &self.copies, open.moment.seed);
        let mut applying =
            WriteContext { store, copies, db, revision, now_ms, name: spec.name, seed };
        let reply = settle(commands::write(&mut applying, spec.id, args));
        self.store.metered_mut().end_reply(replies);
        self.store.meter().end(before, args)?;
        self.unless_out_of_memory(reply)
    }

    /// The budget of a read within an entry. A dry run may have a lower memory limit.
    fn budget_of_an_entry(&self) -> ReadBudget {
        match self.store.metered().memory_max() {
            Some(bytes) => ReadBudget::of_memory(bytes.min(OUTPUT_BYTES_MAX as u64)),
            None => ReadBudget::in_format(self.format()),
        }
    }

    /// In a dry run with a memory limit, turns an OOM reply into an error that ends the whole dry
    /// run. Otherwise the other commands would take effect without this one.
    #[inline]
    fn unless_out_of_memory(
        &self,
        reply: Result<Reply, EngineError>,
    ) -> Result<Reply, EngineError> {
        match &reply {
            Ok(Reply::Error(error))
                if error.code == ErrorCode::Oom && self.store.metered().memory_max().is_some() =>
            {
                Err(self.store.meter().exceed(DeferReason::OverMemory))
            }
            _ => reply,
        }
    }

    /// Applies a write as [`Keyspace::apply`] does, and returns whether it changed anything. A
    /// write that changed nothing takes no position, so it can be left out of the entry.
    ///
    /// # Errors
    /// As [`Keyspace::apply`].
    ///
    /// # Panics
    /// As [`Keyspace::apply`].
    pub(crate) fn apply_if_it_changes(
        &mut self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<(Reply, bool), EngineError> {
        let (open, marks) = (self.open, self.store.marks());
        let reply = self.apply(db, spec, args)?;
        let has_changed = self.store.marks() != marks;
        if !has_changed {
            self.open = open;
        }
        Ok((reply, has_changed))
    }

    /// The revision of the last command of the current entry.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn last_revision(&self) -> u64 {
        let CurrentEntry { moment, position } = self.entry();
        revision(moment.index, position.saturating_sub(1))
    }

    /// The revisions of the commands of the current entry, from the position `first` on. The
    /// highest revision of an entry is left out, because housekeeping uses that one, too.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn revisions_since(&self, first: u64) -> std::ops::Range<u64> {
        let CurrentEntry { moment, position } = self.entry();
        let start = revision(moment.index, 0);
        start + first..revision_after(moment.index).min(start + position)
    }

    /// How many commands of the current entry have been applied.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn position(&self) -> u64 {
        self.entry().position
    }

    /// True when none of the watched keys has changed since it was seen.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn watches_hold<'a>(
        &self,
        watches: impl IntoIterator<Item = WatchRef<'a>>,
    ) -> Result<bool, EngineError> {
        let now_ms = self.entry().moment.timestamp_ms;
        for watch in watches {
            if !watch::holds(&self.store, now_ms, watch)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies a transaction (MULTI/EXEC): an array of replies, or `NilArray` when a watched key
    /// has changed.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// As [`Keyspace::apply`].
    pub fn transact<'a>(
        &mut self,
        watches: impl IntoIterator<Item = WatchRef<'a>>,
        calls: impl IntoIterator<Item = (u8, &'static Spec, Args<'a>)>,
    ) -> Result<Reply, EngineError> {
        if !self.watches_hold(watches)? {
            return Ok(Reply::NilArray);
        }
        let replies = calls.into_iter().map(|(db, spec, args)| self.apply(db, spec, args));
        crate::layout::reply_size::transaction_reply(replies)
    }

    /// Looks a request up in the idempotency table. Returns `None` if it is new and must be
    /// applied. Otherwise returns the stored reply, a Conflict error if the idempotency key was
    /// used with another fingerprint, or an error if that key is too long.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    pub fn once_before(
        &self,
        client: &[u8],
        sequence: u64,
        fingerprint: u64,
    ) -> Result<Option<Reply>, EngineError> {
        if client.len() > IDEMPOTENCY_KEY_BYTES_MAX {
            return Ok(Some(ReplyCause::IdempotencyKeyTooLarge.reply()));
        }
        once::before(&self.store, &system_space::once_key(client, sequence), fingerprint)
    }

    /// Remembers the reply of a request for which [`Keyspace::once_before`] returned `None`.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry, and when the request's reply is already stored.
    pub fn once_after(
        &mut self,
        client: &[u8],
        sequence: u64,
        fingerprint: u64,
        reply: &Reply,
    ) -> Result<(), EngineError> {
        let timestamp_ms = self.entry().moment.timestamp_ms;
        let key = system_space::once_key(client, sequence);
        once::after(&mut self.store, &key, fingerprint, timestamp_ms, reply)
    }

    /// Removes up to `expire_max` keys that have expired at the entry's timestamp, up to
    /// `clear_max` records of flushed databases, deleted collections and foreign keys, and outdated
    /// idempotency records and tombstones.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn housekeep(
        &mut self,
        expire_max: usize,
        clear_max: usize,
    ) -> Result<CleanupResult, EngineError> {
        let EntryContext { index, timestamp_ms: now_ms, .. } = self.entry().moment;
        // Use the entry's first revision, because a full entry has no position left for
        // housekeeping.
        let revision = revision(index, 0);
        // The changes get the entry's highest revision: they come last, and belong to no client's
        // command.
        self.store.changes.revision = revision_after(index);
        housekeep::run(&mut self.store, now_ms, revision, expire_max, clear_max)
    }

    /// Adds a record of the node's own metadata (members, used IDs) to the entry's batch. FLUSHALL
    /// does not affect the record; snapshots include it and the digest covers it.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn system_put(&mut self, name: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.entry();
        self.store.put_of_node(name, value)
    }

    /// Removes a record written by [`Keyspace::system_put`], if it exists.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn system_delete(&mut self, name: &[u8]) -> Result<(), EngineError> {
        self.entry();
        if self.system_get(name)?.is_some() {
            self.store.delete(system_space::node_key(name).as_slice())?;
        }
        Ok(())
    }

    /// Returns the active cluster format version.
    pub fn format(&self) -> u64 {
        self.store.format()
    }

    /// All users, including changes made so far by the current entry.
    pub fn users(&self) -> &Arc<Users> {
        &self.store.system.users
    }

    /// Reads a record of the node's own metadata, as written by `system_put`.
    ///
    /// # Errors
    /// The engine failed.
    pub fn system_get(&self, name: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.store.engine().get(system_space::node_key(name).as_slice())?;
        Ok(found.map(FoundValue::into_bytes))
    }

    /// Ends the entry: everything since [`Keyspace::begin`] becomes one atomic batch.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn finish(&mut self) -> Result<(), EngineError> {
        let EntryContext { index, timestamp_ms, .. } = self.entry().moment;
        self.open = None;
        self.store.finish(index, timestamp_ms)
    }

    /// A copy that serves reads while this keyspace applies a long entry on another thread; `None`
    /// if the engine has no [`Engine::read_only_copy`].
    ///
    /// # Panics
    /// Within an entry.
    pub fn read_only_copy(&self) -> Option<Self> {
        assert!(self.open.is_none(), "a read-only copy never shows half an entry");
        let engine = self.engine().read_only_copy()?;
        let mut copy = Self::of(self.store.over(engine));
        copy.take_counts(self);
        copy.counts = Arc::clone(&self.counts);
        // While the copy stands in for this keyspace, the node reads `notify-keyspace-events` from
        // the copy, even to publish the events of earlier entries.
        copy.store.set_key_events(self.key_events());
        Some(copy)
    }

    /// Returns the store, for tests that create records which no command creates yet.
    #[cfg(test)]
    pub(crate) fn store_for_test(&mut self) -> &mut Store {
        &mut self.store
    }

    /// The index of the last finished entry.
    pub fn applied(&self) -> u64 {
        self.store.state().applied
    }

    /// The timestamp of the last finished entry, Unix milliseconds.
    pub fn timestamp_ms(&self) -> u64 {
        self.store.state().timestamp_ms
    }

    /// The digest after the last finished entry.
    pub fn digest(&self) -> u64 {
        self.store.state().digest
    }

    /// The engine.
    pub fn engine(&self) -> &dyn Engine {
        &*self.store.metered().engine
    }

    /// The engine, for [`Engine::maintain`]. Records must only be changed through the keyspace.
    pub fn engine_mut(&mut self) -> &mut dyn Engine {
        self.store.engine_mut()
    }

    /// A frozen view, for a snapshot.
    ///
    /// # Panics
    /// Within an entry.
    pub fn view(&self) -> Box<dyn View> {
        assert!(self.open.is_none(), "a view never shows half an entry");
        self.store.engine().view()
    }
}

/// The error for a command that is rejected before it runs. These checks must be the same for all
/// commands and on all replicas.
pub(crate) fn refusal(db: u8, spec: &Spec, args: Args<'_>) -> Option<Reply> {
    if db >= DATABASES {
        return Some(Reply::err("DB index is out of range"));
    }
    if !spec.arity_fits(args.len()) {
        return Some(crate::context::stop::wrong_arity(spec.name));
    }
    let too_long = |at: usize| args.at(at).len() > KEY_BYTES_MAX;
    let has_long_key =
        if spec.has_single_key() { too_long(1) } else { spec.key_positions(args).any(too_long) };
    if has_long_key {
        return Some(ReplyCause::ExecutedKeyTooLarge.reply());
    }
    None
}

#[cfg(test)]
mod tests;
