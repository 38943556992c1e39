//! Tests that pipelines of mixed reads and writes receive their replies in order, and are as fast
//! as pipelines that only write.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, is_not_applied, ok};

/// The maximum number of log entries for a pipeline that arrives in a few chunks.
const FEW: u64 = 10;

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.into())
}

fn sim(engine: EngineKind) -> Sim {
    Sim::with(1, 3, move |spec| spec.engine = engine, |_, _| (), |_| ())
}

fn frames(answers: Vec<(Frame, Duration)>) -> Vec<Frame> {
    answers.into_iter().map(|(frame, _)| frame).collect()
}

#[test]
fn a_pipeline_of_mixed_writes_and_reads_keeps_its_order_and_needs_few_log_entries() {
    for engine in [EngineKind::Memory, EngineKind::Disk] {
        let mut sim = sim(engine);
        let leader = sim.leader().unwrap();
        // Write enough entries that the disk engine flushes them, and must read their records from
        // disk.
        for n in 0..60 {
            let key = format!("old{n}");
            assert_eq!(sim.ask(leader, &["SET", &key, &key]).0, ok());
        }
        for (node, counter) in [(leader, "of the leader"), (leader % 3 + 1, "of a follower")] {
            let old: Vec<String> = (0..60).map(|n| format!("old{n}")).collect();
            let (mut commands, mut expected) = (Vec::new(), Vec::new());
            for (old, n) in old.iter().zip(1..) {
                commands.extend([
                    vec!["INCR", counter],
                    vec!["GET", counter],
                    vec!["GET", old],
                    vec!["TTL", counter],
                ]);
                let count = bulk(&n.to_string());
                expected.extend([Frame::Int(n), count, bulk(old), Frame::Int(-1)]);
            }
            let commands: Vec<&[&str]> = commands.iter().map(Vec::as_slice).collect();
            let before = sim.status(leader).applied;
            assert_eq!(frames(sim.ask_all(node, &commands)), expected, "{engine:?} {counter}");
            let entries = sim.status(leader).applied - before;
            assert!(entries <= FEW, "{engine:?} {counter}: {entries} entries");
        }
        sim.until("all have one state", |sim| {
            let digests = [1, 2, 3].map(|number| sim.status(number).digest);
            digests[0] == digests[1] && digests[1] == digests[2]
        });
    }
}

#[test]
fn pipelined_script_load_commands_share_log_entries() {
    let mut sim = sim(EngineKind::Memory);
    let leader = sim.leader().unwrap();
    let scripts: Vec<String> = (0..60).map(|n| format!("return {n}")).collect();
    let commands: Vec<_> = scripts.iter().map(|script| ["SCRIPT", "LOAD", script]).collect();
    let commands: Vec<&[&str]> = commands.iter().map(<[_; 3]>::as_slice).collect();
    let before = sim.status(leader).applied;
    for (answer, _) in sim.ask_all(leader, &commands) {
        assert!(matches!(&answer, Frame::Bulk(name) if name.len() == 40), "{answer:?}");
    }
    let entries = sim.status(leader).applied - before;
    assert!(entries <= FEW, "{entries} entries");
}

#[test]
fn large_replies_do_not_accumulate_between_writes_that_replace_the_value() {
    let mut sim = sim(EngineKind::Memory);
    let leader = sim.leader().unwrap();
    for (bytes, is_large) in [(1000, false), (20_000, true)] {
        let mut value = "v".repeat(bytes);
        assert_eq!(sim.ask(leader, &["SET", "k", &value]).0, ok());
        let before = sim.status(leader).applied;
        let pair = [&["APPEND", "k", "w"][..], &["GET", "k"]];
        for pair in frames(sim.ask_all(leader, &pair.repeat(20))).chunks(2) {
            value.push('w');
            assert_eq!(pair[1], bulk(&value));
        }
        let entries = sim.status(leader).applied - before;
        assert_eq!(entries > FEW, is_large, "{bytes} bytes: {entries} entries");
    }
}

#[test]
fn read_only_transactions_and_keyspace_reads_keep_their_order_in_a_pipeline() {
    let mut sim = sim(EngineKind::Memory);
    let follower = sim.leader().unwrap() % 3 + 1;
    let queued = || Frame::Simple("QUEUED".to_owned());
    let pairs: [(&[&str], Frame); 15] = [
        (&["SET", "a", "1"], ok()),
        (&["MULTI"], ok()),
        (&["GET", "a"], queued()),
        (&["GET", "b"], queued()),
        (&["EXEC"], Frame::Array(vec![bulk("1"), Frame::Nil])),
        (&["SET", "b", "2"], ok()),
        (&["KEYS", "b"], Frame::Array(vec![bulk("b")])),
        (&["DEL", "b"], Frame::Int(1)),
        (&["DBSIZE"], Frame::Int(1)),
        (&["MULTI"], ok()),
        (&["EXISTS", "a", "b"], queued()),
        (&["EXEC"], Frame::Array(vec![Frame::Int(1)])),
        (&["SET", "c", "3"], ok()),
        (&["MGET", "a", "b", "c"], Frame::Array(vec![bulk("1"), Frame::Nil, bulk("3")])),
        (&["SCAN", "0", "MATCH", "x"], Frame::Array(vec![bulk("0"), Frame::Array(vec![])])),
    ];
    let commands: Vec<&[&str]> = pairs.iter().map(|(command, _)| *command).collect();
    let answers = frames(sim.ask_all(follower, &commands));
    for (answer, (command, expected)) in answers.iter().zip(&pairs) {
        assert_eq!(answer, expected, "{command:?}");
    }
}

