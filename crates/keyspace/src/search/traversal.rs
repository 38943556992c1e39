//! Offers documents to the collector of a search, and reads as few documents as the index allows.
//!
//! | Query | Documents that are read |
//! | --- | --- |
//! | `*`, in the order of the keys or of a number | those up to the end of the page |
//! | with a selective word, tag or range | the candidates in the postings |
//! | with KNN or `VECTOR_RANGE` | those that their vector's sketch does not exclude |
//! | any other query, or before the index is built | all documents |
//!
//! The [unsettled](candidates::unsettled) keys are always read, because their postings are outdated
//! or incomplete.

use std::collections::BTreeSet;

use quorate_engine::engine::Visitor;
use quorate_engine::{DeferReason, EngineError, FoundValue};
use quorate_search::{Collector, Results, ScanOrder, SearchRequest, Statistics, TermFormat};

use super::candidates::{self, continue_if};
use super::listing::DocumentTerms;
use super::query::evaluate;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::Record;
use crate::layout::search_index::Index;
use crate::layout::search_state::term;
use crate::layout::space;
use crate::types::hash::expiry::ExpiredFields;

/// A search that reads a numeric field's postings in order remembers the keys that it has offered
/// to the collector. If those keys exceed this size, the search scans all documents instead.
const WALKED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A vector search reads the documents on its shortlist of candidates when the list exceeds this
/// size.
const SHORTLIST_BYTES_MAX: usize = 64 * 1024;
/// A scan of vector sketches (low-precision copies) checks for an interrupt after this many bytes.
const UNCHECKED_BYTES_MAX: usize = 256 * 1024;

/// Executes a search whose `statistics` are complete.
pub(super) fn run(
    on: &ReadContext<'_>,
    index: &Index,
    search: &SearchRequest<'_>,
    statistics: &Statistics,
) -> Result<Results, EarlyExit> {
    let begin = || SearchExecutor {
        on,
        index,
        collector: Collector::new(search, statistics),
        shortlist: Vec::new(),
        shortlist_bytes: 0,
    };
    let Some(oldest) = index.state.oldest_format() else { return begin().scan_all() };
    if let Some(walk) = search.walk(oldest)
        && let Some(results) = begin().walk(walk)?
    {
        return Ok(results);
    }
    let Some(unsettled) = candidates::unsettled(on, &index.state)? else {
        return begin().scan_all();
    };
    let candidates = candidates::of_plan(on, &index.state, &search.plan(oldest))?;
    let vector_field = search.vector_field().filter(|_| oldest == TermFormat::Six);
    let mut traversal = begin();
    match (candidates, vector_field) {
        (Some(keys), _) => traversal.offer_candidates(&keys, &unsettled, vector_field)?,
        (None, Some(field)) => traversal.scan_sketches(field, &unsettled)?,
        (None, None) => return traversal.scan_all(),
    }
    traversal.offer_shortlist()?;
    for key in &unsettled {
        traversal.offer_key(key)?;
    }
    Ok(traversal.collector.finish())
}

struct SearchExecutor<'a> {
    on: &'a ReadContext<'a>,
    index: &'a Index,
    collector: Collector<'a>,
    /// The keys that may still be among the results of a vector search, each with the lower bound
    /// of its distance that the vector's sketch gives.
    shortlist: Vec<(f64, Vec<u8>)>,
    shortlist_bytes: usize,
}

