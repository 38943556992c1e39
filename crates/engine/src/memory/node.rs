//! Defines the B+tree's nodes, which the live tree shares with its views and copies on write.

use super::inner::InnerNode;
use super::key::Key;
use super::leaf::Leaf;
use super::ledger::{TreeCounters, key_bytes};
use super::prefetch::Region;
use super::reclaim::ReclaimQueue;
use super::value::Value;

/// A reference-counted node. This `Arc` has no weak references, so a plain load tells whether there
/// is only one owner. The standard library's `Arc` needs a locked operation for that, which waits
/// for all earlier stores, including slow ones to the cold cache lines of the last value.
pub(super) type SharedNode = triomphe::Arc<Node>;

/// A node of the tree.
#[derive(Debug)]
pub(super) enum Node {
    /// A leaf, which holds records.
    Leaf(Leaf),
    /// An inner node, which holds child nodes.
    Inner(InnerNode),
}

impl Node {
    fn copy(&self) -> Self {
        match self {
            Self::Leaf(leaf) => Self::Leaf(leaf.copy()),
            Self::Inner(inner) => Self::Inner(inner.copy()),
        }
    }

    /// The leaf, if it is one.
    #[inline]
    pub(super) fn as_leaf(&self) -> Option<&Leaf> {
        match self {
            Self::Leaf(leaf) => Some(leaf),
            Self::Inner(_) => None,
        }
    }

    /// Prefetches the node and the count of its owners, which a write needs.
    #[inline]
    pub(super) fn prefetch(&self) {
        Region::counted(self).prefetch();
    }

    /// Resident bytes of the node and its keys.
    pub(super) fn node_bytes(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.node_bytes(),
            Self::Inner(inner) => inner.node_bytes(),
        }
    }
}

/// Returns `node` for modification in place. If a view or the reclaim queue shares the node, it is
/// replaced by a copy first.
#[inline]
pub(super) fn own<'a>(node: &'a mut SharedNode, books: &mut TreeAccounting) -> &'a mut Node {
    // If a view is dropped right after this check, the copy is needless but harmless. A unique node
    // can't become shared meanwhile: nobody else has a reference to clone.
    if !node.is_unique() {
        replace_by_copy(node, books);
    }
    SharedNode::get_mut(node).expect("the only owner")
}

#[inline(never)]
fn replace_by_copy(node: &mut SharedNode, books: &mut TreeAccounting) {
    let copy = SharedNode::new(node.copy());
    books.displaced(std::mem::replace(node, copy));
}

/// The accounting that each change of the tree updates.
#[derive(Debug)]
pub(super) struct TreeAccounting {
    /// The statistics of the live tree.
    pub(super) live: TreeCounters,
    /// Nodes and values that the live tree has dropped.
    pub(super) reclaim: ReclaimQueue,
}

impl TreeAccounting {
    /// Counts a node of the live tree that was replaced by its copy; views still use it.
    fn displaced(&mut self, node: SharedNode) {
        self.reclaim.hold_node(&node);
        self.reclaim.release(node);
    }

    /// Counts a value that has left the live tree; an old node may still use it.
    pub(super) fn value_let_go(&mut self, value: &Value) {
        if self.reclaim.holds_nodes() && !value.is_unique() {
            self.reclaim.hold_value(value.resident_bytes());
        }
    }

    /// Counts a separator that was added.
    pub(super) fn separator_added(&mut self, separator: &Key) {
        self.live.key_bytes += key_bytes(separator);
    }

    /// Counts a separator that was removed.
    pub(super) fn separator_removed(&mut self, separator: &Key) {
        self.live.key_bytes -= key_bytes(separator);
    }

    /// Counts the removal of a node that was merged into its neighbour.
    pub(super) fn emptied(&mut self, node: &Node) {
        match node {
            Node::Leaf(_) => self.live.leaves -= 1,
            Node::Inner(_) => self.live.inners -= 1,
        }
    }
}
