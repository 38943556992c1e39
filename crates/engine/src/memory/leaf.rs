//! Implements the B+tree's leaves, which hold records in key order.

use super::cells::PackedRecords;
use super::fingerprint::Fingerprints;
use super::key::{Key, SearchKey};
use super::node::{Node, TreeAccounting};
use super::prefetch::Region;
use super::sizes::{ALLOCATION_BYTES, LEAF_MAX};
use super::tombstone::GONE;
use super::value::{NewValue, Value};
use super::values::HeapValues;
use crate::engine::FoundValue;

/// A deletion that leaves fewer records than this merges or refills the leaf. Well below half, so
/// that alternating deletes and puts do not merge and split all the time.
const LEAF_MIN: usize = LEAF_MAX / 4;
/// Two leaves are merged if they have at most this many records together. Otherwise the records are
/// redistributed evenly.
const LEAF_MERGED_MAX: usize = LEAF_MAX * 3 / 4;
/// A leaf whose cells exceed this size is split even if it has free slots, because each insertion
/// moves cells. Set members are stored as keys, and can be megabytes long.
const CELLS_BYTES_MAX: usize = 32 * 1024;
/// After this many consecutive insertions in ascending order, keys are assumed to arrive sorted.
const RUN_MIN: u8 = 8;
/// Resident bytes of a leaf, without its cells and values.
pub(super) const LEAF_BYTES: u64 =
    (size_of::<Node>() + size_of::<usize>()) as u64 + 2 * ALLOCATION_BYTES;

const _: () = assert!(2 * LEAF_MIN <= LEAF_MERGED_MAX && LEAF_MERGED_MAX < LEAF_MAX);
const _: () = assert!(LEAF_MAX.is_multiple_of(8), "fingerprints are searched in words of 8");

/// Some records, sorted by key. Each change updates the [`TreeAccounting`] of the tree.
#[derive(Debug)]
pub(super) struct Leaf {
    prints: Fingerprints,
    cells: PackedRecords,
    values: HeapValues,
    /// Where the next insertion goes if keys arrive in ascending order.
    run_at: u8,
    /// The number of consecutive insertions at `run_at`.
    run: u8,
    /// How many insertions in a row were in descending order, each right before the previous one.
    descent: u8,
}

impl Leaf {
    /// An empty leaf.
    pub(super) fn new() -> Self {
        let (prints, cells, values) =
            (Fingerprints::new(), PackedRecords::new(), HeapValues::default());
        Self { prints, cells, values, run_at: 0, run: 0, descent: 0 }
    }

    /// True when a deletion has left too few records.
    pub(super) fn is_scant(&self) -> bool {
        self.len() < LEAF_MIN && self.cells.capacity_bytes() < CELLS_BYTES_MAX / 4
    }

    /// True when a deletion would leave enough records.
    pub(super) fn can_spare_one(&self) -> bool {
        self.len() > LEAF_MIN
    }

    /// True when an insertion would split the leaf.
    pub(super) fn is_full(&self) -> bool {
        self.len() == LEAF_MAX || (self.cells.capacity_bytes() > CELLS_BYTES_MAX && self.len() > 1)
    }

    /// True while keys arrive in ascending order.
    pub(super) fn is_ascending(&self) -> bool {
        self.run >= RUN_MIN
    }

