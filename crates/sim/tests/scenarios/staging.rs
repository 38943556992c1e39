//! Tests that the result of a large `COPY` or of a command such as `SUNIONSTORE` is written in
//! chunks, so that other clients' commands can run in between.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::long::{ENGINES, SOON, TAKES, slow_sim};
use crate::sim::{PendingReplies, Sim, is_not_applied, ok};

const COUNT: i64 = 9000;
const STORE: &[&str] = &["SUNIONSTORE", "to", "s"];

/// Creates a cluster with a large set, in which staging and long entries are slow. Also returns the
/// leader and a follower.
fn filled(engine: EngineKind) -> (Sim, u64, u64) {
    let (mut sim, leader, follower) = slow_sim(engine, &["staging", "long-entries"]);
    fill(&mut sim, leader);
    (sim, leader, follower)
}

fn fill(sim: &mut Sim, leader: u64) {
    let members: Vec<String> = (0..COUNT).map(|n| n.to_string()).collect();
    for members in members.chunks(3000) {
        let words = ["SADD", "s"].into_iter().chain(members.iter().map(String::as_str));
        assert_eq!(sim.ask(leader, &words.collect::<Vec<_>>()).0, Frame::Int(3000));
    }
}

/// Sends `commands` to node `number`, after a read has ensured that the node has applied the large
/// set.
fn begin(sim: &mut Sim, number: u64, commands: &[&[&str]]) -> PendingReplies {
    assert!(matches!(sim.ask(number, &["SCARD", "s"]).0, Frame::Int(COUNT..)));
    sim.begin(number, commands)
}

fn frames(sim: &mut Sim, asked: PendingReplies) -> Vec<Frame> {
    sim.answers(asked).into_iter().map(|answer| answer.0).collect()
}

/// Runs until `count` entries have been applied after the staged write was planned.
fn until_pieces(sim: &mut Sim, number: u64, count: u64) {
    sim.run_for(TAKES);
    let (before, limit) = (sim.status(number).applied, sim.world.now() + TAKES);
    while sim.status(number).applied < before + count {
        assert!(sim.world.now() < limit, "no pieces are written");
        sim.run_for(Duration::from_micros(50));
    }
}

fn assert_stored(sim: &mut Sim, number: u64, count: i64) {
    let Frame::Array(members) = sim.ask(number, &["SMEMBERS", "to"]).0 else { panic!("no set") };
    assert_eq!(i64::try_from(members.len()), Ok(count));
    sim.until("all have the same state", |sim| {
        sim.statuses().iter().all(|status| status.digest == sim.status(number).digest)
    });
}

#[test]
fn a_large_sunionstore_blocks_no_other_client_and_keeps_its_pipelines_order() {
    for (engine, is_at_leader) in ENGINES.into_iter().zip([true, false]) {
        let (mut sim, leader, follower) = filled(engine);
        let number = if is_at_leader { leader } else { follower };
        let pipeline: [&[&str]; 6] = [
            &["SADD", "s", "before"],
            &["SCARD", "to"],
            STORE,
            &["SCARD", "to"],
            &["SADD", "s", "after"],
            &["SREM", "to", "before", "after"],
        ];
        let pipeline = begin(&mut sim, number, &pipeline);
        sim.run_for(TAKES / 2);
        for other in [leader, follower] {
            let answers = sim.ask_all(other, &[&["SET", "k", "v"], &["SCARD", "to"]]);
            assert_eq!([&answers[0].0, &answers[1].0], [&ok(), &Frame::Int(0)]);
            assert!(answers[1].1 < SOON, "{engine:?}: {answers:?}");
        }
        let began = sim.world.now();
        assert_eq!(frames(&mut sim, pipeline), [1, 0, COUNT + 1, COUNT + 1, 1, 1].map(Frame::Int));
        assert!(sim.world.now() - began < TAKES, "{engine:?}: there was a long entry");
        assert_stored(&mut sim, number, COUNT);
    }
}

#[test]
fn a_large_sunionstore_includes_concurrent_writes_to_its_source() {
    let (mut sim, leader, follower) = filled(EngineKind::Memory);
    let store = begin(&mut sim, follower, &[STORE]);
    sim.run_for(TAKES / 2);
    assert_eq!(sim.ask(leader, &["SADD", "s", "late"]).0, Frame::Int(1));
    assert_eq!(frames(&mut sim, store), [Frame::Int(COUNT + 1)]);
    // Only the last step of the staged write notices that a source key has been deleted.
    let store = begin(&mut sim, follower, &[STORE]);
    until_pieces(&mut sim, follower, 1);
    assert_eq!(sim.ask(leader, &["DEL", "s"]).0, Frame::Int(1));
    assert_eq!(frames(&mut sim, store), [Frame::Int(0)]);
    assert_stored(&mut sim, leader, 0);
}

