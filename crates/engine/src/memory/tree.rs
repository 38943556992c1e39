//! Implements lookup, insertion and removal in the live (mutable) B+tree.

use bytes::{Bytes, BytesMut};

use super::defragment;
use super::fingerprint::hash_of;
use super::inner::{InnerNode, NodeSplit};
use super::key::SearchKey;
use super::leaf::Leaf;
use super::ledger::TreeCounters;
use super::node::{Node, SharedNode, TreeAccounting, own};
use super::path::{Path, PathCache, finger_hash};
use super::prefetch::Queue;
use super::reclaim::ReclaimQueue;
use super::sizes::LEAF_MAX;
use super::value::{NewValue, SMALL_BYTES_MAX, Value};
use super::visit::{self, ScanEnd, ScanStart};
use crate::engine::{FoundValue, OwnedRecord, Visitor};

/// A persistent B+tree: cloning the root freezes it.
#[derive(Debug)]
pub(super) struct Tree {
    root: SharedNode,
    books: TreeAccounting,
    paths: PathCache,
    /// Pending prefetches. Each get, put and remove issues the next one.
    prefetches: Queue,
}

impl Tree {
    /// An empty tree that leaves old nodes to `reclaim`.
    pub(super) fn new(reclaim: ReclaimQueue) -> Self {
        Self {
            root: empty_root(),
            books: TreeAccounting { live: empty_ledger(), reclaim },
            paths: PathCache::new(),
            prefetches: Queue::new(),
        }
    }

    /// The root, for reading.
    pub(super) fn root(&self) -> &SharedNode {
        &self.root
    }

    /// Returns the statistics of the live tree.
    pub(super) fn live(&self) -> &TreeCounters {
        &self.books.live
    }

    /// The queue for nodes and values that the tree no longer uses.
    pub(super) fn reclaim(&self) -> &ReclaimQueue {
        &self.books.reclaim
    }

    /// Prefetches the memory for lookups of `keys`.
    pub(super) fn expect(&self, keys: &[&[u8]]) {
        super::expect::expect(&self.root, keys, &self.paths, &self.prefetches);
    }

    /// Prefetches the memory for calls of [`Tree::nth`].
    pub(super) fn expect_nth(&self, places: &[(&[u8], usize)]) {
        super::expect::expect_nth(&self.root, places, &self.paths, &self.prefetches);
    }

