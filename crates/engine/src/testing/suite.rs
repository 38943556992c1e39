//! Provides the conformance tests for storage engines: one function for each "Must:" requirement,
//! named after the requirement.
//!
//! Every engine runs [`check`] in its tests, and one that survives a restart [`check_reopen`] too.
//! A broken rule is a panic that says what was seen. Keys have at least one byte here, because the
//! keyspace never uses an empty key.

mod model;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

pub use self::model::random_operations_equal_the_model;
use self::model::{Model, TestRng, assert_same};
use crate::engine::{Engine, EngineError, FoundValue, Reader, View};
use crate::way::Direction;

/// Opens a fresh, empty engine.
pub type OpenFn<'a> = &'a mut dyn FnMut() -> Box<dyn Engine>;

/// Stops an engine as a crash would and opens what is left of it.
pub type ReopenFn<'a> = &'a mut dyn FnMut(Box<dyn Engine>) -> Box<dyn Engine>;

/// After this many calls of [`Engine::maintain`] the suite decides that it never ends.
const MAINTAIN_CALLS_MAX: usize = 1_000_000;

/// Checks every rule for an open engine.
pub fn check(open: OpenFn<'_>) {
    a_fresh_engine_is_empty(open);
    the_engine_sees_its_open_batch_at_once(open);
    keys_and_values_of_any_bytes_come_back(open);
    deleting_what_is_absent_changes_nothing(open);
    a_visit_is_in_byte_order_and_within_its_bounds(open);
    a_visit_ends_where_the_visitor_says(open);
    a_visitor_can_get_other_records(open);
    first_and_last_find_the_nearest_record_within_their_bounds(open);
    a_count_is_that_of_a_visit_and_ends_with_its_steps(open);
    cloning_an_answer_copies_no_bytes(open);
    a_batch_carries_its_applied_index(open);
    an_applied_index_that_does_not_grow_panics(open);
    a_view_within_a_batch_panics(open);
    a_view_of_an_open_batch_has_its_changes_so_far(open);
    a_view_stays_frozen(open);
    a_view_can_be_read_and_dropped_on_another_thread(open);
    views_live_long_and_end_in_any_order(open);
    a_view_outlives_its_engine(open);
    a_read_only_copy_stays_as_it_was(open);
    a_batch_that_is_rolled_back_leaves_no_trace(open);
    a_reset_empties_the_engine_but_not_its_views(open);
    maintaining_comes_to_an_end(open);
    the_figures_follow_the_content(open);
    for seed in model::seeds() {
        random_operations_equal_the_model(open, seed);
    }
}

/// After a crash, an engine shows a whole number of batches, at least the durable ones.
pub fn check_reopen(open: OpenFn<'_>, reopen: ReopenFn<'_>) {
    for seed in model::seeds() {
        let mut rng = TestRng::new(seed);
        let mut engine = open();
        let mut states: Vec<Model> = vec![Model::new()];
        for applied in 1..=50_u64 {
            let mut state = states.last().cloned().unwrap_or_default();
            for _ in 0..rng.below(40) {
                let (key, value) = (rng.key(), rng.value());
                if rng.below(4) == 0 {
                    engine.delete(&key).expect("delete");
                    state.remove(&key);
                } else {
                    engine.put(&key, value.clone()).expect("put");
                    state.insert(key, value);
                }
            }
            engine.write(applied).expect("write");
            states.push(state);
            if rng.below(10) > 0 {
                continue;
            }
            let durable = engine.durable_applied();
            assert!(durable <= applied, "seed {seed}: durable {durable} of {applied} applied");
            engine = reopen(engine);
            let found = engine.applied();
            assert!(
                (durable..=applied).contains(&found),
                "seed {seed}: applied {found} after a crash, durable were {durable} of {applied}"
            );
            let at = usize::try_from(found).expect("a small number");
            let state = states.get(at).expect("a batch that was written");
            assert_same(engine.as_ref(), state, &|| format!("seed {seed}, reopened at {found}"));
            // The model can continue only if the crash has lost no batch.
            if found < applied {
                break;
            }
        }
    }
}

/// A fresh engine has no records, and its applied index is 0.
pub fn a_fresh_engine_is_empty(open: OpenFn<'_>) {
    let engine = open();
    assert_eq!(engine.applied(), 0);
    assert_eq!(engine.durable_applied(), 0);
    assert_eq!(engine.stats().records, 0);
    assert_eq!(engine.stats().views, 0);
    assert_same(engine.as_ref(), &Model::new(), &|| "a fresh engine".into());
    assert_same(engine.view().as_ref(), &Model::new(), &|| "its view".into());
}

