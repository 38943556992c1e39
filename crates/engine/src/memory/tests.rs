//! Tests the properties that are specific to the memory engine: the tree's shape, its statistics,
//! and the freeing of unused nodes.

use bytes::Bytes;

use super::key::{Key, SearchKey};
use super::ledger::{TreeCounters, key_bytes};
use super::node::{Node, SharedNode};
use super::sizes::{INNER_MAX, LEAF_MAX};
use super::tree::Tree;
use super::value::NewValue;
use super::{MemoryEngine, ReclaimQueue};
use crate::engine::{Engine as _, Reader as _};
use crate::testing::suite;

#[test]
fn the_memory_engine_keeps_the_contract() {
    suite::check(&mut || Box::new(MemoryEngine::new()));
}

#[test]
fn the_suite_for_reopening_accepts_an_engine_that_loses_nothing() {
    suite::check_reopen(&mut || Box::new(MemoryEngine::new()), &mut |engine| engine);
}

#[test]
#[should_panic(expected = "after a crash")]
fn the_reopen_test_suite_fails_an_engine_that_recovers_a_partial_batch() {
    suite::check_reopen(&mut || Box::new(MemoryEngine::new()), &mut |mut engine| {
        let applied = engine.applied();
        engine.put(b"half", Bytes::new()).unwrap();
        engine.write(applied + 1).unwrap();
        engine
    });
}

/// Walks the tree, checks its shape, and returns the statistics that the walk has found.
fn audit(tree: &Tree) -> TreeCounters {
    let mut found = TreeCounters::default();
    audit_below(tree.root(), None, None, &mut found);
    assert_eq!(*tree.live(), found, "the books are what a walk finds");
    found
}

fn audit_below(
    node: &SharedNode,
    low: Option<&Key>,
    high: Option<&Key>,
    found: &mut TreeCounters,
) -> u32 {
    match &**node {
        Node::Leaf(leaf) => {
            found.leaves += 1;
            assert!(leaf.len() <= LEAF_MAX);
            found.cells_resized(0, leaf.cells().capacity_bytes());
            for at in 0..leaf.len() {
                let key = leaf.key(at);
                assert!(low.is_none_or(|low| low.as_slice() <= key.as_slice()));
                assert!(high.is_none_or(|high| key.as_slice() < high.as_slice()));
                assert!(at == 0 || leaf.key(at - 1) < key);
                assert_eq!(leaf.find(&SearchKey::new(&key)), Some(at), "fingerprint");
                found.records += 1;
                found.added(key.len() + leaf.cells().value(at).len(), leaf.value_apart(at));
            }
            0
        }
        Node::Inner(inner) => {
            found.inners += 1;
            let separators = inner.separators();
            assert!((2..=INNER_MAX).contains(&inner.len()), "{} children", inner.len());
            assert_eq!(inner.len(), separators.len() + 1);
            for (at, separator) in separators.iter().enumerate() {
                assert_eq!(inner.child_at(&SearchKey::new(separator.as_slice())), at + 1, "heads");
            }
            found.key_bytes += separators.iter().map(key_bytes).sum::<u64>();
            let mut depths = inner.children(0).enumerate().map(|(at, child)| {
                let low = at.checked_sub(1).map_or(low, |at| Some(&separators[at]));
                let high = separators.get(at).or(high);
                audit_below(child, low, high, found)
            });
            let depth = depths.next().unwrap();
            assert!(depths.all(|other| other == depth), "all children are equally deep");
            depth + 1
        }
    }
}

fn value(n: u64) -> Bytes {
    Bytes::from(vec![1; usize::try_from(n % 140).unwrap()])
}

/// Keys of two kinds: short ones, and long ones that need an allocation, as their separators do.
fn key(n: u64) -> Vec<u8> {
    if n.is_multiple_of(3) {
        return format!("{n:0>50}").into_bytes();
    }
    n.to_be_bytes().to_vec()
}

fn scattered(n: u64) -> u64 {
    n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20
}

fn filled(count: u64, index: impl Fn(u64) -> u64) -> Tree {
    let mut tree = Tree::new(ReclaimQueue::new());
    for n in 0..count {
        tree.put(&key(index(n)), NewValue::Copied(&value(n)));
    }
    tree
}

