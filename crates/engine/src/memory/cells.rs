//! Stores a leaf's keys and short values contiguously in one allocation.
//!
//! ```text
//!   bytes   | prefix | rest of key 0, value 0 | rest of key 1, value 1 | ...
//!   starts           ^ 0                      ^ 1                      ^ len
//! ```
//!
//! Neighbours in key order begin with the same bytes: space, database, object id, often most of
//! the user's key. These are stored once (prefix truncation: Graefe, "Modern B-Tree Techniques",
//! section 3.5). There are no gaps, so a leaf that is half full takes half the memory.
//!
//! The slot index repeats each key. Storing only hashes there would save that space, but SCAN could
//! then find a key only if the records were ordered by hash, which rules out prefix scans.

use std::cmp::Ordering;
use std::ops::Range;

use super::key::head;
use super::prefetch::Region;
use super::sizes::{CELL_VALUE_BYTES_MAX, LEAF_MAX, allocated};
use super::tombstone::is_gone;

/// Capacities are multiples of this. With few sizes, the allocator can reuse for one leaf what
/// another one has freed.
const GROWTH_BYTES: usize = 128;
/// Set in the length of a value that is a tombstone.
const TOMBSTONE: u8 = 0x80;

const _: () = assert!(CELL_VALUE_BYTES_MAX < TOMBSTONE as usize);

/// A leaf's records in one buffer. A *cell* is one record's key suffix and inline value. Invariant:
/// the cells are sorted by key, and `starts[len]` is the length of `bytes`.
#[derive(Debug)]
pub(super) struct PackedRecords {
    bytes: Vec<u8>,
    len: u8,
    value_lens: [u8; LEAF_MAX],
    /// The offset of each cell in `bytes`. Entries after `starts[len]` are unused.
    starts: [u32; LEAF_MAX + 1],
}

#[expect(clippy::indexing_slicing, reason = "places are below `len`, and starts within `bytes`")]
impl PackedRecords {
    /// Creates an empty list of cells.
    pub(super) fn new() -> Self {
        Self { bytes: Vec::new(), len: 0, value_lens: [0; LEAF_MAX], starts: [0; LEAF_MAX + 1] }
    }

    /// The number of cells.
    #[inline]
    pub(super) fn len(&self) -> usize {
        usize::from(self.len)
    }

    /// The size of the allocation.
    #[inline]
    pub(super) fn capacity_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the prefix that all keys share.
    #[inline]
    pub(super) fn prefix(&self) -> &[u8] {
        &self.bytes[..self.start(0)]
    }