impl SearchExecutor<'_> {
    fn offer_key(&mut self, key: &[u8]) -> Result<(), EarlyExit> {
        self.on.peek(key)?.map_or(Ok(()), |record| self.offer(key, &record))
    }

    fn offer(&mut self, key: &[u8], record: &Record<'_>) -> Result<(), EarlyExit> {
        let Self { on, index, collector, .. } = self;
        if record.kind() == index.schema.kind() && on.visible(record) {
            let expired = Some(ExpiredFields::of(on, record));
            evaluate(on, &index.schema, record, expired, |document, work| {
                collector.offer(key, document, work)
            })?;
        }
        Ok(())
    }

    /// Adds `key` to the shortlist, unless the vector sketch in its `posting` shows that the key is
    /// too far away.
    fn add_to_shortlist(&mut self, key: &[u8], posting: &[u8]) -> Result<(), EarlyExit> {
        let distance_min = self.collector.distance_min(posting.get(1..).unwrap_or_default());
        if self.collector.excludes(distance_min) {
            return Ok(());
        }
        self.shortlist.push((distance_min, key.to_vec()));
        self.shortlist_bytes += candidates::OVERHEAD_BYTES + key.len();
        if self.shortlist_bytes > SHORTLIST_BYTES_MAX { self.offer_shortlist() } else { Ok(()) }
    }

    /// Offers the shortlist to the collector, nearest keys first, so that their distances exclude
    /// most of the other keys.
    fn offer_shortlist(&mut self) -> Result<(), EarlyExit> {
        let mut shortlist = std::mem::take(&mut self.shortlist);
        self.shortlist_bytes = 0;
        shortlist.sort_by(|one, other| one.0.total_cmp(&other.0));
        for (distance_min, key) in shortlist {
            if !self.collector.excludes(distance_min) {
                self.offer_key(&key)?;
            }
        }
        Ok(())
    }

    /// Moves the search to a thread with a larger budget at once if it cannot visit all documents.
    fn require_budget_for_all(&self) -> Result<(), EarlyExit> {
        if self.on.budgeted.records_left() < self.index.state.documents {
            return Err(EarlyExit::Engine(DeferReason::OverBudget.into()));
        }
        Ok(())
    }

    fn scan_all(mut self) -> Result<Results, EarlyExit> {
        self.require_budget_for_all()?;
        self.scan_until(|_, _| false)?;
        Ok(self.collector.finish())
    }

    /// Offers the records under the schema's prefixes in key order, until `is_done` for a key.
    fn scan_until(&mut self, is_done: fn(&Collector<'_>, &[u8]) -> bool) -> Result<(), EarlyExit> {
        let (on, index) = (self.on, self.index);
        for prefix in &index.schema.prefixes {
            let start = space::meta(on.row().physical, prefix);
            let is_complete = try_visit(
                |visitor| on.reader.visit(start.as_slice(), &start.end(), visitor),
                &mut |meta, value| {
                    let key = space::user_key_of_meta(meta)?;
                    if is_done(&self.collector, key) {
                        return Ok(false);
                    }
                    self.offer(key, &Record::decode(value.lend())?).map(|()| true)
                },
            )?;
            if !is_complete {
                break;
            }
        }
        Ok(())
    }

    /// Offers `keys` to the collector, except the `unsettled` keys, and keys whose sketch of
    /// `vector_field` shows that they are too far away.
    fn offer_candidates(
        &mut self,
        keys: &[Vec<u8>],
        unsettled: &[Vec<u8>],
        vector_field: Option<usize>,
    ) -> Result<(), EarlyExit> {
        let vector_term = vector_field.map(|field| term(field, b""));
        for key in keys.iter().filter(|key| unsettled.binary_search(key).is_err()) {
            let Some(term) = &vector_term else {
                self.offer_key(key)?;
                continue;
            };
            self.on.budgeted.check_interrupt()?;
            let record = self.index.state.posting_key(term, key);
            if let Some(posting) = self.on.reader.get(record.as_slice())? {
                self.add_to_shortlist(key, &posting)?;
            }
        }
        Ok(())
    }

    /// Offers each key with a vector in `field` to the collector, except the `unsettled` keys, and
    /// keys whose sketch shows that they are too far away.
    fn scan_sketches(&mut self, field: usize, unsettled: &[Vec<u8>]) -> Result<(), EarlyExit> {
        self.require_budget_for_all()?;
        let on = self.on;
        let start = self.index.state.posting_key(&term(field, b""), b"");
        let mut unchecked_bytes = 0;
        try_visit(
            |visitor| on.reader.visit(start.as_slice(), &start.end(), visitor),
            &mut |record, posting| {
                unchecked_bytes += record.len() + posting.len();
                if unchecked_bytes > UNCHECKED_BYTES_MAX {
                    unchecked_bytes = 0;
                    on.budgeted.check_interrupt()?;
                }
                let (_, key) = record.split_at(start.as_slice().len());
                if unsettled.binary_search_by(|other| other.as_slice().cmp(key)).is_err() {
                    self.add_to_shortlist(key, posting)?;
                }
                Ok(true)
            },
        )?;
        Ok(())
    }

    /// Executes a search for `*`. Returns `None` if the search must scan after all.
    fn walk(mut self, walk: ScanOrder) -> Result<Option<Results>, EarlyExit> {
        let Some(unsettled) = candidates::unsettled_or_expired(self.on, self.index)? else {
            return Ok(None);
        };
        let mut total = self.index.state.documents;
        for key in &unsettled {
            let listing = DocumentTerms::load(self.on.reader, &self.index.state, key)?;
            total -= u64::from(listing.is_some_and(|listing| listing.is_valid));
            self.offer_key(key)?;
        }
        let total = usize::try_from(total).unwrap_or(usize::MAX) + self.collector.matches();
        let is_final = match walk {
            ScanOrder::Keys => {
                self.collector.clear();
                self.scan_until(|collector, key| collector.is_final_at(None, key))?;
                true
            }
            ScanOrder::Numbers { field, is_descending } => {
                self.walk_numbers(field, is_descending, unsettled)?
                    || self.collector.matches() == total
            }
        };
        Ok(is_final.then(|| Results { total, ..self.collector.finish() }))
    }

    /// Offers the keys in a numeric field's postings to the collector, except the keys in
    /// `offered`. Returns true if the result page was complete before the end of the postings.
    fn walk_numbers(
        &mut self,
        field: usize,
        is_descending: bool,
        offered: Vec<Vec<u8>>,
    ) -> Result<bool, EarlyExit> {
        let reader = self.on.reader;
        let start = self.index.state.posting_key(&term(field, b""), b"");
        let (start, end) = (start.as_slice(), start.end());
        // A document has one posting for each number in an array.
        let mut offered = BTreeSet::from_iter(offered);
        let mut bytes = 0;
        let mut is_final = false;
        try_visit(
            |visitor| match is_descending {
                true => reader.visit_back(start, &end, visitor),
                false => reader.visit(start, &end, visitor),
            },
            &mut |record, _| {
                let (number, key) = record.split_at(start.len()).1.split_at(size_of::<f64>());
                is_final = self.collector.is_final_at(Some(number), key);
                if !is_final && offered.insert(key.to_vec()) {
                    bytes += candidates::OVERHEAD_BYTES + key.len();
                    self.offer_key(key)?;
                }
                Ok(!is_final && bytes <= WALKED_BYTES_MAX)
            },
        )?;
        Ok(is_final)
    }
}

/// A visitor that can fail, and that returns whether the visit continues.
type TryVisitor<'a> = &'a mut dyn FnMut(&[u8], &FoundValue<'_>) -> Result<bool, EarlyExit>;

/// Runs `visit` with a visitor that can fail. Returns true if the visit reached the end.
fn try_visit(
    visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
    visitor: TryVisitor<'_>,
) -> Result<bool, EarlyExit> {
    let mut result = Ok(true);
    visit(&mut |key, value| {
        result = visitor(key, value);
        continue_if(matches!(result, Ok(true)))
    })?;
    result
}
