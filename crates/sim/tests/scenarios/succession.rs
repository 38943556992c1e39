//! Tests replacing a voter with another node in one step, and demoting a voter, including when that
//! voter is the leader.

use std::time::Duration;

use quorate_api::status::{MemberStatus, Role, Wish};
use quorate_node::{Config, JoinMode};
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT};
use quorate_sim::world::KillMode;

use crate::healing::members;
use crate::sim::{Sim, ok};

/// Seed 23 of profile `members`: the only voter was the leader, had no node to transfer leadership
/// to, and stayed forever, although the operator was told that the replacement had succeeded.
#[test]
fn replacing_the_only_voter_hands_over_leadership_and_data_and_stops_the_old_node() {
    let waits = |spec: &NodeSpec, config: &mut Config| {
        if spec.number == 2 {
            config.entrance = JoinMode::Wait;
        }
    };
    let mut sim = Sim::unstarted(1, 2, |_| (), waits, |_| ());
    sim.start(1);
    sim.start(2);
    sim.until("the first one leads", |sim| sim.leader() == Some(1));
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    let order: &[&str] = &["JOIN", "n2", "n2:7000", "n1"];
    let addr = format!("n1:{OPERATOR_PORT}");
    assert_eq!(sim.ask_at(&addr, &[order]).remove(0).0, ok());
    sim.until("the second one is all there is", |sim| {
        let status = sim.status(2);
        let alone = status.members.len() == 1 && status.members.iter().all(|it| it.id == "n2");
        alone && status.role == Role::Leader
    });
    sim.until("who was replaced stops by itself", |sim| !sim.world.is_up(sim.host(1)));
    let value = quorate_sim::resp::Frame::Bulk("v".to_owned());
    assert_eq!(sim.ask(2, &["GET", "k"]).0, value);
    assert_eq!(sim.ask(2, &["SET", "k", "w"]).0, ok());
}

/// Seed 158: a node was elected before it knew of its demotion. After learning of it, the node
/// remained leader without a vote, and nothing was ever committed again.
#[test]
fn a_leader_that_learns_that_it_has_no_vote_any_more_hands_over() {
    for seed in 1..=8 {
        let mut sim = Sim::new(seed, 2);
        let keeps = sim.leader().unwrap();
        let loses = keeps % 2 + 1;
        // The follower receives the entry that demotes it, but its acknowledgement is lost.
        sim.world.wire().cut(sim.host(loses), sim.host(keeps));
        let addr = format!("n{keeps}:{OPERATOR_PORT}");
        sim.say_at(&addr, &["DEMOTE", &format!("n{loses}")]);
        sim.run_for(Duration::from_millis(50));
        sim.stop(keeps, KillMode::Power);
        sim.world.wire().heal_all();
        sim.start(keeps);
        sim.run_for(Duration::from_secs(5));
        sim.until("somebody with a vote leads", |sim| {
            let Some(leader) = sim.leader() else { return false };
            let name = format!("n{leader}");
            sim.status(leader).members.iter().any(|member| member.id == name && member.voter)
        });
        for number in [keeps, loses] {
            assert_eq!(sim.ask(number, &["SET", "k", "v"]).0, ok(), "seed {seed}");
        }
    }
}

/// The replaced member stopped as soon as the leader had *applied* the end of the joint
/// configuration. No other member had stored that, and the leader's commit index was not on any
/// disk. When the remaining members lost power, they waited forever for the stopped member's vote.
#[test]
fn a_replaced_voter_stops_once_the_remaining_members_have_stored_the_change_durably() {
    for seed in 1..=12 {
        let waits = |spec: &NodeSpec, config: &mut Config| {
            if spec.number == 3 {
                config.entrance = JoinMode::Wait;
            }
        };
        let mut sim = Sim::unstarted(seed, 3, |_| (), waits, |_| ());
        (1..=3).for_each(|number| sim.start(number));
        sim.until("two vote", |sim| {
            let members = sim.leader().map(|leader| sim.status(leader).members);
            members.is_some_and(|all| all.len() == 2 && all.iter().all(|member| member.voter))
        });
        let stays = sim.leader().unwrap();
        let goes = stays % 2 + 1;
        let addr = format!("n{stays}:{OPERATOR_PORT}");
        sim.say_at(&addr, &["JOIN", "n3", "n3:7000", &format!("n{goes}")]);
        sim.until("who was replaced stops by itself", |sim| !sim.world.is_up(sim.host(goes)));
        for number in [stays, 3] {
            sim.stop(number, KillMode::Power);
        }
        for number in [stays, 3] {
            sim.start(number);
        }
        sim.until("those who stay elect one of them", |sim| sim.leader().is_some());
        assert_eq!(sim.ask(stays, &["SET", "k", "v"]).0, ok(), "seed {seed}");
    }
}

/// A rolling replacement stops the next voter as soon as the last replacement is reported as
/// complete. While the dead voter still counts, that would leave no majority.
#[test]
fn another_voter_can_fail_as_soon_as_a_replacement_is_reported_as_complete() {
    for seed in 1..=12 {
        let waits = |spec: &NodeSpec, config: &mut Config| {
            if spec.number == 4 {
                config.entrance = JoinMode::Wait;
            }
        };
        let mut sim = Sim::unstarted(seed, 4, |_| (), waits, |_| ());
        (1..=4).for_each(|number| sim.start(number));
        sim.until("three vote", |sim| members(sim).iter().filter(|it| it.voter).count() == 3);
        let leader = sim.leader().unwrap();
        let (dead, follower) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        sim.stop(dead, KillMode::Power);
        let addr = format!("n{leader}:{OPERATOR_PORT}");
        sim.say_at(&addr, &["JOIN", "n4", "n4:7000", &format!("n{dead}")]);
        let is_complete = |it: &MemberStatus| it.id == "n4" && it.voter && it.wish == Wish::Vote;
        let deadline = sim.world.now() + Duration::from_secs(30);
        while !sim.status(leader).members.iter().any(is_complete) {
            assert!(sim.world.now() < deadline, "seed {seed}: {:?}", members(&sim));
            sim.run_for(Duration::from_micros(200));
        }
        let (fails, stays) = if seed % 2 == 0 { (leader, follower) } else { (follower, leader) };
        for number in [fails, stays, 4] {
            sim.stop(number, KillMode::Power);
        }
        for number in [stays, 4] {
            sim.start(number);
        }
        sim.until(&format!("seed {seed}: a leader is elected"), |sim| sim.leader().is_some());
        assert_eq!(sim.ask(stays, &["SET", "k", "v"]).0, ok(), "seed {seed}");
    }
}
