//! Counts the matches of a search, and retains only the rows that its reply can contain.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::error::{Error, check_limit};
use crate::folding::fold;
use crate::limits::COLLECTED_BYTES_MAX;
use crate::ranking::Ranker;
use crate::search::{Direction, SortBy};
use crate::sketch::QuerySketch;
use crate::terms::encode_number;
use crate::words::TextFields;
use crate::work::VISIT_STEPS;
use crate::{
    Document, Field, FieldKind, SearchRequest, SortableMode, Statistics, WorkBudget, matching,
};

/// One document in the reply to a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The document's key.
    pub key: Vec<u8>,
    /// The distance that KNN or a matching VECTOR_RANGE clause yielded.
    pub distance: Option<f64>,
    /// The relevance of the document, if the search has WITHSCORES.
    pub score: Option<f64>,
}

/// The outcome of a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Results {
    /// The number of matches before LIMIT. With KNN, this is at most the number of neighbors.
    pub total: usize,
    /// The rows that LIMIT selects, in the order of the reply. Keys break ties.
    pub rows: Vec<Row>,
}

/// Collects the best rows of a search. The results do not depend on the order of the documents.
#[derive(Debug)]
pub struct Collector<'a> {
    search: &'a SearchRequest<'a>,
    /// The best entries so far, with the worst of them on top.
    heap: BinaryHeap<Entry>,
    capacity: usize,
    bytes: usize,
    matches: usize,
    /// `None` if the reply does not depend on scores.
    ranking: Option<Ranker<'a>>,
    best_score: f64,
    /// The query's vector for [`SearchRequest::vector_field`], prepared for comparison with the
    /// documents' sketches (16-bit approximations), and the largest distance that can match.
    probe: Option<(QuerySketch, f64)>,
}

impl<'a> Collector<'a> {
    /// Creates an empty collector, from the completed [`SearchRequest::statistics`] if there are
    /// any.
    pub fn new(search: &'a SearchRequest<'a>, statistics: &Statistics) -> Self {
        let capacity = match &search.query.knn {
            _ if search.count == 0 => 0,
            Some(knn) => knn.count,
            None => search.offset + search.count,
        };
        let required = search.query.required_vector();
        Self {
            search,
            heap: BinaryHeap::new(),
            capacity,
            bytes: 0,
            matches: 0,
            ranking: search.needs_scores().then(|| Ranker::new(search, statistics)),
            best_score: 0.0,
            probe: required
                .and_then(|(_, vector, radius)| Some((QuerySketch::new(vector)?, radius))),
        }
    }

    /// Returns the entry that the next better match replaces, once the collector is full.
    fn worst(&self) -> Option<&Entry> {
        self.heap.peek().filter(|_| self.heap.len() == self.capacity)
    }

    /// Returns the distance of the farthest neighbor once KNN has enough neighbors, and infinity
    /// otherwise. A more distant document affects neither the rows nor the total.
    fn knn_distance_max(&self) -> f64 {
        let worst = self.worst().filter(|_| self.search.query.knn.is_some());
        worst.and_then(|entry| entry.row.distance).unwrap_or(f64::INFINITY)
    }

    /// Returns a lower bound of a document's distance from the query, given the sketch (16-bit
    /// approximation) of the document's vector in [`SearchRequest::vector_field`].
    pub fn distance_min(&self, sketch: &[u8]) -> f64 {
        self.probe.as_ref().map_or(f64::NEG_INFINITY, |(probe, _)| probe.distance_min(sketch))
    }

    /// Returns whether a document with this [`Collector::distance_min`] cannot affect the results,
    /// so that the document need not be offered.
    pub fn excludes(&self, distance_min: f64) -> bool {
        let radius = self.probe.as_ref().map_or(f64::INFINITY, |(_, radius)| *radius);
        distance_min > radius.min(self.knn_distance_max())
    }

    /// Returns whether no later document can change the rows, once a scan in a
    /// [`ScanOrder`](crate::ScanOrder) has reached `key`. In a scan of a NUMERIC field, `term` is
    /// the document's encoded number.
    pub fn is_final_at(&self, term: Option<&[u8]>, key: &[u8]) -> bool {
        let Some(worst) = self.worst() else { return self.capacity == 0 };
        let order = (worst.sort_value.as_deref(), worst.row.key.as_slice()).cmp(&(term, key));
        worst.sort_value.is_some() == term.is_some()
            && if worst.direction == Direction::Ascending { order.is_le() } else { order.is_ge() }
    }

    /// Discards all documents that have been offered.
    pub fn clear(&mut self) {
        self.heap.clear();
        self.bytes = 0;
        self.matches = 0;
    }

    /// Returns the number of matches so far.
    pub fn matches(&self) -> usize {
        self.matches
    }

