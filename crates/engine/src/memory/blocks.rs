//! Counts and adds up the records of a range one leaf at a time, without assembling their keys.

use std::ops::Range;

use super::leaf::Leaf;
use super::node::Node;
use super::tree::start;
use super::visit::{ScanStart, descend};
use crate::engine::{EngineError, StepCallback, add_value};

/// Counting this many leaves takes about as long as looking up one record.
const LEAVES_PER_STEP: usize = 4;

/// Counts the records with `from <= key < to` (`to` empty: to the end).
pub(super) fn count(
    root: &Node,
    from: &[u8],
    to: &[u8],
    step: StepCallback<'_>,
) -> Result<u64, EngineError> {
    let (mut count, mut leaves) = (0, 0_usize);
    each_leaf(root, from, to, |_, inside| {
        if leaves.is_multiple_of(LEAVES_PER_STEP) {
            step()?;
        }
        leaves += 1;
        count += inside.len() as u64;
        Ok(())
    })?;
    Ok(count)
}

/// Adds up the values of the records with `from <= key < to`, a leaf in each step.
pub(super) fn sum(
    root: &Node,
    from: &[u8],
    to: &[u8],
    step: StepCallback<'_>,
) -> Result<u64, EngineError> {
    let mut sum = 0;
    each_leaf(root, from, to, |leaf, mut inside| {
        step()?;
        sum = inside.try_fold(sum, |sum, at| add_value(sum, leaf.cells().value(at)))?;
        Ok(())
    })?;
    Ok(sum)
}

/// Calls `take` with each leaf of the range, and the indexes of its records within the range.
fn each_leaf(
    root: &Node,
    from: &[u8],
    to: &[u8],
    mut take: impl FnMut(&Leaf, Range<usize>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    if !to.is_empty() && to <= from {
        return Ok(());
    }
    let to = (!to.is_empty()).then(|| start(root, to));
    each_leaf_below(root, Some(start(root, from)), to, &mut take)
}

/// As [`each_leaf`], below `node`. `None` is no bound.
fn each_leaf_below(
    node: &Node,
    mut from: Option<ScanStart<'_>>,
    mut to: Option<ScanStart<'_>>,
    take: &mut impl FnMut(&Leaf, Range<usize>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    match node {
        Node::Inner(inner) => {
            let first = descend(&mut from).unwrap_or(0);
            let last = descend(&mut to).unwrap_or(inner.len() - 1);
            for at in first..last + 1 {
                match &**inner.child(at) {
                    Node::Leaf(leaf) if at != first && at != last => take(leaf, 0..leaf.len())?,
                    child => each_leaf_below(child, from.take(), to.filter(|_| at == last), take)?,
                }
            }
            Ok(())
        }
        Node::Leaf(leaf) => {
            let rank = |(key, _)| leaf.cells().rank(key);
            take(leaf, from.map_or(0, rank)..to.map_or(leaf.len(), rank))
        }
    }
}
