//! Exposes the background indexing, and the search indexes that a shard split must keep intact.

use quorate_api::command::Family;
use quorate_api::namespace::Namespaces;
use quorate_api::{Args, Spec};
use quorate_engine::EngineError;

use super::Keyspace;
use crate::layout::search_index::{Index, decode_slices};
use crate::layout::space::damaged;
use crate::layout::system_space;
use crate::search::{self, IndexingLimits};

/// The command that created a search index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDefinition {
    /// The database of the index.
    pub db: u8,
    /// The arguments of FT.CREATE, starting with the index's name.
    pub arguments: Vec<Vec<u8>>,
}

impl Keyspace {
    /// Updates the postings of modified documents within `limits`.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn update_indexes(&mut self, limits: IndexingLimits) -> Result<(), EngineError> {
        let seed = self.entry().moment.index;
        search::update(&mut self.store, limits, seed)
    }

    /// Returns true if [`Keyspace::update_indexes`] has work that `limits` permit, whatever their
    /// [`IndexingLimits::records_max`].
    pub fn has_index_work(&self, limits: IndexingLimits) -> bool {
        let mut indexes = self.store.indexes().all().iter();
        indexes.any(|index| search::has_work(&self.store, &index.state, limits))
    }

    /// Returns true if a write can add the postings of words.
    pub fn indexes_words(&self) -> bool {
        self.store.indexes().own().any(Index::has_words)
    }

    /// Returns true if the command writes a document whose words are indexed.
    #[inline]
    pub fn indexes_words_of(&self, db: u8, spec: &Spec, args: Args<'_>) -> bool {
        matches!(spec.family, Family::Hash | Family::Json)
            && self
                .store
                .indexes()
                .own()
                .any(|it| it.schema.covers(db, args.at(1)) && it.has_words())
    }

    /// Returns true if deleted documents may still have postings, which the next indexing steps
    /// remove.
    pub fn has_outdated_postings(&self) -> bool {
        self.store.indexes().own().any(|index| index.state.has_queue)
    }

    /// Returns the definition of each index.
    ///
    /// # Errors
    /// The engine failed.
    pub fn index_definitions(&self) -> Result<Vec<IndexDefinition>, EngineError> {
        let mut definitions = Vec::new();
        for index in self.store.indexes().own() {
            let key = system_space::index_schema_key(&index.schema.record_name);
            let record = self.engine().get(key.as_slice())?;
            let record = record.ok_or_else(|| damaged("schema of a search index"))?.into_bytes();
            let arguments = decode_slices(&record)?.into_iter().map(Vec::from);
            let arguments = [index.schema.name.clone()].into_iter().chain(arguments).collect();
            definitions.push(IndexDefinition { db: index.schema.db, arguments });
        }
        Ok(definitions)
    }

    /// Returns an error message if shard splits that result in `namespaces` would divide a search
    /// index among several shards.
    pub fn index_conflict(&self, namespaces: &Namespaces) -> Option<String> {
        let mut indexes = self.store.indexes().own();
        let divided = indexes
            .find(|it| namespaces.scope_of_index(it.schema.db, &it.schema.prefixes).is_none())?;
        Some(format!(
            "the search index `{}` would span several shards: first move its prefixes into one \
             namespace with `quorate shard split --prefix`, or drop the index with FT.DROPINDEX",
            divided.schema.name.escape_ascii()
        ))
    }
}