    /// The number of records.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.cells.len()
    }

    /// The keys.
    #[inline]
    pub(super) fn cells(&self) -> &PackedRecords {
        &self.cells
    }

    /// Returns the index of the record that matches `probe`.
    #[inline]
    pub(super) fn find(&self, probe: &SearchKey<'_>) -> Option<usize> {
        self.prints.find(probe.fingerprint(), |at| self.cells.is_at(at, probe.as_slice()))
    }

    /// Returns the likely index of `probe`, which is the first record with the same fingerprint,
    /// without reading any key.
    #[inline]
    pub(super) fn guess(&self, probe: &SearchKey<'_>) -> Option<usize> {
        self.prints.find(probe.fingerprint(), |at| at < self.len())
    }

    /// Prefetches the cell of the record at `at`, and the slot that points to its value.
    #[inline]
    pub(super) fn prefetch(&self, at: usize) {
        self.cells.prefetch(at);
        self.values.get(at).into_iter().for_each(|value| Region::of(value).prefetch());
    }

    /// The memory that a change of the record at `at` will touch, besides its cell.
    #[inline]
    pub(super) fn lines_of_change(&self, at: usize) -> Option<Region> {
        // A record without a value is part of an index: it is not overwritten, only removed.
        let of_removal = || self.cells.value(at).is_empty().then(|| self.cells.lines_after(at));
        self.values.get(at).map(Value::lines).or_else(of_removal)
    }

    /// The key at `at`.
    pub(super) fn key(&self, at: usize) -> Vec<u8> {
        [self.cells.prefix(), self.cells.suffix(at)].concat()
    }

    /// The value at `at`.
    #[inline(always)]
    pub(super) fn value(&self, at: usize) -> FoundValue<'_> {
        match self.values.get(at) {
            Some(value) => value.lend(),
            None if self.cells.is_tombstone(at) => FoundValue::Lent(&GONE),
            None => FoundValue::Small(self.cells.value(at)),
        }
    }

    /// The value at `at`, if it has an allocation of its own.
    #[cfg(test)]
    pub(super) fn value_apart(&self, at: usize) -> Option<&Value> {
        self.values.get(at)
    }

    /// Replaces the value at `at`, in place if the old value has the same length and is not shared.
    #[inline]
    pub(super) fn replace(&mut self, at: usize, value: NewValue<'_>, books: &mut TreeAccounting) {
        if let NewValue::Copied(bytes) = value {
            if let Some(old) = self.values.get_mut(at) {
                if old.overwrite(bytes) {
                    return;
                }
            } else if self.cells.value(at).len() == bytes.len() {
                return self.cells.set_value(at, bytes);
            }
        }
        if let Some(old) = self.exchange(at, value, books) {
            books.value_let_go(&old);
        }
    }

    /// Replaces the value at `at`. Returns the old one if that had an allocation of its own.
    pub(super) fn exchange(
        &mut self,
        at: usize,
        value: NewValue<'_>,
        books: &mut TreeAccounting,
    ) -> Option<Value> {
        let (in_cell, apart) = value.into_parts();
        let before = self.cells.capacity_bytes();
        books.live.added(in_cell.len(), apart.as_ref());
        let old = match apart {
            Some(value) => self.values.set(at, value),
            None => self.values.take(at),
        };
        books.live.removed(self.cells.value(at).len(), old.as_ref());
        self.cells.set_value(at, in_cell);
        books.live.cells_resized(before, self.cells.capacity_bytes());
        old
    }

    /// Inserts a record whose key the leaf does not have yet. If the leaf is full, it is split and
    /// its upper part is returned.
    pub(super) fn insert(
        &mut self,
        probe: &SearchKey<'_>,
        value: NewValue<'_>,
        books: &mut TreeAccounting,
    ) -> Option<Self> {
        let is_next = self.run > 0 && self.cells.is_after_last(probe.as_slice());
        let at = if is_next { self.len() } else { self.cells.rank(probe.as_slice()) };
        self.run = if at == usize::from(self.run_at) { self.run.saturating_add(1) } else { 0 };
        let descends = at + 1 == usize::from(self.run_at);
        self.descent = if descends { self.descent.saturating_add(1) } else { 0 };
        if !self.is_full() {
            self.insert_at(at, probe, value, books);
            return None;
        }
        let descending = self.descent >= RUN_MIN && self.len() == LEAF_MAX;
        let ascending = self.is_ascending() && self.len() == LEAF_MAX;
        // Choose the split point. If keys ascend at the end of the leaf, the left leaf stays full.
        // If they ascend elsewhere, the records above them move to the right leaf. Descending keys
        // are separated from the records below them, and then leave full leaves behind. Otherwise
        // each leaf gets half.
        let cut = match (ascending, descending) {
            (true, _) => at.max(LEAF_MIN),
            (_, true) => at,
            _ => self.len() / 2,
        };
        let before = self.cells.capacity_bytes();
        let mut right = self.split_off(cut);
        books.live.cells_resized(before, self.capacity_bytes_with(&right));
        if at < cut || at == 0 || (ascending && at < LEAF_MAX) {
            self.insert_at(at, probe, value, books);
        } else {
            right.insert_at(at - cut, probe, value, books);
            right.run = self.run;
        }
        Some(right)
    }

    /// Removes the record at `at`.
    pub(super) fn remove(&mut self, at: usize, books: &mut TreeAccounting) {
        let (before, apart) = (self.cells.capacity_bytes(), self.values.remove(at));
        self.write_off(at, apart, books);
        self.prints.remove(at, self.len());
        self.cells.remove(at);
        books.live.cells_resized(before, self.cells.capacity_bytes());
    }

    /// Removes all records.
    pub(super) fn clear(&mut self, books: &mut TreeAccounting) {
        for at in (0..self.len()).rev() {
            let apart = self.values.take(at);
            self.write_off(at, apart, books);
        }
        books.live.cells_resized(self.cells.capacity_bytes(), 0);
        *self = Self::new();
    }

    /// Subtracts the record at `at` from the tree's statistics. `apart` is its value, if that is
    /// stored outside of the cell.
    #[inline]
    fn write_off(&self, at: usize, apart: Option<Value>, books: &mut TreeAccounting) {
        let cells = &self.cells;
        let bytes = cells.prefix().len() + cells.suffix(at).len() + cells.value(at).len();
        books.live.records -= 1;
        books.live.removed(bytes, apart.as_ref());
        if let Some(value) = apart {
            books.value_let_go(&value);
        }
    }

    /// Evens out two neighbours. Returns the new separator, or `None` when everything in `right`
    /// was moved into `self`.
    pub(super) fn level(&mut self, right: &mut Self, books: &mut TreeAccounting) -> Option<Key> {
        let (total, before) = (self.len() + right.len(), self.capacity_bytes_with(right));
        // An empty leaf is not refilled: after a run of deletions, its neighbour often goes next.
        let merges = total <= LEAF_MERGED_MAX || self.len() == 0 || right.len() == 0;
        let wanted = if merges { total } else { total / 2 };
        if let Some(missing) = wanted.checked_sub(self.len()) {
            let upper = right.split_off(missing);
            self.append(std::mem::replace(right, upper));
        } else {
            let upper = std::mem::replace(right, self.split_off(wanted));
            right.append(upper);
        }
        books.live.cells_resized(before, self.capacity_bytes_with(right));
        (wanted < total).then(|| self.separator(right))
    }

    /// The separator between this leaf and its right neighbour. Both must have records.
    pub(super) fn separator(&self, right: &Self) -> Key {
        Key::between(&self.key(self.len() - 1), &right.key(0))
    }

    /// A copy that shares the long values.
    pub(super) fn copy(&self) -> Self {
        let (prints, cells, values) = (self.prints.clone(), self.cells.copy(), self.values.copy());
        Self { prints, cells, values, ..*self }
    }

    /// Returns a copy in new allocations, as far as possible, and the number of bytes copied.
    pub(super) fn moved(&self) -> (Self, usize) {
        let (prints, cells) = (self.prints.clone(), self.cells.copy());
        let (values, bytes) = self.values.moved();
        let bytes = bytes + size_of::<Node>() + cells.capacity_bytes();
        (Self { prints, cells, values, ..*self }, bytes)
    }

    /// Resident bytes of the node and its cells.
    pub(super) fn node_bytes(&self) -> u64 {
        LEAF_BYTES + self.cells.capacity_bytes() as u64
    }

    /// Removes the last long value, for freeing the leaf.
    pub(super) fn pop_value(&mut self) -> Option<Value> {
        self.values.pop()
    }

    fn insert_at(
        &mut self,
        at: usize,
        probe: &SearchKey<'_>,
        value: NewValue<'_>,
        books: &mut TreeAccounting,
    ) {
        let (in_cell, apart) = value.into_parts();
        let before = self.cells.capacity_bytes();
        self.run_at = u8::try_from(at + 1).unwrap_or_default();
        self.prints.insert(at, self.len(), probe.fingerprint());
        self.cells.insert(at, probe.as_slice(), in_cell);
        self.values.insert(at);
        books.live.records += 1;
        books.live.added(probe.as_slice().len() + in_cell.len(), apart.as_ref());
        books.live.cells_resized(before, self.cells.capacity_bytes());
        if let Some(value) = apart {
            self.values.set(at, value);
        }
    }

    fn capacity_bytes_with(&self, other: &Self) -> usize {
        self.cells.capacity_bytes() + other.cells.capacity_bytes()
    }

    fn split_off(&mut self, cut: usize) -> Self {
        let mut right = Self::new();
        if cut == 0 {
            return std::mem::replace(self, right);
        }
        if cut < self.len() {
            for at in cut..self.len() {
                right.prints.set(at - cut, self.prints.at(at));
            }
            (right.cells, right.values) = (self.cells.split_off(cut), self.values.split_off(cut));
        }
        right
    }

    fn append(&mut self, right: Self) {
        for at in 0..right.len() {
            self.prints.set(self.len() + at, right.prints.at(at));
        }
        self.values.append(self.len(), right.values);
        self.cells.append(right.cells);
    }
}
