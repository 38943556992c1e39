//! Issues non-blocking CPU prefetches for cache lines.
//!
//! A processor can track a few dozen misses, and may drop prefetches beyond that. So long runs
//! of lines wait in a [`Queue`], and are asked for one by one while the tree does other work.
//!
//! Prefetching only every other line of a value makes lookups slower. Other distances between a
//! prefetch and its use gain at most about 3 %.

use std::cell::Cell;

/// Bytes of a cache line.
const LINE_BYTES: usize = 64;
/// The most bytes that are prefetched for one item. Beyond this, the processor detects the
/// sequential read by itself.
const BYTES_MAX: usize = 1024;
/// The queue's capacity, which allows two lookups for each command that is prefetched together.
const QUEUED_MAX: usize = 64;

/// A range of memory to prefetch. It is harmless if the memory has been freed since, because a
/// prefetch never faults.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Region {
    address: usize,
    bytes: usize,
}

impl Region {
    /// The memory of `item`.
    #[inline]
    pub(super) fn of<T: ?Sized>(item: &T) -> Self {
        Self { address: std::ptr::from_ref(item).addr(), bytes: size_of_val(item).min(BYTES_MAX) }
    }

    /// The memory of an `item` in an `Arc`, including the reference count in front of it.
    #[inline]
    pub(super) fn counted<T: ?Sized>(item: &T) -> Self {
        let Self { address, bytes } = Self::of(item);
        Self { address: address - size_of::<usize>(), bytes: bytes + size_of::<usize>() }
    }

    #[inline]
    pub(super) fn prefetch(self) {
        let line = |at: usize| {
            branches::prefetch_read_data::<u8, 0>(std::ptr::without_provenance(self.address + at));
        };
        let mut at = 0;
        while at < self.bytes {
            line(at);
            at += LINE_BYTES;
        }
        // A region that does not start on a cache line boundary may reach into one more line.
        line(self.bytes.saturating_sub(1));
    }
}

/// A queue of memory regions to prefetch, in order of use. A full queue drops its oldest entry.
#[derive(Debug)]
pub(super) struct Queue {
    ring: Box<[Cell<Region>; QUEUED_MAX]>,
    first: Cell<usize>,
    len: Cell<usize>,
}

#[expect(clippy::indexing_slicing, reason = "modulo the length")]
impl Queue {
    pub(super) fn new() -> Self {
        let ring = Box::new(std::array::from_fn(|_| Cell::default()));
        Self { ring, first: Cell::new(0), len: Cell::new(0) }
    }

    #[inline]
    pub(super) fn push(&self, lines: Region) {
        if self.len.get() == QUEUED_MAX {
            self.pop();
        }
        self.ring[(self.first.get() + self.len.get()) % QUEUED_MAX].set(lines);
        self.len.update(|len| len + 1);
    }

    /// Prefetches the next lines, if there are any.
    #[inline]
    pub(super) fn step(&self) {
        if self.len.get() > 0 {
            self.pop().prefetch();
        }
    }

    #[inline]
    fn pop(&self) -> Region {
        let first = self.first.get() % QUEUED_MAX;
        self.first.set(first + 1);
        self.len.update(|len| len - 1);
        self.ring[first].get()
    }
}