/// A command sees what an earlier command of the same entry has written.
pub fn the_engine_sees_its_open_batch_at_once(open: OpenFn<'_>) {
    let mut engine = open();
    put(&mut engine, b"k", b"1");
    assert_eq!(get(engine.as_ref(), b"k"), Some(Bytes::from_static(b"1")));
    put(&mut engine, b"k", b"2");
    assert_eq!(get(engine.as_ref(), b"k"), Some(Bytes::from_static(b"2")));
    engine.delete(b"k").expect("delete");
    assert_eq!(get(engine.as_ref(), b"k"), None);
    put(&mut engine, b"k", b"3");
    engine.write(1).expect("write");
    assert_eq!(get(engine.as_ref(), b"k"), Some(Bytes::from_static(b"3")));
}

/// A visitor may call `get`. For example, a search reads the fields of a hash while it visits the
/// hash's key.
pub fn a_visitor_can_get_other_records(open: OpenFn<'_>) {
    let mut engine = open();
    for number in 0..=u8::MAX {
        put(&mut engine, &[b'a', number], &[b'b', number]);
        put(&mut engine, &[b'b', number], &[number; 100]);
        engine.write(u64::from(number) + 1).expect("write");
    }
    let view = engine.view();
    for reader in [engine.as_ref() as &dyn Reader, view.as_ref()] {
        let mut found = Vec::new();
        let visited = reader.visit(b"a", b"b", &mut |_, other_key| {
            found.extend(get(reader, other_key));
            ControlFlow::Continue(())
        });
        visited.expect("visit");
        assert_eq!(found, Vec::from_iter((0..=u8::MAX).map(|number| vec![number; 100])));
    }
}

/// Checks keys and values with zero bytes, 0xFF bytes, lengths around every boundary, and empty
/// values.
pub fn keys_and_values_of_any_bytes_come_back(open: OpenFn<'_>) {
    let mut engine = open();
    let mut model = Model::new();
    for len in [1, 2, 7, 8, 9, 15, 16, 17, 29, 30, 31, 32, 33, 63, 64, 65, 255, 256, 1_000] {
        for fill in [0, 1, b'x', 0x7f, 0x80, 0xff] {
            for last in [0, b'x', 0xff] {
                let mut key = vec![fill; len];
                key.extend([last]);
                let value = Bytes::from(vec![last; len - 1]);
                engine.put(&key, value.clone()).expect("put");
                model.insert(key, value);
            }
        }
    }
    engine.write(1).expect("write");
    assert_same(engine.as_ref(), &model, &|| "keys of any bytes".into());
}

/// A delete of an absent key is no error.
pub fn deleting_what_is_absent_changes_nothing(open: OpenFn<'_>) {
    let (mut engine, model) = hundred(open);
    for key in [&b"k"[..], b"k050x", b"k05", b"zzz", b"\0"] {
        engine.delete(key).expect("delete");
    }
    engine.write(2).expect("write");
    assert_same(engine.as_ref(), &model, &|| "after deletes of absent keys".into());
}

/// Scans in both directions include `from` and exclude `to`. An empty `to` means no upper bound.
pub fn a_visit_is_in_byte_order_and_within_its_bounds(open: OpenFn<'_>) {
    let (engine, model) = hundred(open);
    let bounds: [&[u8]; 9] =
        [b"", b"k", b"k000", b"k010", b"k0105", b"k050", b"k099", b"k0990", b"z"];
    for from in bounds {
        for to in bounds {
            model::assert_same_range(engine.as_ref(), &model, from, to, &|| "bounds".into());
        }
    }
}

