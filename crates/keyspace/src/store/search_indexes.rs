//! Stores the search indexes, and queues each modified key in the indexes that cover the key.

use quorate_api::shards::KeySet;
use quorate_engine::EngineError;

use super::{KeyLocation, Store};
use crate::layout::search_index::{Index, Indexes};
use crate::layout::search_state::IndexProgress;
use crate::layout::system_space;

impl Store {
    pub(crate) fn indexes(&self) -> &Indexes {
        &self.system.databases.get().indexes
    }

    /// Makes writes queue their keys if there is an index. Every new store must call this method.
    pub(super) fn observe_indexes(&mut self) {
        if !self.indexes().all().is_empty() {
            self.changes.observe_for_indexes();
        }
    }

    /// Stores the state of a new or existing index.
    pub(crate) fn put_index(&mut self, index: Index) -> Result<(), EngineError> {
        let key = system_space::index_state_key(&index.schema.record_name);
        self.put_copy(key.as_slice(), &index.state.encode(index.schema.db))?;
        self.system.databases.change().indexes.put(index);
        self.observe_indexes();
        Ok(())
    }

    /// Deletes the indexes for which `is_dropped` is true. Housekeeping clears their postings.
    pub(crate) fn drop_indexes(
        &mut self,
        is_dropped: &dyn Fn(&Index) -> bool,
    ) -> Result<(), EngineError> {
        let indexes = self.indexes().clone();
        for Index { schema, state } in indexes.all().iter().filter(|index| is_dropped(index)) {
            self.delete(system_space::index_schema_key(&schema.record_name).as_slice())?;
            self.delete(system_space::index_state_key(&schema.record_name).as_slice())?;
            self.abandon(state.object)?;
            self.system.databases.change().indexes.remove(&schema.record_name);
        }
        Ok(())
    }

    /// Hides the indexes that are not entirely within `keys`, and reveals all other indexes.
    pub(crate) fn keep_indexes_within(&mut self, keys: &KeySet) -> Result<(), EngineError> {
        let indexes = self.indexes().clone();
        for index in indexes.all() {
            let state =
                IndexProgress { is_foreign: !index.schema.is_within(keys), ..index.state.clone() };
            self.put_index(Index { state, ..index.clone() })?;
        }
        Ok(())
    }

    /// Makes the key at `place` a candidate of every search until its postings are updated. This
    /// reads no record, so the cost of a write does not depend on the size of the document.
    #[inline(never)]
    pub(super) fn queue_for_indexing(
        &mut self,
        place: &KeyLocation<'_>,
    ) -> Result<(), EngineError> {
        let indexes = self.indexes().clone();
        for index in indexes.all().iter().filter(|index| index.schema.covers(place.db, place.key)) {
            let record = index.state.queue_key(index.state.generation + 1, place.key);
            self.put_copy(record.as_slice(), b"")?;
            if !index.state.has_queue {
                let state = IndexProgress { has_queue: true, ..index.state.clone() };
                self.put_index(Index { state, ..index.clone() })?;
            }
        }
        Ok(())
    }
}
