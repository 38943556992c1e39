//! Completes the statistics from which a search computes its scores.
//!
//! The stored totals and frequencies lag behind the documents. A search corrects them for the keys
//! that indexing has not reached, so that the order of its results does not change when indexing
//! catches up. With more such keys than a fixed limit, the statistics are an estimate, which is
//! still the same on every member. Expired documents count until housekeeping removes them.

use std::collections::BTreeSet;

use quorate_engine::EngineError;
use quorate_search::{Plan, SearchRequest, Statistics, TermFormat};

use super::candidates;
use super::listing::DocumentTerms;
use super::query::evaluate;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::Record;
use crate::layout::search_index::Index;
use crate::layout::space;

/// A search corrects the statistics for at most this many queued keys, and as many unscanned keys.
const KEYS_MAX: usize = 1024;
/// The correction reads at most this many documents whose text is too large for postings. The same
/// limit applies to unscanned keys if the postings narrow the search, because such a search must
/// remain cheap.
const SAMPLED_KEYS: usize = 16;
/// The correction also ends after this much work, in records.
const RECORDS_MAX: u64 = 64 * 1024;
/// Decoding one of a document's stored terms costs as much as this many steps of pattern matching.
const LISTED_TERM_STEPS: usize = 8;

pub(super) fn complete(
    on: &ReadContext<'_>,
    index: &Index,
    search: &SearchRequest<'_>,
) -> Result<Statistics, EarlyExit> {
    let Some(mut statistics) = search.statistics() else { return Ok(Statistics::default()) };
    let Index { schema, state } = index;
    if let Some(totals) = state.words {
        statistics.documents = totals.documents;
        statistics.length = totals.length;
        for (word, frequency) in &mut statistics.frequencies {
            *frequency = state.frequency(on.reader, word)?;
        }
    }
    let mut records = 0;
    let is_narrow = state.oldest_format() == Some(TermFormat::Five)
        && search.plan(TermFormat::Five) != Plan::Scan;
    for key in unindexed_keys(on, index, if is_narrow { SAMPLED_KEYS } else { KEYS_MAX })? {
        if let Some(listing) = DocumentTerms::load(on.reader, state, &key)? {
            on.budgeted.spend_steps(listing.terms.len() * LISTED_TERM_STEPS)?;
            subtract(&mut statistics, &listing);
        }
        let record = on.reader.get(space::meta(on.row().physical, &key).as_slice())?;
        let record = record.map(Record::decode).transpose()?;
        if let Some(record) = record.filter(|record| record.kind() == schema.kind()) {
            let ((), work) = evaluate(on, schema, &record, None, |document, work| {
                statistics.add(&schema.definition, document, work)
            })?;
            records += work;
        }
        if records > RECORDS_MAX {
            break;
        }
    }
    Ok(statistics)
}

/// Returns a limited number of the keys whose words may be missing from the statistics or outdated
/// there: the first unscanned keys, queued keys and oversized documents.
fn unindexed_keys(
    on: &ReadContext<'_>,
    index: &Index,
    unscanned_max: usize,
) -> Result<BTreeSet<Vec<u8>>, EngineError> {
    let Index { schema, state } = index;
    let mut keys = BTreeSet::new();
    let cursors = state.scan_cursor.as_deref().into_iter().chain(state.format_5_from());
    let mut cursor = cursors.min().map(Vec::from);
    while let Some(start) = cursor.filter(|_| keys.len() < unscanned_max) {
        let batch = candidates::scan_from(on.reader, on.row().physical, schema, &start)?;
        cursor = batch.last().map(|(key, _)| candidates::successor(key));
        keys.extend(batch.into_iter().map(|(key, _)| key).take(unscanned_max - keys.len()));
    }
    keys.extend(candidates::first_queued(on, state, KEYS_MAX)?);
    keys.extend(candidates::first_oversized(on, state, SAMPLED_KEYS)?);
    Ok(keys)
}

fn subtract(statistics: &mut Statistics, listing: &DocumentTerms) {
    let Some(length) = listing.length else { return };
    statistics.documents -= 1;
    statistics.length -= u64::from(length);
    for word in listing.counted_words() {
        if let Some(frequency) = statistics.frequencies.get_mut(word) {
            *frequency -= 1;
        }
    }
}
