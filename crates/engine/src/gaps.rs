//! Remembers *gaps*, key ranges that contain only tombstones, so that range scans can skip them.
//!
//! A deleted record leaves a tombstone, which remains on disk until the tree's last level is
//! rewritten, or in a trial execution until the trial ends. A scan must step over each tombstone.
//! Expiry repeatedly removes the first keys of a range, and so do clients that consume a queue.
//! Each scan would traverse all earlier deletions, making the total cost quadratic. Instead, a scan
//! that traverses many tombstones records the gap, and later scans skip it.
//!
//! Gaps are local to the process, are rediscovered after a restart, and never affect results.
//! Invariant: a known gap contains no record, because a put splits the gap that it falls into.
//! Views also discover gaps, but report them later. In the meantime the engine tracks the keys that
//! are put, and discards any reported gap that contains such a key.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::engine::EngineError;
use crate::way::{Direction, above};

/// The minimum number of tombstones in a remembered gap. Skipping fewer costs less than starting a
/// new search after the gap.
const PASSED_MIN: u64 = 64;
/// The maximum number of remembered gaps. Beyond it, the gap with the fewest tombstones is dropped.
const GAPS_MAX: usize = 128;
/// The size limit for the keys that are tracked while views are open. Beyond it, the gaps that
/// those views report are ignored.
const NOTED_BYTES_MAX: usize = 1024 * 1024;
/// The size of the length prefix of each key in `RecentPuts`.
const LENGTH_BYTES: usize = size_of::<u32>();

/// A key range from `from` to `to` (excluded) that contains no record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EmptyRange {
    from: Vec<u8>,
    to: Vec<u8>,
    /// The approximate number of tombstones in the gap.
    passed: u64,
}

/// Gaps that a view has found.
#[derive(Debug)]
pub(crate) struct FoundGaps {
    /// The gaps, in key order.
    gaps: Vec<EmptyRange>,
    /// The end offset of the engine's list of recently put keys when the view was taken. Keys that
    /// were added to the list later may fall into these gaps.
    since: u64,
    noting: Arc<AtomicU64>,
}

/// The gaps that an engine knows.
#[derive(Debug, Default)]
pub(crate) struct GapCache {
    /// The gaps in key order. No two gaps are adjacent.
    known: Arc<Vec<EmptyRange>>,
    noted: RecentPuts,
    /// The number of tombstones that all scans have skipped. Every view that may still report a gap
    /// holds a clone, so the reference count shows whether puts must be tracked.
    passed: Arc<AtomicU64>,
}

/// The keys that were put while views that may still report gaps are alive.
#[derive(Debug, Default)]
struct RecentPuts {
    /// The offset of `keys` in the list of all keys ever tracked: the number of bytes discarded.
    start: u64,
    keys: Vec<u8>,
}

impl RecentPuts {
    fn end(&self) -> u64 {
        self.start + self.keys.len() as u64
    }

    fn forget(&mut self) {
        self.start = self.end();
        self.keys.clear();
    }

    fn add(&mut self, key: &[u8]) {
        if self.keys.len() >= NOTED_BYTES_MAX {
            self.forget();
        }
        let length = u32::try_from(key.len()).unwrap_or(u32::MAX);
        self.keys.extend_from_slice(&length.to_le_bytes());
        self.keys.extend_from_slice(key);
    }

    /// Returns the keys that were put since the offset `since`, or `None` if some of them were
    /// discarded.
    fn since(&self, since: u64) -> Option<impl Iterator<Item = &[u8]>> {
        let at = usize::try_from(since.checked_sub(self.start)?).ok()?;
        let mut rest = self.keys.get(at..)?;
        Some(std::iter::from_fn(move || {
            let (length, keys) = rest.split_first_chunk::<LENGTH_BYTES>()?;
            let (key, keys) = keys.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = keys;
            Some(key)
        }))
    }
}

impl GapCache {
    /// Returns the number of tombstones that all scans have skipped.
    pub(crate) fn passed(&self) -> u64 {
        self.passed.load(Ordering::Relaxed)
    }

    /// The known gaps, for a visit of the present state.
    pub(crate) fn known(&self) -> GapView {
        GapView {
            gaps: Arc::clone(&self.known),
            since: self.noted.end(),
            passed: Arc::clone(&self.passed),
        }
    }