    pub(super) fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) {
        self.remember(visit::up(&self.root, self.start(from), to, visitor));
    }

    pub(super) fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) {
        let to = (!to.is_empty()).then(|| self.start(to));
        self.remember(visit::back(&self.root, from, to, visitor));
    }

    pub(super) fn nth(&self, from: &[u8], to: &[u8], before: usize) -> Option<OwnedRecord> {
        let probe = SearchKey::new(from);
        let guess = self.paths.find(probe.hash());
        let is_right = |path: &Path| {
            end_of(&self.root, *path).is_some_and(|(leaf, at)| leaf.cells().is_before(at, from))
        };
        let start = guess.filter(is_right).unwrap_or_else(|| {
            let FoundLeaf { leaf, path, level } = self.find_leaf(&probe, guess);
            leaf.cells().lines().prefetch();
            super::expect::expect_counted(&self.root, path, before);
            path.ending(level, leaf.cells().rank(from))
        });
        visit::nth(&self.root, start, to, before).map(|found| self.remember_record(found))
    }

    pub(super) fn nth_back(&self, from: &[u8], to: &[u8], before: usize) -> Option<OwnedRecord> {
        let to = (!to.is_empty()).then(|| self.start(to));
        visit::nth_back(&self.root, from, to, before).map(|found| self.remember_record(found))
    }

    /// Remembers the path to a record that was found, because that record is often changed next.
    fn remember_record(&self, (record, path): (OwnedRecord, Path)) -> OwnedRecord {
        self.paths.set(hash_of(&record.0), path);
        record
    }

    fn start<'k>(&self, key: &'k [u8]) -> ScanStart<'k> {
        let probe = SearchKey::new(key);
        (key, self.find_leaf(&probe, self.paths.find(probe.hash())).path)
    }

    /// Remembers the path to the record at which a visit has ended, because that record is often
    /// changed next.
    fn remember(&self, ended: ScanEnd) {
        ended.into_iter().for_each(|(hash, path)| self.paths.set(hash, path));
    }

    /// The value of `key`.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<FoundValue<'_>> {
        self.prefetches.step();
        let hash = hash_of(key);
        let guess = self.paths.find(hash);
        let known = guess.and_then(|path| follow(&self.root, path, key));
        let (leaf, at) = known.or_else(|| {
            let located = self.locate(&SearchKey::hashed(key, hash), guess);
            Some((located.leaf, located.at?))
        })?;
        Some(leaf.value(at))
    }

    /// As [`Tree::find_leaf`], and remembers the path for `probe`.
    fn locate(&self, probe: &SearchKey<'_>, guess: Option<Path>) -> LeafPosition<'_> {
        let FoundLeaf { leaf, path, level } = self.find_leaf(probe, guess);
        let at = leaf.find(probe);
        let path = path.ending(level, at.unwrap_or(LEAF_MAX));
        self.paths.set(probe.hash(), path);
        LeafPosition { leaf, at, path }
    }

    /// Finds the leaf to which `probe` belongs. `guess` is the path remembered for its hash.
    #[inline]
    fn find_leaf(&self, probe: &SearchKey<'_>, guess: Option<Path>) -> FoundLeaf<'_> {
        let finger = finger_hash(probe.as_slice());
        let guess = guess.or_else(|| self.paths.find(finger));
        let known = guess.and_then(|path| covering(&self.root, path, probe));
        let known = known.or_else(|| covering(&self.root, self.paths.last.get(), probe));
        let reached = known.unwrap_or_else(|| search(&self.root, probe));
        self.paths.set(finger, reached.path);
        self.paths.last.set(reached.path);
        reached
    }

    /// Sets `key` to `value`.
    #[inline]
    pub(super) fn put(&mut self, key: &[u8], value: NewValue<'_>) {
        self.prefetches.step();
        let hash = hash_of(key);
        let guess = self.paths.find(hash);
        match guess.and_then(|path| follow_sole(&mut self.root, path, key)) {
            Some((leaf, at)) => leaf.replace(at, value, &mut self.books),
            None => self.locate_and_put(&SearchKey::hashed(key, hash), guess, value),
        }
    }

    /// Sets `key` to `value`, which is kept as it is unless it is small.
    #[inline]
    pub(super) fn put_given(&mut self, key: &[u8], value: Bytes) {
        if value.len() <= SMALL_BYTES_MAX {
            self.put(key, NewValue::Copied(&value));
        } else {
            self.put(key, NewValue::Given(value));
        }
    }

    fn locate_and_put(&mut self, probe: &SearchKey<'_>, guess: Option<Path>, value: NewValue<'_>) {
        let LeafPosition { path, at, .. } = self.locate(probe, guess);
        let leaf = own_leaf(&mut self.root, path, &mut self.books);
        if let Some(at) = at {
            leaf.replace(at, value, &mut self.books);
        } else if !leaf.is_full() {
            leaf.insert(probe, value, &mut self.books);
        } else {
            self.paths.fit(self.books.live.records);
            let Some(split) = insert_below(&mut self.root, path, probe, value, &mut self.books)
            else {
                return;
            };
            let old_root = std::mem::replace(&mut self.root, empty_root());
            self.root = SharedNode::new(Node::Inner(InnerNode::above(old_root, split)));
            self.books.live.inners += 1;
        }
    }

    /// Takes the value of `key` for modification, after which the caller must put it back. A large
    /// value is moved out of the tree without a copy, unless it is shared.
    pub(super) fn take(&mut self, key: &[u8]) -> BytesMut {
        let LeafPosition { path, at: Some(at), .. } = self.locate(&SearchKey::new(key), None)
        else {
            return BytesMut::new();
        };
        let leaf = own_leaf(&mut self.root, path, &mut self.books);
        let in_cell = BytesMut::from(leaf.cells().value(at));
        match leaf.exchange(at, NewValue::Copied(&[]), &mut self.books).map(Value::into_sole) {
            None => in_cell,
            Some(Ok(value)) => value,
            Some(Err(shared)) => {
                self.books.value_let_go(&shared);
                BytesMut::from(shared.as_slice())
            }
        }
    }

    /// Removes `key`, if it is there.
    pub(super) fn remove(&mut self, key: &[u8]) {
        self.prefetches.step();
        let hash = hash_of(key);
        let guess = self.paths.find(hash);
        if guess.is_some_and(|path| self.remove_at(path, key)) {
            return;
        }
        // Look the key up first, to avoid needlessly copying nodes that a view shares.
        let located = self.locate(&SearchKey::hashed(key, hash), guess);
        let LeafPosition { path, at: Some(_), .. } = located else { return };
        if !self.remove_at(path, key) {
            self.remove_run(path, 1);
        }
    }

    /// Removes all `keys` that exist. Neighbours in a leaf are removed in one step, so that the
    /// leaf is not refilled from the next leaf, whose records are about to be removed as well.
    pub(super) fn remove_all(&mut self, mut keys: &[&[u8]]) {
        while let [first, others @ ..] = keys {
            let LeafPosition { leaf, at, path } = self.locate(&SearchKey::new(first), None);
            let Some(at) = at else {
                keys = others;
                continue;
            };
            let follows = |(key, at): &(&&[u8], usize)| leaf.cells().is_at(*at, key);
            let more = others.iter().zip(at + 1..).take_while(follows).count();
            self.remove_run(path, 1 + more);
            keys = others.split_at(more).1;
        }
    }

    /// Removes `count` adjacent records of one leaf, starting with the record that `path` leads to.
    fn remove_run(&mut self, path: Path, count: usize) {
        remove_below(&mut self.root, path, count, &mut self.books);
        // An inner root with a single child is replaced by that child.
        while let Node::Inner(inner) = own(&mut self.root, &mut self.books) {
            if inner.len() > 1 {
                break;
            }
            let Some(child) = inner.pop_child() else { break };
            self.root = child;
            self.books.live.inners -= 1;
        }
    }

    /// Removes `key` if it is at the end of `path` and no other node has to change.
    #[inline]
    fn remove_at(&mut self, path: Path, key: &[u8]) -> bool {
        let found = follow_sole(&mut self.root, path, key).filter(|(leaf, _)| leaf.can_spare_one());
        found.map(|(leaf, at)| leaf.remove(at, &mut self.books)).is_some()
    }

    pub(super) fn defragment(&mut self, from: &[u8], bytes: usize) -> Option<Vec<u8>> {
        defragment::DefragStep::new(bytes).run(
            &mut self.root,
            &SearchKey::new(from),
            &mut self.books,
        )
    }

    /// Removes everything. O(1).
    pub(super) fn clear(&mut self) {
        self.books.reclaim.hold_tree(&self.books.live);
        self.books.live = empty_ledger();
        self.books.reclaim.release(std::mem::replace(&mut self.root, empty_root()));
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The value of `key` below `root`.
pub(super) fn get<'a>(root: &'a Node, key: &[u8]) -> Option<FoundValue<'a>> {
    let probe = SearchKey::new(key);
    let leaf = search(root, &probe).leaf;
    Some(leaf.value(leaf.find(&probe)?))
}

/// Returns the position at which a scan from `key` begins in the tree `root`.
pub(super) fn start<'k>(root: &Node, key: &'k [u8]) -> ScanStart<'k> {
    (key, search(root, &SearchKey::new(key)).path)
}

