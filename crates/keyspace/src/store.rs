//! Stores keys in the engine, and updates the indexes, key counts, tombstones and digest with every
//! change. Commands write to the engine only through this module.

pub(crate) mod chance;
pub(crate) mod changes;
mod clearing;
pub(crate) mod digest;
pub(crate) mod event;
pub(crate) mod eviction;
pub(crate) mod hint;
mod long;
pub(crate) mod long_hash;
pub(crate) mod meter;
pub(crate) mod once;
mod savepoint;
mod search_indexes;
pub(crate) mod shares;
mod system_records;
pub(crate) mod tombstones;
pub(crate) mod usage;
pub(crate) mod users;

use std::cell::Cell;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::key_events::Class;
use quorate_api::{CommandId, KeyEvents};
use quorate_engine::{Engine, EngineError, OldRecord, RangeGrouping, Reader};

use self::system_records::SystemRecords;
use crate::layout::copies::COPY_BYTES_MAX;
use crate::layout::record::{Record, RecordHeader, RecordSummary};
use crate::layout::revision::revision;
use crate::layout::slot;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::layout::system_space::{self, State};
use crate::layout::versioned_state;
use crate::store::changes::{Change, ChangeStream, KeyChange};
use crate::store::digest::Digest;
use crate::store::event::KeyspaceEvent;
use crate::store::long_hash::BlockSumCache;
use crate::store::meter::{MeteredEngine, WorkMeter};

/// From this tag on, a collection's records are usually few but read by every write, like the
/// fences of a sorted set. The disk engine caches them even if the elements are too many.
pub(crate) const SUMMARY_TAG: u8 = 2;

/// A user key together with the engine key of its record.
#[derive(Debug)]
pub(crate) struct KeyLocation<'k> {
    /// The logical database.
    pub(crate) db: u8,
    /// The user's key.
    pub(crate) key: &'k [u8],
    physical: u32,
    meta: KeyBuf,
}

/// The maximum number of elements held in memory at once while a collection is copied.
const COPIED_MAX: usize = 1024;

/// What happens to a removed collection's elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElementCleanup {
    /// The elements become garbage, which housekeeping clears.
    Drop,
    /// Another record has taken the elements over (RENAME, MOVE).
    Keep,
}

/// The storage engine, together with its decoded system records.
pub(crate) struct Store {
    engine: MeteredEngine,
    savepoint: Option<savepoint::Savepoint>,
    digest: Digest,
    state: State,
    pub(crate) system: SystemRecords,
    /// The number of keys that were flushed since the process started and have not been cleared
    /// yet.
    pub(crate) flushed: u64,
    /// Keys of flushed databases, and deleted collections, that housekeeping has cleared.
    pub(crate) freed: u64,
    /// Keys removed because they had expired, since the process started.
    pub(crate) expired: u64,
    /// The number of element and index records written since the process started.
    pub(crate) puts: u64,
    /// The memory limit for a result that is being computed. Only a plan or a dry run may have a
    /// limit, because an entry must have the same effect on every replica.
    pub(crate) gathered_bytes_max: usize,
    /// The number of keys created or removed since the last prefetch hint.
    index_changes: Cell<usize>,
    /// A reusable buffer for building small records.
    scratch: Vec<u8>,
    /// A reusable buffer for the elements of a small collection while it is changed.
    elements: Vec<u8>,
    /// Cached block sums of long strings, so that a small change need not hash the whole string.
    long_hashes: BlockSumCache,
    /// The recorded changes to keys that have listeners.
    pub(crate) changes: ChangeStream,
    /// The setting `notify-keyspace-events`.
    key_events: KeyEvents,
    /// The events that are really published: `key_events`, or none if it names no channel or no
    /// class.
    told: KeyEvents,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("state", &self.state).finish_non_exhaustive()
    }
}