    /// Records a put of `key`, and splits the gap that contains it.
    pub(crate) fn put(&mut self, key: &[u8]) {
        if Arc::strong_count(&self.passed) > 1 {
            self.noted.add(key);
        }
        if self.known.is_empty() {
            return;
        }
        let at = self.known.partition_point(|gap| gap.to.as_slice() <= key);
        if self.known.get(at).is_some_and(|gap| gap.from.as_slice() <= key) {
            cut(Arc::make_mut(&mut self.known), at, key);
        }
    }

    /// Discards the recently put keys after a batch, unless a view may still report gaps.
    pub(crate) fn end_batch(&mut self) {
        if !self.noted.keys.is_empty() && Arc::strong_count(&self.passed) == 1 {
            self.noted.forget();
        }
    }

    /// Adds the gaps that a visit of the present state has found.
    pub(crate) fn learn(&mut self, found: Vec<EmptyRange>) {
        for gap in found {
            add(Arc::make_mut(&mut self.known), gap);
        }
    }

    /// Adds the gaps that a view has found, except those into which a key has been put since.
    pub(crate) fn admit(&mut self, found: FoundGaps) {
        let FoundGaps { gaps, since, noting } = found;
        // The view belongs to an engine that this one has replaced.
        if !Arc::ptr_eq(&noting, &self.passed) {
            return;
        }
        let (Some(keys), mut gaps) = (self.noted.since(since), gaps) else { return };
        for key in keys {
            let at = gaps.partition_point(|gap| gap.to.as_slice() <= key);
            if gaps.get(at).is_some_and(|gap| gap.from.as_slice() <= key) {
                gaps.remove(at);
            }
        }
        self.learn(gaps);
    }

    /// Forgets everything, because another state begins.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Adds `new` to the sorted `known`, and merges it with any overlapping or adjacent gaps.
pub(crate) fn add(known: &mut Vec<EmptyRange>, new: EmptyRange) {
    let start = known.partition_point(|gap| gap.to < new.from);
    let end = known.partition_point(|gap| gap.from <= new.to);
    let merged = known.drain(start..end).fold(new, |merged, gap| EmptyRange {
        from: merged.from.min(gap.from),
        to: merged.to.max(gap.to),
        passed: merged.passed + gap.passed,
    });
    known.insert(start, merged);
    forget_least(known);
}

/// Keeps at most [`GAPS_MAX`] gaps: those with the most tombstones.
fn forget_least(known: &mut Vec<EmptyRange>) {
    while known.len() > GAPS_MAX {
        let least = known.iter().enumerate().min_by_key(|(_, gap)| gap.passed);
        let least = least.map_or(0, |(at, _)| at);
        known.remove(least);
    }
}

/// Splits the gap at `at`, so that it no longer contains `key`.
fn cut(known: &mut Vec<EmptyRange>, at: usize, key: &[u8]) {
    let EmptyRange { from, to, passed } = known.remove(at);
    let mut behind = key.to_vec();
    behind.push(0);
    let parts = [(behind, to), (from, key.to_vec())];
    // The positions of the tombstones in the gap are unknown, so each part is assigned half.
    let passed = passed / 2;
    for (from, to) in parts {
        if passed >= PASSED_MIN && from < to {
            known.insert(at, EmptyRange { from, to, passed });
        }
    }
    forget_least(known);
}

/// The known gaps at one point in time, which scans of that state skip.
#[derive(Clone, Debug)]
pub(crate) struct GapView {
    gaps: Arc<Vec<EmptyRange>>,
    since: u64,
    passed: Arc<AtomicU64>,
}

impl GapView {
    /// Calls `part` for each subrange from `from` to `to` (empty: to the end) that is not a known
    /// gap. Returns the new gaps that these calls have found.
    pub(crate) fn visit_around(
        &self,
        way: Direction,
        (from, to): (&[u8], &[u8]),
        mut part: impl FnMut(&[u8], &[u8], &mut GapFinder) -> Result<ControlFlow<()>, EngineError>,
    ) -> Result<Vec<EmptyRange>, EngineError> {
        let mut trail = GapFinder::new(way, if way == Direction::Up { from } else { to });
        let mut ended = ControlFlow::Continue(());
        let first = self.gaps.partition_point(|gap| gap.to.as_slice() <= from);
        let is_before_end = |key: &[u8]| to.is_empty() || key < to;
        let end = self.gaps.partition_point(|gap| is_before_end(&gap.from));
        let gaps = self.gaps.get(first..end).unwrap_or_default();
        for nth in 0..=gaps.len() {
            // The stretch between two gaps, before the first or after the last.
            let at = if way == Direction::Up { nth } else { gaps.len() - nth };
            let start = at.checked_sub(1).and_then(|at| gaps.get(at)).map_or(from, |gap| &gap.to);
            let (stop, is_empty) = match gaps.get(at) {
                Some(gap) => (gap.from.as_slice(), start >= gap.from.as_slice()),
                None => (to, !is_before_end(start)),
            };
            if !is_empty {
                ended = part(start, stop, &mut trail)?;
            }
            if ended.is_break() {
                break;
            }
        }
        if ended.is_continue() {
            trail.end((from, to));
        }
        self.passed.fetch_add(trail.all + trail.passed, Ordering::Relaxed);
        Ok(trail.found)
    }