/// As [`Tree::nth`], below `root`.
pub(super) fn nth(root: &Node, from: &[u8], to: &[u8], before: usize) -> Option<OwnedRecord> {
    let FoundLeaf { leaf, path, level } = search(root, &SearchKey::new(from));
    let start = path.ending(level, leaf.cells().rank(from));
    visit::nth(root, start, to, before).map(|(record, _)| record)
}

/// The leaf to which a key belongs.
struct FoundLeaf<'a> {
    leaf: &'a Leaf,
    /// The path to the leaf. Its entries from `level` on are unused.
    path: Path,
    level: u32,
}

/// The leaf to which a key belongs, and the key's index in that leaf.
struct LeafPosition<'a> {
    leaf: &'a Leaf,
    /// The key's index, or `None` if the key does not exist.
    at: Option<usize>,
    path: Path,
}

/// Searches from the root down.
fn search<'a>(root: &'a Node, probe: &SearchKey<'_>) -> FoundLeaf<'a> {
    let (mut node, mut path, mut level) = (root, Path::default(), 0);
    loop {
        match node {
            Node::Inner(inner) => {
                let at = inner.child_at(probe);
                path.set(level, at);
                (node, level) = (inner.child(at), level + 1);
            }
            Node::Leaf(leaf) => return FoundLeaf { leaf, path, level },
        }
    }
}

