//! Scans ranges of records in ascending or descending key order.

use std::ops::ControlFlow;

use super::fingerprint::hash_of;
use super::leaf::Leaf;
use super::node::Node;
use super::path::Path;
use crate::engine::{EngineError, Step, Visitor};

/// Keys up to this length are put together on the stack.
const STACK_KEY_BYTES: usize = 96;

/// Where a visit begins: a key, and the path to the leaf where it belongs.
pub(super) type Start<'a> = (&'a [u8], Path);

/// The record at which a visitor has ended its visit: the hash of its key, and the path to it.
pub(super) type VisitEnd = Option<(u64, Path)>;

/// Visits the records from `from` on with `key < to` in ascending order (`to` empty: to the end).
pub(super) fn up(root: &Node, from: Start<'_>, to: &[u8], visitor: Visitor<'_>) -> VisitEnd {
    up_below(root, Some(from), to, visitor).break_value()?
}

/// Visits the records before `to` with `from <= key` in descending order (no `to`: from the end).
pub(super) fn back(
    root: &Node,
    from: &[u8],
    to: Option<Start<'_>>,
    visitor: Visitor<'_>,
) -> VisitEnd {
    back_below(root, from, to, visitor).break_value()?
}

/// Skips `before` records, starting at the path `from`. Returns the leaf, index and path of the
/// next record. Leaves in between are only counted.
pub(super) fn nth(root: &Node, from: Path, mut before: usize) -> Option<(&Leaf, usize, Path)> {
    nth_below(root, from, &mut before)
}

/// Counts the records from `from` on and before `to`, a leaf in each step. `None` is no bound.
pub(super) fn count(
    node: &Node,
    mut from: Option<Start<'_>>,
    mut to: Option<Start<'_>>,
    step: Step<'_>,
) -> Result<u64, EngineError> {
    match node {
        Node::Inner(inner) => {
            let first = descend(&mut from).unwrap_or(0);
            let last = descend(&mut to).unwrap_or(inner.len() - 1);
            let child = |at| count(inner.child(at), from.take(), to.filter(|_| at == last), step);
            (first..=last).map(child).sum()
        }
        Node::Leaf(leaf) => {
            step()?;
            let rank = |(key, _)| leaf.cells().rank(key);
            Ok((to.map_or(leaf.len(), rank) - from.map_or(0, rank)) as u64)
        }
    }
}

/// Returns the index of the child that `start` leads to, and advances `start` by one level.
#[inline]
fn descend(start: &mut Option<Start<'_>>) -> Option<usize> {
    start.as_mut().map(|(_, path)| path.next_place())
}

/// Prepends the child index `at` to the path of the record at which a scan has ended.
#[inline]
fn ended_below(flow: ControlFlow<VisitEnd>, at: usize) -> ControlFlow<VisitEnd> {
    flow.map_break(|ended| ended.map(|(hash, path)| (hash, path.below(at))))
}

fn nth_below<'a>(
    node: &'a Node,
    mut from: Path,
    before: &mut usize,
) -> Option<(&'a Leaf, usize, Path)> {
    let first = from.next_place();
    match node {
        Node::Inner(inner) => (first..inner.len()).find_map(|place| {
            // The children after the first one are counted from their beginning.
            let (leaf, at, path) =
                nth_below(inner.child(place), std::mem::take(&mut from), before)?;
            Some((leaf, at, path.below(place)))
        }),
        Node::Leaf(leaf) => {
            let at = first.saturating_add(*before);
            *before = at.saturating_sub(leaf.len());
            (at < leaf.len()).then(|| (leaf, at, Path::default().below(at)))
        }
    }
}

fn up_below(
    node: &Node,
    mut from: Option<Start<'_>>,
    to: &[u8],
    visitor: Visitor<'_>,
) -> ControlFlow<VisitEnd> {
    match node {
        Node::Inner(inner) => (descend(&mut from).unwrap_or(0)..inner.len()).try_for_each(|at| {
            ended_below(up_below(inner.child(at), from.take(), to, visitor), at)
        }),
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |(key, _)| leaf.cells().rank(key));
            // For most leaves, the prefix shows that all their records are before `to`.
            let prefix = leaf.cells().prefix();
            let all_within = to.is_empty() || prefix < to.get(..prefix.len()).unwrap_or(to);
            show(leaf, first..leaf.len(), |key| all_within || key < to, visitor)
        }
    }
}

fn back_below(
    node: &Node,
    from: &[u8],
    mut to: Option<Start<'_>>,
    visitor: Visitor<'_>,
) -> ControlFlow<VisitEnd> {
    match node {
        Node::Inner(inner) => {
            let last = descend(&mut to).unwrap_or(inner.len() - 1);
            (0..last + 1).rev().try_for_each(|at| {
                ended_below(back_below(inner.child(at), from, to.take(), visitor), at)
            })
        }
        Node::Leaf(leaf) => {
            let end = to.map_or(leaf.len(), |(key, _)| leaf.cells().rank(key));
            let all_within = leaf.cells().prefix() >= from;
            show(leaf, (0..end).rev(), |key| all_within || key >= from, visitor)
        }
    }
}

/// Passes the records at the indexes in `places` to the visitor, until one is outside of the range.
#[inline]
fn show(
    leaf: &Leaf,
    places: impl Iterator<Item = usize>,
    is_within: impl Fn(&[u8]) -> bool,
    visitor: Visitor<'_>,
) -> ControlFlow<VisitEnd> {
    let prefix = leaf.cells().prefix();
    let (mut short, mut long) = ([0; STACK_KEY_BYTES], Vec::new());
    if let Some(target) = short.get_mut(..prefix.len()) {
        target.copy_from_slice(prefix);
    }
    for at in places {
        let suffix = leaf.cells().suffix(at);
        let key: &[u8] = if let Some(key) = short.get_mut(..prefix.len() + suffix.len()) {
            key.split_at_mut(prefix.len()).1.copy_from_slice(suffix);
            key
        } else {
            long.clear();
            long.extend_from_slice(prefix);
            long.extend_from_slice(suffix);
            &long
        };
        if !is_within(key) {
            return ControlFlow::Break(None);
        }
        if visitor(key, &leaf.value(at)).is_break() {
            return ControlFlow::Break(Some((hash_of(key), Path::default().below(at))));
        }
    }
    ControlFlow::Continue(())
}