    /// The key at `at`, without the prefix.
    #[inline]
    pub(super) fn suffix(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.value_range(at).start]
    }

    /// Copies the suffix at `at` to the start of `target` and returns its length, unless `target`
    /// is too short. The rest of `target` may be overwritten too.
    #[inline]
    pub(super) fn copy_suffix(&self, at: usize, target: &mut [u8]) -> Option<usize> {
        /// A copy of this fixed length needs no call into the C library.
        const BLOCK_BYTES: usize = 32;
        let suffix = self.suffix(at);
        let block = self.bytes[self.start(at)..].first_chunk::<BLOCK_BYTES>();
        match (block, target.first_chunk_mut()) {
            (Some(block), Some(target)) if suffix.len() <= BLOCK_BYTES => *target = *block,
            _ => target.get_mut(..suffix.len())?.copy_from_slice(suffix),
        }
        Some(suffix.len())
    }

    /// The value at `at`.
    #[inline]
    pub(super) fn value(&self, at: usize) -> &[u8] {
        &self.bytes[self.value_range(at)]
    }

    /// True when the value at `at` is a tombstone.
    #[inline]
    pub(super) fn is_tombstone(&self, at: usize) -> bool {
        self.value_lens[at] & TOMBSTONE != 0
    }

    /// True when there is a key at `at`, and it is `key`.
    #[inline]
    pub(super) fn is_at(&self, at: usize, key: &[u8]) -> bool {
        at < self.len()
            && key.split_at_checked(self.start(0)).is_some_and(|(prefix, suffix)| {
                is_same(suffix, self.suffix(at)) && is_same(prefix, self.prefix())
            })
    }

    /// Returns the number of keys below `key`, which is its position or insertion point.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        let (prefix, suffix) = key.split_at(self.start(0).min(key.len()));
        if !is_same(prefix, self.prefix()) {
            return if prefix < self.prefix() { 0 } else { self.len() };
        }
        if self.len == 0 {
            return 0;
        }
        let wanted = head(key, prefix.len());
        let is_below = |at: usize| {
            let head = self.head(at);
            if head == wanted { self.suffix(at) < suffix } else { head < wanted }
        };
        // A binary search without branches, because the processor could not predict them.
        let (mut low, mut size) = (0, self.len());
        while size > 1 {
            let middle = low + size / 2;
            low = std::hint::select_unpredictable(is_below(middle), middle, low);
            size -= size / 2;
        }
        low + usize::from(is_below(low))
    }

    /// True when the first bytes of the keys are enough to show that `key` lies between the keys at
    /// `at - 1` and `at`.
    #[inline]
    pub(super) fn is_before(&self, at: usize, key: &[u8]) -> bool {
        let Some(prefix) = key.get(..self.start(0)) else { return false };
        let wanted = head(key, prefix.len());
        (1..self.len()).contains(&at)
            && is_same(prefix, self.prefix())
            && self.head(at - 1) < wanted
            && wanted < self.head(at)
    }

    /// True when `key` is above all keys, and there are some.
    #[inline]
    pub(super) fn is_after_last(&self, key: &[u8]) -> bool {
        let Some(last) = self.len().checked_sub(1) else { return false };
        let Some((prefix, suffix)) = key.split_at_checked(self.start(0)) else { return false };
        let (wanted, head) = (head(key, prefix.len()), self.head(last));
        is_same(prefix, self.prefix())
            && (head < wanted || (head == wanted && self.suffix(last) < suffix))
    }

    /// Prefetches what a lookup of the cell at `at` reads.
    #[inline]
    pub(super) fn prefetch(&self, at: usize) {
        Region::of(self.prefix()).prefetch();
        Region::of(&self.bytes[self.start(at)..self.start(at + 1)]).prefetch();
    }

    /// Returns the memory that removing the cell at `at` would move.
    #[inline]
    pub(super) fn lines_after(&self, at: usize) -> Region {
        Region::of(&self.bytes[self.start(at + 1)..])
    }

    /// Returns the memory that a search or an insertion may touch.
    #[inline]
    pub(super) fn lines(&self) -> Region {
        Region::of(self.bytes.as_slice())
    }

    /// Inserts a cell at `at`. There must be space for one more.
    pub(super) fn insert(&mut self, at: usize, key: &[u8], value: &[u8]) {
        let len = self.len();
        if len == 0 {
            self.bytes.clear();
            self.reserve(key.len() + value.len());
            self.bytes.extend_from_slice(key);
            self.starts[0] = offset(key.len());
        } else if !key.get(..self.start(0)).is_some_and(|key| is_same(key, self.prefix())) {
            self.shorten_prefix(common_len(self.prefix(), key));
        }
        let (suffix, start) = (&key[self.start(0)..], self.start(at));
        if at == len {
            self.reserve(start + suffix.len() + value.len());
            self.bytes.extend_from_slice(suffix);
            self.bytes.extend_from_slice(value);
            (self.starts[len + 1], self.value_lens[len]) =
                (offset(self.bytes.len()), value_len(value));
            self.len += 1;
            return;
        }
        self.starts.copy_within(at..=len, at + 1);
        self.value_lens.copy_within(at..len, at + 1);
        self.value_lens[at] = value_len(value);
        self.len += 1;
        let (middle, end) = (start + suffix.len(), start + suffix.len() + value.len());
        self.move_end(at, end);
        self.bytes[start..middle].copy_from_slice(suffix);
        if !value.is_empty() {
            self.bytes[middle..end].copy_from_slice(value);
        }
    }

    /// Replaces the value at `at`.
    #[inline]
    pub(super) fn set_value(&mut self, at: usize, value: &[u8]) {
        let old = self.value_range(at);
        let end = old.start + value.len();
        self.value_lens[at] = value_len(value);
        if end != old.end {
            self.move_end(at, end);
        }
        self.bytes[old.start..end].copy_from_slice(value);
    }

    /// Removes the cell at `at`.
    pub(super) fn remove(&mut self, at: usize) {
        let len = self.len();
        if len == 1 {
            *self = Self::new();
            return;
        }
        self.move_end(at, self.start(at));
        self.starts.copy_within(at + 1..=len, at);
        self.value_lens.copy_within(at + 1..len, at);
        self.len -= 1;
    }

    /// Removes and returns the cells from `cut` on.
    pub(super) fn split_off(&mut self, cut: usize) -> Self {
        let upper = self.part(cut..self.len());
        *self = self.part(0..cut);
        upper
    }

    /// Appends the cells of the right neighbour. There must be space for them.
    pub(super) fn append(&mut self, mut right: Self) {
        if self.len == 0 {
            *self = right;
        } else if right.len > 0 {
            let common = common_len(self.prefix(), right.prefix());
            self.shorten_prefix(common);
            right.shorten_prefix(common);
            self.push_all(&right, 0..right.len(), 0);
        }
    }

    /// Returns a copy with the same capacity, so that the tree's memory statistics stay correct.
    pub(super) fn copy(&self) -> Self {
        let mut bytes = Vec::with_capacity(self.bytes.capacity());
        bytes.extend_from_slice(&self.bytes);
        Self { bytes, ..*self }
    }

    /// Ensures a total capacity of at least `bytes`.
    #[inline]
    fn reserve(&mut self, bytes: usize) {
        if bytes > self.bytes.capacity() {
            self.bytes.reserve_exact(capacity_for(bytes) - self.bytes.len());
        }
    }

    #[inline]
    fn start(&self, at: usize) -> usize {
        self.starts[at] as usize
    }

    #[inline]
    fn value_range(&self, at: usize) -> Range<usize> {
        let end = self.start(at + 1);
        end - usize::from(self.value_lens[at] & !TOMBSTONE)..end
    }

    /// Returns the first eight bytes of the suffix at `at`, in the format of [`head`].
    #[inline]
    fn head(&self, at: usize) -> u64 {
        let start = self.start(at);
        let half_bits = 4 * (self.value_range(at).start - start).min(8);
        head(&self.bytes, start) & !(u64::MAX >> half_bits >> half_bits)
    }

    /// Makes cell `at` end at `end`, and moves the cells after it.
    fn move_end(&mut self, at: usize, end: usize) {
        let (old_end, old_total) = (self.start(at + 1), self.bytes.len());
        let total = old_total - old_end + end;
        match end.cmp(&old_end) {
            Ordering::Equal => return,
            Ordering::Greater => {
                self.reserve(total);
                self.bytes.resize(total, 0);
                self.bytes.copy_within(old_end..old_total, end);
            }
            Ordering::Less => {
                self.bytes.drain(end..old_end);
                // Shrink only when much is unused, since the next insertion may need the space.
                if self.bytes.capacity() > 2 * capacity_for(total) {
                    self.bytes.shrink_to(capacity_for(total));
                }
            }
        }
        // Loop over all slots, not only those that move: with a fixed length, the loop compiles to
        // a few vector instructions.
        let (shift, first) = (offset(total).wrapping_sub(offset(old_total)), offset(at));
        for (start, nth) in self.starts[1..].iter_mut().zip(0..) {
            *start = start.wrapping_add(if nth >= first { shift } else { 0 });
        }
    }

    /// Keeps `kept` bytes of the prefix, and puts the others in front of each suffix.
    fn shorten_prefix(&mut self, kept: usize) {
        let (moved, len) = (kept..self.start(0), self.len());
        if moved.is_empty() {
            return;
        }
        // The first cell stays where it is: the bytes cut from the prefix are already in front of
        // it.
        let mut old_end = self.bytes.len();
        let total = old_end + (len - 1) * moved.len();
        self.reserve(total);
        self.bytes.resize(total, 0);
        self.starts[len] = offset(total);
        for at in (1..len).rev() {
            let old_start = self.start(at);
            let start = old_start + (at - 1) * moved.len();
            self.bytes.copy_within(old_start..old_end, start + moved.len());
            self.bytes.copy_within(moved.clone(), start);
            self.starts[at] = offset(start);
            old_end = old_start;
        }
        self.starts[0] = offset(kept);
    }

    /// Returns a copy of the cells at the indexes `places`, with the longest prefix that their keys
    /// share.
    fn part(&self, places: Range<usize>) -> Self {
        let mut part = Self::new();
        if places.is_empty() {
            return part;
        }
        let first = self.suffix(places.start);
        let more = common_len(first, self.suffix(places.end - 1));
        let cell_bytes = self.start(places.end) - self.start(places.start);
        part.reserve(self.start(0) + more + cell_bytes - more * places.len());
        part.bytes.extend_from_slice(self.prefix());
        part.bytes.extend_from_slice(&first[..more]);
        part.starts[0] = offset(part.bytes.len());
        part.push_all(self, places, more);
        part
    }

    /// Appends cells of `other`, whose prefix is `skipped` bytes shorter.
    fn push_all(&mut self, other: &Self, places: Range<usize>, skipped: usize) {
        let cell_bytes = other.start(places.end) - other.start(places.start);
        self.reserve(self.bytes.len() + cell_bytes - skipped * places.len());
        for at in places {
            let len = self.len();
            let cell = other.start(at) + skipped..other.start(at + 1);
            self.bytes.extend_from_slice(&other.bytes[cell]);
            self.value_lens[len] = other.value_lens[at];
            self.starts[len + 1] = offset(self.bytes.len());
            self.len += 1;
        }
    }
}

