//! Implements the B+tree's inner nodes, which hold child pointers and the separator keys between
//! them.

use super::heads::{ApproxPosition, HEADS_BYTES, KeyPrefixes};
use super::key::{Key, SearchKey};
use super::ledger::key_bytes;
use super::node::{Node, SharedNode, TreeAccounting, own};
use super::prefetch::Region;
use super::sizes::{ALLOCATION_BYTES, INNER_MAX};

/// A deletion that leaves fewer children than this merges or refills the node.
const INNER_MIN: usize = INNER_MAX / 4;
/// Two inner nodes are merged if they have at most this many children together. Otherwise the
/// children are redistributed evenly.
const INNER_MERGED_MAX: usize = INNER_MAX * 3 / 4;
/// Resident bytes of an inner node, without what its separators allocate.
pub(super) const INNER_BYTES: u64 = (size_of::<Node>()
    + size_of::<usize>()
    + HEADS_BYTES
    + INNER_MAX * (size_of::<Key>() + size_of::<SharedNode>()))
    as u64
    + 4 * ALLOCATION_BYTES;

const _: () = assert!(INNER_MIN >= 2, "a child that must be rebalanced needs a neighbour");
const _: () = assert!(2 * INNER_MIN <= INNER_MERGED_MAX && INNER_MERGED_MAX < INNER_MAX);

/// An inner node, which holds its children in key order.
///
/// Invariant: `children` has one more element than `separators`. All keys below child `n` are at or
/// above separator `n - 1` and below separator `n`. All children are equally deep.
#[derive(Debug)]
pub(super) struct InnerNode {
    separators: Vec<Key>,
    children: Vec<SharedNode>,
    /// The separators' heads, which a search compares first. See [`KeyPrefixes`].
    heads: KeyPrefixes,
}

/// The upper part of a node that was split, which must be inserted into the parent.
#[derive(Debug)]
pub(super) struct NodeSplit {
    pub(super) separator: Key,
    pub(super) right: SharedNode,
    /// True if keys are arriving in ascending order, so a split leaves a full node instead of two
    /// halves.
    pub(super) ascending: bool,
}

impl InnerNode {
    /// A new root above the two halves of the old one.
    pub(super) fn above(left: SharedNode, split: NodeSplit) -> Self {
        let mut root = Self::new();
        root.separators.push(split.separator);
        root.children.push(left);
        root.children.push(split.right);
        root.heads.set(&root.separators);
        root
    }

    /// A node without children, to be filled at once. Its arrays already have their final size.
    fn new() -> Self {
        Self {
            separators: Vec::with_capacity(INNER_MAX),
            children: Vec::with_capacity(INNER_MAX),
            heads: KeyPrefixes::new(),
        }
    }

    /// The number of children.
    pub(super) fn len(&self) -> usize {
        self.children.len()
    }

    /// True when a deletion has left too few children.
    pub(super) fn is_scant(&self) -> bool {
        self.len() < INNER_MIN
    }

    /// Prefetches what [`InnerNode::spot`] reads.
    #[inline]
    pub(super) fn prefetch(&self) {
        self.heads.prefetch();
    }

