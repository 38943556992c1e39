//! Implements the memory engine as a copy-on-write B+tree.
//!
//! ```text
//!   live root ──► inner ──► inner ──► leaf: fingerprints | keys and short values | long values
//!   view root ──►   ╰── nodes are shared until the live tree changes one: then it copies the way
//!                       down to it (3 or 4 nodes), and the view keeps the old ones
//! ```
//!
//! A view is a clone of the root. There is no merge step and no table to resize, so the longest
//! pause is the time to copy one path from the root to a leaf. [`Engine::maintain`] frees the nodes
//! that a dropped view or [`Engine::reset`] leaves unused (see `reclaim.rs`).
//!
//! The engine never touches a disk. Its durability comes from the log and from snapshots.

mod blocks;
mod cells;
mod defragment;
mod expect;
mod fingerprint;
mod heads;
mod inner;
mod key;
mod leaf;
mod ledger;
mod node;
mod path;
mod prefetch;
mod read_only;
mod reclaim;
mod sizes;
#[cfg(test)]
mod tests;
mod tombstone;
mod tree;
mod undo;
mod value;
mod values;
mod visit;

use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use self::node::SharedNode;
pub use self::reclaim::ReclaimQueue;
pub(crate) use self::tombstone::is_gone;
use self::tree::Tree;
use self::undo::UndoLog;
use self::value::NewValue;
use crate::engine::{
    Engine, EngineError, EngineStats, FoundValue, OwnedRecord, Reader, StepCallback, View, Visitor,
};
use crate::patch::Patch;
use crate::read_only::ReadOnlyCopy;

/// An engine that keeps everything in memory.
///
/// Large values are stored without copying, so a value that is a slice of a bigger buffer keeps the
/// whole buffer in memory.
///
/// Dropping the engine hands its tree to the [`ReclaimQueue`] queue. If a pause matters, as when a
/// fresh engine replaces an old one, let the two share a queue, because the last user of a queue
/// frees everything in it at once.
pub struct MemoryEngine {
    tree: Tree,
    applied: u64,
    /// True between the first change of a batch and [`Engine::write`].
    in_batch: bool,
    /// Counts the views: each of them holds a clone.
    views: Arc<()>,
    undo: UndoLog,
}

impl MemoryEngine {
    /// An empty engine with a queue of its own.
    #[must_use]
    pub fn new() -> Self {
        Self::sharing(&ReclaimQueue::new())
    }

    /// Creates an empty engine that shares the queue `reclaim`. Its [`Engine::maintain`] also frees
    /// the garbage of the queue's other users, and its `memory_bytes` includes that garbage.
    #[must_use]
    pub fn sharing(reclaim: &ReclaimQueue) -> Self {
        Self {
            tree: Tree::new(reclaim.clone()),
            applied: 0,
            in_batch: false,
            views: Arc::new(()),
            undo: UndoLog::default(),
        }
    }

    /// Returns the reclaim queue, to share with an engine that will replace this one.
    #[must_use]
    pub fn reclaim(&self) -> &ReclaimQueue {
        self.tree.reclaim()
    }

    fn freeze(&self) -> MemoryView {
        assert!(!self.in_batch, "a view in the middle of a batch would show half of it");
        self.freeze_as_it_is()
    }

    fn freeze_as_it_is(&self) -> MemoryView {
        MemoryView {
            root: Some(SharedNode::clone(self.tree.root())),
            applied: self.applied,
            reclaim: self.tree.reclaim().clone(),
            _counted: Arc::clone(&self.views),
        }
    }

    /// Writes a tombstone for `key`, which hides the key in the state that this engine overlays.
    pub(crate) fn put_tombstone(&mut self, key: &[u8]) {
        self.change(key).put(key, NewValue::Copied(&tombstone::GONE));
    }

    /// The tree, for changing `key`.
    #[inline]
    fn change(&mut self, key: &[u8]) -> &mut Tree {
        self.in_batch = true;
        self.undo.note(&self.tree, key);
        &mut self.tree
    }

    /// Rolls back like [`Engine::roll_back`], and calls `restored` with each key that the batch
    /// changed.
    pub(crate) fn roll_back_telling(&mut self, restored: impl FnMut(&[u8])) {
        self.undo.undo(&mut self.tree, restored);
        self.in_batch = false;
    }
}

impl Default for MemoryEngine {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryEngine")
            .field("applied", &self.applied)
            .field("live", self.tree.live())
            .finish_non_exhaustive()
    }
}

impl Reader for MemoryEngine {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        Ok(self.tree.get(key))
    }

    fn expect(&self, keys: &[&[u8]]) {
        self.tree.expect(keys);
    }

    fn expect_nth(&self, places: &[(&[u8], usize)]) {
        self.tree.expect_nth(places);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.tree.visit(from, to, visitor);
        Ok(())
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.tree.visit_back(from, to, visitor);
        Ok(())
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        Ok(self.tree.nth(from, to, before))
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        Ok(self.tree.nth_back(from, to, before))
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        blocks::count(self.tree.root(), from, to, step)
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        blocks::sum(self.tree.root(), from, to, step)
    }
}

