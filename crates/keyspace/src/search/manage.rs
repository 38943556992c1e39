//! Implements FT.CREATE and FT.DROPINDEX.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::limits::{
    DROPPED_KEYS_MAX, INDEX_DEFINITION_BYTES_MAX, INDEXES_MAX, INDEXES_PER_KEY_MAX,
    SEARCH_RECORDS_MAX,
};
use quorate_api::search::{Request, declared_prefixes, index_exists, unknown_index};
use quorate_api::{Args, Reply};
use quorate_engine::DeferReason;
use quorate_search::is_indexable;

use super::document::StoredDocument;
use super::drop_step::{MARKER, STEP_FORMAT};
use super::{authorize, candidates, find};
use crate::context::applying::WriteContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::codec::put_slice;
use crate::layout::record::Record;
use crate::layout::search_index::{Index, Schema};
use crate::layout::search_state::{IndexProgress, WORDS_FORMAT, WordTotals};
use crate::layout::system_space;

/// A key counts once more towards [`DROPPED_KEYS_MAX`] for each multiple of this length.
const DROPPED_KEY_BYTES: usize = 256;

/// A step of DD ends after this many keys, this many bytes of values, or this much validation
/// work. These limits determine which keys an entry deletes, so they are part of the format.
const STEP_KEYS: usize = 2048;
const STEP_BYTES: usize = 8 * 1024 * 1024;
const STEP_RECORDS: u64 = 32 * 1024;

/// FT.CREATE index [option ...] SCHEMA field [field ...].
pub(super) fn create(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let request = Request::parse(args);
    let (name, arguments) = request.arguments.split_first().ok_or_else(Reply::syntax)?;
    let is_current = on.store.format() >= WORDS_FORMAT;
    if on.db != 0 && !is_current {
        return Ok(Reply::err("Cannot create index on db != 0; store the documents in database 0"));
    }
    let bytes: usize = request.arguments.iter().map(|argument| argument.len().max(1)).sum();
    if bytes > INDEX_DEFINITION_BYTES_MAX {
        return Ok(Reply::err(format!(
            "the definition exceeds the maximum of {INDEX_DEFINITION_BYTES_MAX} bytes; use fewer \
             or shorter fields and prefixes"
        )));
    }
    let schema = Schema::parse(on.db, name, arguments).map_err(Reply::err)?;
    debug_assert_eq!(schema.definition.prefixes(), declared_prefixes(args), "routing agrees");
    authorize(&request, &schema)?;
    check_conflicts(on, &schema)?;
    let mut record = Vec::new();
    for argument in arguments {
        put_slice(&mut record, argument);
    }
    on.store.put(system_space::index_schema_key(&schema.record_name).as_slice(), record.into())?;
    let state = IndexProgress {
        object: on.revision,
        scan_cursor: Some(Bytes::new()),
        words: is_current.then(WordTotals::default),
        ..IndexProgress::default()
    };
    on.store.put_index(Index { schema: Arc::new(schema), state })?;
    Ok(Reply::Ok)
}

fn check_conflicts(on: &WriteContext<'_>, schema: &Schema) -> Result<(), Reply> {
    let indexes = on.store.indexes().all();
    let same_name = indexes.iter().find(|index| index.schema.record_name == schema.record_name);
    if same_name.is_some_and(|index| !index.state.is_foreign) {
        return Err(index_exists());
    }
    if indexes.len() >= INDEXES_MAX {
        return Err(Reply::err(format!(
            "there can be at most {INDEXES_MAX} indexes; drop an index with FT.DROPINDEX"
        )));
    }
    if overlaps_too_often(indexes, schema) {
        return Err(Reply::err(format!(
            "at most {INDEXES_PER_KEY_MAX} indexes can cover the same key; use a more specific \
             PREFIX, or drop an index"
        )));
    }
    let split = on.store.system.databases.get().counts.as_deref();
    let is_divided = split.is_some_and(|it| !it.parts.iter().any(|part| schema.is_within(part)));
    if is_divided || same_name.is_some() {
        return Err(Reply::err(
            "the index conflicts with a shard split that is in progress; retry after the split",
        ));
    }
    Ok(())
}

/// Returns whether some key would be covered by too many indexes, including the `new` index.
fn overlaps_too_often(indexes: &[Index], new: &Schema) -> bool {
    let same_database = indexes.iter().filter(|index| index.schema.db == new.db);
    let existing = same_database.flat_map(|index| &index.schema.prefixes);
    let mut prefixes = Vec::from_iter(existing.chain(&new.prefixes));
    prefixes.sort();
    let mut nested: Vec<&[u8]> = Vec::new();
    prefixes.into_iter().any(|prefix| {
        nested.retain(|outer| prefix.starts_with(outer));
        nested.push(prefix);
        nested.len() > INDEXES_PER_KEY_MAX
    })
}

