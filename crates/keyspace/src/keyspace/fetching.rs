//! Determines which records are only on disk, and loads them into memory before commands need them.

use quorate_api::key_events::Class;
use quorate_api::limits::DATABASES;
use quorate_engine::{EngineError, FetchJob, PrefetchRequest};

use super::Keyspace;
use crate::commands::read_set::{self, RecordAccess};
use crate::keyspace::frozen::FetchedRecords;
use crate::layout::record::Record;
use crate::layout::space;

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

    /// Returns the number of element records of a collection that is not entirely in memory. `need`
    /// is the prefetch of the collection's key. Returns 0 for any other key, and if the key's own
    /// record is not in memory.
    pub fn cold_element_records(&self, need: &PrefetchRequest) -> u64 {
        let Some(record) = self.decoded_in_memory(&need.key) else { return 0 };
        let known = record.brief().object().zip(self.engine().background());
        let is_cold =
            known.is_some_and(|(object, it)| !it.has_range_of(space::sub(object, b"").as_slice()));
        if is_cold { record.elements_in_records() } else { 0 }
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
