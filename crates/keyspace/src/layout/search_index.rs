//! Defines a search index (`docs/design/documents.md`), and loads the indexes from their system
//! records: the arguments of FT.CREATE, and the index's [`IndexProgress`].

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_api::Kind;
use quorate_api::search::has_prefix_of;
use quorate_api::shards::KeySet;
use quorate_engine::{EngineError, Reader};
use quorate_json::Path;
use quorate_search::{Definition, FieldKind, KeyType};

use crate::layout::codec::Decoder;
use crate::layout::search_state::IndexProgress;
use crate::layout::space::damaged;
use crate::layout::system_space;

/// Outside database 0, the name in an index's record keys starts with this byte and the database.
const OTHER_DATABASE: u8 = 0xff;

/// The parsed arguments of FT.CREATE.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) db: u8,
    pub(crate) name: Vec<u8>,
    /// The name in the keys of the index's system records, which is unique among all databases.
    pub(crate) record_name: Vec<u8>,
    pub(crate) definition: Definition,
    /// The key prefixes, sorted and without overlaps.
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// The path of each field, if the index is on JSON documents.
    pub(crate) paths: Vec<Path>,
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.record_name == other.record_name && self.definition == other.definition
    }
}

impl Eq for Schema {}

impl Schema {
    /// Parses the `arguments` that follow the name, or returns an error message for the client.
    pub(crate) fn parse(db: u8, name: &[u8], arguments: &[&[u8]]) -> Result<Self, String> {
        let definition = Definition::parse(arguments).map_err(|error| error.to_string())?;
        let mut paths = Vec::new();
        if definition.storage() == KeyType::Json {
            for field in definition.fields() {
                let path = Path::parse(&field.identifier, &mut quorate_json::Budget::default())
                    .map_err(|error| format!("field {}: {error}", field.position + 1))?;
                if matches!(field.kind, FieldKind::Vector(_)) && !path.is_static() {
                    return Err(format!(
                        "a VECTOR field with multiple values is not supported; use only names and \
                         indexes in the path {}",
                        path.excerpt()
                    ));
                }
                paths.push(path);
            }
        }
        let prefixes = definition.scan_prefixes().into_iter().map(Vec::from).collect();
        let record_name = [database_marker(db).as_slice(), name].concat();
        Ok(Self { db, name: name.to_vec(), record_name, definition, prefixes, paths })
    }

    /// Returns the type of the keys that the index covers.
    pub(crate) fn kind(&self) -> Kind {
        match self.definition.storage() {
            KeyType::Hash => Kind::Hash,
            KeyType::Json => Kind::Json,
        }
    }

    pub(crate) fn covers(&self, db: u8, key: &[u8]) -> bool {
        db == self.db && has_prefix_of(&self.prefixes, key)
    }

    /// Returns whether `keys` contains every key that the index can cover.
    pub(crate) fn is_within(&self, keys: &KeySet) -> bool {
        self.prefixes.iter().all(|prefix| keys.contains_prefix(self.db, prefix))
    }
}

fn database_marker(db: u8) -> Vec<u8> {
    if db == 0 { Vec::new() } else { vec![OTHER_DATABASE, db] }
}

/// Decodes a sequence of slices that [`put_slice`] has written.
pub(crate) fn decode_slices(bytes: &[u8]) -> Result<Vec<&[u8]>, EngineError> {
    let mut decoder = Decoder::new(bytes);
    let mut slices = Vec::new();
    while !decoder.is_empty() {
        slices.push(decoder.slice().ok_or_else(|| damaged("record of a search index"))?);
    }
    Ok(slices)
}

/// A search index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) schema: Arc<Schema>,
    pub(crate) state: IndexProgress,
}

impl Index {
    /// Returns whether the index can have postings of words.
    pub(crate) fn has_words(&self) -> bool {
        self.state.words.is_some() && self.schema.definition.text_fields().next().is_some()
    }
}

/// The decoded indexes, in the order of their names. Cloning is cheap, and free without indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes(Option<Arc<Vec<Index>>>);

impl Indexes {
    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let prefix = system_space::index_schema_key(b"");
        let mut records = Vec::new();
        reader.visit(prefix.as_slice(), &prefix.end(), &mut |key, value| {
            records.push((key.split_at(prefix.as_slice().len()).1.to_vec(), value.to_bytes()));
            ControlFlow::Continue(())
        })?;
        let mut indexes = Self::default();
        for (record_name, arguments) in records {
            let state = reader.get(system_space::index_state_key(&record_name).as_slice())?;
            let state = state.and_then(|bytes| IndexProgress::decode(&bytes));
            let (state, db) = state.ok_or_else(|| damaged("state of a search index"))?;
            let name = record_name.strip_prefix(database_marker(db).as_slice());
            let name = name.ok_or_else(|| damaged("name of a search index"))?;
            let schema = Schema::parse(db, name, &decode_slices(&arguments)?)
                .map_err(|why| damaged(&format!("schema of a search index: {why}")))?;
            indexes.put(Index { schema: Arc::new(schema), state });
        }
        Ok(indexes)
    }

    /// Returns all indexes, including foreign indexes.
    pub(crate) fn all(&self) -> &[Index] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the indexes that this group serves.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Index> {
        self.all().iter().filter(|index| !index.state.is_foreign)
    }

    /// Adds `index`, or replaces the index of the same name.
    pub(crate) fn put(&mut self, index: Index) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        let name = &index.schema.record_name;
        let position = all.partition_point(|other| other.schema.record_name < *name);
        match all.get_mut(position) {
            Some(old) if old.schema.record_name == *name => *old = index,
            _ => all.insert(position, index),
        }
    }

    pub(crate) fn remove(&mut self, record_name: &[u8]) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        all.retain(|index| index.schema.record_name != record_name);
        self.0.take_if(|all| all.is_empty());
    }
}