    /// Returns the approximate position of `probe`. Prefetches the heads that determine the exact
    /// position, and the corresponding child pointers.
    #[inline]
    pub(super) fn spot(&self, probe: &SearchKey<'_>) -> ApproxPosition<'_> {
        let spot = self.heads.spot(&self.separators, probe);
        let ranks = spot.prefetch();
        let children = self.children.get(ranks.start..ranks.end.min(self.len()));
        Region::of(children.unwrap_or_default()).prefetch();
        spot
    }

    /// Returns the index of the child to which `probe` belongs.
    pub(super) fn child_at(&self, probe: &SearchKey<'_>) -> usize {
        self.heads.rank(&self.separators, probe)
    }

    /// The child at `at`.
    #[inline]
    pub(super) fn child(&self, at: usize) -> &SharedNode {
        self.children.get(at).expect("one child more than separators")
    }

    /// The child at `at`, if there is one.
    pub(super) fn nth(&self, at: usize) -> Option<&SharedNode> {
        self.children.get(at)
    }

    /// The separators before and after the child at `at`, as far as this node has them.
    #[inline]
    pub(super) fn bounds(&self, at: usize) -> [Option<&Key>; 2] {
        [self.separators.get(at.wrapping_sub(1)), self.separators.get(at)]
    }

    /// The child at `at`, for changing it, if there is one.
    pub(super) fn nth_mut(&mut self, at: usize) -> Option<&mut SharedNode> {
        self.children.get_mut(at)
    }

    /// The child at `at`, for changing it.
    pub(super) fn child_mut(&mut self, at: usize) -> &mut SharedNode {
        self.children.get_mut(at).expect("one child more than separators")
    }

    /// Returns the children from index `from` on.
    pub(super) fn children(&self, from: usize) -> impl Iterator<Item = &SharedNode> {
        self.children.iter().skip(from)
    }

    /// The separators.
    #[cfg(test)]
    pub(super) fn separators(&self) -> &[Key] {
        &self.separators
    }

    /// Removes the last child, for freeing the node.
    pub(super) fn pop_child(&mut self) -> Option<SharedNode> {
        self.children.pop()
    }

    /// Adds the upper part of child `at`, which was split. If there is no space, this node is split
    /// too and its upper part is returned.
    pub(super) fn insert(&mut self, at: usize, split: NodeSplit) -> Option<NodeSplit> {
        if self.len() < INNER_MAX {
            self.insert_at(at, split);
            self.heads.insert(&self.separators, at);
            return None;
        }
        let ascending = split.ascending;
        // Choose the split point. If keys ascend at the end of the node, the left node stays full.
        // If they ascend elsewhere, the children above them move to the right node. Both nodes keep
        // at least two children.
        let cut = match (ascending, at + 1 == self.len()) {
            (true, true) => at,
            (true, false) => (at + 1).clamp(INNER_MIN, INNER_MAX - 2),
            (false, _) => INNER_MAX / 2,
        };
        let mut right = Self::new();
        right.children.extend(self.children.drain(cut..));
        right.separators.extend(self.separators.drain(cut..));
        let separator = self.separators.pop().expect("the cut is between two children");
        if at < cut {
            self.insert_at(at, split);
        } else {
            right.insert_at(at - cut, split);
        }
        self.heads.set(&self.separators);
        right.heads.set(&right.separators);
        Some(NodeSplit { separator, right: SharedNode::new(Node::Inner(right)), ascending })
    }

    fn insert_at(&mut self, at: usize, split: NodeSplit) {
        self.separators.insert(at, split.separator);
        self.children.insert(at + 1, split.right);
    }

    /// Merges or refills child `at`, which has too few children or records, with the help of a
    /// neighbour.
    pub(super) fn rebalance(&mut self, at: usize, books: &mut TreeAccounting) {
        // Invariant: there are at least two children (asserted above, and ensured by where nodes
        // are split).
        let left_at = if at + 1 < self.len() { at } else { at - 1 };
        let mut right = self.children.remove(left_at + 1);
        let separator = self.separators.remove(left_at);
        let left = own(self.child_mut(left_at), books);
        let parted = match (left, own(&mut right, books)) {
            (Node::Leaf(left), Node::Leaf(right)) => {
                books.separator_removed(&separator);
                left.level(right, books).inspect(|separator| books.separator_added(separator))
            }
            (Node::Inner(left), Node::Inner(right)) => left.level(separator, right),
            (Node::Leaf(_), Node::Inner(_)) | (Node::Inner(_), Node::Leaf(_)) => {
                unreachable!("all children are equally deep")
            }
        };
        match parted {
            Some(separator) => {
                self.insert_at(left_at, NodeSplit { separator, right, ascending: false });
            }
            None => books.emptied(&right),
        }
        self.heads.set(&self.separators);
    }

    /// Evens out two neighbours. Returns the new separator, or `None` when everything in `right`
    /// was moved into `self`.
    fn level(&mut self, separator: Key, right: &mut Self) -> Option<Key> {
        let total = self.len() + right.len();
        if total <= INNER_MERGED_MAX {
            self.separators.push(separator);
            self.separators.append(&mut right.separators);
            self.children.append(&mut right.children);
            self.heads.set(&self.separators);
            return None;
        }
        let left = std::mem::replace(self, Self::new());
        let old_right = std::mem::replace(right, Self::new());
        let half = total / 2;
        let mut children = left.children.into_iter().chain(old_right.children);
        let mut separators =
            left.separators.into_iter().chain([separator]).chain(old_right.separators);
        self.children.extend(children.by_ref().take(half));
        self.separators.extend(separators.by_ref().take(half - 1));
        let parting = separators.next();
        right.children.extend(children);
        right.separators.extend(separators);
        self.heads.set(&self.separators);
        right.heads.set(&right.separators);
        parting
    }

    /// A copy that shares the children.
    pub(super) fn copy(&self) -> Self {
        let mut copy = Self::new();
        copy.separators.extend_from_slice(&self.separators);
        copy.children.extend_from_slice(&self.children);
        copy.heads.copy_from(&self.heads);
        copy
    }

    /// Resident bytes of the node and its separators.
    pub(super) fn node_bytes(&self) -> u64 {
        INNER_BYTES + self.separators.iter().map(key_bytes).sum::<u64>()
    }
}