impl Store {
    /// Loads the system records; an engine without any starts a fresh keyspace.
    pub(crate) fn open(mut engine: Box<dyn Engine>) -> Result<Self, EngineError> {
        if let Some(background) = engine.background_mut() {
            background.group_keys(RangeGrouping { space: space::SUB, tail: SUMMARY_TAG })?;
        }
        let stored = engine.get(system_space::state_key().as_slice())?;
        let fresh = stored.is_none();
        let state = stored.map_or(Ok(State::default()), |bytes| State::decode(&bytes))?;
        if state.applied != engine.applied() {
            let (ours, theirs) = (state.applied, engine.applied());
            let text = format!("the state record is of entry {ours}, the engine's of {theirs}");
            return Err(EngineError::Damage(text));
        }
        let key_events = engine.get(system_space::key_events_key().as_slice())?;
        let key_events = key_events.map_or(Some(KeyEvents::default()), |it| KeyEvents::parse(&it));
        let key_events = key_events.ok_or_else(|| damaged("notify-keyspace-events"))?;
        let mut store = Self {
            digest: Digest::new(state.digest),
            state,
            system: SystemRecords::load(&*engine, fresh)?,
            flushed: 0,
            freed: 0,
            expired: 0,
            puts: 0,
            gathered_bytes_max: usize::MAX,
            index_changes: Cell::new(0),
            scratch: Vec::new(),
            elements: Vec::new(),
            long_hashes: BlockSumCache::default(),
            changes: ChangeStream::default(),
            key_events: KeyEvents::default(),
            told: KeyEvents::default(),
            savepoint: None,
            engine: MeteredEngine::new(engine),
        };
        store.observe_indexes();
        store.set_key_events(key_events);
        store.look_for_garbage()?;
        Ok(store)
    }

    /// A store with this state on top of `engine`, for a dry run or a read-only copy.
    pub(crate) fn over(&self, engine: Box<dyn Engine>) -> Self {
        let mut store = Self {
            digest: self.digest,
            state: self.state,
            system: self.system.clone(),
            long_hashes: BlockSumCache::default(),
            changes: ChangeStream::default(),
            // A dry run must publish no keyspace events.
            key_events: KeyEvents::default(),
            told: KeyEvents::default(),
            flushed: self.flushed,
            freed: self.freed,
            expired: self.expired,
            puts: self.puts,
            gathered_bytes_max: usize::MAX,
            index_changes: Cell::new(0),
            scratch: Vec::new(),
            elements: Vec::new(),
            savepoint: None,
            engine: MeteredEngine::new(engine),
        };
        store.observe_indexes();
        store
    }

    /// Swaps in `engine`, and returns the previous one.
    pub(crate) fn replace_engine(&mut self, engine: Box<dyn Engine>) -> Box<dyn Engine> {
        std::mem::replace(&mut self.engine.engine, engine)
    }

    /// Values that differ after any change of the state. Compare them only within one entry.
    pub(crate) fn marks(&self) -> [u64; 4] {
        let SystemRecords { databases, housekeeping, once, .. } = &self.system;
        [self.digest.value(), databases.changes, housekeeping.changes, once.changes]
    }

    /// The active cluster format. A command may write or reply in a new way only from the format
    /// that introduced it, because older members and older logs must reach the same digest.
    pub(crate) fn format(&self) -> u64 {
        self.system.format
    }

    /// Writes a record of the node's own metadata.
    pub(crate) fn put_of_node(&mut self, name: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.put(system_space::node_key(name).as_slice(), value)?;
        if name == system_space::CLUSTER_FORMAT {
            let format = system_space::cluster_format(&self.engine)?;
            let before = std::mem::replace(&mut self.system.format, format);
            let converts = quorate_api::command::spec(CommandId::ClockOffset).format;
            if before < converts && format >= converts && self.state.applied > 0 {
                let first = revision(self.state.applied + 1, 0);
                self.system.databases.change_unstored().converted_from = first;
                self.put_copy(system_space::converted_from_key().as_slice(), &first.to_be_bytes())?;
            }
        }
        Ok(())
    }

    /// Stores the counters of the versioned keys, if they have changed. Reads find them in their
    /// record, so this can't wait for the end of the entry.
    pub(crate) fn set_versioned(
        &mut self,
        state: versioned_state::State,
    ) -> Result<(), EngineError> {
        if std::mem::replace(&mut self.system.versioned, state) == state {
            return Ok(());
        }
        self.put_copy(system_space::versioned_key().as_slice(), state.encode().as_flattened())
    }

    /// The keyspace notifications that are published.
    pub(crate) fn key_events(&self) -> KeyEvents {
        self.key_events
    }

