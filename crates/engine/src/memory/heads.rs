//! Speeds up searches in inner nodes with *heads*: the first bytes after the separators' common
//! prefix, stored as integers. A search compares heads before it reads a full separator.
//!
//! Keys of one database begin with the same bytes (space, database, often a word of the user's), so
//! comparing whole keys wastes time on these. The eight bytes behind them decide nearly every
//! comparison and fill a quarter of the cache lines. (Graefe, "Modern B-Tree Techniques", section
//! 3.5, calls them poor man's normalized keys.)
//!
//! Heads are in blocks of one cache line. The last head of each block is stored a second time, in
//! `tops`. A search counts the tops below its key, then the heads in one block: that reads three
//! cache lines and has no branch to mispredict. A binary search reads five lines, one after the
//! other. (Rao and Ross, "Making B+-Trees Cache Conscious in Main Memory", SIGMOD 2000, lay out
//! nodes for the same reason.)

use std::cmp::Ordering;
use std::ops::Range;

use super::key::{INLINE_BYTES_MAX, Key, KeyWords, SearchKey, compare_words, head, words_padded};
use super::prefetch::Region;
use super::sizes::INNER_MAX;

/// The number of heads per block, which fill one cache line.
const BLOCK: usize = 8;
/// The number of blocks in a full node.
const BLOCKS: usize = INNER_MAX / BLOCK;

/// The nesting limit for runs (sequences of separators with equal heads, which get a second level
/// of heads): one level each for the record space, the database, and two common prefixes of user
/// keys.
const RUNS_NESTED: usize = 4;

/// Resident bytes of a node's heads: their blocks, and the padding that aligns the blocks.
pub(super) const HEADS_BYTES: usize = size_of::<PrefixBlocks>() + align_of::<PrefixBlocks>();

const _: () = assert!(INNER_MAX.is_multiple_of(BLOCK), "the last block's top stands for itself");
const _: () = assert!(BLOCK == 8 && BLOCKS == 16, "`block_of` and `below` halve as often");

/// The heads of a node's separators, in order.
///
/// Invariant: all separators agree in their first `common` bytes; head `n` is the next eight bytes
/// of separator `n`, padded with zeros. So heads are in ascending order, and of two different heads
/// the smaller one has the smaller separator.
#[derive(Clone, Debug)]
pub(super) struct KeyPrefixes {
    common: usize,
    len: usize,
    /// The separators' common prefix, which can be compared without reading a separator.
    beginning: CommonPrefix,
    lines: Box<PrefixBlocks>,
    /// The longest run of equal heads, if it is long enough to help.
    run: Option<Box<TieBreakPrefixes>>,
}

/// The heads, in blocks of one cache line. Slots after the last head hold the maximum value.
#[derive(Clone, Debug)]
#[repr(align(64))]
struct PrefixBlocks {
    /// The last head of each block.
    tops: [u64; BLOCKS],
    blocks: [[u64; BLOCK]; BLOCKS],
}

/// A second level of heads for separators whose heads in the node are equal. These separators share
/// a longer prefix than the node's separators overall. For example, the root's separators come from
/// several record spaces and share nothing, but the separators of one space share most of their
/// bytes.
#[derive(Clone, Debug)]
struct TieBreakPrefixes {
    start: usize,
    end: usize,
    /// The head that all separators of the run share.
    head: u64,
    /// Heads of the separators from `start` to `end`.
    heads: KeyPrefixes,
}

/// A key's approximate position, as determined from the last head of each block.
#[derive(Clone, Copy, Debug)]
pub(super) enum ApproxPosition<'a> {
    /// The key's rank.
    Rank(usize),
    /// The block to search.
    Block {
        heads: &'a KeyPrefixes,
        /// The separators of `heads`.
        separators: &'a [Key],
        /// The number of the node's separators that precede `separators`.
        before: usize,
        block: usize,
        wanted: u64,
    },
}

impl KeyPrefixes {
    /// Creates an empty set of heads.
    pub(super) fn new() -> Self {
        Self {
            common: 0,
            len: 0,
            beginning: CommonPrefix::default(),
            lines: Box::new(PrefixBlocks::EMPTY),
            run: None,
        }
    }

    /// Computes the heads of `separators`, which must be sorted.
    pub(super) fn set(&mut self, separators: &[Key]) {
        self.set_within(separators, 0);
    }

