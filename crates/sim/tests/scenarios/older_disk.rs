//! Tests a member whose disk is replaced by an older copy while the member is down.
//!
//! Random runs do not inject this fault. Unless a later leader knows that the member had
//! acknowledged the missing entries, the rollback is undetectable and Quorate makes no guarantee.

use std::time::Duration;

use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::OPERATOR_PORT;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, ok};

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.to_owned())
}

/// Writes `k` twice, so that only the leader and one other member store the second write. Then
/// restores that member's disk to a copy from before that write. Returns the leader, that member
/// and the third member.
fn gone_back(seed: u64) -> (Sim, [u64; 3]) {
    let mut sim = Sim::new(seed, 3);
    let leader = sim.leader().unwrap();
    let (back, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    assert_eq!(sim.ask(leader, &["SET", "k", "old"]).0, ok());
    sim.run_for(Duration::from_secs(1));
    sim.stop(back, KillMode::Power);
    let copy = sim.world.disk(sim.host(back)).copy();
    sim.start(back);
    sim.run_for(Duration::from_millis(100));
    sim.until("it has caught up", |sim| {
        sim.status(back).applied == sim.status(leader).applied && sim.leader() == Some(leader)
    });
    for number in [leader, back] {
        sim.cut_both_ways(other, number);
    }
    assert_eq!(sim.ask(leader, &["SET", "k", "new"]).0, ok());
    sim.stop(back, KillMode::Power);
    sim.world.disk(sim.host(back)).restore(copy);
    (sim, [leader, back, other])
}

#[test]
fn a_member_with_a_rolled_back_disk_is_rejected_and_no_acknowledged_write_is_lost() {
    for seed in 1..=4 {
        let (mut sim, [leader, back, other]) = gone_back(seed);
        let logs = sim.world.capture_logs();
        sim.start(back);
        sim.run_for(Duration::from_millis(1_500));
        drop(logs);
        let said = sim.world.take_branches();
        let refused = said.keys().any(|line| line.starts_with("peer does not let us in"));
        assert!(refused, "seed {seed}: {:?}", said.keys());
        // With the third member, there is a majority without the rolled-back member, and every
        // possible leader knows what was acknowledged.
        sim.world.wire().heal_all();
        sim.until("a majority serves", |sim| sim.leader().is_some_and(|it| it != back));
        let serving = sim.leader().unwrap();
        assert_eq!(sim.ask(serving, &["GET", "k"]).0, bulk("new"), "seed {seed}");
        sim.until("the third one is back", |sim| {
            let name = sim.cluster.name(sim.host(other));
            sim.status(serving).members.iter().any(|member| member.id == name && member.alive)
        });
        // Remove and replace the member, as an operator is advised to.
        let name = sim.cluster.name(sim.host(back));
        let addr = format!("n{serving}:{OPERATOR_PORT}");
        assert_eq!(sim.ask_at(&addr, &[&["LEAVE", &name]]).remove(0).0, ok());
        let host = sim.host(back);
        sim.cluster.removed(&mut sim.world, host, RemovalReason::Replaced);
        sim.until("another one votes in its place", |sim| {
            let members = sim.leader().map(|leader| sim.status(leader).members);
            members.is_some_and(|all| all.len() == 3 && all.iter().all(|it| it.voter && it.alive))
        });
        sim.stop(leader, KillMode::Power);
        sim.until("the others serve", |sim| sim.leader().is_some());
        for number in [back, other] {
            assert_eq!(sim.ask(number, &["GET", "k"]).0, bulk("new"), "seed {seed}: node {number}");
        }
    }
}

#[test]
fn a_member_whose_restored_disk_has_all_acknowledged_entries_serves() {
    let mut sim = Sim::new(5, 3);
    let leader = sim.leader().unwrap();
    let back = leader % 3 + 1;
    assert_eq!(sim.ask(leader, &["SET", "k", "v"]).0, ok());
    sim.run_for(Duration::from_secs(1));
    sim.stop(back, KillMode::Power);
    let disk = sim.world.disk(sim.host(back));
    let copy = disk.copy();
    disk.restore(copy);
    assert_eq!(sim.ask(leader, &["SET", "k", "later"]).0, ok());
    sim.start(back);
    sim.run_for(Duration::from_millis(100));
    sim.until("it has caught up", |sim| sim.status(back).applied == sim.status(leader).applied);
    assert_eq!(sim.ask(back, &["GET", "k"]).0, bulk("later"));
}
