//! Visits ranges of records, in either direction.

use std::hint::black_box;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::key::Probe;
use super::leaf::Leaf;
use super::node::Node;
use super::sizes::LEAF_MAX;
use crate::engine::Visitor;

/// Keys up to this length are put together on the stack.
const STACK_KEY_BYTES: usize = 96;

/// Visits the records with `from <= key < to` in ascending order (`to` empty: to the end).
pub(super) fn up(root: &Node, from: &[u8], to: &[u8], visitor: Visitor<'_>) {
    // The caller need not know whether the visitor or `to` ended the visit.
    let _ended = up_below(root, Some(&Probe::new(from)), to, visitor);
}

/// The same in descending order.
pub(super) fn back(root: &Node, from: &[u8], to: &[u8], visitor: Visitor<'_>) {
    let probe = Probe::new(to);
    let _ended = back_below(root, from, Some(&probe).filter(|_| !to.is_empty()), visitor);
}

/// The record after `before` others, among those with `from <= key < to`. Leaves in between are
/// only counted.
pub(super) fn nth(
    root: &Node,
    from: &[u8],
    to: &[u8],
    mut before: usize,
) -> Option<(Vec<u8>, Bytes)> {
    let (leaf, at) = nth_below(root, Some(&Probe::new(from)), &mut before)?;
    let key = leaf.key(at);
    (to.is_empty() || key.as_slice() < to).then(|| (key, leaf.value(at).into_bytes()))
}

fn nth_below<'a>(
    node: &'a Node,
    mut from: Option<&Probe<'_>>,
    before: &mut usize,
) -> Option<(&'a Leaf, usize)> {
    match node {
        Node::Inner(inner) => {
            let first = from.map_or(0, |probe| inner.child_at(probe));
            // The leaves that will be counted are loaded together, not one after the other.
            let ahead = inner.children(first).take(2 + *before / (LEAF_MAX / 2));
            let leaves = ahead.map_while(|child| match &**child {
                Node::Leaf(leaf) => Some(leaf.touch()),
                Node::Inner(_) => None,
            });
            black_box(leaves.fold(0, |all, touched| all ^ touched));
            inner.children(first).find_map(|child| nth_below(child, from.take(), before))
        }
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |probe| {
                black_box(leaf.cells().touch_all());
                leaf.cells().rank(probe.as_slice())
            });
            let at = first.saturating_add(*before);
            *before = at.saturating_sub(leaf.len());
            (at < leaf.len()).then_some((leaf, at))
        }
    }
}

fn up_below(
    node: &Node,
    mut from: Option<&Probe<'_>>,
    to: &[u8],
    visitor: Visitor<'_>,
) -> ControlFlow<()> {
    match node {
        Node::Inner(inner) => {
            let first = from.map_or(0, |probe| inner.child_at(probe));
            inner.children(first).try_for_each(|child| up_below(child, from.take(), to, visitor))
        }
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |probe| leaf.cells().rank(probe.as_slice()));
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
    mut to: Option<&Probe<'_>>,
    visitor: Visitor<'_>,
) -> ControlFlow<()> {
    match node {
        Node::Inner(inner) => {
            let last = to.map_or(inner.len() - 1, |probe| inner.child_at(probe));
            let mut children = inner.children_back(last);
            children.try_for_each(|child| back_below(child, from, to.take(), visitor))
        }
        Node::Leaf(leaf) => {
            let end = to.map_or(leaf.len(), |probe| leaf.cells().rank(probe.as_slice()));
            let all_within = leaf.cells().prefix() >= from;
            show(leaf, (0..end).rev(), |key| all_within || key >= from, visitor)
        }
    }
}

/// Shows the records at `places` to the visitor, up to the first one that is outside of the range.
#[inline]
fn show(
    leaf: &Leaf,
    places: impl Iterator<Item = usize>,
    is_within: impl Fn(&[u8]) -> bool,
    visitor: Visitor<'_>,
) -> ControlFlow<()> {
    let prefix = leaf.cells().prefix();
    let (mut short, mut long) = ([0; STACK_KEY_BYTES], Vec::new());
    if let Some(room) = short.get_mut(..prefix.len()) {
        room.copy_from_slice(prefix);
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
            return ControlFlow::Break(());
        }
        visitor(key, &leaf.value(at))?;
    }
    ControlFlow::Continue(())
}
