//! Prefetches the cache lines for a batch of upcoming lookups in parallel.
//!
//! A lookup is a chain of dependent cache misses: node, fingerprints, key, value. Run sequentially,
//! 16 lookups stall 16 times as long as one. This module advances all lookups one step at a time.
//! The loads within a step are independent, so the CPU overlaps them. (Group prefetching: Chen et
//! al., "Improving Hash Join Performance through Prefetching", ICDE 2004.) The actual lookups then
//! hit the CPU cache, and reuse the path through the tree ([`super::path`]).

use std::hint::black_box;

use super::heads::ApproxPosition;
use super::inner::InnerNode;
use super::key::SearchKey;
use super::leaf::Leaf;
use super::node::{Node, SharedNode};
use super::path::{Path, PathCache};
use super::prefetch::{Queue, Region};
use super::sizes::LEAF_MAX;

/// The number of concurrent lookups, which is about as many as a core can have cache misses.
const WIDTH: usize = 16;
/// Queued memory regions, which span many cache lines, are prefetched this many lookups before they
/// are used.
const LEAD: usize = 3;

/// The state of one lookup in progress.
#[derive(Debug)]
struct Lookup<'a> {
    probe: SearchKey<'a>,
    node: &'a Node,
    /// The node's parent, and the node's index in that parent.
    parent: Option<(&'a InnerNode, usize)>,
    /// Where the key belongs in the inner node.
    spot: ApproxPosition<'a>,
    path: Path,
    /// The likely index of the record in its leaf.
    at: Option<usize>,
}

impl<'a> Lookup<'a> {
    fn leaf(&self) -> Option<&'a Leaf> {
        self.node.as_leaf()
    }

    /// Prefetches the separators around the leaf. The lookup of a missing key reads them to verify
    /// its remembered path.
    fn prefetch_bounds(&self) {
        if let Some((parent, at)) = self.parent {
            parent.bounds(at).into_iter().flatten().for_each(|key| Region::of(key).prefetch());
        }
    }

    /// The leaves after this lookup's leaf that have the same parent.
    fn neighbours(&self) -> impl Iterator<Item = &'a SharedNode> + use<'a> {
        self.parent.into_iter().flat_map(|(parent, at)| parent.children(at + 1))
    }
}

/// Prefetches what looking up `keys` below `root` will touch.
pub(super) fn expect(root: &Node, keys: &[&[u8]], paths: &PathCache, queue: &Queue) {
    for keys in keys.chunks(WIDTH) {
        at_leaves(root, keys.iter().copied(), paths, |ways| {
            for way in &mut *ways {
                let Some(leaf) = way.leaf() else { continue };
                way.at = leaf.guess(&way.probe);
                if let Some(at) = way.at {
                    leaf.prefetch(at);
                } else {
                    way.prefetch_bounds();
                }
            }
            for (leaf, at) in ways.iter().filter_map(|way| Some((way.leaf()?, way.at))) {
                // A key that is not there may be inserted next.
                let lines = at.map_or(Some(leaf.cells().lines()), |at| leaf.lines_of_change(at));
                lines.into_iter().for_each(|lines| queue.push(lines));
            }
        });
    }
    (0..LEAD).for_each(|_| queue.step());
}

