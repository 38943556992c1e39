//! The keyspace: applies the commands of entries, and answers reads.
//!
//! An entry's life: [`Keyspace::begin`], then any of `apply`, `transact`, `once_before`,
//! `once_after`, `housekeep` and `system_put`, then [`Keyspace::finish`], which makes all of it one
//! atomic batch. Reads come between entries.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::Users;
use quorate_api::command::Flags;
use quorate_api::key_events::Class;
use quorate_api::limits::{
    DATABASES, ENTRY_COMMANDS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX, OUTPUT_BYTES_MAX,
};
use quorate_api::{Args, ErrorCode, KeyEvents, Reply, Spec};
use quorate_engine::{Engine, EngineError, Fetch, Found, Prefetch, View};

use crate::applying::Applying;
use crate::budget::{Budget, Budgeted};
use crate::chance;
use crate::changes::Change;
use crate::commands;
use crate::copies::Copies;
use crate::eviction::Usage;
use crate::frozen::{Frozen, Rehearsal, StateRead, Thawed};
pub use crate::hint::EXPECTED_MAX;
use crate::housekeep::{self, Housekept};
use crate::meter::Exceeded;
use crate::once;
use crate::read_set::{self, Access};
use crate::reading::{Met, Reading};
use crate::record::Record;
use crate::revision::{Moment, revision, revision_after};
use crate::space;
use crate::stop::settle;
use crate::store::Store;
use crate::system;
use crate::watch::{self, WatchRef};

/// The answer to a read.
#[derive(Clone, Debug, PartialEq)]
pub enum Read {
    /// The reply.
    Reply(Reply),
    /// A key was met whose expiry lies between the applied stamp and the time of the read. An entry
    /// with a stamp not below this must be applied first; then ask again.
    NeedsStamp(u64),
}

/// Figures since the process started; no part of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Keys that reads found.
    pub hits: u64,
    /// Keys that reads did not find.
    pub misses: u64,
    /// Keys removed because their time had come.
    pub expired: u64,
    /// Keys that were evicted.
    pub evicted: u64,
    /// Keys of flushed databases, and deleted collections, that housekeeping has cleared.
    pub freed: u64,
}

/// What a logical database holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseFigures {
    /// Its number.
    pub db: u8,
    /// Keys, expired ones included until they are removed (as Redis counts).
    pub keys: u64,
    /// Keys with an expiry.
    pub expiring: u64,
}

/// The entry under way.
#[derive(Clone, Copy, Debug)]
struct Open {
    moment: Moment,
    /// Commands so far.
    position: u64,
}

impl Open {
    fn revision(&self) -> u64 {
        revision(self.moment.index, self.position)
    }
}

/// All keys of one group's replica.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) store: Store,
    open: Option<Open>,
    copies: Copies,
    hits: Cell<u64>,
    misses: Cell<u64>,
    /// Makes each RANDOMKEY of the same millisecond another one.
    draws: Cell<u64>,
}

impl Keyspace {
    /// Loads the system records of `engine`; an empty engine becomes an empty keyspace.
    ///
    /// # Errors
    /// The engine failed, or its records are not those of a keyspace at its applied index.
    pub fn open(engine: Box<dyn Engine>) -> Result<Self, EngineError> {
        let mut store = Store::open(engine)?;
        store.eviction.fit_usage();
        Ok(Self::of(store))
    }

    /// The keyspace of `store`, between two entries.
    pub(crate) fn of(store: Store) -> Self {
        let zero = || Cell::new(0);
        Self {
            store,
            open: None,
            copies: Copies::default(),
            hits: zero(),
            misses: zero(),
            draws: zero(),
        }
    }

    /// Starts the entry of `moment`. Its stamp counts only as far as it is above the last one.
    ///
    /// # Panics
    /// When it is not the entry after the last one applied, or when that one is unfinished: going
    /// on would make this replica differ from the others.
    pub fn begin(&mut self, moment: Moment) {
        assert!(self.open.is_none(), "the entry before was not finished");
        let next = self.applied() + 1;
        assert_eq!(moment.index, next, "entries are applied in order and once");
        let stamp_ms = moment.stamp_ms.max(self.stamp_ms());
        self.open = Some(Open { moment: Moment { stamp_ms, ..moment }, position: 0 });
    }

