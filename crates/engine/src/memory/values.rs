//! Holds the values of a leaf that are too long to be stored inline. Each value has its own
//! allocation, which copies of the leaf share.

use super::sizes::LEAF_MAX;
use super::value::{MOVED_BYTES_MAX, Value};

/// The array grows by this many values at a time. With few sizes, the allocator can reuse for one
/// leaf what another one has freed.
const GROWTH: usize = 8;

const _: () = assert!(LEAF_MAX < u64::BITS as usize, "a bit for each record");

/// The separately allocated values of one leaf. Invariant: `array` has one value for each set bit
/// of `places`, in the same order.
#[derive(Debug, Default)]
pub(super) struct HeapValues {
    array: Vec<Value>,
    /// Bit `n` is set if the value of record `n` is in `array`.
    places: u64,
}

impl HeapValues {
    /// Returns the value of record `at`, unless that value is stored inline.
    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&Value> {
        self.has(at).then(|| self.array.get(self.before(at)))?
    }

    /// The mutable form of `get`.
    #[inline]
    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut Value> {
        let nth = self.has(at).then(|| self.before(at))?;
        self.array.get_mut(nth)
    }

    /// Registers a new record at `at`, which has no separate value yet.
    pub(super) fn insert(&mut self, at: usize) {
        self.places = self.below(at) | (self.places >> at << (at + 1));
    }

    /// Unregisters record `at`, and returns its separate value if it has one.
    pub(super) fn remove(&mut self, at: usize) -> Option<Value> {
        let value = self.take(at);
        self.places = self.below(at) | (self.places >> (at + 1) << at);
        value
    }

    /// Stores `value` for record `at`, and returns the previous separate value.
    pub(super) fn set(&mut self, at: usize, value: Value) -> Option<Value> {
        if let Some(old) = self.get_mut(at) {
            return Some(std::mem::replace(old, value));
        }
        if self.array.len() == self.array.capacity() {
            self.array.reserve_exact(GROWTH);
        }
        self.array.insert(self.before(at), value);
        self.places |= 1 << at;
        None
    }

    /// Removes and returns the separate value of record `at`, if it has one. The record stays.
    #[inline]
    pub(super) fn take(&mut self, at: usize) -> Option<Value> {
        let value = self.has(at).then(|| self.array.remove(self.before(at)))?;
        self.places &= !(1 << at);
        // Shrink only when much is unused, since the next insertion may need the space.
        if self.array.capacity() > self.array.len() + 2 * GROWTH {
            self.array.shrink_to(capacity_for(self.array.len()));
        }
        Some(value)
    }

    /// Removes the last value, for freeing the leaf.
    pub(super) fn pop(&mut self) -> Option<Value> {
        self.array.pop()
    }

    /// Removes and returns the values of the records from `cut` on.
    pub(super) fn split_off(&mut self, cut: usize) -> Self {
        let kept = self.before(cut);
        let mut array = Vec::with_capacity(capacity_for(self.array.len() - kept));
        array.extend(self.array.drain(kept..));
        self.array.shrink_to(capacity_for(kept));
        let upper = Self { array, places: self.places >> cut };
        self.places = self.below(cut);
        upper
    }

    /// Appends the values of the right neighbour. `len` is this leaf's number of records before
    /// that.
    pub(super) fn append(&mut self, len: usize, mut right: Self) {
        let capacity = capacity_for(self.array.len() + right.array.len());
        self.array.reserve_exact(capacity - self.array.len());
        self.array.append(&mut right.array);
        self.places |= right.places << len;
    }

    /// A copy that shares the values.
    pub(super) fn copy(&self) -> Self {
        let mut array = Vec::with_capacity(capacity_for(self.array.len()));
        array.extend_from_slice(&self.array);
        Self { array, places: self.places }
    }

    /// A copy with [`Value::moved`] values, and the bytes that were copied for it.
    pub(super) fn moved(&self) -> (Self, usize) {
        let mut array = Vec::with_capacity(capacity_for(self.array.len()));
        array.extend(self.array.iter().map(Value::moved));
        let bytes = array.iter().map(Value::len).filter(|len| *len <= MOVED_BYTES_MAX).sum();
        (Self { array, places: self.places }, bytes)
    }

    #[inline]
    fn has(&self, at: usize) -> bool {
        self.places >> at & 1 == 1
    }

    #[inline]
    fn below(&self, at: usize) -> u64 {
        self.places & ((1 << at) - 1)
    }

    #[inline]
    fn before(&self, at: usize) -> usize {
        self.below(at).count_ones() as usize
    }
}

fn capacity_for(len: usize) -> usize {
    len.next_multiple_of(GROWTH)
}
