//! Tests the tracking table and the broadcast prefixes at their limits. The simulator tests client
//! tracking on whole nodes.

use quorate_api::limits::KEY_BYTES_MAX;

use super::*;

fn register(tracking: &mut Tracking) -> (ClientId, Rc<Invalidations>) {
    let queue = Rc::new(Invalidations::new(&quorate_api::buffers::Pool::default()));
    (tracking.register(Rc::clone(&queue)), queue)
}

/// Drains the queue of invalidations and formats them as, for example, `a b | all`.
fn received(queue: &Invalidations) -> String {
    let show = |message| match message {
        Invalidation::All => "all".to_owned(),
        Invalidation::Keys(keys) => String::from_utf8(keys.names().join(&b' ')).unwrap(),
    };
    std::iter::from_fn(|| queue.take()).map(show).collect::<Vec<_>>().join(" | ")
}

/// Builds the changes of a log entry in which each command writes one key, with an optional author.
fn written(keys: &[(&str, Option<ClientId>)]) -> KeyChanges {
    let mut changed = KeyChanges::default();
    for (revision, (key, author)) in (0..).zip(keys) {
        let key = (0, key.as_bytes().into());
        changed.changes.push(Change::Key { revision, key, kind: KeyChange::Written });
        changed.authors.extend(author.map(|author| (revision..revision + 1, author)));
    }
    changed
}

#[test]
fn a_tracking_client_gets_one_invalidation_per_read_and_none_for_its_noloop_writes() {
    let mut tracking = Tracking::default();
    let [(one, one_queue), (other, other_queue)] = [(); 2].map(|()| register(&mut tracking));
    tracking.read(one, &[b"a", b"b"]);
    tracking.read(other, &[b"a"]);
    tracking.changed(&written(&[("a", Some(one)), ("a", Some(one)), ("c", None)]));
    assert_eq!([received(&one_queue), received(&other_queue)], ["", "a"]);
    tracking.changed(&written(&[("a", None), ("b", Some(other))]));
    assert_eq!([received(&one_queue), received(&other_queue)], ["a | b", ""]);
    assert_eq!(tracking.figures(), TrackingStats::default());
}

#[test]
fn a_noloop_broadcast_omits_only_keys_that_no_other_client_has_written() {
    let mut tracking = Tracking::default();
    let [(one, one_queue), (other, other_queue)] = [(); 2].map(|()| register(&mut tracking));
    tracking.add_prefixes(one, &["a".into(), "bb".into()]);
    tracking.add_prefixes(other, &["".into()]);
    let own = Some(one);
    tracking.changed(&written(&[("a1", own), ("a2", own), ("a2", None), ("b", None), ("bb", own)]));
    assert_eq!([received(&one_queue), received(&other_queue)], ["a2", "a1 a2 b bb"]);
    tracking.unregister(other);
    tracking.changed(&written(&[("bbc", None)]));
    assert_eq!((received(&one_queue), tracking.figures().prefixes), ("bbc".to_owned(), 2));
}

#[test]
fn lost_changes_a_snapshot_or_too_many_changes_invalidate_all_tracked_keys() {
    let many = written(&vec![("k", None); STEPS_MAX + 1]).changes;
    for changes in [vec![Change::Gap { events: 0 }], vec![Change::Snapshot], many] {
        let mut tracking = Tracking::default();
        let (id, queue) = register(&mut tracking);
        tracking.read(id, &[b"a"]);
        tracking.changed(&KeyChanges { changes, ..KeyChanges::default() });
        assert_eq!((received(&queue), tracking.figures().keys), ("all".to_owned(), 0));
    }
}

#[test]
fn too_many_changes_in_one_event_loop_iteration_invalidate_all_tracked_keys() {
    let mut tracking = Tracking::default();
    let (id, queue) = register(&mut tracking);
    let half = written(&vec![("k", None); STEPS_MAX / 2]);
    let read = written(&[("a", None)]);
    for (halves, expected) in [(1, "a"), (3, "all"), (1, "a")] {
        tracking.read(id, &[b"a"]);
        (0..halves).for_each(|_| tracking.changed(&half));
        tracking.changed(&read);
        tracking.end_turn();
        assert_eq!(received(&queue), expected);
    }
}

#[test]
fn a_full_table_sends_invalidations_for_evicted_keys() {
    let mut tracking = Tracking::default();
    let (id, queue) = register(&mut tracking);
    tracking.limit_keys(2);
    tracking.read(id, &[b"b", b"c", b"d"]);
    tracking.read(id, &[b"a"]);
    assert_eq!((received(&queue), tracking.figures().keys), ("b | c".to_owned(), 2));
    tracking.limit_keys(0);
    let fitting = TRACKED_BYTES_MAX / KEY_BYTES_MAX;
    for number in 0..fitting + 10 {
        tracking.read(id, &[&number.to_be_bytes().repeat(KEY_BYTES_MAX / 8)]);
    }
    let kept = tracking.figures().keys;
    let told = std::iter::from_fn(|| queue.take()).count();
    assert!(kept < fitting + 2 && kept + told == fitting + 12, "{kept} kept, {told} told");
}

#[test]
fn closed_connections_do_not_accumulate_as_readers_of_an_unchanged_key() {
    let mut tracking = Tracking::default();
    register(&mut tracking);
    for _ in 0..1000 {
        let (id, _) = register(&mut tracking);
        tracking.read(id, &[b"k"]);
        tracking.unregister(id);
    }
    assert!(tracking.figures().items < 10);
}

#[test]
fn a_read_of_too_many_keys_or_while_tracking_lags_is_invalidated_immediately() {
    let mut tracking = Tracking::default();
    let (id, queue) = register(&mut tracking);
    tracking.read(id, &vec![&b"k"[..]; READ_KEYS_MAX + 1]);
    tracking.is_behind = true;
    tracking.read(id, &[b"a", b"b"]);
    assert_eq!((received(&queue), tracking.figures().keys), ("all | a b".to_owned(), 0));
}