#[test]
fn deleting_runs_of_records_leaves_other_records_and_views_intact() {
    for (index, run) in [(scattered as fn(u64) -> u64, 4096), (|n| n, 4096), (|n| n, 45)] {
        let mut tree = filled(30_000, index);
        let mut keys: Vec<_> = (0..30_000).map(|n| key(index(n))).collect();
        keys.sort();
        let (view, all) = (SharedNode::clone(tree.root()), keys.clone());
        for round in 0.. {
            let start = [0, keys.len() / 3, keys.len().saturating_sub(run)][round % 3];
            let gone: Vec<_> = keys.drain(start..keys.len().min(start + run)).collect();
            tree.remove_all(&gone.iter().map(Vec::as_slice).collect::<Vec<_>>());
            assert!(gone.iter().all(|key| tree.get(key).is_none()));
            if run > 100 || round % 50 == 0 || keys.is_empty() {
                assert_eq!(audit(&tree).records, keys.len() as u64);
            }
            if keys.is_empty() {
                break;
            }
        }
        assert_eq!((tree.live().leaves, tree.live().inners), (1, 0));
        assert!(all.iter().all(|key| super::tree::get(&view, key).is_some()));
    }
}

#[test]
fn ascending_keys_fill_the_leaves() {
    let mut tree = Tree::new(ReclaimQueue::new());
    for n in 0..50_000_u64 {
        tree.put(&n.to_be_bytes(), NewValue::Copied(&value(n)));
    }
    let found = audit(&tree);
    assert!(found.leaves <= 50_000 / LEAF_MAX as u64 + 2, "{} leaves", found.leaves);
    assert!(found.inners <= found.leaves / (INNER_MAX as u64 - 2) + 3, "{} inner", found.inners);
}

#[test]
fn descending_inserts_fill_leaves_completely_even_in_a_non_empty_tree() {
    for others in [0, 5, 20_000_u64] {
        let mut tree = Tree::new(ReclaimQueue::new());
        for n in 0..others {
            tree.put(&scattered(n).to_be_bytes(), NewValue::Copied(&value(n)));
        }
        let before = audit(&tree).leaves;
        for n in 0..50_000_u64 {
            tree.put(&((1 << 60) + 50_000 - n).to_be_bytes(), NewValue::Copied(&value(n)));
        }
        let added = audit(&tree).leaves - before;
        assert!(added <= 50_000 / LEAF_MAX as u64 + 3, "{added} leaves after {others} records");
    }
}

#[test]
fn ascending_inserts_below_existing_keys_fill_leaves_almost_completely() {
    let mut tree = Tree::new(ReclaimQueue::new());
    for n in 0..20_000_u64 {
        tree.put(&(1 << 60 | scattered(n)).to_be_bytes(), NewValue::Copied(&value(n)));
    }
    let before = audit(&tree).leaves;
    for n in 0..50_000_u64 {
        tree.put(&n.to_be_bytes(), NewValue::Copied(&value(n)));
    }
    let grown = audit(&tree).leaves - before;
    assert!(grown <= 50_000 / LEAF_MAX as u64 * 21 / 20, "{grown} leaves");
}

#[test]
fn random_inserts_fill_leaves_to_at_least_60_percent() {
    let found = audit(&filled(50_000, scattered));
    assert!(found.leaves < 50_000 * 10 / (LEAF_MAX as u64 * 6), "{} leaves", found.leaves);
}

#[test]
fn descending_inserts_fill_leaves_at_least_half() {
    let found = audit(&filled(20_000, |n| 1_000_000 - n));
    assert!(found.leaves <= 20_000 * 2 / LEAF_MAX as u64 + 4, "{} leaves", found.leaves);
}

#[test]
fn a_leaf_holds_few_very_long_keys() {
    let long = |n: u64| [&scattered(n).to_be_bytes()[..], &[7; 50_000]].concat();
    let mut tree = filled(100, scattered);
    (0..200).for_each(|n| tree.put(&long(n), NewValue::Copied(b"")));
    assert!(audit(&tree).leaves >= 80);
    for n in 0..200 {
        tree.remove(&long(n));
        tree.remove(&key(scattered(n)));
    }
    assert_eq!(audit(&tree), TreeCounters { leaves: 1, ..TreeCounters::default() });
}

#[test]
fn a_prefix_shared_by_neighbouring_keys_is_stored_once() {
    let mut tree = Tree::new(ReclaimQueue::new());
    for n in 0..20_000 {
        let key = format!("application:tenant:session:{:08}", scattered(n) % 100_000);
        tree.put(key.as_bytes(), NewValue::Copied(b"value"));
    }
    let found = audit(&tree);
    assert!(found.memory_bytes() < found.payload_bytes, "{found:?}");
}

