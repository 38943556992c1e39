//! Copies small reply values into shared memory chunks, to avoid one allocation per value.
//!
//! Copying 256 bytes is cheaper than allocating memory for them. It is also cheaper than updating
//! the value's reference count, which is in a separate cache line. A chunk is reused once all
//! values in it have been dropped, which happens as soon as the replies are encoded.

use std::cell::{Cell, RefCell};

use bytes::{Bytes, BytesMut};
use quorate_api::Reply;
use quorate_api::encoded::ListEncoder;
use quorate_engine::FoundValue;

/// Longer values are shared instead of copied.
pub(crate) const COPY_BYTES_MAX: usize = 1024;
/// The chunk size, which is the most memory that an unread reply can keep allocated.
const CHUNK_BYTES: usize = 32 * 1024;
/// About the size of a [`Reply`]. It is a fixed number, because all members must count alike.
pub(crate) const ELEMENT_BYTES: usize = 40;

#[derive(Debug, Default)]
pub(crate) struct ReplyArena {
    /// The chunk that is being filled.
    chunk: RefCell<BytesMut>,
    element_bytes: Cell<usize>,
    /// An empty encoder, whose memory the next encoded reply reuses.
    pub(super) encoder: RefCell<ListEncoder>,
}

impl ReplyArena {
    /// A reply with a copy of `bytes`. Allocating memory for each of a million replies would take
    /// longer than everything else, and so would freeing it.
    pub(crate) fn reply(&self, bytes: &[u8]) -> Reply {
        self.count_element(bytes.len());
        self.uncounted_reply(bytes)
    }

    /// Like `reply`, but not counted towards a memory limit. Use it where the reply must not be
    /// refused, as in a write, or is counted already.
    pub(crate) fn uncounted_reply(&self, bytes: &[u8]) -> Reply {
        if bytes.len() <= COPY_BYTES_MAX {
            Reply::Bulk(self.copy(bytes))
        } else {
            Reply::bulk(bytes)
        }
    }

    /// Returns `value` as owned bytes. A small value is copied, and a large value is shared.
    pub(crate) fn keep(&self, value: &FoundValue<'_>) -> Bytes {
        if value.len() <= COPY_BYTES_MAX { self.copy(value) } else { value.to_bytes() }
    }

    /// Counts an element of a reply that has `len` bytes.
    #[inline]
    pub(crate) fn count_element(&self, len: usize) {
        self.element_bytes.update(|bytes| bytes.wrapping_add(ELEMENT_BYTES + len));
    }

    /// Returns the memory counted for all reply elements so far. The counter wraps around, so only
    /// differences are meaningful.
    #[inline]
    pub(crate) fn element_bytes(&self) -> usize {
        self.element_bytes.get()
    }

    /// Copies `bytes`, whose length must be at most [`COPY_BYTES_MAX`].
    pub(crate) fn copy(&self, bytes: &[u8]) -> Bytes {
        self.join(&[bytes])
    }

    /// A copy of `parts`, concatenated.
    #[inline]
    pub(crate) fn join(&self, parts: &[&[u8]]) -> Bytes {
        let mut chunk = self.chunk.borrow_mut();
        if chunk.capacity() - chunk.len() < parts.iter().map(|part| part.len()).sum() {
            // This reuses the chunk's memory if all copies in the chunk were dropped.
            chunk.reserve(CHUNK_BYTES);
        }
        parts.iter().for_each(|part| chunk.extend_from_slice(part));
        chunk.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_arena_values_stay_intact_while_other_values_are_allocated_and_dropped() {
        let copies = ReplyArena::default();
        let value = |n: usize| vec![u8::try_from(n % 251).unwrap(); n % COPY_BYTES_MAX];
        let mut kept = Vec::new();
        for n in 0..2_000 {
            let copy = copies.copy(&value(n));
            if n % 7 == 0 {
                kept.push((n, copy));
            }
        }
        for (n, copy) in kept {
            assert_eq!(copy, value(n));
        }
    }

    #[test]
    fn a_reply_arena_chunk_is_reused_after_its_values_are_dropped() {
        let copies = ReplyArena::default();
        let first = copies.copy(&[1; 1000]).as_ptr();
        let again = (0..200).any(|_| copies.copy(&[2; 1000]).as_ptr() == first);
        assert!(again, "200 KB went through chunks of 32 KiB");
    }
}
