//! The keys of a range, in the form in which ranges are compared.

use bytes::Bytes;
use quorate_api::versioned::KeyRange;

/// Where an interval ends. The order of the variants is that of the ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Bytes),
    Never,
}

impl End {
    pub(super) fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &**end,
            Self::Never => true,
        }
    }
}

/// The keys from `start` up to `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interval {
    pub(super) start: Bytes,
    pub(super) end: End,
}

impl Interval {
    pub(super) const ALL: Self = Self { start: Bytes::new(), end: End::Never };

    /// It copies the keys, which would otherwise keep a connection's buffer alive.
    pub(super) fn of(range: &KeyRange) -> Self {
        let end = range.end().map_or(End::Never, |end| End::Before(Bytes::copy_from_slice(&end)));
        Self { start: Bytes::copy_from_slice(&range.key), end }
    }

    pub(super) fn to_range(&self) -> KeyRange {
        // No key is empty, so the smallest one is a zero byte.
        let zero = Bytes::from_static(&[0]);
        let key = if self.start.is_empty() { zero.clone() } else { self.start.clone() };
        match &self.end {
            End::Before(end) => KeyRange { key, range_end: end.clone() },
            End::Never => KeyRange { key, range_end: zero },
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

    /// Grows until it covers `other`.
    pub(super) fn extend(&mut self, other: &Self) {
        if other.start < self.start {
            self.start = other.start.clone();
        }
        if other.end > self.end {
            self.end = other.end.clone();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.start.len() + if let End::Before(end) = &self.end { end.len() } else { 0 }
    }
}
