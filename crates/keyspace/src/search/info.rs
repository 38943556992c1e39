//! Implements FT.INFO and `FT._LIST`.

use quorate_api::Reply;
use quorate_api::search::{Request, unknown_index};
use quorate_engine::EngineError;
use quorate_search::{Algorithm, ElementType, Field, FieldKind, KeyType, Metric, SortableMode};

use super::listing::{DocumentTerms, IndexResult};
use super::{candidates, find};
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, wrong_arity};
use crate::layout::search_index::Index;
use crate::layout::search_state::{IndexProgress, WORDS_FORMAT};
use crate::layout::system_space::cluster_format;

type Properties = Vec<(&'static str, Reply)>;

/// The statistics of Redis' own index structures, which are always 0 here. They cannot be omitted,
/// because node-redis 4 reads the reply by position.
const UNUSED_STATISTICS: &str = "max_doc_id num_terms num_records inverted_sz_mb \
    vector_index_sz_mb total_inverted_index_blocks offset_vectors_sz_mb doc_table_size_mb \
    sortable_values_size_mb key_table_size_mb records_per_doc_avg bytes_per_record_avg \
    offsets_per_term_avg offset_bits_per_record_avg";

/// `FT._LIST`: returns the indexes whose keys the user may read.
pub(super) fn list(on: &ReadContext<'_>, request: &Request<'_>) -> CommandResult {
    if !request.arguments.is_empty() {
        return Ok(wrong_arity(on.name));
    }
    let mut names = Vec::new();
    for Index { schema, .. } in on.databases.indexes.own() {
        on.budgeted.spend_bytes(schema.prefixes.len() as u64, schema.name.len())?;
        if on.db == schema.db && request.permits(&schema.prefixes) {
            names.push(Reply::bulk(&schema.name));
        }
    }
    Ok(Reply::Set(names))
}

/// FT.INFO index.
pub(super) fn info(on: &ReadContext<'_>, request: &Request<'_>) -> CommandResult {
    if request.arguments.len() != 1 {
        return Ok(wrong_arity(on.name));
    }
    let index = find(&on.databases.indexes, on.db, request)?.ok_or_else(unknown_index)?;
    let definition = &index.schema.definition;
    on.budgeted.spend_bytes(definition.fields().len() as u64, 0)?;
    let current = current_counts(on, index)?;
    // The upgrade of an index's format does not count as indexing, because an upgrade can pause,
    // and clients wait for `indexing` to be 0.
    let is_indexing = current.is_none() || index.state.scan_cursor.is_some();
    let IndexProgress { documents, failures, .. } = *current.as_ref().unwrap_or(&index.state);
    // The number of keys under the prefixes is unknown, so the progress is a lower bound.
    let percent = if is_indexing { (100 * documents / (on.row().keys + 1)).min(99) } else { 100 };
    let key_type = if definition.storage() == KeyType::Json { "JSON" } else { "HASH" };
    let prefixes = definition.prefixes().iter().map(|prefix| Reply::bulk(prefix)).collect();
    let scope = vec![
        ("key_type", text(key_type)),
        ("prefixes", Reply::Array(prefixes)),
        ("default_score", Reply::Double(1.0)),
    ];
    let mut properties = vec![
        ("index_name", Reply::bulk(&index.schema.name)),
        ("index_options", Reply::Array(Vec::new())),
        ("index_definition", map(scope)),
        ("attributes", Reply::Array(definition.fields().iter().map(attribute).collect())),
        ("num_docs", Reply::Int(documents.cast_signed())),
    ];
    properties.extend(UNUSED_STATISTICS.split(' ').map(|name| (name, Reply::Int(0))));
    properties.extend([
        ("hash_indexing_failures", Reply::Int(failures.cast_signed())),
        ("indexing", Reply::Int(is_indexing.into())),
        ("percent_indexed", Reply::Double(percent as f64 / 100.0)),
        ("gc_stats", Reply::Map(Vec::new())),
        ("cursor_stats", Reply::Map(Vec::new())),
    ]);
    if let Some(words) = definition.custom_stop_words() {
        properties.push(("stopwords_list", Reply::Array(words.map(Reply::bulk).collect())));
    }
    if index.state.format_5_from().is_some() && cluster_format(on.reader)? >= WORDS_FORMAT {
        properties.push(("upgrading", Reply::Int(1)));
    }
    Ok(map(properties))
}

/// Returns the state with counts that include the queued keys, or `None` if the queue is too long.
fn current_counts(
    on: &ReadContext<'_>,
    index: &Index,
) -> Result<Option<IndexProgress>, EngineError> {
    // Skip the words: the document counts do not depend on them, and they would cost the most work.
    let mut state = IndexProgress { words: None, ..index.state.clone() };
    let Some(keys) = candidates::queued(on, &state)? else { return Ok(None) };
    for key in keys {
        let old = DocumentTerms::load(on.reader, &state, &key)?;
        let mut new = None;
        if let Some(record) = on.peek(&key)?.filter(|record| record.kind() == index.schema.kind()) {
            let format = index.state.format_of(&key);
            let indexed =
                IndexResult::without_words(on.reader, &index.schema, format, &key, &record)?;
            on.budgeted.spend_bytes(indexed.records, 0)?;
            new = Some(indexed.listing);
        }
        DocumentTerms::recount(&mut state, old.as_ref(), new.as_ref());
    }
    Ok(Some(state))
}

/// Describes a field by its properties and then its flags. Only names and flags are simple strings,
/// on which the conversion to RESP3 relies.
fn attribute(field: &Field) -> Reply {
    let names =
        [("identifier", Reply::bulk(&field.identifier)), ("attribute", Reply::bulk(&field.name))];
    let mut items = Vec::new();
    for (name, value) in names.into_iter().chain(type_properties(field.kind)) {
        items.extend([Reply::Simple(name.into()), value]);
    }
    let flags = [
        ("CASESENSITIVE", matches!(field.kind, FieldKind::Tag(tag) if tag.case_sensitive)),
        ("SORTABLE", field.sortable != SortableMode::No),
        ("UNF", field.sortable == SortableMode::Unnormalized),
        ("NOSTEM", matches!(field.kind, FieldKind::Text { no_stem: true, .. })),
        ("NOINDEX", field.no_index),
        ("WITHSUFFIXTRIE", field.suffix_trie),
        ("INDEXEMPTY", field.index_empty),
        ("INDEXMISSING", field.index_missing),
    ];
    for (name, is_set) in flags {
        items.extend(is_set.then(|| Reply::Simple(name.into())));
    }
    Reply::Array(items)
}

fn type_properties(kind: FieldKind) -> Properties {
    let vector = match kind {
        FieldKind::Numeric => return vec![("type", text("NUMERIC"))],
        FieldKind::Tag(tag) => {
            return vec![
                ("type", text("TAG")),
                ("SEPARATOR", Reply::bulk(tag.separator.as_slice())),
            ];
        }
        FieldKind::Text { weight, .. } => {
            return vec![("type", text("TEXT")), ("WEIGHT", Reply::Double(weight))];
        }
        FieldKind::Vector(vector) => vector,
    };
    let int = |number| Reply::Int(i64::try_from(number).unwrap_or(i64::MAX));
    let metric = match vector.metric {
        Metric::L2 => "L2",
        Metric::InnerProduct => "IP",
        Metric::Cosine => "COSINE",
    };
    let mut properties = vec![
        ("type", text("VECTOR")),
        ("algorithm", text(if vector.algorithm == Algorithm::Flat { "FLAT" } else { "HNSW" })),
        (
            "data_type",
            text(if vector.element == ElementType::Float32 { "FLOAT32" } else { "FLOAT64" }),
        ),
        ("dim", int(vector.dimension)),
        ("distance_metric", text(metric)),
    ];
    if let Algorithm::Hnsw { edges, ef_construction } = vector.algorithm {
        properties.extend([("M", int(edges)), ("ef_construction", int(ef_construction))]);
    }
    properties
}

fn text(text: &'static str) -> Reply {
    Reply::Bulk(text.into())
}

fn map(properties: Properties) -> Reply {
    let pairs = properties.into_iter().map(|(name, value)| (Reply::Simple(name.into()), value));
    Reply::Map(pairs.collect())
}
