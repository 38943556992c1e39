//! Fetches the cache lines of several lookups side by side, before the lookups are made.
//!
//! A lookup is a chain of cache misses: node, fingerprints, key, value. The address of each is
//! known only when the one before has arrived. One after the other, 16 lookups wait 16 times as
//! long as one. Here all of them take each step together: the loads of a step depend on nothing but
//! the step before, so the processor has them under way at once. (Group prefetching: Chen et al.,
//! "Improving Hash Join Performance through Prefetching", ICDE 2004.) The lookups that follow find
//! everything in the cache, and also the path down the tree ([`super::path`]).

use std::hint::black_box;

use super::cells::LINE_BYTES;
use super::heads::Spot;
use super::key::{Key, Probe};
use super::node::{Node, SharedNode};
use super::path::{Path, Paths};
use super::sizes::LEAF_MAX;

/// Lookups under way at once: about as many as a core can have cache misses.
const WIDTH: usize = 16;
/// How many bytes of a value are loaded; the processor loads the rest by itself as it is read.
/// Missing a cache line costs more when a value is overwritten than when it is read: the store
/// waits for its line, and some later operations wait for the store (a load that spans two stores,
/// a locked operation).
const TOUCHED_BYTES: usize = 512;

/// One lookup on its way.
#[derive(Debug)]
struct Way<'a> {
    probe: Probe<'a>,
    node: &'a SharedNode,
    /// The separators around the node in its parent.
    bounds: [Option<&'a Key>; 2],
    /// Where the key belongs in the inner node.
    spot: Spot<'a>,
    path: Path,
    /// The likely place of the record in its leaf.
    at: Option<usize>,
}

/// Loads into the processor's cache what looking up `keys` below `root` will touch.
pub(super) fn expect(root: &SharedNode, keys: &[&[u8]], paths: &Paths) {
    // A single lookup has nothing to overlap with.
    for keys in keys.chunks(WIDTH).filter(|keys| keys.len() > 1) {
        let mut ways: [Way<'_>; WIDTH] = std::array::from_fn(|nth| Way {
            probe: keys.get(nth).map_or_else(Probe::default, |key| Probe::new(key)),
            node: root,
            bounds: [None; 2],
            spot: Spot::Rank(0),
            path: Path::default(),
            at: None,
        });
        let (ways, _) = ways.split_at_mut(keys.len());
        let mut level = 0;
        // All leaves are equally deep.
        while ways.first().is_some_and(|way| matches!(**way.node, Node::Inner(_))) {
            descend(ways, level);
            level += 1;
        }
        touch_leaves(ways);
        for Way { probe, path, at, .. } in ways {
            paths.set(probe.hash(), path.ending(level, at.unwrap_or(LEAF_MAX)));
        }
    }
}

/// Takes all lookups one level down. Each step learns from the one before where to look; within a
/// step no load waits for another.
fn descend(ways: &mut [Way<'_>], level: u32) {
    let mut touched = 0;
    if level > 0 {
        for way in &*ways {
            if let Node::Inner(inner) = &**way.node {
                // Also the count of the node's owners, which a write needs.
                touched ^= inner.touch() ^ SharedNode::count(way.node);
            }
        }
    }
    for way in &mut *ways {
        if let Node::Inner(inner) = &**way.node {
            way.spot = inner.spot(&way.probe);
        }
    }
    if level > 0 {
        // A loop of its own: the processor looks only so many instructions ahead.
        touched = ways.iter().fold(touched, |all, way| all ^ way.spot.touch());
    }
    for way in ways {
        if let Node::Inner(inner) = &**way.node {
            let at = way.spot.rank(&way.probe);
            way.path.set(level, at);
            (way.node, way.bounds) = (inner.child(at), inner.bounds(at));
        }
    }
    black_box(touched);
}

/// Loads the leaves, then the cells, then the long values.
fn touch_leaves(ways: &mut [Way<'_>]) {
    let mut touched = 0;
    for way in &*ways {
        if let Node::Leaf(leaf) = &**way.node {
            touched ^= leaf.touch() ^ SharedNode::count(way.node);
        }
    }
    for way in &mut *ways {
        if let Node::Leaf(leaf) = &**way.node {
            way.at = leaf.guess(&way.probe);
        }
    }
    let mut values: [&[u8]; WIDTH] = [&[]; WIDTH];
    for (way, value) in ways.iter().zip(&mut values) {
        let Node::Leaf(leaf) = &**way.node else { continue };
        let Some(at) = way.at else {
            // A key that is not there may be inserted next, and the separators prove its path.
            touched ^= way.bounds.iter().flatten().map(|key| key.as_slice().len()).sum::<usize>();
            touched ^= leaf.cells().touch_all();
            continue;
        };
        touched ^= leaf.cells().touch(at);
        if let Some(apart) = leaf.value_apart(at) {
            *value = apart.as_slice();
        }
    }
    for value in values {
        let value = value.get(..TOUCHED_BYTES).unwrap_or(value);
        let mut at = 0;
        while let Some(byte) = value.get(at) {
            touched ^= usize::from(*byte);
            at += LINE_BYTES;
        }
        touched ^= value.last().map_or(0, |byte| usize::from(*byte));
    }
    black_box(touched);
}