    /// Adds the head of the new separator at `at`. Usually the other heads need not be recomputed.
    pub(super) fn insert(&mut self, separators: &[Key], at: usize) {
        self.insert_within(separators, at, 0);
    }

    fn insert_within(&mut self, separators: &[Key], at: usize, depth: usize) {
        if common_bytes(separators) != self.common {
            return self.set_within(separators, depth);
        }
        let new = separators.get(at).map_or(0, |key| head(key.as_slice(), self.common));
        self.lines.insert(at, self.len, new);
        self.len += 1;
        let start = self.heads().partition_point(|head| *head < new);
        let end = self.heads().partition_point(|head| *head <= new);
        let equal = separators.get(start..end).unwrap_or_default();
        match &mut self.run {
            Some(run) if run.head == new && common_bytes(equal) == run.heads.common => {
                run.end = end;
                run.heads.insert_within(equal, at - start, depth + 1);
            }
            // The existing run of equal heads remains the longest, but the new separator may have
            // shifted it by one.
            Some(run) if equal.len() < run.end - run.start => {
                let shift = usize::from(new < run.head);
                run.start += shift;
                run.end += shift;
            }
            None if equal.len() <= BLOCK => {}
            _ => self.set_within(separators, depth),
        }
    }

    /// Sets the heads of separators that are nested in `depth` runs. The depth is limited because
    /// somebody could choose keys that nest as many runs as there are separators.
    fn set_within(&mut self, separators: &[Key], depth: usize) {
        self.common = common_bytes(separators);
        self.len = separators.len();
        let first = separators.first().map_or_else(Default::default, Key::as_slice);
        self.beginning = CommonPrefix::new(first.get(..self.common).unwrap_or(first));
        let heads = separators.iter().map(|key| head(key.as_slice(), self.common));
        self.lines.set(heads);
        self.run = if depth < RUNS_NESTED { self.longest_run(separators, depth) } else { None };
    }

    fn longest_run(&self, separators: &[Key], depth: usize) -> Option<Box<TieBreakPrefixes>> {
        let mut longest = 0..0;
        let mut start = 0;
        for equal in self.heads().chunk_by(|a, b| a == b) {
            if equal.len() > longest.len() {
                longest = start..start + equal.len();
            }
            start += equal.len();
        }
        let (start, end) = (longest.start, longest.end);
        let separators = separators.get(longest).filter(|run| run.len() > BLOCK)?;
        // If the separators differ only in trailing zeros, a run would not help: its heads would be
        // equal again.
        if common_bytes(separators) < self.common + size_of::<u64>() {
            return None;
        }
        let head = *self.heads().get(start)?;
        let mut heads = Self::new();
        heads.set_within(separators, depth + 1);
        Some(Box::new(TieBreakPrefixes { start, end, head, heads }))
    }

    /// Copies the heads of a copied node.
    pub(super) fn copy_from(&mut self, other: &Self) {
        self.common = other.common;
        self.len = other.len;
        self.beginning = other.beginning;
        self.lines.clone_from(&other.lines);
        self.run.clone_from(&other.run);
    }

    /// How many of `separators` are not above `probe`. `self` must hold the heads of `separators`.
    pub(super) fn rank(&self, separators: &[Key], probe: &SearchKey<'_>) -> usize {
        self.spot(separators, probe).rank(probe)
    }

    /// Returns the approximate position of `probe` among `separators`, using only the last head of
    /// each block. `self` must hold the heads of `separators`.
    #[inline]
    pub(super) fn spot<'a>(
        &'a self,
        separators: &'a [Key],
        probe: &SearchKey<'_>,
    ) -> ApproxPosition<'a> {
        let (mut heads, mut separators, mut before) = (self, separators, 0);
        loop {
            let beginning = heads.beginning.compare(probe);
            match beginning.then_with(|| heads.compare_long(separators, probe)) {
                Ordering::Less => return ApproxPosition::Rank(before),
                Ordering::Greater => return ApproxPosition::Rank(before + separators.len()),
                Ordering::Equal => {}
            }
            let wanted = probe.head(heads.common);
            let Some(run) = heads.run.as_ref().filter(|run| run.head == wanted) else {
                let block = block_of(&heads.lines.tops, wanted);
                return ApproxPosition::Block { heads, separators, before, block, wanted };
            };
            separators = separators.get(run.start..run.end).unwrap_or_default();
            before += run.start;
            heads = &run.heads;
        }
    }

    /// Compares the beginning of `probe` with the separators' common prefix, if that prefix is too
    /// long for a [`CommonPrefix`]. Otherwise returns `Equal`.
    #[inline]
    fn compare_long(&self, separators: &[Key], probe: &SearchKey<'_>) -> Ordering {
        if self.common <= INLINE_BYTES_MAX {
            return Ordering::Equal;
        }
        let Some(first) = separators.first() else { return Ordering::Equal };
        let common = first.as_slice().get(..self.common).unwrap_or_default();
        let beginning = probe.as_slice().get(..self.common).unwrap_or(probe.as_slice());
        beginning.cmp(common)
    }

    fn heads(&self) -> &[u64] {
        self.lines.blocks.as_flattened().get(..self.len).unwrap_or_default()
    }

    /// Prefetches `tops`, the last head of each block.
    #[inline]
    pub(super) fn prefetch(&self) {
        Region::of(&self.lines.tops).prefetch();
    }
}