#[test]
fn a_tree_shrinks_as_its_records_go() {
    let mut tree = filled(30_000, scattered);
    for n in 0..30_000 {
        tree.remove(&key(scattered(n)));
        if n % 1_000 == 0 {
            let found = audit(&tree);
            let least = found.records / (LEAF_MAX as u64 / 4);
            assert!(
                found.leaves <= least + 2,
                "{} leaves, {} records",
                found.leaves,
                found.records
            );
        }
    }
    assert_eq!(audit(&tree), TreeCounters { leaves: 1, ..TreeCounters::default() });
}

#[test]
fn ascending_and_descending_deletes_preserve_the_b_tree_invariants() {
    for descending in [false, true] {
        let mut tree = filled(20_000, |n| n);
        let mut keys: Vec<Vec<u8>> = (0..20_000).map(key).collect();
        keys.sort();
        if descending {
            keys.reverse();
        }
        for (nth, key) in keys.iter().enumerate() {
            tree.remove(key);
            if nth % 997 == 0 {
                audit(&tree);
            }
        }
        assert_eq!(audit(&tree), TreeCounters { leaves: 1, ..TreeCounters::default() });
    }
}

#[test]
fn the_statistics_stay_correct_when_views_force_copies() {
    let mut tree = filled(5_000, scattered);
    let empty = tree.reclaim().memory_bytes();
    assert_eq!(empty, 0);
    for round in 0..10_u64 {
        let frozen = SharedNode::clone(tree.root());
        for n in 0..2_000 {
            let n = scattered(n * 7 + round);
            if n.is_multiple_of(3) {
                tree.remove(&key(n));
            } else {
                tree.put(&key(n), NewValue::Copied(&value(n)));
            }
        }
        audit(&tree);
        assert!(tree.reclaim().memory_bytes() > 0, "the frozen root holds old nodes");
        tree.reclaim().release(frozen);
        while tree.reclaim().work(10) {}
        assert_eq!(tree.reclaim().memory_bytes(), 0, "nothing is held any more");
        assert_eq!(tree.reclaim().waiting(), 0);
    }
}

#[test]
fn memory_counts_an_overwritten_value_until_its_view_is_gone() {
    let mut engine = MemoryEngine::new();
    for n in 0..1_000_u32 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![1; 1_000])).unwrap();
    }
    engine.write(1).unwrap();
    let before = engine.stats().memory_bytes;
    let view = engine.view();
    for n in 0..1_000_u32 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![2; 1_000])).unwrap();
    }
    engine.write(2).unwrap();
    assert!(engine.stats().memory_bytes > 2 * before - before / 10, "both values are resident");
    drop(view);
    while engine.maintain(100) {}
    assert_eq!(engine.stats().memory_bytes, before);
}

#[test]
fn memory_falls_step_by_step_after_a_reset() {
    let mut engine = MemoryEngine::new();
    let empty = engine.stats().memory_bytes;
    for n in 0..1_000_u32 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![1; 1_000])).unwrap();
    }
    engine.reset();
    let mut last = engine.stats().memory_bytes;
    assert!(last > 1_000_000, "nothing was freed by the reset itself");
    let mut calls = 0;
    while engine.maintain(100) {
        assert!(engine.stats().memory_bytes < last);
        last = engine.stats().memory_bytes;
        calls += 1;
    }
    assert!(calls >= 9, "1,000 values in steps of 100 at most");
    assert_eq!(engine.stats().memory_bytes, empty);
}

#[test]
fn a_new_engine_frees_the_records_of_a_dropped_engine_once_no_view_holds_them() {
    let mut old = MemoryEngine::new();
    for n in 0..1_000_u32 {
        old.put(&n.to_be_bytes(), Bytes::from(vec![1; 1_000])).unwrap();
    }
    old.write(1).unwrap();
    let view = old.view();
    let mut new = MemoryEngine::sharing(old.reclaim());
    let empty = new.stats().memory_bytes;
    drop(old);
    assert!(!new.maintain(10), "the view still holds it all");
    assert_eq!(view.get(&7_u32.to_be_bytes()).unwrap().unwrap().len(), 1_000);
    drop(view);
    assert!(new.stats().memory_bytes > 1_000_000);
    while new.maintain(100) {}
    assert_eq!(new.stats().memory_bytes, empty);
}