/// The counterexample in `docs/design/replication.md`: an entry that was already sent may be
/// committed, along with later entries.
#[test]
fn a_read_after_a_forwarded_write_sees_writes_acknowledged_to_other_clients_meanwhile() {
    let mut sim = sim(EngineKind::Memory);
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    let pause = Duration::from_millis(150);
    let asked = sim.begin_in_parts(follower, &[&["SET", "k", "1"], &["GET", "k"]], pause);
    // The write reaches the leader, but no answer comes back.
    sim.world.wire().cut(sim.host(leader), sim.host(follower));
    sim.until("the first write is there", |sim| sim.status(leader).databases.len() == 1);
    assert_eq!(sim.ask(leader, &["SET", "k", "2"]).0, ok());
    assert_eq!(sim.status(follower).databases.len(), 0);
    sim.run_for(pause);
    sim.world.wire().heal(sim.host(leader), sim.host(follower));
    assert_eq!(frames(sim.answers(asked)), [ok(), bulk("2")]);
}

#[test]
fn pipelined_reads_succeed_between_writes_that_a_full_disk_refuses() {
    let look = |spec: &mut quorate_sim::cluster::NodeSpec| {
        spec.engine = EngineKind::Disk;
        spec.sizes.segment_bytes = 1024 * 1024;
    };
    let mut sim = Sim::with(1, 1, look, |_, _| (), |_| ());
    assert_eq!(sim.ask(1, &["SET", "k", "before"]).0, ok());
    sim.world.disk(sim.host(1)).fill(0);
    for writer in 0..8 {
        sim.write_on(1, &format!("k{writer}"));
    }
    sim.until("the node takes no more", |sim| sim.status(1).read_only.is_some());
    let commands: Vec<&[&str]> = [&["SET", "k", "after"][..], &["GET", "k"]].repeat(50);
    for pair in frames(sim.ask_all(1, &commands)).chunks(2) {
        assert!(is_not_applied(&pair[0]), "{pair:?}");
        assert_eq!(pair[1], bulk("before"));
    }
}

#[test]
fn pipelines_that_lose_their_leader_are_answered_in_order_and_applied_once() {
    let successes = (1..=6).filter(|seed| old_leader_completes_its_pipeline(*seed)).count();
    assert!(successes > 0);
}

/// Isolates the leader while every node has a pipeline, and checks all replies.
fn old_leader_completes_its_pipeline(seed: u64) -> bool {
    let mut sim = Sim::with(seed, 3, |spec| spec.engine = EngineKind::Memory, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for other in others {
        sim.cut_both_ways(leader, other);
    }
    let begin = |sim: &mut Sim, number: u64| {
        let counter = format!("of {number}");
        let pair = [&["INCR", &counter][..], &["GET", &counter]];
        sim.begin(number, &pair.repeat(20))
    };
    let asked = others.map(|number| begin(&mut sim, number));
    let lost = begin(&mut sim, leader);
    let expected: Vec<_> = (1..=20).flat_map(|n| [Frame::Int(n), bulk(&n.to_string())]).collect();
    // One of the two former followers is the new leader. Each of them has either never forwarded
    // its pipeline, or has had the pipeline returned unexecuted.
    for asked in asked {
        assert_eq!(frames(sim.answers(asked)), expected, "seed {seed}");
    }
    // The old leader's entries will never be applied, so it forwards their writes.
    for other in others {
        sim.heal_both_ways(leader, other);
    }
    let replies = frames(sim.answers(lost));
    if replies == expected {
        return true;
    }
    // Healing resets some connections, which loses the forwarded batch.
    for pair in replies.chunks(2) {
        assert!(is_not_applied(&pair[0]), "seed {seed}: {pair:?}");
        assert_eq!(pair[1], Frame::Nil, "seed {seed}");
    }
    false
}

#[test]
fn a_lost_forwarded_write_is_never_applied_after_a_later_write() {
    let mut sim = sim(EngineKind::Memory);
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    // The leader receives nothing, and closes the connection while the write is in flight. It
    // remains the leader.
    sim.world.wire().cut(sim.host(follower), sim.host(leader));
    let pause = Duration::from_secs(3);
    let commands: [&[&str]; 2] = [&["SET", "k", "first"], &["SET", "k", "second"]];
    let asked = sim.begin_in_parts(follower, &commands, pause);
    sim.run_for(pause * 2 / 3);
    sim.world.wire().heal(sim.host(follower), sim.host(leader));
    sim.until("the second write is there", |sim| sim.status(follower).databases.len() == 1);
    sim.stop(leader, KillMode::Power);
    sim.until("another one leads", |sim| sim.leader().is_some());
    let answers = frames(sim.answers(asked));
    assert!(is_not_applied(&answers[0]), "{answers:?}");
    assert_eq!(answers[1], ok());
    assert_eq!(sim.ask(follower, &["GET", "k"]).0, bulk("second"));
}