/// Returns a capacity for `bytes` with some headroom.
fn capacity_for(bytes: usize) -> usize {
    allocated((bytes + bytes / 16).next_multiple_of(GROWTH_BYTES))
}

#[inline]
fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the keys of a leaf are far below 4 GiB")
}

#[inline]
fn value_len(value: &[u8]) -> u8 {
    let flag = if is_gone(value) { TOMBSTONE } else { 0 };
    flag | u8::try_from(value.len()).expect("long values are stored apart")
}

/// Returns the length of the common prefix of `one` and `other`.
fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// `one == other`, without a call into the C library for the lengths that most keys have.
#[inline]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    #[inline]
    fn ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }
    one.len() == other.len()
        && match one.len() {
            0 => true,
            len @ 1..4 => ends::<1>(one, other) && one.get(len / 2) == other.get(len / 2),
            4..8 => ends::<4>(one, other),
            8..16 => ends::<8>(one, other),
            16..=32 => ends::<16>(one, other),
            _ => one == other,
        }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Model = Vec<(Vec<u8>, Vec<u8>)>;

    fn all(cells: &PackedRecords) -> Model {
        let record = |at| ([cells.prefix(), cells.suffix(at)].concat(), cells.value(at).to_vec());
        (0..cells.len()).map(record).collect()
    }

    /// Generates keys that share prefixes of many lengths, end in zeros, and are prefixes of each
    /// other.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let end = prop::collection::vec(prop::sample::select(&[0_u8, 7, 255][..]), 0..3);
        (prop::sample::select(&[0, 3, 12, 12, 12, 40][..]), end)
            .prop_map(|(shared, end)| [vec![7; shared], end].concat())
    }

    proptest! {
        #[test]
        fn packed_records_match_a_sorted_list_model_after_random_operations(
            steps in prop::collection::vec((key(), 0..100_u8, 0..4_u8), 0..120),
        ) {
            let (mut cells, mut model) = (PackedRecords::new(), Model::new());
            for (key, length, step) in steps {
                let value = vec![length; usize::from(length)];
                let at = model.partition_point(|(other, _)| *other < key);
                let is_there = model.get(at).is_some_and(|(other, _)| *other == key);
                prop_assert_eq!((cells.rank(&key), cells.is_at(at, &key)), (at, is_there));
                prop_assert!(!cells.is_after_last(&key) || at == model.len());
                if step == 0 {
                    let upper = cells.split_off(at);
                    prop_assert_eq!(all(&upper), &model[at..]);
                    cells.append(upper);
                } else if step == 1 && at < model.len() {
                    cells.remove(at);
                    model.remove(at);
                } else if is_there {
                    cells.set_value(at, &value);
                    model[at].1 = value;
                } else if model.len() < LEAF_MAX {
                    cells.insert(at, &key, &value);
                    model.insert(at, (key, value));
                }
                prop_assert_eq!(&all(&cells.copy()), &model);
            }
        }
    }

    #[test]
    fn slice_equality_detects_a_differing_byte_at_any_position_and_length() {
        for len in 0..40 {
            let one = vec![1; len];
            assert!(is_same(&one, &one));
            for at in 0..len {
                let mut other = one.clone();
                other[at] = 2;
                assert!(!is_same(&one, &other), "byte {at} of {len}");
            }
        }
    }
}
