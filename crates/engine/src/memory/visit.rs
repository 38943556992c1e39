//! Scans ranges of records in ascending or descending key order.

use std::ops::ControlFlow;

use super::fingerprint::hash_of;
use super::leaf::Leaf;
use super::node::Node;
use super::path::Path;
use crate::engine::{OwnedRecord, Visitor};

/// Keys up to this length are put together on the stack.
const STACK_KEY_BYTES: usize = 96;

/// Where a visit begins: a key, and the path to the leaf where it belongs.
pub(super) type ScanStart<'a> = (&'a [u8], Path);

/// The record at which a visitor has ended its visit: the hash of its key, and the path to it.
pub(super) type ScanEnd = Option<(u64, Path)>;

/// Visits the records from `from` on with `key < to` in ascending order (`to` empty: to the end).
pub(super) fn up(root: &Node, from: ScanStart<'_>, to: &[u8], visitor: Visitor<'_>) -> ScanEnd {
    up_below(root, Some(from), to, visitor).break_value()?
}

/// Visits the records before `to` with `from <= key` in descending order (no `to`: from the end).
pub(super) fn back(
    root: &Node,
    from: &[u8],
    to: Option<ScanStart<'_>>,
    visitor: Visitor<'_>,
) -> ScanEnd {
    back_below(root, from, to, visitor).break_value()?
}

/// Skips `before` records, starting at the path `from`. Returns the next record and its path, if it
/// is before `to` (`to` empty: to the end). Leaves in between are only counted.
pub(super) fn nth(
    root: &Node,
    from: Path,
    to: &[u8],
    mut before: usize,
) -> Option<(OwnedRecord, Path)> {
    let (leaf, at, path) = nth_below(root, from, &mut before)?;
    let key = leaf.key(at);
    (to.is_empty() || key.as_slice() < to).then(|| ((key, leaf.value(at).into_bytes()), path))
}

/// As [`nth`], in descending order among the records before `to` (no `to`: from the end).
pub(super) fn nth_back(
    root: &Node,
    from: &[u8],
    to: Option<ScanStart<'_>>,
    mut before: usize,
) -> Option<(OwnedRecord, Path)> {
    let (leaf, at, path) = nth_back_below(root, to, &mut before)?;
    let key = leaf.key(at);
    (key.as_slice() >= from).then(|| ((key, leaf.value(at).into_bytes()), path))
}

/// Returns the index of the child that `start` leads to, and advances `start` by one level.
#[inline]
pub(super) fn descend(start: &mut Option<ScanStart<'_>>) -> Option<usize> {
    start.as_mut().map(|(_, path)| path.next_place())
}

/// Prepends the child index `at` to the path of the record at which a scan has ended.
#[inline]
fn ended_below(flow: ControlFlow<ScanEnd>, at: usize) -> ControlFlow<ScanEnd> {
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
            // `take` resets `from`, so later children are counted from their first record.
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

fn nth_back_below<'a>(
    node: &'a Node,
    mut to: Option<ScanStart<'_>>,
    before: &mut usize,
) -> Option<(&'a Leaf, usize, Path)> {
    match node {
        Node::Inner(inner) => {
            let last = descend(&mut to).unwrap_or(inner.len() - 1);
            (0..last + 1).rev().find_map(|place| {
                let (leaf, at, path) = nth_back_below(inner.child(place), to.take(), before)?;
                Some((leaf, at, path.below(place)))
            })
        }
        Node::Leaf(leaf) => {
            let end = to.map_or(leaf.len(), |(key, _)| leaf.cells().rank(key));
            if end <= *before {
                *before -= end;
                return None;
            }
            let at = end - 1 - *before;
            Some((leaf, at, Path::default().below(at)))
        }
    }
}

fn up_below(
    node: &Node,
    mut from: Option<ScanStart<'_>>,
    to: &[u8],
    visitor: Visitor<'_>,
) -> ControlFlow<ScanEnd> {
    match node {
        Node::Inner(inner) => (descend(&mut from).unwrap_or(0)..inner.len()).try_for_each(|at| {
            ended_below(up_below(inner.child(at), from.take(), to, visitor), at)
        }),
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |(key, _)| leaf.cells().rank(key));
            // For most leaves, the prefix shows that all their records are before `to`.
            let prefix = leaf.cells().prefix();
            let all_within = to.is_empty() || prefix < to.get(..prefix.len()).unwrap_or(to);
            let end = if all_within { leaf.len() } else { leaf.cells().rank(to) };
            show(leaf, first..end, visitor)?;
            if end < leaf.len() { ControlFlow::Break(None) } else { ControlFlow::Continue(()) }
        }
    }
}

fn back_below(
    node: &Node,
    from: &[u8],
    mut to: Option<ScanStart<'_>>,
    visitor: Visitor<'_>,
) -> ControlFlow<ScanEnd> {
    match node {
        Node::Inner(inner) => {
            let last = descend(&mut to).unwrap_or(inner.len() - 1);
            (0..last + 1).rev().try_for_each(|at| {
                ended_below(back_below(inner.child(at), from, to.take(), visitor), at)
            })
        }
        Node::Leaf(leaf) => {
            let end = to.map_or(leaf.len(), |(key, _)| leaf.cells().rank(key));
            let first = if leaf.cells().prefix() >= from { 0 } else { leaf.cells().rank(from) };
            show(leaf, (first..end).rev(), visitor)?;
            if first > 0 { ControlFlow::Break(None) } else { ControlFlow::Continue(()) }
        }
    }
}

/// Passes the records at the indexes in `places` to the visitor.
#[inline]
fn show(
    leaf: &Leaf,
    places: impl Iterator<Item = usize>,
    visitor: Visitor<'_>,
) -> ControlFlow<ScanEnd> {
    let prefix = leaf.cells().prefix();
    let (mut short, mut long) = ([0; STACK_KEY_BYTES], Vec::new());
    if let Some(target) = short.get_mut(..prefix.len()) {
        target.copy_from_slice(prefix);
    }
    for at in places {
        let rest = short.get_mut(prefix.len()..).unwrap_or_default();
        let len = leaf.cells().copy_suffix(at, rest).map(|len| prefix.len() + len);
        let key = if let Some(key) = len.and_then(|len| short.get(..len)) {
            key
        } else {
            long.clear();
            long.extend_from_slice(prefix);
            long.extend_from_slice(leaf.cells().suffix(at));
            &long
        };
        if visitor(key, &leaf.value(at)).is_break() {
            return ControlFlow::Break(Some((hash_of(key), Path::default().below(at))));
        }
    }
    ControlFlow::Continue(())
}
