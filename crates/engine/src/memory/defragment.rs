//! Defragments memory by moving records to new allocations.
//!
//! An allocator can release a page only when the page is entirely unused. After many deletions, a
//! few records can pin many pages. Reallocating those records packs them into fewer pages.

use super::key::SearchKey;
use super::node::{Node, SharedNode, TreeAccounting, own};

/// One step of a pass over the tree.
pub(super) struct DefragStep {
    /// The number of bytes that this step may still copy.
    bytes_left: usize,
    /// The nodes that were copied. They are freed only at the end of the step, or each copy would
    /// be allocated in the hole that the previous original has left.
    originals: Vec<SharedNode>,
}

impl DefragStep {
    pub(super) fn new(bytes: usize) -> Self {
        Self { bytes_left: bytes, originals: Vec::new() }
    }

    /// Moves the leaves below `node`, starting with the leaf of `from`. Returns the key at which
    /// the next step begins, if leaves are left. No node may be shared, because the memory
    /// statistics would not count its copy.
    pub(super) fn run(
        &mut self,
        node: &mut SharedNode,
        from: &SearchKey<'_>,
        books: &mut TreeAccounting,
    ) -> Option<Vec<u8>> {
        let moved = match own(node, books) {
            Node::Leaf(leaf) if self.bytes_left == 0 && leaf.len() > 0 => return Some(leaf.key(0)),
            Node::Leaf(leaf) => {
                let (moved, bytes) = leaf.moved();
                self.bytes_left = self.bytes_left.saturating_sub(bytes);
                Node::Leaf(moved)
            }
            Node::Inner(inner) => {
                let mut places = inner.child_at(from)..inner.len();
                let next = places.find_map(|at| self.run(inner.child_mut(at), from, books));
                if next.is_some() {
                    return next;
                }
                Node::Inner(inner.copy())
            }
        };
        self.originals.push(std::mem::replace(node, SharedNode::new(moved)));
        None
    }
}