    /// Wraps the `gaps` that a view has found, for reporting them to the engine.
    pub(crate) fn found(&self, gaps: Vec<EmptyRange>) -> FoundGaps {
        FoundGaps { gaps, since: self.since, noting: Arc::clone(&self.passed) }
    }
}

/// Counts the tombstones that a scan skips, and finds the gaps between records.
#[derive(Debug, Default)]
pub(crate) struct GapFinder {
    way: Direction,
    /// The start of the current gap: just after the last record in a forward scan, or at the last
    /// record in a backward scan. In a backward scan without an upper bound, `edge` is empty at
    /// first, and no gap is recorded before the first record, because a gap needs an end.
    edge: Vec<u8>,
    /// The number of tombstones skipped since the last record.
    passed: u64,
    /// The number of tombstones skipped before the last record.
    all: u64,
    found: Vec<EmptyRange>,
}

impl GapFinder {
    fn new(way: Direction, edge: &[u8]) -> Self {
        Self { way, edge: edge.to_vec(), ..Self::default() }
    }

    /// The direction of the visit.
    pub(crate) fn way(&self) -> Direction {
        self.way
    }

    /// Counts `records` skipped tombstones.
    pub(crate) fn pass(&mut self, records: u64) {
        self.passed += records;
    }

    /// The visit has reached the record at `key`.
    pub(crate) fn meet(&mut self, key: &[u8]) {
        self.leave(|way| if way == Direction::Up { key.to_vec() } else { above(key) });
        self.way.set_bound(key, &mut self.edge);
    }

    /// The visit has ended: there are no more records in the range.
    fn end(&mut self, (from, to): (&[u8], &[u8])) {
        self.leave(|way| if way == Direction::Up { to.to_vec() } else { from.to_vec() });
    }

