//! Tests that a linearizable read waits for a long-running log entry only if that entry, or a later
//! one, could change the read's result.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;

use crate::long::{ENGINES, SOON, TAKES, bulk, many, slow_sim};
use crate::sim::{Sim, ok};

/// Runs `before`, and starts a long entry that writes the keys k0, k1 and so on.
fn during_a_long_entry(engine: EngineKind, before: &[&[&str]]) -> (Sim, u64, u64) {
    let (mut sim, leader, follower) = slow_sim(engine, &["long-entries"]);
    assert_eq!(sim.ask(leader, &["MSET", "a", "old", "b", "old"]).0, ok());
    sim.ask_all(leader, before);
    sim.begin(leader, &[&many().iter().map(String::as_str).collect::<Vec<_>>()]);
    sim.run_for(SOON);
    (sim, leader, follower)
}

/// Commits a write after the long entry.
fn commit(sim: &mut Sim, leader: u64, write: &[&str]) {
    sim.begin(leader, &[write]);
    sim.run_for(SOON);
}

#[test]
fn a_read_waits_for_unapplied_entries_only_if_they_may_change_its_keys() {
    for engine in ENGINES {
        let (mut sim, leader, follower) = during_a_long_entry(engine, &[]);
        assert_eq!(sim.ask(follower, &["GET", "b"]).0, bulk("old"));
        commit(&mut sim, leader, &["SET", "b", "new"]);
        commit(&mut sim, leader, &["COPY", "a", "c"]);
        let script = "return redis.call('GET', 'k7')";
        let cases: [(&[&str], Frame, bool); 8] = [
            (&["GET", "a"], bulk("old"), false),
            (&["EXISTS", "a", "none"], Frame::Int(1), false),
            (&["GET", "k7"], bulk("new"), true),
            (&["GET", "b"], bulk("new"), true),
            (&["GET", "c"], bulk("old"), true),
            (&["EXISTS", "a", "k7"], Frame::Int(2), true),
            (&["DBSIZE"], Frame::Int(5003), true),
            (&["EVAL_RO", script, "1", "a"], bulk("new"), true),
        ];
        let asked = cases.map(|case| ([leader, follower].map(|at| sim.begin(at, &[case.0])), case));
        for (asked, (read, expected, waits)) in asked {
            for (answer, took) in asked.map(|asked| sim.answers(asked).remove(0)) {
                assert_eq!((&answer, took > SOON), (&expected, waits), "{engine:?}: {read:?}");
            }
        }
    }
}

#[test]
fn no_read_overtakes_a_write_that_names_no_keys() {
    for write in [&["FLUSHALL"][..], &["SWAPDB", "0", "1"]] {
        let (mut sim, leader, follower) = during_a_long_entry(EngineKind::Memory, &[]);
        commit(&mut sim, leader, write);
        assert_eq!(sim.ask(follower, &["GET", "a"]).0, Frame::Nil, "{write:?}");
    }
}

#[test]
fn a_read_does_not_overtake_an_earlier_read_of_its_connection() {
    let (mut sim, leader, follower) = during_a_long_entry(EngineKind::Memory, &[]);
    let reads: [&[&str]; 2] = [&["GET", "k7"], &["GET", "a"]];
    let together = sim.begin(follower, &reads);
    let apart = sim.begin_in_parts(follower, &reads, Duration::from_millis(100));
    sim.run_for(SOON);
    commit(&mut sim, leader, &["MSET", "k7", "newer", "a", "newer"]);
    for answers in [together, apart].map(|asked| sim.answers(asked)) {
        assert_eq!([&answers[0].0, &answers[1].0], [&bulk("newer"); 2]);
    }
}

#[test]
fn a_read_that_waits_because_of_a_keys_ttl_holds_back_later_reads_of_its_connection() {
    for engine in ENGINES {
        let before: [&[&str]; 1] = [&["PEXPIRE", "a", "1000"]];
        let (mut sim, leader, follower) = during_a_long_entry(engine, &before);
        sim.run_for(TAKES / 4);
        let asked = sim.begin(follower, &[&["GET", "a"], &["GET", "b"]]);
        sim.run_for(SOON);
        commit(&mut sim, leader, &["MSET", "a", "newer", "b", "newer"]);
        let answers = sim.answers(asked);
        let answers = [&answers[0].0, &answers[1].0];
        assert_ne!(answers, [&bulk("newer"), &bulk("old")], "{engine:?}");
    }
}

#[test]
fn data_that_expires_during_a_long_entry_is_not_returned() {
    let before: [&[&str]; 3] = [
        &["HSET", "h", "f", "v"],
        &["HPEXPIRE", "h", "1000", "FIELDS", "1", "f"],
        &["PEXPIRE", "a", "1000"],
    ];
    let (mut sim, _, follower) = during_a_long_entry(EngineKind::Memory, &before);
    sim.run_for(TAKES / 4);
    // As in Redis, the hash itself exists until its expired field is removed.
    let reads: [&[&str]; 3] = [&["EXISTS", "a"], &["HEXISTS", "h", "f"], &["EXISTS", "b"]];
    let asked = reads.map(|read| {
        sim.run_for(SOON / 5);
        sim.begin(follower, &[read])
    });
    let [a, h, b] = asked.map(|asked| sim.answers(asked).remove(0));
    assert_eq!([a.0, h.0, b.0], [0, 0, 1].map(Frame::Int));
    assert!(b.1 < SOON, "a key without a TTL has waited too");
}

#[test]
fn a_backup_includes_a_committed_log_entry_that_is_still_being_applied() {
    let (mut sim, leader, follower) = during_a_long_entry(EngineKind::Memory, &[]);
    let committed = sim.status(leader).commit;
    assert!(sim.back_up(follower).unwrap() >= committed);
}

#[test]
fn no_read_overtakes_a_permission_change() {
    let user: &[&str] = &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all"];
    let (mut sim, leader, follower) = during_a_long_entry(EngineKind::Memory, &[user]);
    commit(&mut sim, leader, &["ACL", "SETUSER", "ann", "-get"]);
    let answers = sim.ask_all(follower, &[&["AUTH", "ann", "pw"], &["GET", "a"]]);
    assert!(answers[0].0 == ok() && matches!(answers[1].0, Frame::Error(_)), "{answers:?}");
}
