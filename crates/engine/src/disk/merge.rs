//! Merges range scans of several storage layers. For each key, the newest layer that contains the
//! key wins.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::below::DiskScan;
use super::is_gone;
use crate::cursor::Cursor;
use crate::engine::{EngineError, FoundValue, Reader, Visitor};
use crate::gaps::GapFinder;
use crate::way::Direction;

/// Takes the next record out of `cursors`, which are ordered newest first. Older records of the
/// same key are dropped.
fn take_next(cursors: &mut [Cursor<'_>], way: Direction) -> Option<(Vec<u8>, Bytes)> {
    let keys = cursors.iter().enumerate().filter_map(|(at, cursor)| Some((cursor.peek()?, at)));
    // For equal keys this takes the first cursor, which is the newest layer.
    let (_, newest) = keys.min_by(|one, other| way.compare(one.0, other.0))?;
    let (key, value) = cursors.get_mut(newest)?.ahead.pop_front()?;
    for cursor in cursors {
        cursor.ahead.pop_front_if(|(next, _)| *next == key);
    }
    Some((key, value))
}

/// Scans `layers`, ordered newest first, merged with the records of the on-disk tree. `trail` sets
/// the direction, and counts the skipped tombstones.
pub(super) fn visit(
    layers: &[&dyn Reader],
    mut tree: Option<&mut DiskScan<'_>>,
    range: (&[u8], &[u8]),
    trail: &mut GapFinder,
    visitor: Visitor<'_>,
) -> Result<ControlFlow<()>, EngineError> {
    let way = trail.way();
    let mut cursors: Vec<_> = layers.iter().map(|layer| Cursor::new(*layer, way, range)).collect();
    let mut below = None;
    loop {
        for cursor in &mut cursors {
            cursor.fill()?;
        }
        let in_memory =
            cursors.iter().filter_map(Cursor::peek).min_by(|one, other| way.compare(one, other));
        if let (None, Some(tree)) = (&below, &mut tree) {
            below = tree.next(in_memory)?;
            trail.pass(tree.take_passed());
        }
        // If no in-memory layer has a key at or before the tree's record, that record comes next.
        let is_next = |(key, _): &mut (Vec<u8>, Bytes)| {
            in_memory.is_none_or(|next| way.compare(key, next).is_lt())
        };
        if let Some((key, value)) = below.take_if(is_next) {
            trail.meet(&key);
            if visitor(&key, &FoundValue::Lent(&value)).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            continue;
        }
        let Some((key, value)) = take_next(&mut cursors, way) else {
            return Ok(ControlFlow::Continue(()));
        };
        below.take_if(|(next, _)| *next == key);
        if is_gone(&value) {
            trail.pass(1);
            continue;
        }
        trail.meet(&key);
        if visitor(&key, &FoundValue::Lent(&value)).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
}