/// FT.DROPINDEX index \[DD\], or one [step](super::DropCursor) of that command. Only the last step
/// drops the index. Earlier steps reply with the next position: the index's object ID and a key.
pub(super) fn drop_index(on: &mut WriteContext<'_>, request: &Request<'_>) -> CommandResult {
    let index = find(on.store.indexes(), on.db, request)?.ok_or_else(unknown_index)?;
    let schema = Arc::clone(&index.schema);
    let object = index.state.object.to_be_bytes();
    let is_dd = |option: &[u8]| option.eq_ignore_ascii_case(b"DD");
    let DeleteBatch { keys, next } = match request.arguments.as_slice() {
        // Some versions of redis-py send an empty argument to keep the documents.
        [_] | [_, b""] => DeleteBatch::default(),
        [_, option] if is_dd(option) => documents(on, &schema, None)?,
        [_, option, MARKER, position] if is_dd(option) && on.store.format() >= STEP_FORMAT => {
            let start = match position.strip_prefix(&object) {
                Some(start) => start,
                None if position.is_empty() => b"",
                // Another index has taken the name since the first step.
                None => return Ok(unknown_index()),
            };
            documents(on, &schema, Some(start))?
        }
        _ => return Ok(Reply::err("syntax error; the only option of FT.DROPINDEX is DD")),
    };
    if next.is_none() {
        on.store.drop_indexes(&|index| index.schema.record_name == schema.record_name)?;
    }
    for key in keys {
        let place = on.place(&key);
        if let Some(old) = on.find_brief(&place)? {
            on.remove(&place, &old)?;
        }
    }
    Ok(next.map_or(Reply::Ok, |next| Reply::bulk(&[object.as_slice(), &next].concat())))
}

/// The documents that one command deletes.
#[derive(Default)]
struct DeleteBatch {
    keys: Vec<Vec<u8>>,
    /// The key at which the next step starts, if the scan is incomplete.
    next: Option<Vec<u8>>,
}

/// Finds all valid documents, or only the documents of the step that begins at `step_start`. As in
/// Redis, DD keeps all other keys.
fn documents(
    on: &WriteContext<'_>,
    schema: &Schema,
    step_start: Option<&[u8]>,
) -> Result<DeleteBatch, EarlyExit> {
    let physical = on.store.system.databases.get().row(schema.db).physical;
    let engine = on.store.engine();
    let mut keys = Vec::new();
    let mut start = step_start.unwrap_or_default().to_vec();
    let mut visited = 0;
    let mut bytes = 0;
    let mut records_left = SEARCH_RECORDS_MAX;
    while visited <= DROPPED_KEYS_MAX {
        let batch = candidates::scan_from(engine, physical, schema, &start)?;
        let Some((last, _)) = batch.last() else { return Ok(DeleteBatch { keys, next: None }) };
        start = candidates::successor(last);
        for (key, record) in batch {
            let is_step_full = visited >= STEP_KEYS
                || bytes >= STEP_BYTES
                || SEARCH_RECORDS_MAX - records_left >= STEP_RECORDS;
            if step_start.is_some() && is_step_full {
                return Ok(DeleteBatch { keys, next: Some(key) });
            }
            visited += 1 + key.len() / DROPPED_KEY_BYTES;
            bytes += record.payload().len();
            if record.kind() == schema.kind() && is_valid(on, schema, &record, &mut records_left)? {
                keys.push(key);
            }
        }
    }
    Err(refuse_deletion(&format!(
        "DD supports at most {DROPPED_KEYS_MAX} keys under the prefixes of the index"
    )))
}

/// Validates a document as a search does, and subtracts the work from `records_left`. The validity
/// that the index stores does not suffice, because indexing stops early in a large document.
fn is_valid(
    on: &WriteContext<'_>,
    schema: &Schema,
    record: &Record<'_>,
    records_left: &mut u64,
) -> Result<bool, EarlyExit> {
    let meter = on.store.meter();
    let records_max = meter.records_left().min(*records_left);
    let stored = StoredDocument::open(on.store.engine(), schema, record, None, records_max)?;
    let (result, records) =
        stored.run(None, |document, work| is_indexable(&schema.definition, document, work))?;
    meter.spend(records)?;
    match result {
        Ok(is_valid) => {
            *records_left = records_left.saturating_sub(records);
            Ok(is_valid)
        }
        // The event loop's limit differs between members, so it must not determine the reply.
        Err(_) if records_max < *records_left => Err(meter.exceed(DeferReason::OverBudget).into()),
        Err(_) => Err(refuse_deletion("DD cannot validate the documents within a search's limits")),
    }
}

fn refuse_deletion(reason: &str) -> EarlyExit {
    EarlyExit::Answer(Reply::err(format!(
        "{reason}; drop the index without DD, and delete the keys with SCAN and UNLINK"
    )))
}