    /// As [`Keyspace::begin`], for an entry far behind the last one: in a cluster that is made of
    /// another one's remains, no revision may be given which that one may have given.
    ///
    /// # Panics
    /// When it is not behind the last one, or that one is unfinished.
    pub fn begin_beyond(&mut self, moment: Moment) {
        assert!(self.open.is_none(), "the entry before was not finished");
        assert!(moment.index > self.applied(), "indexes never go back");
        let stamp_ms = moment.stamp_ms.max(self.stamp_ms());
        self.open = Some(Open { moment: Moment { stamp_ms, ..moment }, position: 0 });
    }

    /// Lets the next entry be taken back, and ends its commands with [`EngineError::Cold`] if they
    /// take too long for the loop. False if the engine has no savepoints.
    ///
    /// # Panics
    /// Within an entry.
    #[must_use]
    pub fn set_savepoint(&mut self) -> bool {
        assert!(self.open.is_none(), "only a whole entry can be taken back");
        self.store.set_savepoint()
    }

    /// The entry under way stays, and its work has no limit any more.
    pub fn release_savepoint(&mut self) {
        self.store.release_savepoint();
    }

    /// Takes the entry under way back. It can begin again.
    ///
    /// # Panics
    /// Without a savepoint.
    pub fn roll_back(&mut self) {
        self.store.roll_back();
        self.open = None;
    }

    /// False between [`Keyspace::begin`] and [`Keyspace::finish`].
    pub(crate) fn is_between_entries(&self) -> bool {
        self.open.is_none()
    }

    /// The entry under way.
    ///
    /// # Panics
    /// Without one.
    fn entry(&self) -> Open {
        self.open.expect("state changes only between begin and finish")
    }

    /// The seeds of the next writes, if an entry is under way.
    pub(crate) fn next_seeds(&self) -> impl Iterator<Item = u64> + use<> {
        self.open.into_iter().flat_map(|Open { moment, position }| {
            let positions = position..ENTRY_COMMANDS_MAX as u64;
            positions.map(move |at| chance::seed_of_write(moment.seed, revision(moment.index, at)))
        })
    }

