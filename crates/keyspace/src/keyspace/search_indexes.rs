//! Exposes the background indexing, and the search indexes that a shard split must keep intact.

use quorate_api::namespace::Namespaces;
use quorate_engine::EngineError;

use super::Keyspace;
use crate::search::{self, Indexing};

impl Keyspace {
    /// Updates the postings of modified documents within `limits`.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn update_indexes(&mut self, limits: Indexing) -> Result<(), EngineError> {
        let seed = self.entry().moment.index;
        search::update(&mut self.store, limits, seed)
    }

    /// Returns true if [`Keyspace::update_indexes`] has work to do, given [`Indexing::is_full`].
    pub fn has_index_work(&self, is_full: bool) -> bool {
        self.store.indexes().all().iter().any(|index| index.state.has_work(is_full))
    }

    /// Returns true if deleted documents may still have postings, which the next steps free.
    pub fn has_outdated_postings(&self) -> bool {
        self.store.indexes().own().any(|index| index.state.has_queue)
    }

    /// Returns the reason against splits that result in `namespaces`, if those splits would divide
    /// a search index.
    pub fn index_conflict(&self, namespaces: &Namespaces) -> Option<String> {
        let mut indexes = self.store.indexes().own();
        let divided =
            indexes.find(|it| namespaces.scope_of_index(&it.schema.prefixes).is_none())?;
        Some(format!(
            "the search index `{}` would span several shards: first move its prefixes into one \
             namespace with `quorate shard split --prefix`, or drop the index with FT.DROPINDEX",
            divided.schema.name.escape_ascii()
        ))
    }
}
