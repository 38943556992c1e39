//! Pins a version of the LSM tree, so that readers see an unchanging state.

use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::{UserKey, UserValue};

use super::base::{DiskTree, told};
use super::internals::Tables;
use super::wire;
use crate::engine::EngineError;
use crate::way::Direction;

/// A frozen state of a tree.
#[derive(Debug)]
pub(super) struct PinnedTree {
    base: Arc<DiskTree>,
    tables: Option<Arc<Tables>>,
    /// Decides, for a stored key, whether a range scan must read the key's value.
    needs_value: fn(&[u8]) -> bool,
}

impl PinnedTree {
    /// Freezes the state of `tables`, which belong to `base`.
    pub(super) fn new(base: Arc<DiskTree>, tables: Option<Arc<Tables>>) -> Self {
        Self { base, tables, needs_value: |_| true }
    }

    /// A pin of the same state whose ranges return empty values. Long keys are the exception: their
    /// values are read, because they hold the rest of the key.
    pub(super) fn without_values(&self) -> Self {
        let mut pin = self.clone();
        pin.needs_value = wire::is_long;
        pin
    }

    /// The value of `key` in that state.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.base.get_in(self.tables.as_deref(), key)
    }

    /// The records with `from <= key < to` in that state, in the direction `way`.
    pub(super) fn range(
        &self,
        way: Direction,
        (from, to): (&[u8], &[u8]),
    ) -> Result<Range<'_>, EngineError> {
        let (low, high) = (wire::tree_from(from), wire::tree_to(to));
        let items = match &self.tables {
            Some(tables) if low < high => self.base.noting(|| {
                let items = tables.range(low, high, self.needs_value);
                Ok(if way == Direction::Up {
                    Box::new(items) as TreeIter
                } else {
                    Box::new(items.rev())
                })
            })?,
            _ => Box::new(std::iter::empty()) as TreeIter,
        };
        Ok(Range {
            base: &self.base,
            way,
            items,
            from: from.to_vec(),
            to: to.to_vec(),
            ahead: None,
            long: Vec::new(),
            passed: 0,
        })
    }
}

impl Clone for PinnedTree {
    /// Pins the same state once more.
    fn clone(&self) -> Self {
        self.base.pin_again();
        Self::new(Arc::clone(&self.base), self.tables.clone())
    }
}

impl Drop for PinnedTree {
    fn drop(&mut self) {
        self.base.unpin();
    }
}

type TreeIter = Box<dyn Iterator<Item = lsm_tree::Result<(UserKey, Option<UserValue>)>> + Send>;
type Record = (Vec<u8>, Bytes);

/// The result of [`Range::next`].
pub(super) enum NextRecord {
    /// The next record.
    Record(Record),
    /// Only tombstones were found up to the limit. There may be records beyond the limit.
    Passed,
    /// The range has ended.
    End,
}

/// Records of a tree, in the direction of the visit.
pub(super) struct Range<'a> {
    base: &'a DiskTree,
    way: Direction,
    items: TreeIter,
    from: Vec<u8>,
    to: Vec<u8>,
    ahead: Option<Record>,
    /// Long keys with the same head, in reverse order so that `pop` returns the next one.
    long: Vec<Record>,
    passed: u64,
}

impl Range<'_> {
    /// Returns the number of tombstones skipped since the last call.
    pub(super) fn take_passed(&mut self) -> u64 {
        std::mem::take(&mut self.passed)
    }

    /// Returns the next record, even if it lies beyond `limit`, which only stops the skipping of
    /// tombstones.
    pub(super) fn next(&mut self, limit: Option<&[u8]>) -> Result<NextRecord, EngineError> {
        loop {
            let next = match self.long.pop() {
                Some(record) => NextRecord::Record(record),
                None => self.next_group(limit)?,
            };
            let NextRecord::Record((key, value)) = next else { return Ok(next) };
            // The first and the last group of long keys may contain keys outside of the range.
            let behind_start = key >= self.from;
            let before_end = self.to.is_empty() || key < self.to;
            if behind_start && before_end {
                return Ok(NextRecord::Record((key, value)));
            }
        }
    }

    /// The next record. If its key is long, all keys with the same head are read and sorted.
    fn next_group(&mut self, limit: Option<&[u8]>) -> Result<NextRecord, EngineError> {
        let first = match self.read(limit)? {
            NextRecord::Record(record) if wire::is_long(&record.0) => record,
            next => return Ok(next),
        };
        let mut group = vec![first];
        while let NextRecord::Record(record) = self.read(None)? {
            let same = group.first().is_some_and(|(key, _)| wire::same_head(key, &record.0));
            if !(same && wire::is_long(&record.0)) {
                self.ahead = Some(record);
                break;
            }
            group.push(record);
        }
        group.sort_unstable_by(|one, other| self.way.compare(&other.0, &one.0));
        self.long = group;
        Ok(self.long.pop().map_or(NextRecord::End, NextRecord::Record))
    }

    fn read(&mut self, limit: Option<&[u8]>) -> Result<NextRecord, EngineError> {
        if let Some(record) = self.ahead.take() {
            return Ok(NextRecord::Record(record));
        }
        // The tree keeps long keys in another order, so `limit` can't end a search among them.
        let limit = limit.filter(|limit| !wire::is_long(limit));
        let mut limit_in_tree = None;
        let (way, items, passed) = (self.way, &mut self.items, &mut self.passed);
        self.base.noting(|| {
            for item in items {
                let (key, value) = item.map_err(told)?;
                if let Some(value) = value {
                    return wire::decode(&key, value.into()).map(NextRecord::Record);
                }
                *passed += 1;
                let Some(limit) = limit else { continue };
                let limit = limit_in_tree.get_or_insert_with(|| wire::tree_key(limit));
                if way.compare(&key, limit).is_ge() {
                    return Ok(NextRecord::Passed);
                }
            }
            Ok(NextRecord::End)
        })
    }
}
