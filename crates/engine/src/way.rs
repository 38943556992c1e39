//! Defines the direction of a range scan: ascending or descending.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use crate::engine::{EngineError, OwnedRecord, Reader, Visitor};

/// The direction of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Ascending key order, as in [`Reader::visit`].
    #[default]
    Up,
    /// Descending key order, as in [`Reader::visit_back`].
    Back,
}

impl Direction {
    /// Compares two keys in the order of the visit.
    pub(crate) fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        match self {
            Self::Up => one.cmp(other),
            Self::Back => other.cmp(one),
        }
    }

    /// Scans `reader` in this direction.
    pub(crate) fn visit(
        self,
        reader: &(impl Reader + ?Sized),
        (from, to): (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        match self {
            Self::Up => reader.visit(from, to, visitor),
            Self::Back => reader.visit_back(from, to, visitor),
        }
    }

    /// Skips `before` records in this direction by visiting each, and returns the next record.
    pub(crate) fn nth_visited(
        self,
        reader: &(impl Reader + ?Sized),
        range: (&[u8], &[u8]),
        mut before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        let mut found = None;
        self.visit(reader, range, &mut |key, value| {
            if before > 0 {
                before -= 1;
                return ControlFlow::Continue(());
            }
            found = Some((key.to_vec(), value.to_bytes()));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Shortens a range to what comes after `key`, which was just visited.
    pub(crate) fn pass(self, key: &[u8], from: &mut Vec<u8>, to: &mut Vec<u8>) {
        self.set_bound(key, if self == Self::Up { from } else { to });
    }

    /// Sets `bound` to where a visit continues after `key`.
    pub(crate) fn set_bound(self, key: &[u8], bound: &mut Vec<u8>) {
        bound.clear();
        bound.extend_from_slice(key);
        if self == Self::Up {
            bound.push(0);
        }
    }
}

/// The lowest key above `key`.
pub(crate) fn above(key: &[u8]) -> Vec<u8> {
    let mut above = Vec::with_capacity(key.len() + 1);
    above.extend_from_slice(key);
    above.push(0);
    above
}
