//! An interval tree that finds an interval containing a given key in logarithmic time.
//!
//! The tree is a treap ordered by interval start, in which each node stores the highest end in its
//! subtree (Cormen et al., "Interval trees"). Priorities are hashes of serial numbers, so the keys
//! that clients choose cannot unbalance the tree.

use std::cmp::Ordering;
use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_64;

use super::interval::Interval;

type Tree<T> = Option<Box<Node<T>>>;

struct Node<T> {
    interval: Rc<Interval>,
    serial: u64,
    priority: u64,
    value: T,
    /// The interval with the highest end in this subtree.
    furthest: Rc<Interval>,
    left: Tree<T>,
    right: Tree<T>,
}

impl<T> Node<T> {
    fn compare(&self, interval: &Interval, serial: u64) -> Ordering {
        (&self.interval.start, self.serial).cmp(&(&interval.start, serial))
    }

    /// Recomputes the highest interval end in this subtree. Must be called whenever a child
    /// changes.
    fn update(&mut self) {
        let children = self.left.iter().chain(&self.right).map(|child| &child.furthest);
        let furthest = children.fold(&self.interval, |a, b| if b.end > a.end { b } else { a });
        self.furthest = Rc::clone(furthest);
    }
}

/// A searchable set of key intervals, each with a value and a unique serial number.
pub(super) struct Index<T>(Tree<T>);

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Copy> Index<T> {
    pub(super) fn insert(&mut self, interval: &Rc<Interval>, serial: u64, value: T) {
        let node = Node {
            interval: Rc::clone(interval),
            serial,
            priority: xxh3_64(&serial.to_le_bytes()),
            value,
            furthest: Rc::clone(interval),
            left: None,
            right: None,
        };
        insert(&mut self.0, Box::new(node));
    }

    pub(super) fn remove(&mut self, interval: &Interval, serial: u64) {
        remove(&mut self.0, interval, serial);
    }

    /// Returns the value of an arbitrary interval, or `None` if the index is empty.
    pub(super) fn any(&self) -> Option<T> {
        self.0.as_ref().map(|node| node.value)
    }

    /// Returns the value of one of the intervals that contain `key`.
    pub(super) fn find(&self, key: &[u8]) -> Option<T> {
        let mut node = self.0.as_ref()?;
        while !node.interval.contains(key) {
            // Go left if an interval in the left subtree ends above the key. If that interval does
            // not contain the key, it starts above the key, and so does every interval in the right
            // subtree.
            let left = node.left.as_ref().filter(|left| left.furthest.end.is_above(key));
            node = left.or(node.right.as_ref())?;
        }
        Some(node.value)
    }
}

fn insert<T>(tree: &mut Tree<T>, mut new: Box<Node<T>>) {
    match tree {
        Some(node) if node.priority > new.priority => {
            let is_before = node.compare(&new.interval, new.serial).is_lt();
            insert(if is_before { &mut node.right } else { &mut node.left }, new);
            node.update();
        }
        _ => {
            (new.left, new.right) = split(tree.take(), &new.interval, new.serial);
            new.update();
            *tree = Some(new);
        }
    }
}

fn remove<T>(tree: &mut Tree<T>, interval: &Interval, serial: u64) {
    let Some(node) = tree else { return };
    match node.compare(interval, serial) {
        Ordering::Less => remove(&mut node.right, interval, serial),
        Ordering::Greater => remove(&mut node.left, interval, serial),
        Ordering::Equal => {
            *tree = merge(node.left.take(), node.right.take());
            return;
        }
    }
    node.update();
}

/// Splits `tree` into the nodes that sort before `(interval.start, serial)` and the remaining
/// nodes.
fn split<T>(tree: Tree<T>, interval: &Interval, serial: u64) -> (Tree<T>, Tree<T>) {
    let Some(mut node) = tree else { return (None, None) };
    if node.compare(interval, serial).is_lt() {
        let (before, after) = split(node.right.take(), interval, serial);
        node.right = before;
        node.update();
        (Some(node), after)
    } else {
        let (before, after) = split(node.left.take(), interval, serial);
        node.left = after;
        node.update();
        (before, Some(node))
    }
}

fn merge<T>(before: Tree<T>, after: Tree<T>) -> Tree<T> {
    let mut root = match (before, after) {
        (None, only) | (only, None) => return only,
        (Some(mut before), Some(after)) if before.priority > after.priority => {
            before.right = merge(before.right.take(), Some(after));
            before
        }
        (before, Some(mut after)) => {
            after.left = merge(before, after.left.take());
            after
        }
    };
    root.update();
    Some(root)
}