    /// Ends the current gap at `bound`.
    fn leave(&mut self, bound: impl FnOnce(Direction) -> Vec<u8>) {
        let passed = std::mem::take(&mut self.passed);
        self.all += passed;
        if passed < PASSED_MIN {
            return;
        }
        let (edge, bound) = (std::mem::take(&mut self.edge), bound(self.way));
        let (from, to) = if self.way == Direction::Up { (edge, bound) } else { (bound, edge) };
        if from < to {
            add(&mut self.found, EmptyRange { from, to, passed });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(from: &str, to: &str, passed: u64) -> EmptyRange {
        EmptyRange { from: from.into(), to: to.into(), passed }
    }

    fn gaps(known: &[(&str, &str, u64)]) -> GapCache {
        let mut gaps = GapCache::default();
        gaps.learn(known.iter().map(|(from, to, passed)| gap(from, to, *passed)).collect());
        gaps
    }

    fn parts(gaps: &GapCache, way: Direction, from: &str, to: &str) -> Vec<String> {
        let mut parts = Vec::new();
        let visited =
            gaps.known().visit_around(way, (from.as_bytes(), to.as_bytes()), |from, to, _| {
                parts.push(format!("{}..{}", from.escape_ascii(), to.escape_ascii()));
                Ok(ControlFlow::Continue(()))
            });
        assert_eq!(visited.unwrap(), []);
        parts
    }

    #[test]
    fn a_scan_skips_known_tombstone_ranges_in_both_directions() {
        let gaps = gaps(&[("c", "f", 100), ("m", "p", 100)]);
        let cases: [(&str, &str, &[&str]); 9] = [
            ("", "", &["..c", "f..m", "p.."]),
            ("a", "z", &["a..c", "f..m", "p..z"]),
            ("c", "m", &["f..m"]),
            ("d", "e", &[]),
            ("d", "n", &["f..m"]),
            ("d", "f", &[]),
            ("f", "g", &["f..g"]),
            ("n", "", &["p.."]),
            ("a", "c", &["a..c"]),
        ];
        for (from, to, expected) in cases {
            assert_eq!(parts(&gaps, Direction::Up, from, to), expected, "{from}..{to}");
            let mut back = parts(&gaps, Direction::Back, from, to);
            back.reverse();
            assert_eq!(back, expected, "{from}..{to}, backwards");
        }
    }

    #[test]
    fn adjacent_tombstone_ranges_are_merged_and_a_put_splits_a_range() {
        let mut gaps = gaps(&[("c", "f", 200), ("m", "p", 200), ("f", "h", 200), ("g", "n", 200)]);
        assert_eq!(*gaps.known, [gap("c", "p", 800)]);
        gaps.put(b"b");
        gaps.put(b"p");
        assert_eq!(*gaps.known, [gap("c", "p", 800)]);
        gaps.put(b"f");
        assert_eq!(*gaps.known, [gap("c", "f", 400), gap("f\0", "p", 400)]);
        gaps.put(b"c");
        assert_eq!(*gaps.known, [gap("c\0", "f", 200), gap("f\0", "p", 400)]);
        gaps.put(b"d");
        gaps.put(b"e");
        assert_eq!(*gaps.known, [gap("c\0", "d", 100), gap("f\0", "p", 400)], "too small a part");
    }

    #[test]
    fn a_full_cache_evicts_the_range_with_the_fewest_tombstones_first() {
        let mut gaps = GapCache::default();
        for n in 0..1000_u64 {
            gaps.learn(vec![gap(&format!("{n:04}a"), &format!("{n:04}b"), 64 + n * 7 % 1000)]);
        }
        assert_eq!(gaps.known.len(), GAPS_MAX);
        assert!(gaps.known.iter().all(|gap| gap.passed > 900), "{:?}", gaps.known);
    }

    #[test]
    fn repeated_puts_into_a_tombstone_range_keep_the_number_of_ranges_bounded() {
        let mut gaps = gaps(&[("0", "9", 1_000_000)]);
        for n in 0..5_000_u64 {
            gaps.put(format!("{}", 1000 + n * 7919 % 5000).as_bytes());
            assert!(gaps.known.len() <= GAPS_MAX);
        }
    }

    #[test]
    fn a_tombstone_range_found_by_a_view_is_cached_unless_a_later_put_falls_in_it() {
        let mut gaps = GapCache::default();
        gaps.put(b"d");
        let view = gaps.known();
        let found = || view.found(vec![gap("c", "f", 100), gap("m", "p", 100)]);
        gaps.put(b"a");
        gaps.end_batch();
        gaps.put(b"o");
        gaps.put(b"z");
        gaps.admit(found());
        assert_eq!(*gaps.known, [gap("c", "f", 100)]);
        let mut other = GapCache::default();
        other.admit(found());
        assert_eq!(*other.known, [], "of another engine");
        for n in 0..NOTED_BYTES_MAX / 8 {
            gaps.put(&u32::try_from(n).unwrap().to_be_bytes());
        }
        gaps.known = Arc::default();
        gaps.admit(found());
        assert_eq!(*gaps.known, [], "nobody knows what was put");
        drop(view);
        gaps.end_batch();
        assert!(gaps.noted.keys.is_empty(), "nobody asks any more");
        gaps.put(b"k");
        assert!(gaps.noted.keys.is_empty());
    }
}