impl PrefixBlocks {
    const EMPTY: Self = Self { tops: [u64::MAX; BLOCKS], blocks: [[u64::MAX; BLOCK]; BLOCKS] };

    fn set(&mut self, heads: impl Iterator<Item = u64>) {
        *self = Self::EMPTY;
        for (place, head) in self.blocks.as_flattened_mut().iter_mut().zip(heads) {
            *place = head;
        }
        self.set_tops();
    }

    /// Inserts `head` at `at`, among `len` others.
    fn insert(&mut self, at: usize, len: usize, head: u64) {
        let heads = self.blocks.as_flattened_mut();
        heads.copy_within(at..len, at + 1);
        if let Some(place) = heads.get_mut(at) {
            *place = head;
        }
        self.set_tops();
    }

    fn set_tops(&mut self) {
        for (top, [.., last]) in self.tops.iter_mut().zip(&self.blocks) {
            *top = *last;
        }
    }
}

impl ApproxPosition<'_> {
    /// Prefetches what [`ApproxPosition::rank`] will read, and returns the ranks that are still
    /// possible.
    #[inline]
    pub(super) fn prefetch(&self) -> Range<usize> {
        match *self {
            Self::Rank(rank) => rank..rank + 1,
            Self::Block { heads, before, block, .. } => {
                if let Some(block) = heads.lines.blocks.get(block) {
                    Region::of(block).prefetch();
                }
                before + BLOCK * block..before + BLOCK * (block + 1)
            }
        }
    }

    /// How many separators are not above `probe`. The spot must have been found for the same probe.
    #[inline]
    pub(super) fn rank(&self, probe: &SearchKey<'_>) -> usize {
        let (heads, separators, before, block, wanted) = match *self {
            Self::Rank(rank) => return rank,
            Self::Block { heads, separators, before, block, wanted } => {
                (heads, separators, before, block, wanted)
            }
        };
        let rank = BLOCK * block + heads.lines.blocks.get(block).map_or(0, |b| below(b, wanted));
        let rest = heads.heads().get(rank..).unwrap_or_default();
        if rest.first() != Some(&wanted) {
            return before + rank;
        }
        let equal = rest.partition_point(|head| *head == wanted);
        let separators = separators.get(rank..rank + equal).unwrap_or_default();
        before + rank + separators.partition_point(|separator| probe.compare(separator).is_ge())
    }
}

/// The common prefix of some keys, truncated to the size of a padded key.
#[derive(Clone, Copy, Debug, Default)]
struct CommonPrefix {
    /// The prefix in the word format of a [`SearchKey`].
    words: KeyWords,
    /// A mask with all bits set for the bytes that the prefix covers.
    mask: KeyWords,
}

impl CommonPrefix {
    fn new(bytes: &[u8]) -> Self {
        let bytes = bytes.get(..INLINE_BYTES_MAX).unwrap_or(bytes);
        let ones = [0xff; INLINE_BYTES_MAX];
        let mask = ones.get(..bytes.len()).unwrap_or(&ones);
        Self { words: words_padded(bytes), mask: words_padded(mask) }
    }

    /// Compares the first bytes of `probe` with this prefix. A probe that is shorter than the
    /// prefix counts as equal if the rest of the prefix is zeros. The probe's head is then zero,
    /// and the search compares whole keys.
    #[inline]
    fn compare(&self, probe: &SearchKey<'_>) -> Ordering {
        let (&[a, b, c, d], mask) = (probe.words(), &self.mask);
        compare_words([a & mask[0], b & mask[1], c & mask[2], d & mask[3]], self.words)
    }
}

