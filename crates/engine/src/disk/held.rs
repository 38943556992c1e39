//! Pins the records that were prefetched from the LSM tree for the next batch in memory until that
//! batch is written.
//!
//! Invariant: the records match the tree's current content, so they are cleared when a flush
//! completes. The batch's own writes go to the in-memory overlay, which lookups check first.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::way::Direction;
use crate::work::{FetchResult, FetchedRange};

/// The prefetched records that are pinned for the next batch. Nearly always empty, because the
/// caches rarely evict a record that was just read.
#[derive(Debug, Default)]
pub(super) struct PinnedRecords {
    records: BTreeMap<Box<[u8]>, Option<Bytes>>,
    ranges: Vec<FetchedRange>,
    /// Bytes of the values in `records`.
    bytes: u64,
}

impl PinnedRecords {
    /// Adds the records of `fetched`.
    pub(super) fn take(&mut self, fetched: FetchResult) {
        for (key, value) in fetched.records {
            self.bytes += value.as_ref().map_or(0, |value| value.len() as u64);
            self.records.insert(key, value);
        }
        fetched.ranges.into_iter().for_each(|range| range.add_to(&mut self.ranges));
    }

    /// Returns the size of the pinned values in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the pinned value of `key`, `Some(None)` if the key is known to be absent, or `None`
    /// if it was not prefetched.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        if self.records.is_empty() { None } else { self.records.get(key) }
    }

    /// Returns the prefetched range that covers the start of a scan from `from` to `to`.
    pub(super) fn range(&self, way: Direction, from: &[u8], to: &[u8]) -> Option<&FetchedRange> {
        match way {
            Direction::Up => {
                let begun = self.ranges.partition_point(|range| range.from.as_slice() <= from);
                self.ranges.get(begun.checked_sub(1)?).filter(|range| range.covers(from))
            }
            Direction::Back => {
                let ended = self.ranges.partition_point(|range| range.end() < (to.is_empty(), to));
                self.ranges.get(ended).filter(|range| range.covers_up_to(to))
            }
        }
    }

    /// Drops everything.
    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.ranges.clear();
        self.bytes = 0;
    }
}