#[test]
fn a_large_sunionstore_through_a_follower_continues_under_the_next_leader() {
    for engine in ENGINES {
        let (mut sim, leader, follower) = filled(engine);
        let store = begin(&mut sim, follower, &[STORE]);
        until_pieces(&mut sim, follower, 2);
        sim.stop(leader, KillMode::Process);
        let (answer, took) = sim.answers(store).remove(0);
        assert_eq!(answer, Frame::Int(COUNT));
        assert!(took < 2 * TAKES, "{engine:?}: it began anew");
        sim.start(leader);
        sim.until("it is back", |sim| sim.statuses().len() == 3);
        assert_stored(&mut sim, follower, COUNT);
    }
}

#[test]
fn a_large_sunionstore_on_an_isolated_node_fails_and_its_partial_result_is_removed() {
    let (mut sim, leader, follower) = filled(EngineKind::Memory);
    let before = sim.status(leader).engine_payload_bytes;
    let store = begin(&mut sim, leader, &[STORE]);
    until_pieces(&mut sim, follower, 2);
    (1..=3).filter(|other| *other != leader).for_each(|other| sim.cut_both_ways(leader, other));
    let answer = frames(&mut sim, store).remove(0);
    assert!(is_not_applied(&answer), "{answer:?}");
    sim.stop(leader, KillMode::Process);
    assert_stored(&mut sim, follower, 0);
    let has_pieces = |sim: &Sim| sim.status(follower).engine_payload_bytes > before + 10_000;
    assert!(has_pieces(&sim));
    sim.run_for(Duration::from_secs(110));
    sim.until("housekeeping has removed them", |sim| !has_pieces(sim));
}

#[test]
fn a_large_sunionstore_is_not_applied_if_its_user_loses_permission_meanwhile() {
    let (mut sim, leader, follower) = filled(EngineKind::Memory);
    assert_eq!(sim.ask(leader, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all"]).0, ok());
    let store = begin(&mut sim, follower, &[&["AUTH", "ann", "pw"], STORE]);
    sim.run_for(TAKES / 2);
    assert_eq!(sim.ask(leader, &["ACL", "SETUSER", "ann", "-sunionstore"]).0, ok());
    let answers = frames(&mut sim, store);
    assert!(answers[0] == ok() && is_not_applied(&answers[1]), "{answers:?}");
    assert_stored(&mut sim, leader, 0);
}

#[test]
fn a_sunionstore_whose_result_exceeds_memory_is_refused_and_changes_nothing() {
    let mut sim = Sim::with(1, 3, |_| (), |_, config| config.max_memory_bytes = 1 << 20, |_| ());
    let leader = sim.leader().unwrap();
    fill(&mut sim, leader);
    let is_refused = |frame: &Frame| format!("{frame:?}").contains("OOM the result needs");
    let large: &[&str] = &["SUNIONSTORE", "to", "s", "s", "s"];
    for commands in [&[large][..], &[&["MULTI"], &["SET", "to", "text"], large, &["EXEC"]]] {
        let asked = begin(&mut sim, leader, commands);
        let answers = frames(&mut sim, asked);
        assert!(answers.last().is_some_and(is_refused), "{answers:?}");
        assert_stored(&mut sim, leader, 0);
    }
    assert_eq!(sim.ask(leader, &["SDIFFSTORE", "to", "s", "s"]).0, Frame::Int(0));
}

#[test]
fn an_lrange_whose_reply_exceeds_memory_is_refused_but_a_smaller_range_succeeds() {
    let mut sim = Sim::with(1, 1, |_| (), |_, config| config.max_memory_bytes = 2 << 20, |_| ());
    let leader = sim.leader().unwrap();
    let push: Vec<_> = ["RPUSH", "l"].into_iter().chain(["x"; 6000]).collect();
    for _ in 0..20 {
        assert!(matches!(sim.ask(leader, &push).0, Frame::Int(_)));
    }
    let whole = format!("{:?}", sim.ask(leader, &["LRANGE", "l", "0", "-1"]).0);
    assert!(whole.contains("OOM the reply needs"), "{whole:.200}");
    let part = sim.ask(leader, &["LRANGE", "l", "0", "9999"]).0;
    assert!(matches!(part, Frame::Array(elements) if elements.len() == 10_000));
}

#[test]
fn a_sunionstore_of_a_large_uncached_set_does_not_block_other_writes() {
    let (mut sim, leader, follower) = filled(EngineKind::Disk);
    assert_eq!(sim.ask(leader, &["SADD", "few", "a", "b"]).0, Frame::Int(2));
    let flushes = sim.status(follower).engine_flushes;
    while sim.status(follower).engine_flushes < flushes + 2 {
        assert_eq!(sim.ask(leader, &["SET", "k", &"v".repeat(4000)]).0, ok());
    }
    sim.stop(follower, KillMode::Process);
    sim.start(follower);
    sim.until("it is back", |sim| sim.statuses().len() == 3);
    assert_eq!(sim.ask(follower, &["SET", "k", "v"]).0, ok());
    let store = sim.begin(follower, &[STORE]);
    sim.run_for(TAKES / 2);
    let small = sim.ask(follower, &["COPY", "few", "other"]);
    assert!(small.0 == Frame::Int(1) && small.1 < SOON, "{small:?}");
    assert_eq!(frames(&mut sim, store), [Frame::Int(COUNT)]);
    assert_stored(&mut sim, follower, COUNT);
}
