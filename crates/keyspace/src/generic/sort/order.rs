//! Sorts elements for SORT and selects the requested range. The input can be of any size, because
//! the sorter discards elements that can no longer be part of the result.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use quorate_api::Reply;
use quorate_api::limits::OUTPUT_BYTES_MAX;

use super::CHUNK;
use super::request::Request;
use crate::context::stop::EarlyExit;
use crate::types::sorted_set;

/// The value by which an element is sorted.
#[derive(Debug)]
enum SortKey {
    Number(f64),
    /// A missing value comes first.
    Text(Option<Bytes>),
}

impl SortKey {
    fn of(value: Reply, is_text: bool) -> Result<Self, EarlyExit> {
        match value {
            Reply::Bulk(text) if is_text => Ok(Self::Text(Some(text))),
            Reply::Bulk(text) => {
                sorted_set::parse_weight(&text).map(Self::Number).ok_or_else(|| {
                    Reply::err("One or more scores can't be converted into double").into()
                })
            }
            _ if is_text => Ok(Self::Text(None)),
            _ => Ok(Self::Number(0.0)),
        }
    }

    fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Number(one), Self::Number(other)) => {
                one.partial_cmp(other).unwrap_or(Ordering::Equal)
            }
            (Self::Text(one), Self::Text(other)) => one.cmp(other),
            // All weights are of the same kind.
            _ => Ordering::Equal,
        }
    }
}

/// An element that may belong to the result.
#[derive(Debug)]
struct SortItem {
    weight: SortKey,
    element: Bytes,
    /// The element's position in the input.
    nth: u64,
}

impl SortItem {
    fn bytes(&self) -> usize {
        let weight = match &self.weight {
            SortKey::Text(Some(text)) => text.len(),
            SortKey::Text(None) | SortKey::Number(_) => 0,
        };
        size_of::<Self>() + self.element.len() + weight
    }

    fn compare(&self, other: &Self, is_text: bool, is_descending: bool) -> Ordering {
        let mut order = self.weight.compare(&other.weight);
        if !is_text {
            order = order.then_with(|| self.element.cmp(&other.element));
        }
        // Equal elements keep their order, in both directions.
        if is_descending { order.reverse() } else { order }.then(self.nth.cmp(&other.nth))
    }
}

/// Accepts elements in any order, and retains little more than the requested range.
#[derive(Debug)]
pub(super) struct Sorter {
    is_text: bool,
    is_descending: bool,
    wanted: Range<usize>,
    rows: Vec<SortItem>,
    taken: u64,
    bytes: usize,
}

impl Sorter {
    /// A sorter for `count` elements.
    pub(super) fn new(request: &Request<'_>, is_text: bool, count: u64) -> Self {
        let wanted = request.range(count);
        let is_descending = request.is_descending;
        Self { is_text, is_descending, wanted, rows: Vec::new(), taken: 0, bytes: 0 }
    }

    /// Adds the next element, and its weight.
    pub(super) fn add(&mut self, element: &Bytes, value: Reply) -> Result<(), EarlyExit> {
        let weight = SortKey::of(value, self.is_text)?;
        let row = SortItem { weight, element: element.clone(), nth: self.taken };
        self.taken += 1;
        self.bytes += row.bytes();
        self.rows.push(row);
        let is_large = self.bytes > OUTPUT_BYTES_MAX;
        if is_large || self.rows.len() >= self.wanted.end.saturating_mul(2).max(CHUNK) {
            self.shorten();
        }
        // Require half of the memory to be free after a selection, or the next few elements would
        // trigger another one.
        if is_large && self.bytes > OUTPUT_BYTES_MAX / 2 { Err(too_much()) } else { Ok(()) }
    }

    /// Drops the elements that sort after the last requested one.
    fn shorten(&mut self) {
        let (is_text, is_descending, end) = (self.is_text, self.is_descending, self.wanted.end);
        if end < self.rows.len() {
            let compare =
                |one: &SortItem, other: &SortItem| one.compare(other, is_text, is_descending);
            self.rows.select_nth_unstable_by(end, compare);
            self.rows.truncate(end);
            self.bytes = self.rows.iter().map(SortItem::bytes).sum();
        }
    }

    /// Returns the requested elements in sorted order.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.shorten();
        let Self { is_text, is_descending, wanted, mut rows, .. } = self;
        rows.sort_unstable_by(|one, other| one.compare(other, is_text, is_descending));
        rows.into_iter().skip(wanted.start).map(|row| row.element).collect()
    }
}

/// The error when the elements need more memory than a reply may have.
pub(super) fn too_much() -> EarlyExit {
    Reply::err(format!(
        "SORT would hold more than {OUTPUT_BYTES_MAX} bytes; ask for less at a time, with LIMIT"
    ))
    .into()
}