/// `Break` ends a visit at once.
pub fn a_visit_ends_where_the_visitor_says(open: OpenFn<'_>) {
    let (engine, _) = hundred(open);
    for (wanted, way) in
        [1, 2, 31, 32, 33, 99].into_iter().flat_map(|n| [(n, Direction::Up), (n, Direction::Back)])
    {
        let mut seen = 0;
        let visited = way.visit(&engine, (b"", b""), &mut |_, _| {
            seen += 1;
            if seen == wanted { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        visited.expect("visit");
        assert_eq!(seen, wanted, "{way:?}");
    }
}

/// [`Reader::count`], [`Reader::sum`], `nth` and `nth_back` respect their bounds, and an error from
/// the `step` callback ends a count or a sum.
pub fn a_count_is_that_of_a_visit_and_ends_with_its_steps(open: OpenFn<'_>) {
    let mut engine = open();
    let key = |number: u64| number.to_be_bytes();
    for number in (0..12_000).step_by(2) {
        engine.put_copy(&key(number), &key(number)).expect("put");
    }
    engine.write(1).expect("write");
    let view = engine.view();
    for reader in [&*engine as &dyn Reader, &*view] {
        for (from, to) in [(0, 12_000), (1, 2), (2, 3), (63, 9001), (5000, 5000), (7000, 10)] {
            let count = reader.count(&key(from), &key(to), &mut || Ok(())).expect("count");
            assert_eq!(count, to.div_ceil(2).saturating_sub(from.div_ceil(2)), "{from} to {to}");
            let inside = (from..to).filter(|number| number % 2 == 0);
            let sum = reader.sum(&key(from), &key(to), &mut || Ok(())).expect("sum");
            assert_eq!(sum, inside.clone().sum(), "{from} to {to}");
            for before in [0, 1, 31, 32, 4468, 4469, 5999, 6000] {
                let up = reader.nth(&key(from), &key(to), before).expect("nth");
                let back = reader.nth_back(&key(from), &key(to), before).expect("nth");
                assert_eq!(
                    [up, back].map(|found| found.map(|(key, _)| key)),
                    [inside.clone().nth(before), inside.clone().nth_back(before)]
                        .map(|number| number.map(|number| key(number).to_vec())),
                    "after {before} from {from} to {to}"
                );
            }
        }
        assert_eq!(reader.count(&key(11_000), b"", &mut || Ok(())).expect("count"), 500);
        let failed = || EngineError::Damage("enough".to_owned());
        assert!(reader.count(b"", b"", &mut || Err(failed())).is_err());
        assert!(reader.sum(b"", b"", &mut || Err(failed())).is_err());
    }
    engine.put_copy(&key(1), b"short").expect("put");
    assert!(matches!(engine.sum(b"", b"", &mut || Ok(())), Err(EngineError::Damage(_))));
}

/// `first` and `last` return the same record as a forward or backward scan that stops after one.
pub fn first_and_last_find_the_nearest_record_within_their_bounds(open: OpenFn<'_>) {
    let (engine, _) = hundred(open);
    let name = |found: Option<(Vec<u8>, Bytes)>| {
        found.map(|(key, _)| String::from_utf8_lossy(&key).into_owned())
    };
    let last = |from: &[u8], to: &[u8]| name(engine.last(from, to).expect("last"));
    assert_eq!(last(b"", b""), Some("k099".to_owned()));
    assert_eq!(last(b"k050", b"k051"), Some("k050".to_owned()));
    assert_eq!(last(b"", b"k050"), Some("k049".to_owned()));
    assert_eq!(last(b"k049\0", b"k050"), None);
    assert_eq!(last(b"", b"k"), None);
    assert_eq!(last(b"k050", b"k050"), None);
    let first = |from: &[u8], to: &[u8]| name(engine.first(from, to).expect("first"));
    assert_eq!(first(b"", b""), Some("k000".to_owned()));
    assert_eq!(first(b"k050", b"k051"), Some("k050".to_owned()));
    assert_eq!(first(b"k050\0", b""), Some("k051".to_owned()));
    assert_eq!(first(b"k050\0", b"k051"), None);
    assert_eq!(first(b"k1", b""), None);
    assert_eq!(first(b"k050", b"k050"), None);
}

/// Cloning a returned value shares its bytes instead of copying them.
pub fn cloning_an_answer_copies_no_bytes(open: OpenFn<'_>) {
    let mut engine = open();
    engine.put(b"k", Bytes::from(vec![1; 1_000])).expect("put");
    engine.write(1).expect("write");
    let answer = get(engine.as_ref(), b"k").expect("just put");
    assert_eq!(answer.clone().as_ptr(), answer.as_ptr());
}

/// [`Engine::write`] sets the applied index, also for later views, and the index may skip numbers.
pub fn a_batch_carries_its_applied_index(open: OpenFn<'_>) {
    let mut engine = open();
    put(&mut engine, b"k", b"1");
    assert_eq!(engine.applied(), 0, "the batch is still open");
    engine.write(7).expect("write");
    assert_eq!(engine.applied(), 7);
    let view = engine.view();
    engine.write(9).expect("an empty batch");
    assert_eq!((view.applied(), engine.view().applied(), engine.applied()), (7, 9, 9));
    assert!(engine.durable_applied() <= 9);
}

/// An entry applied twice is a bug.
pub fn an_applied_index_that_does_not_grow_panics(open: OpenFn<'_>) {
    for applied in [0, 4, 5] {
        let mut engine = open();
        engine.write(5).expect("write");
        let again = catch_unwind(AssertUnwindSafe(|| engine.write(applied)));
        assert!(again.is_err(), "index {applied} after 5 was accepted");
    }
}

/// Taking a view during a batch panics, because the view would show half of the batch.
pub fn a_view_within_a_batch_panics(open: OpenFn<'_>) {
    let mut engine = open();
    put(&mut engine, b"k", b"1");
    assert!(catch_unwind(AssertUnwindSafe(|| drop(engine.view()))).is_err(), "a view after a put");
    engine.write(1).expect("write");
    drop(engine.view());
    engine.delete(b"k").expect("delete");
    assert!(catch_unwind(AssertUnwindSafe(|| drop(engine.view()))).is_err(), "and after a delete");
}

/// A view that is taken within a batch has the changes up to then, and no later ones.
pub fn a_view_of_an_open_batch_has_its_changes_so_far(open: OpenFn<'_>) {
    let (mut engine, mut model) = hundred(open);
    let mut views = Vec::new();
    for key in model.clone().into_keys().step_by(9) {
        let added = [&key[..], b"+"].concat();
        engine.delete(&key).expect("delete");
        put(&mut engine, &added, b"new");
        model.remove(&key);
        model.insert(added, Bytes::from_static(b"new"));
        views.extend(engine.view_within_batch().map(|view| (view, model.clone())));
    }
    engine.write(2).expect("write");
    for (nth, (view, model)) in views.iter().enumerate() {
        assert_same(view.as_ref(), model, &|| format!("view {nth} of one batch"));
    }
}

/// A view never shows a later write.
pub fn a_view_stays_frozen(open: OpenFn<'_>) {
    let (mut engine, model) = hundred(open);
    let view = engine.view();
    for key in model.keys() {
        engine.put(key, Bytes::from_static(b"later")).expect("put");
    }
    put(&mut engine, b"k0505", b"later");
    assert_same(view.as_ref(), &model, &|| "under overwrites".into());
    engine.write(2).expect("write");
    for key in model.keys() {
        engine.delete(key).expect("delete");
    }
    engine.write(3).expect("write");
    assert_same(view.as_ref(), &model, &|| "under deletes".into());
    assert_eq!(view.applied(), 1);
    assert_eq!(engine.view().first(b"", b"").expect("first").map(|(key, _)| key), {
        Some(b"k0505".to_vec())
    });
}

/// [`View`] is `Send`, and dropping it on another thread does not harm the engine.
pub fn a_view_can_be_read_and_dropped_on_another_thread(open: OpenFn<'_>) {
    let (mut engine, model) = hundred(open);
    let view = engine.view();
    std::thread::scope(|scope| {
        let frozen = &model;
        let reader = scope.spawn(move || {
            for _ in 0..20 {
                assert_same(view.as_ref(), frozen, &|| "on another thread".into());
            }
        });
        for applied in 2..200_u64 {
            let key = format!("k{:03}", applied % 130);
            engine.put(key.as_bytes(), Bytes::from_static(b"later")).expect("put");
            engine.delete(format!("k{:03}", applied % 70).as_bytes()).expect("delete");
            engine.write(applied).expect("write");
            engine.maintain(3);
        }
        reader.join().expect("the view stayed frozen");
    });
    maintain_all(&mut engine);
    assert_eq!(engine.stats().views, 0);
}

/// Many concurrent views each keep their own state, and can be dropped in any order.
pub fn views_live_long_and_end_in_any_order(open: OpenFn<'_>) {
    let mut engine = open();
    let mut model = Model::new();
    let mut views: Vec<(Box<dyn View>, Model)> = Vec::new();
    let mut rng = TestRng::new(1);
    for applied in 1..=60 {
        for _ in 0..20 {
            let (key, value) = (rng.key(), rng.value());
            engine.put(&key, value.clone()).expect("put");
            model.insert(key, value);
        }
        engine.write(applied).expect("write");
        views.push((engine.view(), model.clone()));
        if applied % 3 == 0 {
            drop(views.remove(rng.index(views.len())));
        }
        engine.maintain(10);
    }
    assert_eq!(engine.stats().views, views.len() as u64);
    while !views.is_empty() {
        let (view, frozen) = views.swap_remove(rng.index(views.len()));
        assert_same(view.as_ref(), &frozen, &|| format!("view of {}", view.applied()));
        drop(view);
        engine.maintain(10);
    }
    assert_eq!(engine.stats().views, 0);
    assert_same(engine.as_ref(), &model, &|| "the engine itself".into());
}

/// A view does not need its engine.
pub fn a_view_outlives_its_engine(open: OpenFn<'_>) {
    let (engine, model) = hundred(open);
    let view = engine.view();
    drop(engine);
    assert_same(view.as_ref(), &model, &|| "without its engine".into());
}

/// While the engine applies batches, its read-only copy and that copy's views show the earlier
/// state. The copy's in-memory reads are correct too.
pub fn a_read_only_copy_stays_as_it_was(open: OpenFn<'_>) {
    let mut engine = open();
    let mut model = Model::new();
    let mut rng = TestRng::new(7);
    for applied in 1..=60 {
        let copy = engine.read_only_copy();
        let before = model.clone();
        for _ in 0..20 {
            let (key, value) = (rng.key(), rng.value());
            if rng.below(3) == 0 {
                engine.delete(&key).expect("delete");
                model.remove(&key);
            } else {
                engine.put(&key, value.clone()).expect("put");
                model.insert(key, value);
            }
        }
        engine.write(applied).expect("write");
        let Some(copy) = copy else { return };
        assert_eq!((copy.applied(), copy.view().applied()), (applied - 1, applied - 1));
        let what = || format!("the read-only copy of {}", applied - 1);
        assert_same(&copy, &before, &what);
        assert_same(&*copy.view(), &before, &what);
        for key in before.keys().chain(model.keys()) {
            match copy.resident().get(key) {
                Err(EngineError::Deferred(_)) => {}
                found => {
                    let found = found.expect("get").map(FoundValue::into_bytes);
                    assert_eq!(found.as_ref(), before.get(key), "{}: {key:?}", what());
                }
            }
        }
        drop(copy);
        assert_same(engine.as_ref(), &model, &|| "the engine itself".into());
    }
}

/// After [`Engine::roll_back`], the engine, its views and its in-memory reads show the state at the
/// savepoint, whatever the batch has done.
pub fn a_batch_that_is_rolled_back_leaves_no_trace(open: OpenFn<'_>) {
    let (mut engine, mut model, mut rng) = (open(), Model::new(), TestRng::new(11));
    for applied in 1..=200 {
        if !engine.set_savepoint() {
            return;
        }
        let (mut changed, mut keys) = (model.clone(), Vec::new());
        for _ in 0..20 {
            let (key, other, value) = (rng.key(), rng.key(), rng.value());
            match rng.below(5) {
                0 => {
                    engine.delete_all(&[&key]).expect("delete");
                    changed.remove(&key);
                }
                1 => {
                    let patches = [3000, 2].map(|offset| crate::Patch { offset, bytes: &value });
                    engine.patch(&key, &patches).expect("patch");
                    let mut new = changed.get(&key).cloned().unwrap_or_default().into();
                    patches.iter().for_each(|patch| patch.apply(&mut new));
                    changed.insert(key.clone(), new.freeze());
                }
                2 if key != other => {
                    engine.rename(&key, &other).expect("rename");
                    changed.remove(&key).map(|value| changed.insert(other.clone(), value));
                }
                _ => {
                    engine.put(&key, value.clone()).expect("put");
                    engine.mark_plain(&key, None);
                    changed.insert(key.clone(), value);
                }
            }
            keys.extend([key, other]);
        }
        assert_same(engine.as_ref(), &changed, &|| format!("within batch {applied}"));
        if rng.below(2) == 0 {
            engine.roll_back();
            assert_same(&*engine.view(), &model, &|| format!("a view after batch {applied}"));
        } else {
            engine.release_savepoint();
            model = changed;
        }
        engine.write(applied).expect("write");
        assert_same(engine.as_ref(), &model, &|| format!("after batch {applied}"));
        for key in keys {
            let is_absent = matches!(engine.replaced(&key), Ok(crate::OldRecord::Absent));
            assert_eq!(is_absent, !model.contains_key(&key), "after batch {applied}: {key:?}");
        }
    }
}

/// After [`Engine::reset`] the engine is as good as new, also within a batch; views keep the old
/// state.
pub fn a_reset_empties_the_engine_but_not_its_views(open: OpenFn<'_>) {
    let (mut engine, model) = hundred(open);
    let view = engine.view();
    put(&mut engine, b"half", b"a batch");
    engine.reset();
    assert_eq!((engine.applied(), engine.stats().records), (0, 0));
    assert_same(engine.as_ref(), &Model::new(), &|| "after a reset".into());
    assert_same(engine.view().as_ref(), &Model::new(), &|| "a view after a reset".into());
    put(&mut engine, b"k050", b"new");
    engine.write(1).expect("an applied index may start afresh");
    maintain_all(&mut engine);
    assert_same(view.as_ref(), &model, &|| "a view from before the reset".into());
    let new = BTreeMap::from([(b"k050".to_vec(), Bytes::from_static(b"new"))]);
    assert_same(engine.as_ref(), &new, &|| "filled again".into());
}

/// Without views, enough calls of [`Engine::maintain`] free everything.
pub fn maintaining_comes_to_an_end(open: OpenFn<'_>) {
    let (mut engine, model) = hundred(open);
    let view = engine.view();
    for key in model.keys().step_by(2) {
        engine.delete(key).expect("delete");
    }
    engine.write(2).expect("write");
    drop(view);
    maintain_all(&mut engine);
    assert_eq!(engine.stats().reclaimable, 0, "after a view");
    engine.reset();
    maintain_all(&mut engine);
    assert_eq!(engine.stats().reclaimable, 0, "after a reset");
}

/// The record and payload statistics are exact, unless the engine marks them as estimates. The
/// number of views is always exact. Memory usage is at least the payload, and falls again.
pub fn the_figures_follow_the_content(open: OpenFn<'_>) {
    let mut engine = open();
    let empty = engine.stats();
    for n in 0..500_u32 {
        put(&mut engine, &n.to_be_bytes(), &[1; 1_000]);
    }
    engine.write(1).expect("write");
    let full = engine.stats();
    if !full.estimated {
        assert_eq!((full.records, full.payload_bytes), (500, 500 * 1_004));
    }
    let views = [engine.view(), engine.view()];
    assert_eq!(engine.stats().views, 2);
    drop(views);
    for n in 0..500_u32 {
        put(&mut engine, &n.to_be_bytes(), &[1; 10]);
    }
    for n in 0..250_u32 {
        engine.delete(&n.to_be_bytes()).expect("delete");
    }
    engine.write(2).expect("write");
    maintain_all(&mut engine);
    let half = engine.stats();
    assert_eq!(half.views, 0);
    if !half.estimated {
        assert_eq!((half.records, half.payload_bytes), (250, 250 * 14));
    }
    engine.reset();
    maintain_all(&mut engine);
    let reset = engine.stats();
    assert_eq!((reset.records, reset.payload_bytes), (0, 0));
    assert!(reset.memory_bytes <= full.memory_bytes.max(empty.memory_bytes));
}

fn hundred(open: OpenFn<'_>) -> (Box<dyn Engine>, Model) {
    let mut engine = open();
    let mut model = Model::new();
    for n in 0..100 {
        let (key, value) = (format!("k{n:03}").into_bytes(), Bytes::from(vec![1; n]));
        engine.put(&key, value.clone()).expect("put");
        model.insert(key, value);
    }
    engine.write(1).expect("write");
    (engine, model)
}

fn put(engine: &mut Box<dyn Engine>, key: &[u8], value: &[u8]) {
    engine.put(key, Bytes::copy_from_slice(value)).expect("put");
}

fn get(reader: &(impl Reader + ?Sized), key: &[u8]) -> Option<Bytes> {
    reader.get(key).expect("get").map(FoundValue::into_bytes)
}

fn maintain_all(engine: &mut Box<dyn Engine>) {
    let calls = (0..MAINTAIN_CALLS_MAX).take_while(|_| engine.maintain(1)).count();
    assert!(calls < MAINTAIN_CALLS_MAX, "maintain always says that more is left");
}