/// The leaf at the end of `path`, if `probe` is between the nearest separators on both sides of it.
#[inline]
fn covering<'a>(root: &'a Node, path: Path, probe: &SearchKey<'_>) -> Option<FoundLeaf<'a>> {
    let (mut node, mut rest, mut level) = (root, path, 0);
    let (mut low, mut high) = (None, None);
    loop {
        match node {
            Node::Inner(inner) => {
                let at = rest.next_place();
                let [before, after] = inner.bounds(at);
                (low, high) = (before.or(low), after.or(high));
                (node, level) = (inner.nth(at)?, level + 1);
            }
            Node::Leaf(leaf) => {
                let is_within = low.is_none_or(|low| probe.compare(low).is_ge())
                    && high.is_none_or(|high| probe.compare(high).is_lt());
                return is_within.then_some(FoundLeaf { leaf, path, level });
            }
        }
    }
}

/// Returns the leaf and the record index at the end of `path`, if that leaf exists.
#[inline]
fn end_of(root: &Node, mut path: Path) -> Option<(&Leaf, usize)> {
    let mut node = root;
    loop {
        let at = path.next_place();
        match node {
            Node::Inner(inner) => node = inner.nth(at)?,
            Node::Leaf(leaf) => return Some((leaf, at)),
        }
    }
}

/// Returns the leaf and the record index at the end of `path`, if `key` is stored there.
#[inline]
fn follow<'a>(root: &'a Node, path: Path, key: &[u8]) -> Option<(&'a Leaf, usize)> {
    end_of(root, path).filter(|(leaf, at)| leaf.cells().is_at(*at, key))
}

/// As `follow`, but for changing the leaf. `None` if a node on the path is shared.
#[inline]
fn follow_sole<'a>(
    root: &'a mut SharedNode,
    mut path: Path,
    key: &[u8],
) -> Option<(&'a mut Leaf, usize)> {
    let mut node = root;
    loop {
        let at = path.next_place();
        match SharedNode::get_mut(node)? {
            Node::Inner(inner) => node = inner.nth_mut(at)?,
            Node::Leaf(leaf) => return leaf.cells().is_at(at, key).then_some((leaf, at)),
        }
    }
}

/// The leaf at the end of `path`, which must lead to one, for changing it.
#[inline]
fn own_leaf<'a>(
    root: &'a mut SharedNode,
    mut path: Path,
    books: &mut TreeAccounting,
) -> &'a mut Leaf {
    let mut node = root;
    loop {
        match own(node, books) {
            Node::Inner(inner) => node = inner.child_mut(path.next_place()),
            Node::Leaf(leaf) => return leaf,
        }
    }
}

fn empty_root() -> SharedNode {
    SharedNode::new(Node::Leaf(Leaf::new()))
}

fn empty_ledger() -> TreeCounters {
    TreeCounters { leaves: 1, ..TreeCounters::default() }
}

/// Inserts `probe`, which must not be there, into the leaf at the end of `path`. Returns the upper
/// part of `node` if that was split.
fn insert_below(
    node: &mut SharedNode,
    mut path: Path,
    probe: &SearchKey<'_>,
    value: NewValue<'_>,
    books: &mut TreeAccounting,
) -> Option<NodeSplit> {
    match own(node, books) {
        Node::Inner(inner) => {
            let at = path.next_place();
            let split = insert_below(inner.child_mut(at), path, probe, value, books)?;
            let split = inner.insert(at, split)?;
            books.live.inners += 1;
            Some(split)
        }
        Node::Leaf(leaf) => {
            let right = leaf.insert(probe, value, books)?;
            books.live.leaves += 1;
            let separator = leaf.separator(&right);
            books.separator_added(&separator);
            let ascending = right.is_ascending();
            Some(NodeSplit { separator, right: SharedNode::new(Node::Leaf(right)), ascending })
        }
    }
}

/// Removes `count` adjacent records, starting with the record that `path` leads to. Returns true if
/// `node` has too few children or records afterwards.
fn remove_below(
    node: &mut SharedNode,
    mut path: Path,
    count: usize,
    books: &mut TreeAccounting,
) -> bool {
    let at = path.next_place();
    match own(node, books) {
        Node::Inner(inner) => {
            if remove_below(inner.child_mut(at), path, count, books) {
                inner.rebalance(at, books);
            }
            inner.is_scant()
        }
        Node::Leaf(leaf) => {
            if count == leaf.len() {
                leaf.clear(books);
            } else {
                (at..at + count).rev().for_each(|at| leaf.remove(at, books));
            }
            leaf.is_scant()
        }
    }
}
