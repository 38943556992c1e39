//! Tests which changes listeners receive, including when the change stream is full, when a worker
//! thread applies an entry, and when a snapshot replaces the state.

use super::{Change, ITEMS_MAX, KeyChange};
use crate::testing::TestKeyspace;

fn taken(play: &mut TestKeyspace) -> String {
    let show = |change: Change| match change {
        Change::Key { key: (db, key), kind, .. } => format!("{kind:?} {db} {}", key.escape_ascii()),
        Change::Flush { db, .. } => format!("Flush {db}"),
        Change::Swap { dbs, .. } => format!("Swap {dbs:?}"),
        other => format!("{other:?}"),
    };
    play.keyspace.take_changes().into_iter().map(show).collect::<Vec<_>>().join(", ")
}

fn run(play: &mut TestKeyspace, lines: &[&str]) -> String {
    lines.iter().for_each(|line| drop(play.run(line)));
    taken(play)
}

#[test]
fn only_changes_with_a_listener_are_recorded() {
    let mut play = TestKeyspace::default();
    assert_eq!(run(&mut play, &["SET k v", "FLUSHDB"]), "");
    play.keyspace.listen(0, b"k");
    play.keyspace.listen(0, b"k");
    play.keyspace.unlisten(0, b"k");
    let lines = ["MSET k v l v", "MOVE k 1", "SWAPDB 0 1", "FLUSHDB"];
    assert_eq!(run(&mut play, &lines), "Written 0 k, Removed 0 k, Swap [0, 1], Flush 0");
    play.keyspace.unlisten(0, b"k");
    assert_eq!(run(&mut play, &["SET k v", "FLUSHDB"]), "");
    play.keyspace.listen_to_all(true);
    assert_eq!(run(&mut play, &["SET l v", "MOVE l 2"]), "Written 0 l, Removed 0 l, Written 2 l");
}

#[test]
fn a_change_has_the_revision_of_its_command() {
    let mut play = TestKeyspace::default();
    play.keyspace.listen_to_all(true);
    play.run("SET k v");
    let revision = play.keyspace.record_in_memory(0, b"k").unwrap().revision();
    let expected = Change::Key { revision, key: (0, b"k"[..].into()), kind: KeyChange::Written };
    assert_eq!(play.keyspace.take_changes(), [expected]);
}

#[test]
fn changes_that_overflow_the_buffer_are_replaced_by_a_gap_marker() {
    let mut play = TestKeyspace::default();
    play.run("KEY.EVENTS E$");
    play.keyspace.listen_to_all(true);
    for _ in 0..ITEMS_MAX - 1 {
        play.keyspace.store.changes.key(0, b"filler", KeyChange::Written);
    }
    let taken_first = run(&mut play, &["MSET a v b v", "FLUSHDB"]);
    assert!(taken_first.ends_with("filler, Written 0 a, Gap { events: 2 }"));
    assert_eq!(run(&mut play, &["SET c v"]), r#"Written 0 c, Event("set") 0 c"#);
}

#[test]
fn a_first_listener_added_while_a_worker_applies_an_entry_gets_a_gap_marker() {
    for (listens_before, expected) in [(true, "Written 0 k"), (false, "Gap { events: 0 }")] {
        let mut play = TestKeyspace::default();
        if listens_before {
            play.keyspace.listen(0, b"other");
        }
        let mut copy =
            play.keyspace.read_only_copy().expect("the memory engine has read-only copies");
        play.keyspace.lend_listeners(&mut copy);
        copy.listen(0, b"k");
        play.run("SET k v");
        play.keyspace.take_listeners_back(&mut copy);
        assert_eq!(taken(&mut play), expected);
        assert_eq!(run(&mut play, &["SET l v", "DEL k"]), "Removed 0 k");
    }
}

#[test]
fn listeners_are_notified_of_a_snapshot_after_the_earlier_changes() {
    let (mut old, mut new) = (TestKeyspace::default(), TestKeyspace::default());
    old.keyspace.listen_to_all(true);
    old.run("SET k v");
    new.keyspace.take_listeners(&mut old.keyspace);
    assert_eq!(run(&mut new, &["SET l v"]), "Written 0 k, Snapshot, Written 0 l");
}