    /// Tests a document, and returns whether it matches. Each key must be offered only once.
    ///
    /// An error leaves the collector unchanged, so the caller can offer the same document again
    /// with a larger budget.
    pub fn offer(
        &mut self,
        key: &[u8],
        document: &dyn Document,
        work: &mut WorkBudget,
    ) -> Result<bool, Error> {
        let texts = &mut TextFields::new(self.search.definition, document);
        let distance_max = self.knn_distance_max();
        let found = matching::evaluate(self.search, document, texts, distance_max, work)?;
        let Some(found) = found else { return Ok(false) };
        let score = self.ranking.as_ref().map(|ranking| ranking.score(texts, work)).transpose()?;
        let distance = found.distance.map(encode_number);
        let sort_value = match self.search.sort_by {
            SortBy::Key => None,
            SortBy::Score => score.map(|score| encode_number(-score).to_vec()),
            SortBy::Distance => distance.map(Vec::from),
            SortBy::Field(field) => sort_value(document, field, work)?,
        };
        // This charge also covers the entry's share of the final sort.
        let heap_levels = (self.heap.len() + 1).ilog2() as usize;
        work.charge(key.len() + heap_levels * VISIT_STEPS)?;
        self.retain(Entry {
            knn_distance: if self.search.query.knn.is_some() { distance } else { None },
            sort_value,
            direction: self.search.direction,
            row: Row { key: key.to_vec(), distance: found.distance, score },
        })?;
        self.matches += 1;
        self.best_score = self.best_score.max(score.unwrap_or_default());
        Ok(true)
    }

    fn retain(&mut self, entry: Entry) -> Result<(), Error> {
        let is_full = self.heap.len() == self.capacity;
        let mut bytes = self.bytes + entry.bytes();
        if is_full {
            match self.heap.peek() {
                Some(worst) if entry < *worst => bytes -= worst.bytes(),
                _ => return Ok(()),
            }
        }
        let quantity = "the size of the keys and sort values within LIMIT or KNN";
        check_limit(bytes, quantity, COLLECTED_BYTES_MAX)?;
        if is_full {
            self.heap.pop();
        }
        self.heap.push(entry);
        self.bytes = bytes;
        Ok(())
    }

    /// Sorts the retained rows and applies LIMIT.
    pub fn finish(self) -> Results {
        let total = match &self.search.query.knn {
            Some(knn) => self.matches.min(knn.count),
            None => self.matches,
        };
        let mut entries = self.heap.into_vec();
        let best_score = match self.search.query.knn {
            // With KNN, use only the retained rows: which other documents were scored depends on
            // the order in which they were offered.
            Some(_) => entries.iter().filter_map(|entry| entry.row.score).fold(0.0, f64::max),
            None => self.best_score,
        };
        entries.sort_unstable_by(Entry::reply_order);
        let page = entries.into_iter().skip(self.search.offset).take(self.search.count);
        let mut rows = Vec::from_iter(page.map(|entry| entry.row));
        for row in &mut rows {
            let score = row.score.filter(|_| self.search.with_scores);
            row.score = score.map(|score| self.search.scorer.report(score, best_score));
        }
        Results { total, rows }
    }
}

/// Returns the first value of `field`, encoded so that byte order is sort order.
fn sort_value(
    document: &dyn Document,
    field: &Field,
    work: &mut WorkBudget,
) -> Result<Option<Vec<u8>>, Error> {
    let Some(value) = document.values(field)?.next() else { return Ok(None) };
    if field.kind == FieldKind::Numeric {
        return Ok(value.number(work)?.map(|number| encode_number(number).to_vec()));
    }
    let Some(string) = value.string(work)? else { return Ok(None) };
    if field.sortable == SortableMode::Normalized {
        return Ok(Some(fold(string)));
    }
    Ok(Some(string.to_vec()))
}

/// A retained row. Better entries compare as less.
#[derive(Debug)]
struct Entry {
    /// The encoded distance, if KNN selects the rows before SORTBY orders them.
    knn_distance: Option<[u8; 8]>,
    sort_value: Option<Vec<u8>>,
    direction: Direction,
    row: Row,
}

impl Entry {
    fn bytes(&self) -> usize {
        self.row.key.len() + self.sort_value.as_ref().map_or(0, Vec::len)
    }

    /// Compares by SORTBY and then by key. Rows without a value come last in both directions.
    fn reply_order(&self, other: &Self) -> Ordering {
        let mut order = (&self.sort_value, &self.row.key).cmp(&(&other.sort_value, &other.row.key));
        if self.direction == Direction::Descending {
            order = order.reverse();
        }
        self.sort_value.is_none().cmp(&other.sort_value.is_none()).then(order)
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.knn_distance.is_some() {
            return (self.knn_distance, &self.row.key).cmp(&(other.knn_distance, &other.row.key));
        }
        self.reply_order(other)
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}
