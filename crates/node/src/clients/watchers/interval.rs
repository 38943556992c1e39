//! Represents an etcd-style key range as a half-open interval, so that ranges are easy to compare.

use bytes::Bytes;
use quorate_api::versioned::KeyRange;

/// The exclusive upper bound of a key interval. The derived ordering relies on the order of the
/// variants: an unbounded end sorts last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum UpperBound {
    Excluded(Bytes),
    Unbounded,
}

impl UpperBound {
    pub(super) fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Self::Excluded(end) => key < &**end,
            Self::Unbounded => true,
        }
    }
}

/// The keys from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interval {
    pub(super) start: Bytes,
    pub(super) end: UpperBound,
}

impl Interval {
    pub(super) const ALL: Self = Self { start: Bytes::new(), end: UpperBound::Unbounded };

    /// Converts `range` to an interval. The keys are copied, because they would otherwise keep the
    /// connection's receive buffer in memory.
    pub(super) fn of(range: &KeyRange) -> Self {
        let end = range.end().map_or(UpperBound::Unbounded, |end| {
            UpperBound::Excluded(Bytes::copy_from_slice(&end))
        });
        Self { start: Bytes::copy_from_slice(&range.key), end }
    }

    pub(super) fn to_range(&self) -> KeyRange {
        // Keys cannot be empty, so the smallest possible key is a single zero byte.
        let zero = Bytes::from_static(&[0]);
        let key = if self.start.is_empty() { zero.clone() } else { self.start.clone() };
        match &self.end {
            UpperBound::Excluded(end) => KeyRange { key, range_end: end.clone() },
            UpperBound::Unbounded => KeyRange { key, range_end: zero },
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.end.is_above(&self.start)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.is_above(key)
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// Extends this interval so that it also covers `other`.
    pub(super) fn extend(&mut self, other: &Self) {
        if other.start < self.start {
            self.start = other.start.clone();
        }
        if other.end > self.end {
            self.end = other.end.clone();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let end_bytes = if let UpperBound::Excluded(end) = &self.end { end.len() } else { 0 };
        self.start.len() + end_bytes
    }
}
