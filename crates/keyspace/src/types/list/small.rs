//! Modifies the elements of a small list, which are [`packed`] into the key's record.

use std::ops::Range;

use quorate_engine::EngineError;

use super::ListEnd;
use crate::types::packed;

#[derive(Default)]
pub(super) struct SmallEditor {
    bytes: Vec<u8>,
    count: usize,
}

impl SmallEditor {
    pub(super) fn open(payload: &[u8]) -> Result<Self, EngineError> {
        Ok(Self { bytes: payload.to_vec(), count: packed::count(payload)? })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn len(&self) -> u64 {
        self.count as u64
    }

    /// Adds an element at `end`. Returns false and changes nothing if the element does not fit.
    pub(super) fn push(&mut self, end: ListEnd, element: &[u8]) -> bool {
        let at = end.pick(0, self.bytes.len());
        self.replace(at..at, 1, element)
    }

    /// Replaces the element at `index`. Returns false and changes nothing if the new element does
    /// not fit.
    pub(super) fn set(&mut self, index: u64, element: &[u8]) -> bool {
        self.replace(self.range_of(index), 0, element)
    }

    fn replace(&mut self, old: Range<usize>, added: usize, element: &[u8]) -> bool {
        let bytes = self.bytes.len() - old.len() + packed::weight(element, b"");
        let fits = packed::is_small(self.count + added, bytes);
        if fits {
            packed::replace(&mut self.bytes, old, element, b"");
            self.count += added;
        }
        fits
    }

    /// The bytes of the element at `index`, or an empty range after the last element.
    fn range_of(&self, index: u64) -> Range<usize> {
        let nth = usize::try_from(index).unwrap_or(usize::MAX);
        let found = packed::elements(&self.bytes).nth(nth);
        found.map_or(self.bytes.len()..self.bytes.len(), |element| element.range())
    }

    /// Removes up to `count` elements at `end`, and passes them to `receive`, the outermost first.
    pub(super) fn remove(&mut self, end: ListEnd, count: u64, mut receive: impl FnMut(&[u8])) {
        let count = usize::try_from(count).map_or(self.count, |count| count.min(self.count));
        if count == 0 {
            return;
        }
        let at = self.range_of(end.pick(count, self.count - count) as u64).start;
        let (left, right) = self.bytes.split_at(at);
        let removed = packed::elements(end.pick(left, right)).map(|element| element.name);
        if end == ListEnd::Left || count == 1 {
            removed.for_each(&mut receive);
        } else {
            Vec::from_iter(removed).into_iter().rev().for_each(&mut receive);
        }
        self.bytes.drain(end.pick(0..at, at..self.bytes.len()));
        self.count -= count;
    }

    /// Removes the elements at `indexes`, which ascend.
    pub(super) fn remove_at(&mut self, indexes: &[u64]) {
        let mut kept = Vec::with_capacity(self.bytes.len());
        let mut removed = indexes.iter().peekable();
        for (index, element) in (0..).zip(packed::elements(&self.bytes)) {
            if removed.next_if_eq(&&index).is_none() {
                packed::put(&mut kept, element.name, b"");
            }
        }
        *self = Self { bytes: kept, count: self.count - indexes.len() };
    }
}