impl Engine for MemoryEngine {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        self.change(key).put_given(key, value);
        Ok(())
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.change(key).put(key, NewValue::Copied(value));
        Ok(())
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        let mut value = self.change(key).take(key);
        edit(&mut value);
        self.tree.put_given(key, value.freeze());
        Ok(())
    }

    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        self.in_batch = true;
        self.undo.note_patches(&self.tree, key, patches);
        let mut value = self.tree.take(key);
        patches.iter().for_each(|patch| patch.apply(&mut value));
        self.tree.put_given(key, value.freeze());
        Ok(())
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        let Some(value) = self.tree.get(from).map(FoundValue::into_bytes) else { return Ok(()) };
        self.in_batch = true;
        self.undo.note_rename(&self.tree, from, to);
        self.tree.remove(from);
        self.tree.put_given(to, value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.change(key).remove(key);
        Ok(())
    }

    fn delete_all(&mut self, keys: &[&[u8]]) -> Result<(), EngineError> {
        self.in_batch |= !keys.is_empty();
        keys.iter().for_each(|key| self.undo.note(&self.tree, key));
        self.tree.remove_all(keys);
        Ok(())
    }

    fn set_savepoint(&mut self) -> bool {
        assert!(!self.in_batch, "a savepoint is set between batches");
        self.undo.begin();
        true
    }

    fn release_savepoint(&mut self) {
        self.undo.end();
    }

    fn roll_back(&mut self) {
        self.roll_back_telling(|_| ());
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        assert!(
            applied > self.applied,
            "entry {applied} after {}: applied twice, or backwards",
            self.applied
        );
        self.applied = applied;
        self.in_batch = false;
        Ok(())
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn durable_applied(&self) -> u64 {
        0
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(self.freeze())
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        Some(Box::new(self.freeze_as_it_is()))
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        Some(Box::new(ReadOnlyCopy::new(self.freeze(), self)))
    }

    fn reset(&mut self) {
        self.tree.clear();
        self.undo.end();
        self.applied = 0;
        self.in_batch = false;
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.tree.reclaim().work(budget)
    }

    fn defragment(&mut self, from: &[u8], bytes: usize) -> Option<Vec<u8>> {
        // Wait while a view or the reclaim queue holds nodes: moving shared records would put them
        // in memory twice.
        if Arc::strong_count(&self.views) > 1 || self.tree.reclaim().holds_nodes() {
            return Some(from.to_vec());
        }
        self.tree.defragment(from, bytes)
    }

    fn stats(&self) -> EngineStats {
        let (live, reclaim) = (self.tree.live(), self.tree.reclaim());
        let (views, remains) = (Arc::strong_count(&self.views) as u64 - 1, reclaim.memory_bytes());
        EngineStats {
            records: live.records,
            payload_bytes: live.payload_bytes,
            memory_bytes: live.memory_bytes() + remains,
            waiting_bytes: if views == 0 { remains } else { 0 },
            held_bytes: if views == 0 { 0 } else { remains },
            views,
            reclaimable: reclaim.waiting(),
            ..EngineStats::default()
        }
    }

    fn resident(&self) -> &dyn Reader {
        self
    }
}

/// A view of the memory engine, which holds an immutable root node.
struct MemoryView {
    /// `None` only while being dropped.
    root: Option<SharedNode>,
    applied: u64,
    reclaim: ReclaimQueue,
    _counted: Arc<()>,
}

impl Reader for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        let root = self.root.as_ref();
        Ok(root.and_then(|root| tree::get(root, key)))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        if let Some(root) = &self.root {
            visit::up(root, tree::start(root, from), to, visitor);
        }
        Ok(())
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        if let Some(root) = &self.root {
            visit::back(root, from, (!to.is_empty()).then(|| tree::start(root, to)), visitor);
        }
        Ok(())
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        Ok(self.root.as_ref().and_then(|root| tree::nth(root, from, to, before)))
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        let Some(root) = &self.root else { return Ok(None) };
        let to = (!to.is_empty()).then(|| tree::start(root, to));
        Ok(visit::nth_back(root, from, to, before).map(|(record, _)| record))
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.root.as_ref().map_or(Ok(0), |root| blocks::count(root, from, to, step))
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        self.root.as_ref().map_or(Ok(0), |root| blocks::sum(root, from, to, step))
    }
}

impl View for MemoryView {
    fn applied(&self) -> u64 {
        self.applied
    }
}

impl Drop for MemoryView {
    fn drop(&mut self) {
        if let Some(root) = self.root.take() {
            self.reclaim.release(root);
        }
    }
}