    /// Sets which keyspace notifications are published.
    pub(crate) fn set_key_events(&mut self, events: KeyEvents) {
        self.key_events = events;
        self.told = if events.is_silent() { KeyEvents::default() } else { events };
    }

    /// True if events of `class` are published.
    #[inline]
    pub(crate) fn tells(&self, class: Class) -> bool {
        self.told.has_class(class)
    }

    /// True if events of any class are published.
    #[inline]
    pub(crate) fn tells_any(&self) -> bool {
        !self.told.is_empty()
    }

    /// Adds `event` to the stream of changes, if its class is published.
    #[inline]
    pub(crate) fn notify(&mut self, db: u8, key: &[u8], KeyspaceEvent(class, name): KeyspaceEvent) {
        if self.tells(class) {
            self.changes.push_key(db, key, KeyChange::Event(name));
        }
    }

    /// Returns the engine for use by commands. Reads through it are counted by the meter.
    pub(crate) fn engine(&self) -> &dyn Engine {
        &self.engine
    }

    /// The engine with its meter.
    pub(crate) fn metered(&self) -> &MeteredEngine {
        &self.engine
    }

    /// The engine with its meter, for setting limits.
    pub(crate) fn metered_mut(&mut self) -> &mut MeteredEngine {
        &mut self.engine
    }

    /// Returns the meter, which counts and limits the work of commands.
    pub(crate) fn meter(&self) -> &WorkMeter {
        &self.engine.meter
    }

    /// Returns the unmetered engine, for operations that do not change the state.
    pub(crate) fn engine_mut(&mut self) -> &mut dyn Engine {
        &mut *self.engine.engine
    }

    /// The state after the last entry.
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Writes the modified system records and commits the entry's batch.
    pub(crate) fn finish(&mut self, applied: u64, timestamp_ms: u64) -> Result<(), EngineError> {
        if self.system.databases.take_dirty() {
            let bytes = self.system.databases.get().encode();
            self.put(system_space::databases_key().as_slice(), bytes.into())?;
        }
        if self.system.housekeeping.take_dirty() {
            let bytes = self.system.housekeeping.get().encode();
            self.put(system_space::housekeeping_key().as_slice(), bytes.into())?;
        }
        if self.system.once.take_dirty() {
            let bytes = self.system.once.get().encode();
            self.put(system_space::once_table_key().as_slice(), bytes.into())?;
        }
        self.digest.entry(applied, timestamp_ms);
        self.state = State { applied, timestamp_ms, digest: self.digest.value() };
        // The one record that the digest leaves out, because it holds the digest.
        self.engine.put(system_space::state_key().as_slice(), self.state.encode().into())?;
        self.engine.write(applied)
    }

