//! Defines the records of a search index (`docs/design/documents.md`).
//!
//! Two system records hold the arguments of FT.CREATE and the index's [`State`]. All other records
//! are stored like the elements of a collection, so housekeeping clears a dropped index:
//!
//! ```text
//! queue     03 | object u64 | 00 | generation u64 | key    -> empty
//! listing   03 | object u64 | 01 | key                     -> status u8 | { length u32 | term }
//! posting   03 | object u64 | 02 | term | key              -> length of the term u8
//! ```
//!
//! A term starts with its field's position as a `u16`.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::Kind;
use quorate_api::search::has_prefix_of;
use quorate_api::shards::KeySet;
use quorate_engine::{EngineError, Reader};
use quorate_json::Path;
use quorate_search::{Definition, FieldKind, Storage};

use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::{self, KeyBuf, damaged};
use crate::layout::system_space;

/// As in Redis, indexes cover only this database.
pub(crate) const INDEXED_DB: u8 = 0;
/// The only term of a document that is too large to index. Every search tests such a document.
pub(crate) const OVERSIZED_TERM: &[u8] = &[0xff, 0xff];

const QUEUE: u8 = 0;
const LISTING: u8 = 1;
const POSTING: u8 = 2;

/// The parsed arguments of FT.CREATE.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) name: Vec<u8>,
    pub(crate) definition: Definition,
    /// The key prefixes, sorted and without overlaps.
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// The path of each field, if the index is on JSON documents.
    pub(crate) paths: Vec<Path>,
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.definition == other.definition
    }
}

impl Eq for Schema {}

impl Schema {
    /// Parses the `arguments` that follow the name, or returns an error message for the client.
    pub(crate) fn parse(name: &[u8], arguments: &[&[u8]]) -> Result<Self, String> {
        let definition = Definition::parse(arguments).map_err(|error| error.to_string())?;
        let mut paths = Vec::new();
        if definition.storage() == Storage::Json {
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
        Ok(Self { name: name.to_vec(), definition, prefixes, paths })
    }

    /// Returns the type of the keys that the index covers.
    pub(crate) fn kind(&self) -> Kind {
        match self.definition.storage() {
            Storage::Hash => Kind::Hash,
            Storage::Json => Kind::Json,
        }
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        has_prefix_of(&self.prefixes, key)
    }

    /// Returns whether `keys` contains every key that the index can cover.
    pub(crate) fn is_within(&self, keys: &KeySet) -> bool {
        self.prefixes.iter().all(|prefix| keys.contains_prefix(prefix))
    }
}

/// The progress of an index's postings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// The object ID of the index's records.
    pub(crate) object: u64,
    /// The listings of valid documents.
    pub(crate) documents: u64,
    /// The listings of documents with a value that does not fit its field's type.
    pub(crate) failures: u64,
    /// Housekeeping drains this generation of the queue, while writes fill the next generation.
    /// The queue's start thus only advances, and never reaches a disk engine's deleted records.
    pub(crate) generation: u64,
    /// The key at which the queue starts in `generation`.
    pub(crate) queue_cursor: Bytes,
    /// False if the queue is empty.
    pub(crate) has_queue: bool,
    /// The key at which the initial scan continues, until that scan is complete.
    pub(crate) scan_cursor: Option<Bytes>,
    /// A split has assigned the index to another group, but can still be reverted.
    pub(crate) is_foreign: bool,
}

impl State {
    /// Returns whether an indexing step has work. The initial scan pauses if the store `is_full`.
    pub(crate) fn has_work(&self, is_full: bool) -> bool {
        !self.is_foreign && (self.has_queue || (self.scan_cursor.is_some() && !is_full))
    }

    pub(crate) fn queue_key(&self, generation: u64, key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[QUEUE]);
        record.push(&generation.to_be_bytes()).push(key);
        record
    }

    pub(crate) fn listing_key(&self, key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[LISTING]);
        record.push(key);
        record
    }

    pub(crate) fn posting_key(&self, term: &[u8], key: &[u8]) -> KeyBuf {
        let mut record = space::sub(self.object, &[POSTING]);
        record.push(term).push(key);
        record
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let numbers = [self.object, self.documents, self.failures, self.generation];
        let mut out = numbers.map(u64::to_be_bytes).concat();
        put_slice(&mut out, &self.queue_cursor);
        out.extend([u8::from(self.has_queue), u8::from(self.is_foreign)]);
        if let Some(cursor) = &self.scan_cursor {
            put_slice(&mut out, cursor);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let mut state = Self {
            object: decoder.u64()?,
            documents: decoder.u64()?,
            failures: decoder.u64()?,
            generation: decoder.u64()?,
            queue_cursor: Bytes::copy_from_slice(decoder.slice()?),
            has_queue: decoder.u8()? != 0,
            is_foreign: decoder.u8()? != 0,
            scan_cursor: None,
        };
        if !decoder.is_empty() {
            state.scan_cursor = Some(Bytes::copy_from_slice(decoder.slice()?));
        }
        decoder.is_empty().then_some(state)
    }
}

/// Returns the term of an encoded `value` of the field at `position`.
pub(crate) fn term(position: usize, value: &[u8]) -> Vec<u8> {
    let position = u16::try_from(position).expect("a schema has a limited number of fields");
    [&position.to_be_bytes(), value].concat()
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
    pub(crate) state: State,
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
        for (name, arguments) in records {
            let schema = Schema::parse(&name, &decode_slices(&arguments)?)
                .map_err(|why| damaged(&format!("schema of a search index: {why}")))?;
            let state = reader.get(system_space::index_state_key(&name).as_slice())?;
            let state = state.and_then(|bytes| State::decode(&bytes));
            let state = state.ok_or_else(|| damaged("state of a search index"))?;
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
        let position = all.partition_point(|other| other.schema.name < index.schema.name);
        match all.get_mut(position) {
            Some(old) if old.schema.name == index.schema.name => *old = index,
            _ => all.insert(position, index),
        }
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        Arc::make_mut(self.0.get_or_insert_default()).retain(|index| index.schema.name != name);
        self.0.take_if(|all| all.is_empty());
    }
}
