//! Tests that a node rejects new requests quickly when there is no majority, but rejects none
//! during an ordinary leader change.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, is_not_applied, ok};

/// The limit for a quick rejection: one default election timeout, one tick, and a request on the
/// slowest network. This is far less than the three seconds that a request waits if there is a
/// leader.
const SOON: Duration = Duration::from_millis(700);

#[test]
fn a_node_that_has_long_had_no_leader_rejects_commands_quickly_as_not_applied() {
    let mut sim = Sim::new(1, 3);
    let lonely = sim.leader().unwrap();
    for other in (1..=3).filter(|number| *number != lonely) {
        sim.cut_both_ways(lonely, other);
    }
    sim.run_for(Duration::from_secs(3));
    for words in [&["SET", "k", "v"][..], &["GET", "k"], &["INCR", "n"]] {
        let (frame, took) = sim.ask(lonely, words);
        assert!(is_not_applied(&frame), "{words:?}: {frame:?}");
        assert!(took < SOON, "{words:?}: {took:?}");
    }
    sim.world.wire().heal_all();
    sim.until("a leader again", |sim| {
        let leader = sim.leader().map(|leader| sim.status(leader).node);
        (1..=3).all(|it| Some(sim.status(it).leader) == leader)
    });
    assert_eq!(sim.ask(lonely, &["INCR", "n"]).0, Frame::Int(1), "what was refused never happens");
}

#[test]
fn a_pipeline_without_a_leader_does_not_wait_once_per_command() {
    let mut sim = Sim::new(2, 3);
    for number in [2, 3] {
        sim.stop(number, KillMode::Power);
    }
    sim.run_for(Duration::from_secs(3));
    let commands: Vec<&[&str]> =
        (0..20).map(|n| if n % 2 == 0 { &["SET", "k", "v"][..] } else { &["GET", "k"] }).collect();
    for (frame, took) in sim.ask_all(1, &commands) {
        assert!(is_not_applied(&frame), "{frame:?}");
        assert!(took < SOON, "{took:?}");
    }
}

#[test]
fn stale_reads_continue_without_a_leader_even_after_a_write_of_their_session() {
    let mut sim = Sim::new(3, 3);
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    for number in [2, 3] {
        sim.stop(number, KillMode::Power);
    }
    sim.run_for(Duration::from_secs(3));
    let answers = sim.ask_all(1, &[&["READONLY"], &["SET", "k", "w"], &["GET", "k"]]);
    assert!(is_not_applied(&answers[1].0), "{:?}", answers[1]);
    assert_eq!(answers[2].0, Frame::Bulk("v".to_owned()));
}

/// Requests that have not been forwarded yet wait for the next leader, whichever node is elected.
#[test]
fn requests_during_a_change_of_leaders_succeed() {
    let mut split = Vec::new();
    for seed in 0..210 {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let (old, term) = (sim.status(leader).node, sim.status(leader).term);
        sim.stop(leader, KillMode::Power);
        let asked = leader % 3 + 1;
        // Vary the delay from just before to long after the first node notices the leader's
        // failure.
        sim.run_for(Duration::from_millis(400 + seed % 30 * 10));
        let follows = sim.status(asked).leader == old;
        let (frame, took) = sim.ask(asked, &["SET", "k", "v"]);
        // A request that was forwarded to the old leader may fail with an error that reports its
        // outcome.
        let honest = matches!(&frame, Frame::Error(_));
        // Split votes can prolong an election until the node stops waiting for a leader.
        if honest && !follows && sim.status(asked).term > term {
            split.push(seed);
            continue;
        }
        assert!(frame == ok() || follows && honest, "seed {seed}: {frame:?} after {took:?}");
    }
    assert!(split.len() <= 7, "split votes should be rare: seeds {split:?}");
}