#[test]
fn freeing_large_values_is_spread_over_many_maintenance_calls() {
    let mut engine = MemoryEngine::new();
    for n in 0..10_u32 {
        engine.put(&n.to_be_bytes(), Bytes::from(vec![1; 1 << 20])).unwrap();
    }
    engine.reset();
    let mut calls = 0;
    while engine.maintain(32) {
        calls += 1;
    }
    assert!(calls >= 9, "{calls} calls for 10 MiB");
}

#[test]
fn a_value_of_the_same_length_is_overwritten_in_place_unless_it_is_shared() {
    let mut engine = MemoryEngine::new();
    engine.put_copy(b"key", b"first").unwrap();
    engine.write(1).unwrap();
    let value = |engine: &MemoryEngine| engine.get(b"key").unwrap().unwrap().into_bytes();
    let place = |engine: &MemoryEngine| engine.get(b"key").unwrap().unwrap().as_ptr();
    engine.expect(&[b"key"]);
    let before = place(&engine);
    engine.put_copy(b"key", b"other").unwrap();
    engine.write(2).unwrap();
    assert_eq!((place(&engine), value(&engine).as_ref()), (before, b"other".as_ref()));

    let held = value(&engine);
    let view = engine.view();
    engine.expect(&[b"key"]);
    engine.put_copy(b"key", b"third").unwrap();
    engine.write(3).unwrap();
    assert_eq!(value(&engine).as_ref(), b"third");
    assert_eq!(held.as_ref(), b"other");
    assert_eq!(view.get(b"key").unwrap().unwrap().as_ref(), b"other");

    engine.put_copy(b"key", b"longer").unwrap();
    engine.write(4).unwrap();
    assert_eq!(value(&engine).as_ref(), b"longer");
    audit(&engine.tree);
}

#[test]
fn a_read_only_copy_and_its_views_do_not_see_concurrent_writes() {
    let mut engine = MemoryEngine::new();
    engine.put(b"k", Bytes::from_static(b"old")).unwrap();
    engine.write(1).unwrap();
    let copy = engine.read_only_copy().unwrap();
    let engine = std::thread::scope(|scope| {
        let written = scope.spawn(move || {
            for number in 0..10_000_u32 {
                engine.put(&number.to_be_bytes(), Bytes::from_static(b"new")).unwrap();
            }
            engine.put(b"k", Bytes::from_static(b"new")).unwrap();
            engine.write(2).unwrap();
            engine
        });
        for _ in 0..1000 {
            let view = copy.view();
            assert_eq!((view.applied(), copy.applied()), (1, 1));
            for reader in [&*view as &dyn crate::engine::Reader, &*copy] {
                assert_eq!(reader.get(b"k").unwrap().as_deref(), Some(&b"old"[..]));
                assert_eq!(reader.first(b"", b"j").unwrap(), None);
                assert_eq!(reader.last(b"", b"j").unwrap(), None);
            }
        }
        written.join().unwrap()
    });
    assert_eq!(engine.get(b"k").unwrap().as_deref(), Some(&b"new"[..]));
    assert_eq!((copy.stats().records, engine.stats().records), (1, 10_001));
}

#[test]
fn defragmenting_moves_every_record_in_bounded_steps_and_changes_nothing() {
    const RECORDS: u64 = 10_000;
    const STEP_BYTES: usize = 256 * 1024;
    let value_of = |n: u64| vec![n.to_be_bytes()[7]; [0, 50, 500, 2_000][(n % 4) as usize]];
    let mut engine = MemoryEngine::new();
    (0..RECORDS).for_each(|n| engine.put_copy(&key(scattered(n)), &value_of(n)).unwrap());
    engine.write(1).unwrap();
    let place = |engine: &MemoryEngine, n: u64| {
        let found = engine.get(&key(scattered(n))).unwrap().unwrap();
        assert_eq!(*found, *value_of(n));
        found.as_ptr()
    };
    let before: Vec<_> = (0..RECORDS).map(|n| place(&engine, n)).collect();
    let stats = engine.stats();

    let view = engine.view();
    assert_eq!(engine.defragment(b"", STEP_BYTES), Some(Vec::new()), "it waits for the view");
    drop(view);
    let (mut next, mut steps) = (Some(Vec::new()), 0);
    while let Some(from) = next {
        (next, steps) = (engine.defragment(&from, STEP_BYTES), steps + 1);
    }
    let needed = stats.payload_bytes / STEP_BYTES as u64;
    assert!((needed * 3 / 4..=2 * needed).contains(&steps), "{steps} steps");
    assert!((0..RECORDS).zip(before).all(|(n, before)| place(&engine, n) != before));
    assert_eq!(engine.stats(), stats);
    audit(&engine.tree);
}