    /// Returns the storage location of the record of `key`.
    #[inline]
    pub(crate) fn place<'k>(&self, db: u8, key: &'k [u8]) -> KeyLocation<'k> {
        let physical = self.system.databases.get().row(db).physical;
        KeyLocation { db, key, physical, meta: space::meta(physical, key) }
    }

    /// The record at `place`, expired or not.
    pub(crate) fn record(
        &self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<Record<'_>>, EngineError> {
        self.engine.get(place.meta.as_slice())?.map(Record::decode).transpose()
    }

    /// Returns the summary that a write needs of the record at `place`, even if the record has
    /// expired.
    pub(crate) fn brief(
        &self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<RecordSummary>, EngineError> {
        match self.engine.replaced(place.meta.as_slice())? {
            OldRecord::Absent => Ok(None),
            OldRecord::Plain(expire_ms) => Ok(Some(RecordSummary::plain(expire_ms))),
            OldRecord::Record(bytes) => RecordSummary::decode(&bytes).map(Some),
        }
    }

    /// Writes `new` at `place`, replacing `old`.
    pub(crate) fn write(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        new: Record<'_>,
    ) -> Result<(), EngineError> {
        let brief = *new.brief();
        self.make_space(place, old, &brief)?;
        self.put(place.meta.as_slice(), new.into_bytes())?;
        self.mark(place, brief);
        Ok(())
    }

    /// Marks the record just put at `place` as plain, if it has no expiring fields and no records
    /// of elements. The next write can then replace it without reading it.
    fn mark(&mut self, place: &KeyLocation<'_>, new: RecordSummary) {
        if new == RecordSummary::plain(new.expire_ms()) {
            self.engine.mark_plain(place.meta.as_slice(), new.expire_ms());
        }
    }

    /// Writes a record of `head` and `value` at `place`, replacing `old`. A small record is
    /// overwritten in place if it fits.
    pub(crate) fn write_whole(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        head: RecordHeader,
        value: &[u8],
    ) -> Result<(), EngineError> {
        if value.len() > COPY_BYTES_MAX {
            return self.write(place, old, Record::new(head, value));
        }
        self.write_small(place, old, head, |out| out.extend_from_slice(value))
    }

    /// Like `write_whole`, for the payload that `encode` appends, of at most [`COPY_BYTES_MAX`].
    #[inline]
    pub(crate) fn write_small(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        head: RecordHeader,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), EngineError> {
        let mut record = std::mem::take(&mut self.scratch);
        record.clear();
        head.put(&mut record);
        let payload_at = record.len();
        encode(&mut record);
        let brief = RecordSummary::of_parts(&head, record.get(payload_at..).unwrap_or_default());
        self.make_space(place, old, &brief)?;
        self.digest.put(place.meta.as_slice(), &record);
        let put = self.engine.put_copy(place.meta.as_slice(), &record);
        self.scratch = record;
        put?;
        self.mark(place, brief);
        Ok(())
    }

    /// Lends out an empty buffer for the elements of a small collection.
    pub(crate) fn take_elements(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.elements)
    }

    /// Takes back the buffer of `take_elements`, for reuse.
    pub(crate) fn keep_elements(&mut self, mut bytes: Vec<u8>) {
        bytes.clear();
        self.elements = bytes;
    }

    /// Reports a change of the key at `place` to the listeners and the search indexes.
    #[inline]
    fn report_change(
        &mut self,
        place: &KeyLocation<'_>,
        change: KeyChange,
    ) -> Result<(), EngineError> {
        if !self.changes.is_observed() {
            return Ok(());
        }
        self.changes.key(place.db, place.key, change);
        self.queue_for_indexing(place)
    }

    /// Updates indexes, counts and listeners before `new` replaces `old` at `place`. Elements that
    /// only `old` has are left to housekeeping.
    fn make_space(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        new: &RecordSummary,
    ) -> Result<(), EngineError> {
        self.report_change(place, KeyChange::Written)?;
        if old.is_none() {
            self.notify(place.db, place.key, KeyspaceEvent::NEW);
            self.system.eviction.note_new(place.physical, place.key);
            let index = space::slot(place.physical, slot::position(place.key), place.key);
            self.put_copy(index.as_slice(), b"")?;
            self.system.databases.change().count(place.db, place.key, index.as_slice(), 1);
            *self.index_changes.get_mut() += 1;
        }
        self.move_expiry(place, old.and_then(RecordSummary::expire_ms), new.expire_ms())?;
        let before = old.and_then(RecordSummary::fields_expire_ms);
        self.move_fields_expiry(place, before, new.fields_expire_ms())?;
        let object = old.and_then(RecordSummary::object);
        if let Some(object) = object.filter(|object| Some(*object) != new.object()) {
            self.abandon(object)?;
        }
        Ok(())
    }

    /// Removes `old` from `place`, and records a deletion at revision `tombstone` in the key's
    /// bucket.
    pub(crate) fn remove(
        &mut self,
        place: &KeyLocation<'_>,
        old: &RecordSummary,
        elements: ElementCleanup,
        tombstone: u64,
    ) -> Result<(), EngineError> {
        self.report_change(place, KeyChange::Removed)?;
        self.take_away(place, old, elements, Some(tombstone))
    }

    fn take_away(
        &mut self,
        place: &KeyLocation<'_>,
        old: &RecordSummary,
        elements: ElementCleanup,
        tombstone: Option<u64>,
    ) -> Result<(), EngineError> {
        let index = space::slot(place.physical, slot::position(place.key), place.key);
        self.delete(index.as_slice())?;
        self.system.databases.change().count(place.db, place.key, index.as_slice(), -1);
        self.system.eviction.note_gone(place.physical, place.key);
        *self.index_changes.get_mut() += 1;
        self.move_expiry(place, old.expire_ms(), None)?;
        self.move_fields_expiry(place, old.fields_expire_ms(), None)?;
        if let Some(object) = old.object().filter(|_| elements == ElementCleanup::Drop) {
            self.abandon(object)?;
        }
        if let Some(revision) = tombstone {
            tombstones::bury(self, place.db, place.key, revision)?;
        }
        self.delete(place.meta.as_slice())
    }

    /// Removes an expired record. Its tombstone is the record's own `revision`, not the current
    /// one: a watch that began after the key expired has seen that revision, and must not abort for
    /// the removal.
    pub(crate) fn remove_expired(
        &mut self,
        place: &KeyLocation<'_>,
        old: &RecordSummary,
        revision: u64,
    ) -> Result<(), EngineError> {
        self.expired += 1;
        self.report_change(place, KeyChange::Expired)?;
        self.notify(place.db, place.key, KeyspaceEvent::EXPIRED);
        self.take_away(place, old, ElementCleanup::Drop, Some(revision))
    }

    fn move_expiry(
        &mut self,
        place: &KeyLocation<'_>,
        before: Option<u64>,
        after: Option<u64>,
    ) -> Result<(), EngineError> {
        if before == after {
            return Ok(());
        }
        if let Some(expire_ms) = before {
            let index = space::expiry(expire_ms, place.physical, place.key);
            self.delete(index.as_slice())?;
            self.system.databases.change().count(place.db, place.key, index.as_slice(), -1);
        }
        if let Some(expire_ms) = after {
            let index = space::expiry(expire_ms, place.physical, place.key);
            self.put_copy(index.as_slice(), b"")?;
            self.system.databases.change().count(place.db, place.key, index.as_slice(), 1);
        }
        Ok(())
    }

    /// Moves a hash's entry in the index of field expiry, which holds its earliest deadline.
    fn move_fields_expiry(
        &mut self,
        place: &KeyLocation<'_>,
        before: Option<u64>,
        after: Option<u64>,
    ) -> Result<(), EngineError> {
        if before == after {
            return Ok(());
        }
        if let Some(expire_ms) = before {
            self.delete(space::fields(expire_ms, place.physical, place.key).as_slice())?;
        }
        if let Some(expire_ms) = after {
            let index = space::fields(expire_ms, place.physical, place.key);
            self.put_copy(index.as_slice(), b"")?;
        }
        Ok(())
    }

    /// Leaves a collection's elements to housekeeping.
    pub(crate) fn abandon(&mut self, object: u64) -> Result<(), EngineError> {
        self.system.garbage = true;
        self.put(system_space::orphan_key(object).as_slice(), Bytes::new())
    }

    /// Leaves to housekeeping only the elements whose keys begin with `part` after the object id.
    pub(crate) fn abandon_part(&mut self, object: u64, part: &[u8]) -> Result<(), EngineError> {
        self.system.garbage = true;
        self.put(system_space::orphan_key(object).push(part).as_slice(), Bytes::new())
    }

    /// Copies all elements of one collection to another one, which has none.
    pub(crate) fn copy_elements(&mut self, from: u64, to: u64) -> Result<(), EngineError> {
        // Parts of the source that wait for clearing are copied too, so they must be cleared in the
        // copy.
        let waiting = system_space::orphan_key(from);
        let found = first_keys(self, waiting.as_slice(), &waiting.end(), usize::MAX)?;
        for part in found.iter().filter_map(|key| key.strip_prefix(waiting.as_slice())) {
            self.abandon_part(to, part)?;
        }
        let all = space::sub(from, b"");
        let (head, end) = (all.as_slice().len(), all.end());
        let mut next = all.as_slice().to_vec();
        loop {
            let mut some = Vec::new();
            self.engine.visit(&next, &end, &mut |key, value| {
                some.push((key.to_vec(), value.to_bytes()));
                if some.len() < COPIED_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            let Some((last, _)) = some.last() else { return Ok(()) };
            next.clone_from(last);
            next.push(0);
            for (key, value) in some {
                self.put(space::sub(to, key.get(head..).unwrap_or_default()).as_slice(), value)?;
            }
        }
    }

    /// Empties `db` in O(1); the records are left to housekeeping. Its foreign keys are removed
    /// too: a flush is meant for all shards, so those keys must not reappear if this shard gets
    /// their slots back.
    pub(crate) fn flush(&mut self, db: u8, revision: u64) -> Result<(), EngineError> {
        self.changes.any_key(Change::Flush { revision, db });
        self.drop_indexes(&|index| index.schema.db == db)?;
        self.discard(db, revision)
    }

    /// As [`Store::flush`], but does not notify listeners.
    pub(crate) fn discard(&mut self, db: u8, revision: u64) -> Result<(), EngineError> {
        let keys = self.system.databases.get().whole(db).keys;
        if keys == 0 {
            return Ok(());
        }
        let engine = &self.engine;
        let taken = |physical| {
            Ok::<_, EngineError>(
                engine.get(system_space::garbage_key(physical).as_slice())?.is_some(),
            )
        };
        let old = self.system.databases.change().replace(db, revision, taken)?;
        self.system.garbage = true;
        self.flushed += keys;
        self.put(system_space::garbage_key(old).as_slice(), Bytes::new())
    }

    /// Hints that `keys` of `db` will be written or removed next; only the first few keys are used.
    /// The keys' own records must be hinted last, because the engine remembers only the tree paths
    /// of the last hint. The paths to the slot index entries are merely loaded into the CPU cache.
    pub(crate) fn expect<'k>(&self, db: u8, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        let physical = self.system.databases.get().row(db).physical;
        let indexes = keys.clone().map(|key| space::slot(physical, slot::position(key), key));
        hint::give(&*self.engine.engine, indexes);
        hint::give(&*self.engine.engine, keys.map(|key| space::meta(physical, key)));
    }

    /// How many keys were created or removed since the last call.
    pub(crate) fn take_index_changes(&self) -> usize {
        self.index_changes.take()
    }

    /// Puts a record of any space.
    pub(crate) fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.puts += 1;
        self.digest.put(key, &value);
        self.engine.put(key, value)
    }

    /// As [`Store::put`], but copies the value. A small value is overwritten in place if it fits.
    pub(crate) fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.puts += 1;
        self.digest.put(key, value);
        if value.len() > COPY_BYTES_MAX {
            self.engine.put(key, Bytes::copy_from_slice(value))
        } else {
            self.engine.put_copy(key, value)
        }
    }

    /// As [`Store::put_copy`], for the value that `encode` appends.
    #[inline]
    pub(crate) fn put_with(
        &mut self,
        key: &[u8],
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), EngineError> {
        let mut value = std::mem::take(&mut self.scratch);
        value.clear();
        encode(&mut value);
        let put = self.put_copy(key, &value);
        // Do not keep a large buffer, such as one that held a long consumer name.
        if value.capacity() <= 4 * COPY_BYTES_MAX {
            self.scratch = value;
        }
        put
    }

    /// Moves a record of any space to another engine key. The value is neither copied nor hashed.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        self.puts += 1;
        self.digest.rename(from, to);
        self.engine.rename(from, to)
    }

    /// Deletes a record of any space.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.digest.delete(key);
        self.engine.delete(key)
    }

    /// Deletes each of `keys`, which should be neighbours in ascending order.
    pub(crate) fn delete_all(&mut self, keys: &[&[u8]]) -> Result<(), EngineError> {
        keys.iter().for_each(|key| self.digest.delete(key));
        self.engine.delete_all(keys)
    }

    /// Returns the first record whose key starts with `prefix`.
    pub(crate) fn first_of(
        &self,
        prefix: &KeyBuf,
    ) -> Result<Option<(Vec<u8>, Bytes)>, EngineError> {
        self.engine.first(prefix.as_slice(), &prefix.end())
    }

    /// Updates the flag that says whether any flushed database or deleted collection waits to be
    /// cleared.
    pub(crate) fn look_for_garbage(&mut self) -> Result<(), EngineError> {
        self.system.garbage = self.first_of(&system_space::garbage_prefix())?.is_some()
            || self.first_of(&system_space::orphan_prefix())?.is_some();
        Ok(())
    }
}

/// Up to `count` keys of records between `from` and `to`.
pub(crate) fn first_keys(
    store: &Store,
    from: &[u8],
    to: &[u8],
    count: usize,
) -> Result<Vec<Vec<u8>>, EngineError> {
    let mut keys = Vec::new();
    if count > 0 {
        store.engine().visit(from, to, &mut |key, _| {
            keys.push(key.to_vec());
            if keys.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    Ok(keys)
}
