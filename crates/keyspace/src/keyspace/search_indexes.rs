//! Exposes the background indexing, and the search indexes that a shard split must keep intact.

use quorate_api::namespace::Namespaces;
use quorate_engine::EngineError;

use super::Keyspace;
use crate::layout::search_index::decode_slices;
use crate::layout::space::damaged;
use crate::layout::system_space;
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

    /// Returns the arguments of FT.CREATE for each index, starting with the index's name.
    ///
    /// # Errors
    /// The engine failed.
    pub fn index_definitions(&self) -> Result<Vec<Vec<Vec<u8>>>, EngineError> {
        let mut definitions = Vec::new();
        for index in self.store.indexes().own() {
            let name = &index.schema.name;
            let record = self.engine().get(system_space::index_schema_key(name).as_slice())?;
            let record = record.ok_or_else(|| damaged("schema of a search index"))?.into_bytes();
            let arguments = decode_slices(&record)?.into_iter().map(Vec::from);
            definitions.push([name.clone()].into_iter().chain(arguments).collect());
        }
        Ok(definitions)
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
