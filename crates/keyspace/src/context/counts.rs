//! Caches the number of versioned keys in recently counted ranges. The cache is local to the node
//! and is not part of the replicated state.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::estimates::EstimateCache;

/// The keys with `from <= key < to`. Without `to`, the range has no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeySpan {
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
}

/// How many counts a node remembers.
const REMEMBERED_MAX: usize = 256;
/// Smaller counts are not remembered, because counting again is just as cheap.
pub(crate) const COUNT_MIN: i64 = 256;

/// How many keys a range has at a revision.
#[derive(Clone, Debug)]
pub(crate) struct RangeCount {
    pub(crate) span: KeySpan,
    pub(crate) revision: i64,
    pub(crate) keys: i64,
}

/// The counts that a node has computed. The event loop and the worker threads share this cache,
/// which is not part of the replicated state.
#[derive(Debug, Default)]
pub(crate) struct CountCache {
    /// The most recent counts of ranges, newest first.
    ranges: Mutex<VecDeque<RangeCount>>,
    pub(crate) estimates: EstimateCache,
}

impl CountCache {
    fn all(&self) -> MutexGuard<'_, VecDeque<RangeCount>> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Caches the number of `keys` in `span` at `revision`.
    pub(crate) fn remember(&self, span: KeySpan, revision: i64, keys: i64) {
        if keys >= COUNT_MIN {
            let mut all = self.all();
            all.retain(|known| known.revision != revision || known.span != span);
            all.truncate(REMEMBERED_MAX - 1);
            all.push_front(RangeCount { span, revision, keys });
        }
    }

    /// The remembered count for the nearest earlier page of the same list: same revision, same end,
    /// and a start at or before that of `span`.
    pub(crate) fn earlier_page(&self, span: &KeySpan, revision: i64) -> Option<RangeCount> {
        let fits = |known: &&RangeCount| {
            known.revision == revision && known.span.to == span.to && known.span.from <= span.from
        };
        self.all().iter().filter(fits).max_by_key(|known| &known.span.from).cloned()
    }

    /// The remembered count of the same range at the revision nearest to `revision`, among those
    /// from `oldest` to `newest`.
    pub(crate) fn other_revision(
        &self,
        span: &KeySpan,
        revision: i64,
        [oldest, newest]: [i64; 2],
    ) -> Option<RangeCount> {
        let fits = |known: &&RangeCount| {
            known.span == *span && (oldest..=newest).contains(&known.revision)
        };
        self.all()
            .iter()
            .filter(fits)
            .min_by_key(|known| known.revision.abs_diff(revision))
            .cloned()
    }
}
