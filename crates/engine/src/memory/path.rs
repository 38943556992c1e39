//! Caches the root-to-leaf paths of recent lookups for reuse by later lookups.
//!
//! A write looks up its key twice (first the old record, then the place for the new one), and the
//! batch has already looked it up before that to load its cache lines. The path is the same each
//! time, so it is searched once and then followed. And the next key of a list or a stream
//! mostly belongs into the leaf of the last one that began with the same bytes.
//!
//! A cached path is only a hint. Every caller verifies that the path leads to the key or to the
//! leaf where the key belongs, and otherwise searches from the root. Paths therefore need no
//! invalidation when the tree changes.

use std::cell::Cell;

use super::fingerprint::hash_of;

/// Levels of inner nodes that a path can hold: more than any memory can fill.
const LEVELS_MAX: u32 = 7;
/// The number of cached paths. It is large enough that keys prefetched together rarely collide.
const PATHS: usize = 1024;
/// How many paths are remembered while a tree has few records. The table starts small because each
/// trial execution (dry run) creates a small tree for its writes.
const FIRST_PATHS: usize = 32;
const FEW_RECORDS: u64 = 64;
/// Keys that share this many leading bytes form a *run*: the records of one kind in one collection.
const RUN_BYTES: usize = 10;

/// The child index at each level from the root down, followed by the record's index in its leaf.
/// Each index takes one byte, starting with the lowest.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Path(u64);

impl Path {
    /// Sets the index at `level` to `at`. The root is at level 0.
    #[inline]
    pub(super) fn set(&mut self, level: u32, at: usize) {
        self.0 |= (at as u64) << (8 * level.min(LEVELS_MAX));
    }

    /// Returns this path down to the leaf at `level`, ending at the record index `at`.
    #[inline]
    pub(super) fn ending(self, level: u32, at: usize) -> Self {
        let mut path = Self(self.0 & !(u64::MAX << (8 * level.min(LEVELS_MAX))));
        path.set(level, at);
        path
    }

    /// Returns this path with one more level in front: the index `at` in the parent node.
    #[inline]
    pub(super) fn below(self, at: usize) -> Self {
        Self(self.0 << 8 | at as u64)
    }

    /// Removes and returns the next index.
    #[inline]
    pub(super) fn next_place(&mut self) -> usize {
        let [at, ..] = self.0.to_le_bytes();
        self.0 >>= 8;
        usize::from(at)
    }
}

/// The hash under which the finger of `key` is remembered. A finger is the path to the leaf that
/// was last used for the key's run. The hash is that of the run's common bytes, so passing these
/// bytes to `expect` sets the finger.
#[inline]
pub(super) fn finger_hash(key: &[u8]) -> u64 {
    key.first_chunk::<RUN_BYTES>().map_or(0, |run| hash_of(run))
}

/// A hash table of the paths to recently prefetched or used keys. A free slot has the hash 0, so a
/// key with that hash gets a wrong path, which the caller detects.
#[derive(Debug)]
pub(super) struct PathCache {
    by_key: Box<[Cell<(u64, Path)>]>,
    /// The path to the most recently located leaf, which helps with keys that arrive in order.
    pub(super) last: Cell<Path>,
}

impl PathCache {
    /// Creates a small, empty table.
    pub(super) fn new() -> Self {
        Self::with_places(FIRST_PATHS)
    }

    fn with_places(count: usize) -> Self {
        Self { by_key: vec![Cell::default(); count].into(), last: Cell::default() }
    }

    /// Enlarges the table, which forgets all paths, once the tree has more than a few `records`.
    #[inline]
    pub(super) fn fit(&mut self, records: u64) {
        if self.by_key.len() < PATHS && records > FEW_RECORDS {
            *self = Self::with_places(PATHS);
        }
    }

    /// Remembers the path to the key with `hash`.
    #[inline]
    pub(super) fn set(&self, hash: u64, path: Path) {
        self.place(hash).set((hash, path));
    }

    /// The path to the key with `hash`, if it is remembered.
    #[inline]
    pub(super) fn find(&self, hash: u64) -> Option<Path> {
        let (found, path) = self.place(hash).get();
        (found == hash).then_some(path)
    }

    #[inline]
    #[expect(
        clippy::indexing_slicing,
        clippy::cast_possible_truncation,
        reason = "below the length"
    )]
    fn place(&self, hash: u64) -> &Cell<(u64, Path)> {
        &self.by_key[(hash >> (u64::BITS - PATHS.ilog2())) as usize & (self.by_key.len() - 1)]
    }
}
