//! Computes the lag of a consumer group, which is the number of entries that the group has not yet
//! read. The lag is derived from counters without scanning the stream, so it can be unknown.

use super::group::Group;
use super::id::StreamId;
use super::view::StreamMetadata;

/// From this cluster format on, groups count by [`LagRules::Redis8`].
pub(super) const COUNTING_FORMAT: u64 = 3;

/// The rules for `entries-read` and `lag`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LagRules {
    /// A group's counter misses entries that are removed before it reads them, so its lag never
    /// comes back to 0. Entries of older formats must be applied in this way.
    Redis7,
    /// The counter skips entries that are removed before the group reads them, or becomes unknown.
    Redis8,
}

impl LagRules {
    /// The rules of this cluster format.
    pub(super) fn of(format: u64) -> Self {
        if format >= COUNTING_FORMAT { Self::Redis8 } else { Self::Redis7 }
    }

    /// What a group's counter becomes when a client sets it to `read`.
    pub(super) fn given(self, read: Option<u64>, figures: &StreamMetadata) -> Option<u64> {
        read.map(|read| if self == Self::Redis8 { read.min(figures.added) } else { read })
    }
}

impl StreamMetadata {
    /// True when an entry at `start` or later may have been deleted.
    fn has_gaps_from(&self, start: StreamId, counting: LagRules) -> bool {
        self.count > 0
            && self.deleted != StreamId::MIN
            && (self.first <= self.deleted || counting == LagRules::Redis8)
            && start <= self.deleted
    }

    /// How many entries had been added when `id` was added, if that is known.
    fn added_up_to(&self, id: StreamId, counting: LagRules) -> Option<u64> {
        if self.added == 0 {
            return Some(0);
        }
        if self.count == 0 && id <= self.last {
            return Some(self.added);
        }
        if counting == LagRules::Redis8 && id != StreamId::MIN && id < self.deleted {
            return None;
        }
        let is_whole = self.deleted == StreamId::MIN || self.deleted < self.first;
        let before_first = self.added.wrapping_sub(self.count);
        match id.cmp(&self.first) {
            _ if id == self.last => Some(self.added),
            _ if id > self.last || !is_whole => None,
            std::cmp::Ordering::Less => Some(before_first),
            std::cmp::Ordering::Equal => Some(before_first.wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }
}

impl Group {
    /// Notes that `id`, which is new to the group, was delivered.
    pub(super) fn advance(&mut self, figures: &StreamMetadata, id: StreamId, counting: LagRules) {
        let is_next = match counting {
            LagRules::Redis7 => !figures.has_gaps_from(id, counting),
            LagRules::Redis8 => {
                self.last >= figures.first && !figures.has_gaps_from(self.last, counting)
            }
        };
        self.read = match self.read {
            Some(read) if is_next => Some(read.wrapping_add(1)),
            _ if figures.added > 0 => figures.added_up_to(id, counting),
            read => read,
        };
        self.last = id;
    }

    /// Returns the number of entries that the group has not read yet, if that is known.
    pub(super) fn lag(&self, figures: &StreamMetadata, counting: LagRules) -> Option<i64> {
        let are_all_new = figures.count == 0 || self.last.max(figures.deleted) < figures.first;
        let read = match self.read {
            _ if figures.added == 0 => return Some(0),
            _ if are_all_new && counting == LagRules::Redis8 => {
                return Some(figures.count.cast_signed());
            }
            Some(read) if !figures.has_gaps_from(self.last, counting) => read,
            _ => figures.added_up_to(self.last, counting)?,
        };
        Some(figures.added.cast_signed().wrapping_sub(read.cast_signed()))
    }
}
