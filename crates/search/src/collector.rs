//! Counts the matches of a search, and retains only the rows that its reply can contain.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::error::{Error, check_limit};
use crate::limits::COLLECTED_BYTES_MAX;
use crate::postings::encode_number;
use crate::search::{Direction, SortBy};
use crate::work::VISIT_STEPS;
use crate::{Document, Field, FieldKind, Search, Sortable, Work, matching};

/// One document in the reply to a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The document's key.
    pub key: Vec<u8>,
    /// The distance that KNN or a matching VECTOR_RANGE clause yielded.
    pub distance: Option<f64>,
}

/// The outcome of a search.
#[derive(Clone, Debug, PartialEq)]
pub struct Results {
    /// The number of matches before LIMIT. With KNN, this is at most the number of neighbors.
    pub total: usize,
    /// The rows that LIMIT selects, in the order of SORTBY and then of their keys.
    pub rows: Vec<Row>,
}

/// Collects the best rows of a search. The results do not depend on the order of the documents.
#[derive(Debug)]
pub struct Collector<'a> {
    search: &'a Search<'a>,
    /// The best entries so far, with the worst of them on top.
    heap: BinaryHeap<Entry>,
    capacity: usize,
    bytes: usize,
    matches: usize,
}

impl<'a> Collector<'a> {
    /// Creates an empty collector.
    pub fn new(search: &'a Search<'a>) -> Self {
        let capacity = match &search.query.knn {
            _ if search.count == 0 => 0,
            Some(knn) => knn.count,
            None => search.offset + search.count,
        };
        Self { search, heap: BinaryHeap::new(), capacity, bytes: 0, matches: 0 }
    }

    /// Tests a document, and returns whether it matches. Each key must be offered only once.
    ///
    /// An error leaves the collector unchanged, so the caller can offer the same document again
    /// with a larger budget.
    pub fn offer(
        &mut self,
        key: &[u8],
        document: &dyn Document,
        work: &mut Work,
    ) -> Result<bool, Error> {
        // Once KNN has enough neighbors, a more distant document affects neither rows nor total.
        let worst = self.heap.peek().filter(|_| self.heap.len() == self.capacity);
        let distance_max = worst.and_then(|entry| entry.row.distance).unwrap_or(f64::INFINITY);
        let Some(found) = matching::evaluate(self.search, document, distance_max, work)? else {
            return Ok(false);
        };
        let distance = found.distance.map(encode_number);
        let sort_value = match self.search.sort_by {
            SortBy::Key => None,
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
            row: Row { key: key.to_vec(), distance: found.distance },
        })?;
        self.matches += 1;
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
        entries.sort_unstable_by(Entry::reply_order);
        let page = entries.into_iter().skip(self.search.offset).take(self.search.count);
        Results { total, rows: page.map(|entry| entry.row).collect() }
    }
}

/// Returns the first value of `field`, encoded so that byte order is sort order.
fn sort_value(
    document: &dyn Document,
    field: &Field,
    work: &mut Work,
) -> Result<Option<Vec<u8>>, Error> {
    let Some(value) = document.values(field)?.next() else { return Ok(None) };
    if field.kind == FieldKind::Numeric {
        return Ok(value.number(work)?.map(|number| encode_number(number).to_vec()));
    }
    let Some(string) = value.string(work)? else { return Ok(None) };
    if field.sortable == Sortable::Normalized {
        return Ok(Some(String::from_utf8_lossy(string).to_lowercase().into_bytes()));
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