    /// Applies a command, write or read, at the entry's next position.
    ///
    /// # Errors
    /// The engine failed: the replica must stop. Or [`EngineError::Cold`]: the command has exceeded
    /// a limit, and may be half done.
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
        let now_ms = open.moment.stamp_ms;
        let revision = open.revision();
        self.open = Some(Open { position: open.position + 1, ..open });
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
        self.store.eviction.note(self.store.databases.get(), db, spec, args);
        let (store, copies, seed) = (&mut self.store, &self.copies, open.moment.seed);
        let mut applying = Applying { store, copies, db, revision, now_ms, name: spec.name, seed };
        let reply = settle(commands::write(&mut applying, spec.id, args));
        self.store.metered_mut().end_reply(replies);
        self.store.meter().end(before, args)?;
        self.unless_out_of_memory(reply)
    }

    /// The budget of a read within an entry. A trial may have less memory.
    fn budget_of_an_entry(&self) -> Budget {
        match self.store.metered().memory_max() {
            Some(bytes) => Budget::of_memory(bytes.min(OUTPUT_BYTES_MAX as u64)),
            None => Budget::in_format(self.format()),
        }
    }

    /// In a trial, a command that lacks memory ends it: the commands around it must not take effect
    /// without it.
    #[inline]
    fn unless_out_of_memory(
        &self,
        reply: Result<Reply, EngineError>,
    ) -> Result<Reply, EngineError> {
        match &reply {
            Ok(Reply::Error(error))
                if error.code == ErrorCode::Oom && self.store.metered().memory_max().is_some() =>
            {
                Err(self.store.meter().exceed(Exceeded::Memory))
            }
            _ => reply,
        }
    }

    /// Applies a write as [`Keyspace::apply`] does, and says whether it has changed anything. One
    /// that has not takes no position in the entry: it need not be there.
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

    /// The revision of the last command of the entry under way.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn last_revision(&self) -> u64 {
        let Open { moment, position } = self.entry();
        revision(moment.index, position.saturating_sub(1))
    }

    /// The revisions of the commands of the entry under way, from the position `first` on. The
    /// highest revision of an entry is left out, because housekeeping has it, too.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn revisions_since(&self, first: u64) -> std::ops::Range<u64> {
        let Open { moment, position } = self.entry();
        let start = revision(moment.index, 0);
        start + first..revision_after(moment.index).min(start + position)
    }

    /// So many commands of the entry under way have been applied.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn position(&self) -> u64 {
        self.entry().position
    }

    /// Answers a read between two commands of the entry under way, from what the first of them has
    /// left behind, and leaves no trace. Nobody but this replica may know of it: unlike
    /// [`Keyspace::apply`] it takes no position, for the revisions behind it must be the same
    /// everywhere.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn look(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Reply, EngineError> {
        self.look_again(&self.budget_of_an_entry(), db, spec, args, 0)
    }

    /// As [`Keyspace::look`], with another chance for each `draw`, and no further than `budget`
    /// allows.
    pub(crate) fn look_again(
        &self,
        budget: &Budget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        draw: u64,
    ) -> Result<Reply, EngineError> {
        let Open { moment, position } = self.entry();
        if let Some(refusal) = refusal(db, spec, args) {
            return Ok(refusal);
        }
        let seen = match position.checked_sub(1) {
            Some(last) => revision(moment.index, last),
            None => revision_after(moment.index - 1),
        };
        self.read_within(budget, db, spec, args, [seen, draw], self.store.eviction.usage.as_deref())
    }

    /// Answers a read from the state within the entry under way, which is that of the revision
    /// `seen`.
    fn read_within(
        &self,
        budget: &Budget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        [seen, draw]: [u64; 2],
        usage: Option<&Usage>,
    ) -> Result<Reply, EngineError> {
        let Moment { stamp_ms: now_ms, seed, .. } = self.entry().moment;
        let reader = Budgeted::new(self.engine(), budget, self.store.meter(), &self.copies);
        let reading = Reading {
            reader: &reader,
            budgeted: &reader,
            copies: &self.copies,
            databases: self.store.databases.get(),
            db,
            stamp_ms: now_ms,
            now_ms,
            seen,
            chance: [seed ^ draw, seen],
            name: spec.name,
            is_replicated: true,
            usage,
            met: Met::default(),
        };
        let read = || reading.settle(commands::read(&reading, spec.id, args));
        let reply = self.store.meter().run(spec, args, read);
        self.count(&reading.met, db, spec, args);
        self.unless_out_of_memory(reply)
    }

    /// True when `key` can be looked up without waiting for a device.
    pub fn knows(&self, db: u8, key: &[u8]) -> bool {
        db >= DATABASES || {
            let record = space::meta(self.store.databases.get().row(db).physical, key);
            !matches!(self.engine().resident().get(record.as_slice()), Err(EngineError::Cold))
        }
    }

    /// True when none of the watched keys has changed since it was seen.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    #[expect(single_use_lifetimes, reason = "a lifetime can't be left out within `impl Trait`")]
    pub fn watches_hold<'a>(
        &self,
        watches: impl IntoIterator<Item = WatchRef<'a>>,
    ) -> Result<bool, EngineError> {
        let now_ms = self.entry().moment.stamp_ms;
        for watch in watches {
            if watch.db >= DATABASES || !watch::holds(&self.store, now_ms, watch)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies a MULTI/EXEC block: an array of replies, or `NilArray` when a watched key has
    /// changed.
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
        crate::reply_size::block_reply(replies)
    }

    /// The stored answer when this request was answered before; a Conflict error when its name was
    /// used for a request with another fingerprint, or an error when it is too long; `None` when it
    /// is new and is to be applied.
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
            return Ok(Some(Reply::err("idempotency key exceeds maximum allowed size")));
        }
        once::before(&self.store, &system::once_key(client, sequence), fingerprint)
    }

    /// Remembers the reply of a request for which [`Keyspace::once_before`] gave `None`.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry, and when the request is remembered already.
    pub fn once_after(
        &mut self,
        client: &[u8],
        sequence: u64,
        fingerprint: u64,
        reply: &Reply,
    ) -> Result<(), EngineError> {
        let stamp_ms = self.entry().moment.stamp_ms;
        let key = system::once_key(client, sequence);
        once::after(&mut self.store, &key, fingerprint, stamp_ms, reply)
    }

    /// Removes up to `expire_max` keys whose time has come at the entry's stamp, up to `clear_max`
    /// records of flushed databases and deleted collections, and what the idempotency table and the
    /// tombstones need no more.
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
    ) -> Result<Housekept, EngineError> {
        let Moment { index, stamp_ms: now_ms, .. } = self.entry().moment;
        // Of the entry, not of a command: a full entry has no position left for it.
        let revision = revision(index, 0);
        // Its changes come last in the entry, and no client has made them.
        self.store.changes.revision = revision_after(index);
        housekeep::run(&mut self.store, now_ms, revision, expire_max, clear_max)
    }

    /// Puts a record of the node's own (members, used ids) into the entry's batch. FLUSHALL does
    /// not touch it; snapshots carry it and the digest covers it.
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

    /// The cluster format in force.
    pub fn format(&self) -> u64 {
        self.store.format()
    }

    /// All users, also as a command of the entry under way has left them.
    pub fn users(&self) -> &Arc<Users> {
        &self.store.users
    }

    /// A record of the node's own.
    ///
    /// # Errors
    /// The engine failed.
    pub fn system_get(&self, name: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.store.engine().get(system::node_key(name).as_slice())?;
        Ok(found.map(Found::into_bytes))
    }

    /// Ends the entry: everything since [`Keyspace::begin`] becomes one atomic batch.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn finish(&mut self) -> Result<(), EngineError> {
        let Moment { index, stamp_ms, .. } = self.entry().moment;
        self.open = None;
        self.store.finish(index, stamp_ms)
    }

    /// Answers a read command from the state after the last entry. `now_ms` is the time of the
    /// read; a time before the applied stamp counts as that stamp.
    ///
    /// # Errors
    /// The engine failed, or is [`EngineError::Cold`], also where `budget` is too small for it:
    /// then a [`Keyspace::freeze`] can answer, on a thread that may wait.
    ///
    /// # Panics
    /// Within an entry: what is half applied must not be seen.
    pub fn read(
        &self,
        budget: &Budget,
        now_ms: u64,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Read, EngineError> {
        self.state(budget).read(now_ms, db, spec, args, |met| self.count(met, db, spec, args))
    }

    /// False for a read that looks at more than a little, or at what is not in memory, as far as
    /// can be told now.
    ///
    /// # Panics
    /// Within an entry.
    pub fn is_quick(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
        // Enough for a page of a list, or the fields of an object.
        const RECORDS_MAX: usize = 256;
        let read = self.read_quietly(&Budget::of_one(RECORDS_MAX), db, spec, args);
        !matches!(read, Err(EngineError::Cold))
    }

    /// As [`Keyspace::read`] at the applied stamp, and counts as no read.
    pub(crate) fn read_quietly(
        &self,
        budget: &Budget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Read, EngineError> {
        self.state(budget).read(self.stamp_ms(), db, spec, args, |_| ())
    }

    /// As [`Keyspace::read_quietly`], for what no command tells.
    pub(crate) fn look_quietly<T>(
        &self,
        budget: &Budget,
        db: u8,
        look: impl FnOnce(&Reading<'_>) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.state(budget).look(self.stamp_ms(), db, "", look)
    }

    fn state<'a>(&'a self, budget: &'a Budget) -> StateRead<'a> {
        assert!(self.open.is_none(), "reads come between entries");
        let draw = self.draws.get().wrapping_add(1);
        self.draws.set(draw);
        StateRead {
            reader: self.engine().resident(),
            budget,
            meter: self.store.meter(),
            copies: &self.copies,
            databases: self.store.databases.get(),
            stamp_ms: self.stamp_ms(),
            usage: self.store.eviction.usage.as_deref(),
            applied: self.applied(),
            draw,
        }
    }

    /// The record of `key`, if it is in memory.
    pub(crate) fn record_in_memory(&self, db: u8, key: &[u8]) -> Option<Record<'_>> {
        if db >= DATABASES {
            return None;
        }
        let meta = space::meta(self.store.databases.get().row(db).physical, key);
        Record::decode(self.engine().resident().get(meta.as_slice()).ok()??).ok()
    }

    /// What must be read from the device before these are known: see
    /// [`quorate_engine::Background::fetch`].
    pub fn fetch(&mut self, needs: &[Prefetch]) -> Option<Fetch> {
        self.store.engine_mut().background_mut()?.fetch(needs)
    }

    /// Adds the records behind `access`, as the databases lie now ([`Keyspace::placement`]).
    pub fn add_needs_of(&self, access: &Access<'_>, needs: &mut Vec<Prefetch>) {
        let before = needs.len();
        read_set::needs_of(access, self.store.databases.get(), needs);
        // For this event, even a blind write reads the type of the old value.
        if self.store.tells(Class::TypeChanged) {
            needs.iter_mut().skip(before).for_each(|need| need.only_replaced = false);
        }
    }

    /// Where the databases lie: until it changes (SWAPDB, FLUSHDB), a key is the same record's.
    #[must_use]
    pub fn placement(&self) -> [u32; DATABASES as usize] {
        let databases = self.store.databases.get();
        let mut db = 0;
        [(); DATABASES as usize].map(|()| {
            db += 1;
            databases.row(db - 1).physical
        })
    }

    /// A frozen state for answering reads on another thread.
    ///
    /// # Panics
    /// Within an entry.
    pub fn freeze(&self) -> Frozen {
        let draw = self.draws.get().wrapping_add(1);
        self.draws.set(draw);
        let databases = self.store.databases.get().clone();
        Frozen::new(self.view(), databases, self.store.eviction.clone(), self.stamp_ms(), draw)
    }

    /// The same state for reading, while this one is on another thread to apply a long entry;
    /// `None` where the engine has no [`Engine::twin`].
    ///
    /// # Panics
    /// Within an entry.
    pub fn twin(&self) -> Option<Self> {
        assert!(self.open.is_none(), "a twin never shows half an entry");
        let engine = self.engine().twin()?;
        let mut twin = Self::of(self.store.over(engine));
        twin.take_counts(self);
        // It is asked for them while it stands here, also by those who tell older events.
        twin.store.set_key_events(self.key_events());
        Some(twin)
    }

    /// Counts on from where `other` has come to, which took this one's place.
    pub fn take_counts(&mut self, other: &Self) {
        self.hits.set(other.hits.get());
        self.misses.set(other.misses.get());
        self.draws.set(other.draws.get());
        self.store.expired = self.store.expired.max(other.store.expired);
        self.store.freed = self.store.freed.max(other.store.freed);
        self.store.eviction.evicted = self.store.eviction.evicted.max(other.store.eviction.evicted);
    }

    /// Has the changes of `key` recorded, until [`Keyspace::unlisten`] is called as often.
    pub fn listen(&mut self, db: u8, key: &[u8]) {
        self.store.changes.listen(db, key);
    }

    /// See [`Keyspace::listen`].
    pub fn unlisten(&mut self, db: u8, key: &[u8]) {
        self.store.changes.unlisten(db, key);
    }

    /// Has the changes of all keys recorded, or ends that.
    pub fn listen_to_all(&mut self, listens: bool) {
        self.store.changes.listen_to_all(listens);
    }

    /// True while the changes of all keys are recorded.
    pub fn listens_to_all(&self) -> bool {
        self.store.changes.hears_all()
    }

    /// What was recorded since the last call, in the order of the log: the keyspace events that are
    /// told, and at least the changes that somebody listens to.
    #[inline]
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.store.changes.take()
    }

    /// The events of keys that are told to subscribers.
    pub fn key_events(&self) -> KeyEvents {
        self.store.key_events()
    }

    /// Takes over the listeners of `old`, which this state from a snapshot replaces.
    pub fn take_listeners(&mut self, old: &mut Self) {
        self.store.changes.replace(&mut old.store.changes);
    }

    /// Leaves the listeners with `twin`, while this state applies an entry on another thread.
    pub fn lend_listeners(&mut self, twin: &mut Self) {
        self.store.changes.lend_listeners(&mut twin.store.changes);
    }

    /// Ends what [`Keyspace::lend_listeners`] began.
    pub fn take_listeners_back(&mut self, twin: &mut Self) {
        self.store.changes.take_listeners_back(&mut twin.store.changes);
    }

    /// A state in which housekeeping can be tried out on another thread.
    ///
    /// # Panics
    /// Within an entry.
    pub fn rehearsal(&self) -> Rehearsal {
        Rehearsal::new(self.view(), self.store.eviction.usage.clone())
    }

    /// Takes in what a frozen state was asked, and had to read.
    pub fn thaw(&mut self, thawed: Thawed) {
        self.hits.set(self.hits.get() + thawed.hits);
        self.misses.set(self.misses.get() + thawed.misses);
        if let Some(background) = self.store.engine_mut().background_mut() {
            background.admit(thawed.fetched);
        }
    }

    /// As [`Keyspace::thaw`], for the next entry: until [`Keyspace::release`] it is known, whatever
    /// the engine's caches let go of. False when it may be out of date by now.
    ///
    /// # Errors
    /// It could not be read.
    pub fn hold(&mut self, mut thawed: Thawed) -> Result<bool, EngineError> {
        match thawed.fetched.take_failed() {
            Some(error) => Err(error),
            None => Ok(self
                .store
                .engine_mut()
                .background_mut()
                .is_none_or(|it| it.hold(thawed.fetched))),
        }
    }

    /// The entry is applied for which [`Keyspace::hold`] was meant.
    pub fn release(&mut self) {
        if let Some(background) = self.store.engine_mut().background_mut() {
            background.release();
        }
    }

    /// The store, for tests that make records no command makes yet.
    #[cfg(test)]
    pub(crate) fn store_for_test(&mut self) -> &mut Store {
        &mut self.store
    }

    fn count(&self, met: &Met, db: u8, spec: &Spec, args: Args<'_>) {
        self.store.eviction.note_read(met, self.store.databases.get(), db, spec, args);
        self.hits.set(self.hits.get() + met.hits.get());
        self.misses.set(self.misses.get() + met.misses.get());
    }

    /// The index of the last finished entry.
    pub fn applied(&self) -> u64 {
        self.store.state().applied
    }

    /// The stamp of the last finished entry, Unix milliseconds.
    pub fn stamp_ms(&self) -> u64 {
        self.store.state().stamp_ms
    }

    /// The digest after the last finished entry.
    pub fn digest(&self) -> u64 {
        self.store.state().digest
    }

    /// The logical databases that have keys.
    pub fn databases(&self) -> Vec<DatabaseFigures> {
        let rows = self.store.databases.get().rows();
        rows.filter(|(_, row)| row.keys > 0)
            .map(|(db, row)| DatabaseFigures { db, keys: row.keys, expiring: row.expiring })
            .collect()
    }

    /// The earliest time at which [`Keyspace::housekeep`] can remove an expired key.
    ///
    /// # Errors
    /// The engine failed.
    pub fn next_expiry_ms(&self) -> Result<Option<u64>, EngineError> {
        housekeep::next_expiry_ms(&self.store)
    }

    /// True while records of flushed databases or deleted collections wait for clearing.
    pub fn has_garbage(&self) -> bool {
        self.store.garbage
    }

    /// Keys of databases that were flushed since the process started, and wait for clearing.
    pub fn flushed_keys(&self) -> u64 {
        self.store.flushed
    }

    /// Grows by at least one with each key and each record of an element that is added.
    pub fn records_put(&self) -> u64 {
        self.store.puts
    }

    /// True when an entry stamped `now_ms` that housekeeps would find anything to do.
    ///
    /// # Errors
    /// The engine failed.
    pub fn housekeeping_due(&self, now_ms: u64) -> Result<bool, EngineError> {
        housekeep::due(&self.store, now_ms)
    }

    /// Figures since the process started.
    pub fn counters(&self) -> Counters {
        let (hits, misses) = (self.hits.get(), self.misses.get());
        Counters {
            hits,
            misses,
            evicted: self.store.eviction.evicted,
            expired: self.store.expired,
            freed: self.store.freed,
        }
    }

    /// The engine.
    pub fn engine(&self) -> &dyn Engine {
        &*self.store.metered().engine
    }

    /// The engine, for [`Engine::maintain`]; records must not be changed past the keyspace.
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

/// Why a command is not even looked at: it must be the same for all commands and on all replicas.
pub(crate) fn refusal(db: u8, spec: &Spec, args: Args<'_>) -> Option<Reply> {
    if db >= DATABASES {
        return Some(Reply::err("DB index is out of range"));
    }
    if !spec.arity_fits(args.len()) {
        return Some(crate::stop::wrong_arity(spec.name));
    }
    let too_long = |at: usize| args.at(at).len() > KEY_BYTES_MAX;
    if spec.key_positions(args).any(too_long) {
        let text = format!("key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)");
        return Some(Reply::err(text));
    }
    None
}

#[cfg(test)]
mod tests;
