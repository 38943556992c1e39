//! Incrementally frees the nodes and values that neither the live tree nor any view uses. Their
//! size is accounted for immediately.
//!
//! Freeing a large tree at once would stall the engine for a tenth of a second or more. So the last
//! reference to a node is queued instead of dropped, and [`ReclaimQueue::work`] frees the node's
//! children and values one at a time.
//!
//! Invariant: every owner of a node gives it up through [`ReclaimQueue::release`]. With
//! [`last_owner`], exactly one owner notices that it was the last, even if the owners are on
//! different threads.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use triomphe::UniqueArc;

use super::ledger::TreeCounters;
use super::node::{Node, SharedNode};

/// Freeing a value costs one more step of the budget for each this many bytes, because the
/// allocator returns large buffers to the kernel page by page.
const STEP_BYTES: usize = 16 * 1024;

/// Steps of [`ReclaimQueue::finish`] between two calls of [`settle_allocator`].
const STEPS: usize = 64;

/// Larger than any chunk that the system's allocator keeps in a thread cache or a small bin.
const LARGE_BYTES: usize = 4096;

/// The queue of nodes that a memory engine has left behind.
///
/// Engines may share a queue (see [`crate::MemoryEngine::sharing`]), so that a new engine frees
/// what the old one has left behind. When the last user is dropped, everything in the queue is
/// freed at once.
#[derive(Clone, Debug, Default)]
pub struct ReclaimQueue(Arc<ReclaimState>);

#[derive(Debug, Default)]
struct ReclaimState {
    /// The nodes without an owner, of which the last is being freed. The list is short: one node
    /// per dropped root, and one per level of the tree.
    ownerless: Mutex<Vec<Node>>,
    /// Nodes outside of any live tree that a view or the queue holds, and their bytes.
    nodes: AtomicU64,
    node_bytes: AtomicU64,
    /// Bytes of values that only nodes outside of the live trees hold. This is an estimate until
    /// the last of those nodes is freed: a value that a pending reply holds too may be counted or
    /// missed.
    value_bytes: AtomicI64,
}

impl ReclaimQueue {
    /// An empty queue.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns true if this is the only handle, so that nothing more can be added to the queue.
    pub(crate) fn is_alone(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// Frees everything in the queue. Call this only on a thread that may block.
    pub(crate) fn finish(self) {
        // Still work in small steps, because other threads share the allocator.
        while self.work(STEPS) {}
    }

    /// Releases one reference to `node` in O(1). If it was the last, the node is queued for
    /// freeing.
    pub(super) fn release(&self, node: SharedNode) {
        if let Some(node) = last_owner(node) {
            self.ownerless().push(node);
        }
    }

    /// Counts a node that has left the live tree.
    pub(super) fn hold_node(&self, node: &Node) {
        self.0.nodes.fetch_add(1, Ordering::Relaxed);
        self.0.node_bytes.fetch_add(node.node_bytes(), Ordering::Relaxed);
    }

    /// Counts a whole tree that is no longer live.
    pub(super) fn hold_tree(&self, tree: &TreeCounters) {
        self.0.nodes.fetch_add(tree.nodes(), Ordering::Relaxed);
        self.0.node_bytes.fetch_add(tree.node_bytes(), Ordering::Relaxed);
        self.hold_value(tree.value_bytes);
    }

    /// Counts a value that only nodes outside of the live tree hold.
    pub(super) fn hold_value(&self, bytes: u64) {
        self.0.value_bytes.fetch_add(bytes.cast_signed(), Ordering::Relaxed);
    }

    /// True while a node outside of the live tree exists.
    pub(super) fn holds_nodes(&self) -> bool {
        self.0.nodes.load(Ordering::Relaxed) > 0
    }

    /// Bytes that wait to be freed, or that a view still uses.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let values = self.0.value_bytes.load(Ordering::Relaxed).max(0).cast_unsigned();
        self.0.node_bytes.load(Ordering::Relaxed) + values
    }

    /// An upper bound for the nodes that wait to be freed: unless the queue is empty, it includes
    /// nodes that a view still holds.
    pub(crate) fn waiting(&self) -> u64 {
        if self.ownerless().is_empty() { 0 } else { self.0.nodes.load(Ordering::Relaxed) }
    }

    /// Frees nodes and values in up to `budget` steps; true when more is left. A step takes at most
    /// a microsecond, mostly for cache misses. It frees a child or a value; a large value counts as
    /// several steps.
    ///
    /// Many calls with a small budget (64) are better than few with a large one: the system's
    /// allocator then makes shorter pauses.
    pub(crate) fn work(&self, budget: usize) -> bool {
        // Work on the list outside of the lock, so that a view dropped on another thread need not
        // wait.
        let mut stack = std::mem::take(&mut *self.ownerless());
        if stack.is_empty() {
            return false;
        }
        let mut budget = budget;
        while budget > 0 && !stack.is_empty() {
            budget = budget.saturating_sub(self.step(&mut stack));
        }
        settle_allocator();
        let mut ownerless = self.ownerless();
        stack.append(&mut ownerless);
        *ownerless = stack;
        !ownerless.is_empty()
    }

    /// Frees one child, value or emptied node from the top of the stack, and returns how many steps
    /// of the budget that cost.
    fn step(&self, stack: &mut Vec<Node>) -> usize {
        match stack.last_mut() {
            None => return 0,
            Some(Node::Inner(inner)) => {
                if let Some(child) = inner.pop_child() {
                    stack.extend(last_owner(child));
                    return 1;
                }
            }
            Some(Node::Leaf(leaf)) => {
                if let Some(value) = leaf.pop_value() {
                    if value.is_unique() {
                        let bytes = value.resident_bytes().cast_signed();
                        self.0.value_bytes.fetch_sub(bytes, Ordering::Relaxed);
                    }
                    return 1 + value.len() / STEP_BYTES;
                }
            }
        }
        if let Some(empty) = stack.pop() {
            self.0.node_bytes.fetch_sub(empty.node_bytes(), Ordering::Relaxed);
            if self.0.nodes.fetch_sub(1, Ordering::Relaxed) == 1 {
                // No node is left that could hold a value, so the estimate starts again at zero.
                self.0.value_bytes.store(0, Ordering::Relaxed);
            }
        }
        1
    }

    fn ownerless(&self) -> MutexGuard<'_, Vec<Node>> {
        self.0.ownerless.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases one reference, and returns the node if that reference was the last.
fn last_owner(node: SharedNode) -> Option<Node> {
    SharedNode::into_unique(node).map(UniqueArc::into_inner)
}

/// Makes glibc merge the memory chunks that were freed just now.
///
/// glibc keeps small freed chunks (here: the counters of shared values) apart. It merges *all* of
/// them at some later call that asks for a large chunk or frees one, and after a million freed
/// values that is a long pause. Asking for a large chunk after each call of [`ReclaimQueue::work`]
/// keeps the pause short. Other allocators answer at once and do nothing.
fn settle_allocator() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BYTES)));
}
