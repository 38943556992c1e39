//! Encodes a chunk, which holds consecutive short elements of a large list.
//!
//! ```text
//! count u8 | length u8 of each element | the elements
//! ```
//!
//! The lengths are stored apart from the elements, so that either end can be read without a scan.

use std::ops::Range;

use super::ListEnd;
use crate::layout::codec::Decoder;

/// The maximum number of elements in a chunk.
pub(super) const ELEMENTS_MAX: usize = u8::MAX as usize;
/// The maximum size of an encoded chunk. With the memory engine's reference count, it fills an
/// allocation of 1 KiB.
pub(super) const BYTES_MAX: usize = 1016;
/// Fewer elements are stored in a record each. On disk, finding a chunk by its first element takes
/// a range scan, which costs as much as several lookups.
pub(super) const ELEMENTS_MIN: usize = 4;
/// The maximum length of an element in a chunk. A longer element has its own record.
pub(super) const ELEMENT_BYTES_MAX: usize = (BYTES_MAX - 1) / ELEMENTS_MIN - 1;

const _: () = assert!(ELEMENT_BYTES_MAX <= u8::MAX as usize);

/// Borrowed elements. Invariant: the `lengths` add up to the length of `bytes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Chunk<'a> {
    lengths: &'a [u8],
    bytes: &'a [u8],
}

fn sum(lengths: &[u8]) -> usize {
    lengths.iter().map(|length| u32::from(*length)).sum::<u32>() as usize
}

impl<'a> Chunk<'a> {
    /// Calls `then` with a chunk that contains only `element`. Returns `None` if the element is too
    /// long for a chunk.
    pub(super) fn with_one<T>(element: &[u8], then: impl FnOnce(Chunk<'_>) -> T) -> Option<T> {
        let length = u8::try_from(element.len()).ok()?;
        let chunk = Chunk { lengths: &[length], bytes: element };
        (element.len() <= ELEMENT_BYTES_MAX).then(|| then(chunk))
    }

    pub(super) fn decode(decoder: &mut Decoder<'a>) -> Option<Self> {
        let count = usize::from(decoder.u8()?);
        let lengths = decoder.take(count)?;
        Some(Self { lengths, bytes: decoder.take(sum(lengths))? })
    }

    #[expect(clippy::cast_possible_truncation, reason = "the count is at most `ELEMENTS_MAX`")]
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.lengths.len() as u8);
        out.extend_from_slice(self.lengths);
        out.extend_from_slice(self.bytes);
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        1 + self.lengths.len() + self.bytes.len()
    }

    /// The number of elements.
    pub(super) fn count(&self) -> usize {
        self.lengths.len()
    }

    /// The number of elements, in the type of indexes and positions.
    pub(super) fn len(&self) -> u64 {
        self.lengths.len() as u64
    }

    /// Returns up to `count` elements at `end`, and the remaining elements.
    #[inline]
    pub(super) fn split(self, end: ListEnd, count: u64) -> (Self, Self) {
        let all = self.lengths.len();
        let count = usize::try_from(count).map_or(all, |count| count.min(all));
        let (left, right) = self.lengths.split_at(end.pick(count, all - count));
        let is_left_shorter = left.len() <= right.len();
        let at = if is_left_shorter { sum(left) } else { self.bytes.len() - sum(right) };
        let (left_bytes, right_bytes) = self.bytes.split_at(at);
        let left = Self { lengths: left, bytes: left_bytes };
        let right = Self { lengths: right, bytes: right_bytes };
        end.pick((left, right), (right, left))
    }

    /// Returns the elements whose numbers are in `wanted`, if the first element has the number
    /// `first`.
    pub(super) fn clip(self, first: u64, wanted: &Range<u64>) -> Self {
        let (until_end, _) = self.split(ListEnd::Left, wanted.end.saturating_sub(first));
        until_end.split(ListEnd::Left, wanted.start.saturating_sub(first)).1
    }

    /// Iterates over the elements, starting at `end`.
    #[inline]
    pub(super) fn elements(mut self, end: ListEnd) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || match end {
            ListEnd::Left => self.bytes.split_off(..usize::from(*self.lengths.split_off_first()?)),
            ListEnd::Right => {
                let length = usize::from(*self.lengths.split_off_last()?);
                self.bytes.split_off(self.bytes.len() - length..)
            }
        })
    }
}

/// An owned chunk that can change at both ends.
#[derive(Debug, Default)]
pub(super) struct ChunkBuf {
    /// The elements, followed by their lengths.
    buffer: Vec<u8>,
    count: usize,
}

impl ChunkBuf {
    pub(super) fn of(chunk: Chunk<'_>) -> Self {
        let mut owned = Self::default();
        owned.extend(ListEnd::Right, chunk);
        owned
    }

    pub(super) fn as_chunk(&self) -> Chunk<'_> {
        let (bytes, lengths) = self.buffer.split_at(self.buffer.len() - self.count);
        Chunk { lengths, bytes }
    }

    pub(super) fn len(&self) -> u64 {
        self.count as u64
    }

    /// True if the chunk stays within its limits when `more` is added.
    pub(super) fn has_space_for(&self, more: Chunk<'_>) -> bool {
        self.count + more.lengths.len() <= ELEMENTS_MAX
            && self.buffer.len() + more.encoded_bytes() <= BYTES_MAX
    }

    /// Adds the elements of `more` at `end`, in their order. There must be space for them.
    pub(super) fn extend(&mut self, end: ListEnd, more: Chunk<'_>) {
        if more.lengths.is_empty() {
            return;
        }
        self.buffer.reserve_exact(BYTES_MAX.saturating_sub(self.buffer.len()));
        let (lengths_at, all) = (self.buffer.len() - self.count, self.buffer.len());
        insert(&mut self.buffer, end.pick(lengths_at, all), more.lengths);
        insert(&mut self.buffer, end.pick(0, lengths_at), more.bytes);
        self.count += more.lengths.len();
    }

    /// Removes up to `count` elements at `end`.
    pub(super) fn remove(&mut self, end: ListEnd, count: u64) {
        let (removed, _) = self.as_chunk().split(end, count);
        let (count, bytes) = (removed.lengths.len(), removed.bytes.len());
        let (lengths_at, all) = (self.buffer.len() - self.count, self.buffer.len());
        self.buffer.drain(end.pick(lengths_at..lengths_at + count, all - count..all));
        self.buffer.drain(end.pick(0..bytes, lengths_at - bytes..lengths_at));
        self.count -= count;
    }

    pub(super) fn clear(&mut self) {
        self.buffer.clear();
        self.count = 0;
    }
}

#[expect(clippy::indexing_slicing, reason = "`at` is within the buffer, which has just grown")]
fn insert(buffer: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let old_len = buffer.len();
    buffer.extend_from_slice(bytes);
    if at < old_len {
        buffer.copy_within(at..old_len, at + bytes.len());
        buffer[at..at + bytes.len()].copy_from_slice(bytes);
    }
}