/// Returns the length of the common prefix of `separators`. They are sorted, so comparing the first
/// and the last suffices.
fn common_bytes(separators: &[Key]) -> usize {
    let (Some(first), Some(last)) = (separators.first(), separators.last()) else { return 0 };
    first.as_slice().iter().zip(last.as_slice()).take_while(|(a, b)| a == b).count()
}

/// The block to which `wanted` belongs. A binary search without branches, because the processor
/// could not predict them.
#[inline]
fn block_of(tops: &[u64; BLOCKS], wanted: u64) -> usize {
    let mut at = 0;
    for half in [8, 4, 2, 1] {
        at += half * usize::from(tops.get(at + half - 1).is_some_and(|top| *top < wanted));
    }
    at
}

/// How many heads of a block are below `wanted`.
#[inline]
fn below(block: &[u64; BLOCK], wanted: u64) -> usize {
    let mut at = 0;
    for half in [4, 2, 1, 1] {
        at += half * usize::from(block.get(at + half - 1).is_some_and(|head| *head < wanted));
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys whose order depends on padding, length, long common beginnings and the ninth byte.
    fn keys() -> Vec<Vec<u8>> {
        let mut keys: Vec<Vec<u8>> = vec![vec![], vec![0], vec![0, 0], b"a".to_vec()];
        for common in [0, 1, 7, 8, 9, 22, 29, 30, 31, 60] {
            for end in ["", "\0", "\0\0", "1", "12345678", "123456789", "12345678\0", "2", "\u{7f}"]
            {
                keys.push([&vec![b'c'; common], end.as_bytes()].concat());
            }
        }
        keys.sort();
        keys.dedup();
        keys
    }

    fn ranks_are_those_of_comparing_whole_keys(keys: &[Vec<u8>]) {
        for from in 0..keys.len() {
            for len in [0, 1, 2, 3, 5, 8, 20, 60] {
                let some: Vec<Key> =
                    keys.iter().skip(from).step_by(2).take(len).map(|key| Key::new(key)).collect();
                let mut heads = KeyPrefixes::new();
                heads.set(&some);
                for key in keys {
                    let expected = some.partition_point(|other| other.as_slice() <= key.as_slice());
                    let rank = heads.rank(&some, &SearchKey::new(key));
                    assert_eq!(rank, expected, "{key:?} in {some:?}");
                }
            }
        }
    }

    #[test]
    fn searching_by_key_prefixes_finds_the_same_position_as_comparing_whole_keys() {
        ranks_are_those_of_comparing_whole_keys(&keys());
    }

    #[test]
    fn inserting_separators_one_by_one_gives_the_same_key_prefixes_as_a_bulk_build() {
        let keys = keys();
        for stride in 1..=20 {
            let mut order = Vec::from_iter(0..keys.len());
            order.sort_by_key(|index| (index + stride) * stride % 101);
            let mut separators = Vec::<Key>::new();
            let mut heads = KeyPrefixes::new();
            for key in order.into_iter().map(|index| keys[index].as_slice()) {
                let at = separators.partition_point(|other| other.as_slice() < key);
                separators.insert(at, Key::new(key));
                heads.insert(&separators, at);
                let mut expected = KeyPrefixes::new();
                expected.set(&separators);
                assert_eq!(format!("{heads:?}"), format!("{expected:?}"), "stride {stride}");
            }
        }
    }

    #[test]
    fn a_prefix_search_finds_the_right_position_when_most_keys_share_a_prefix() {
        let spaces = ["1:a", "2:the same for many:", "2:the same for many:and more:", "3:b"];
        let mut keys = Vec::new();
        for space in spaces {
            keys.extend((0..40).map(|n| format!("{space}{:04}", n * 37 % 1000).into_bytes()));
        }
        keys.sort();
        ranks_are_those_of_comparing_whole_keys(&keys);
    }

    #[test]
    fn a_prefix_search_distinguishes_keys_that_differ_only_in_trailing_zero_bytes() {
        let keys: Vec<Vec<u8>> =
            (0..70).map(|zeros| [b"k".to_vec(), vec![0; zeros]].concat()).collect();
        ranks_are_those_of_comparing_whole_keys(&keys);
    }
}
