//! Determines which records are only on disk, and loads them into memory before commands need them.

use quorate_api::Kind;
use quorate_api::command::{Family, spec};
use quorate_api::key_events::Class;
use quorate_api::limits::DATABASES;
use quorate_engine::{EngineError, FetchJob, PrefetchRequest};

use super::Keyspace;
use crate::commands::read_set::{self, RecordAccess};
use crate::keyspace::frozen::FetchedRecords;
use crate::layout::record::Record;
use crate::layout::space;
use crate::types::dictionary::CollectionMeta;
use crate::types::sorted_set::FenceGrowth;

/// The fewest elements of a collection whose elements are prefetched. A smaller collection fills
/// few blocks, and they stay in the cache while it is in use.
const COLD_ELEMENTS_MIN: u64 = 8192;

impl Keyspace {
    /// True if a record may be only on disk. The event loop then has to prefetch the records that
    /// an entry reads, and a value that was read is a copy, which the engine does not keep.
    pub fn may_be_cold(&self) -> bool {
        self.engine().background().is_some()
    }

    /// True if `key` can be looked up without waiting for the disk.
    pub fn knows(&self, db: u8, key: &[u8]) -> bool {
        db >= DATABASES || {
            let record = space::meta(self.store.system.databases.get().row(db).physical, key);
            !matches!(
                self.engine().resident().get(record.as_slice()),
                Err(EngineError::Deferred(_))
            )
        }
    }

    /// True if `need` is the prefetch of a key whose record is in memory, and describes a very
    /// large collection that is not.
    pub fn is_cold_collection(&self, need: &PrefetchRequest) -> bool {
        self.decoded_in_memory(&need.key).is_some_and(|record| self.has_cold_elements(&record))
    }

    fn has_cold_elements(&self, record: &Record<'_>) -> bool {
        let known = record.brief().object().zip(self.engine().background());
        record.elements_in_records() >= COLD_ELEMENTS_MIN
            && known
                .is_some_and(|(object, it)| !it.has_range_of(space::sub(object, b"").as_slice()))
    }

    /// Adds the records of the elements that `access` names in a
    /// [cold collection](Keyspace::is_cold_collection) to `needs`.
    pub fn add_element_needs(&self, access: &RecordAccess<'_>, needs: &mut Vec<PrefetchRequest>) {
        if let RecordAccess::Key { db, command, args, at } = *access
            && let Some(names) = read_set::named_elements(command, args)
            && let Some(record) = self.record_in_memory(db, args.at(at))
            && self.has_cold_elements(&record)
            && let Ok(collection) = CollectionMeta::decode(record.payload())
        {
            needs.extend(names.map(|name| collection.key(name).as_slice().to_vec().into()));
        }
    }

    /// True if `access` may read records of a [cold collection](Keyspace::is_cold_collection) that
    /// [`Keyspace::add_element_needs`] does not name. Only a dry run can bring those into memory.
    /// Pass the same `growth` for all accesses of an entry.
    pub fn reads_unnamed_elements(
        &self,
        access: &RecordAccess<'_>,
        growth: &mut FenceGrowth,
    ) -> bool {
        let RecordAccess::Key { db, command, args, at } = *access else { return false };
        let record = self.record_in_memory(db, args.at(at));
        let Some(record) = record.filter(|it| self.has_cold_elements(it)) else { return false };
        if read_set::named_elements(command, args).is_none() {
            return read_set::reads_elements(command);
        }
        if record.kind() != Kind::Zset || spec(command).family != Family::SortedSet {
            return record.head().fields_expire_ms.is_some();
        }
        CollectionMeta::decode(record.payload())
            .and_then(|set| growth.may_divide(self.engine().resident(), &set, (command, args)))
            .unwrap_or(true)
    }

    fn decoded_in_memory(&self, meta: &[u8]) -> Option<Record<'_>> {
        Record::decode(self.engine().resident().get(meta).ok()??).ok()
    }

    /// The record of `key`, if it is in memory.
    pub(crate) fn record_in_memory(&self, db: u8, key: &[u8]) -> Option<Record<'_>> {
        if db >= DATABASES {
            return None;
        }
        let meta = space::meta(self.store.system.databases.get().row(db).physical, key);
        self.decoded_in_memory(meta.as_slice())
    }

    /// The disk reads that bring `needs` into memory, as planned by
    /// [`quorate_engine::BackgroundOps::fetch`].
    pub fn fetch(&mut self, needs: &[PrefetchRequest]) -> Option<FetchJob> {
        self.store.engine_mut().background_mut()?.fetch(needs)
    }

    /// Adds the records that `access` needs at the timestamp `now_ms` to `needs`. The record of a
    /// command's key comes last. The record keys are valid only for the current
    /// [`Keyspace::placement`].
    pub fn add_needs_of(
        &self,
        access: &RecordAccess<'_>,
        now_ms: u64,
        needs: &mut Vec<PrefetchRequest>,
    ) {
        let before = needs.len();
        read_set::needs_of(access, now_ms, self.store.system.databases.get(), needs);
        // To publish `type_changed`, even a blind write must read the type of the old value.
        if self.store.tells(Class::TypeChanged) {
            needs.iter_mut().skip(before).for_each(|need| need.replaced_at_ms = None);
        }
    }

    /// The physical id of each database. A key maps to the same record until SWAPDB or FLUSHDB
    /// changes these.
    #[must_use]
    pub fn placement(&self) -> [u32; DATABASES as usize] {
        let databases = self.store.system.databases.get();
        let mut db = 0;
        [(); DATABASES as usize].map(|()| {
            db += 1;
            databases.row(db - 1).physical
        })
    }

    /// Adds the hits and misses of reads on a frozen state, and offers the records that they
    /// fetched to the engine's cache.
    pub fn admit(&mut self, fetched: FetchedRecords) {
        self.hits.set(self.hits.get() + fetched.hits);
        self.misses.set(self.misses.get() + fetched.misses);
        if let Some(background) = self.store.engine_mut().background_mut() {
            background.admit(fetched.records);
        }
    }

    /// Like [`Keyspace::admit`], but pins the records for the next entry: they stay in memory until
    /// [`Keyspace::release`], even if the engine's caches drop them. Returns false if they may be
    /// out of date by now.
    ///
    /// # Errors
    /// Reading the records from the disk failed.
    pub fn hold(&mut self, mut fetched: FetchedRecords) -> Result<bool, EngineError> {
        match fetched.records.take_failed() {
            Some(error) => Err(error),
            None => Ok(self
                .store
                .engine_mut()
                .background_mut()
                .is_none_or(|it| it.hold(fetched.records))),
        }
    }

    /// Unpins the records of [`Keyspace::hold`]. Call this once their entry is applied.
    pub fn release(&mut self) {
        if let Some(background) = self.store.engine_mut().background_mut() {
            background.release();
        }
    }
}