/// Prefetches the memory that [`super::visit::nth`] will touch for each pair of a start key and a
/// number of records to skip, and the memory that removing the found record will move.
pub(super) fn expect_nth(root: &Node, places: &[(&[u8], usize)], paths: &PathCache, queue: &Queue) {
    for places in places.chunks(WIDTH) {
        at_leaves(root, places.iter().map(|(from, _)| *from), paths, |ways| {
            let prefetch = |ways: &[Lookup<'_>], nth: usize| {
                let Some((way, (_, before))) = ways.get(nth).zip(places.get(nth)) else { return };
                way.leaf().into_iter().for_each(|leaf| leaf.cells().lines().prefetch());
                way.neighbours().take(leaves_for(*before)).for_each(|leaf| leaf.prefetch());
            };
            prefetch(ways, 0);
            for (nth, (from, before)) in places.iter().enumerate() {
                prefetch(ways, nth + 1);
                let Some(way) = ways.get_mut(nth) else { break };
                let Some(first) = way.leaf() else { break };
                let rank = *way.at.insert(first.cells().rank(from));
                // At the edge of a leaf, only the separators prove that this is the right leaf.
                if rank == 0 || rank == first.len() {
                    way.prefetch_bounds();
                }
                let mut at = rank.saturating_add(*before);
                let neighbours = way.neighbours().filter_map(|node| node.as_leaf());
                for leaf in [first].into_iter().chain(neighbours) {
                    if at < leaf.len() {
                        leaf.cells().prefetch(at);
                        queue.push(leaf.cells().lines_after(at));
                        break;
                    }
                    at -= leaf.len();
                }
            }
        });
    }
    (0..LEAD).for_each(|_| queue.step());
}

/// Prefetches the leaves whose records a call of [`super::visit::nth`] will count to skip `before`
/// records. These leaves follow the leaf at the end of `path`.
pub(super) fn expect_counted(root: &Node, mut path: Path, before: usize) {
    let (mut node, mut parent) = (root, None);
    while let Node::Inner(inner) = node {
        let at = path.next_place();
        (node, parent) = (inner.child(at), Some((inner, at)));
    }
    let neighbours = parent.into_iter().flat_map(|(parent, at)| parent.children(at + 1));
    neighbours.take(leaves_for(before)).for_each(|leaf| leaf.prefetch());
}

/// Returns how many leaves after the first may have to be counted to skip `records` records.
fn leaves_for(records: usize) -> usize {
    records.div_ceil(LEAF_MAX * 5 / 8)
}

/// Advances up to [`WIDTH`] lookups to their leaves, calls `finish`, and remembers their paths.
#[inline]
fn at_leaves<'a>(
    root: &'a Node,
    mut keys: impl ExactSizeIterator<Item = &'a [u8]>,
    paths: &PathCache,
    finish: impl FnOnce(&mut [Lookup<'a>]),
) {
    let count = keys.len();
    // A single lookup has nothing to overlap with.
    if count < 2 {
        return;
    }
    let mut ways: [Lookup<'_>; WIDTH] = std::array::from_fn(|_| Lookup {
        probe: keys.next().map_or_else(SearchKey::default, SearchKey::new),
        node: root,
        parent: None,
        spot: ApproxPosition::Rank(0),
        path: Path::default(),
        at: None,
    });
    let (ways, _) = ways.split_at_mut(count);
    let mut level = 0;
    // All leaves are equally deep.
    while ways.first().is_some_and(|way| way.leaf().is_none()) {
        descend(ways, level);
        level += 1;
    }
    finish(ways);
    for Lookup { probe, path, at, .. } in ways {
        paths.set(probe.hash(), path.ending(level, at.unwrap_or(LEAF_MAX)));
    }
}

/// Advances all lookups by one level. Each step reads what the previous step has prefetched.
fn descend(ways: &mut [Lookup<'_>], level: u32) {
    if level > 0 {
        for way in &*ways {
            if let Node::Inner(inner) = way.node {
                inner.prefetch();
            }
        }
    }
    for way in &mut *ways {
        if let Node::Inner(inner) = way.node {
            way.spot = inner.spot(&way.probe);
        }
    }
    for way in ways {
        if let Node::Inner(inner) = way.node {
            let at = way.spot.rank(&way.probe);
            way.path.set(level, at);
            (way.node, way.parent) = (inner.child(at), Some((inner, at)));
            way.node.prefetch();
            // A real load waits for its cache line, which keeps this loop from issuing more
            // prefetches than the processor can track.
            black_box(way.leaf().is_some());
        }
    }
}
