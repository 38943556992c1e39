//! Tests how the member policy, which replaces failed voters automatically, interacts with
//! administrative operations, restarts and leader failures.

use std::time::Duration;

use quorate_api::status::{MemberStatus, Wish};
use quorate_node::{Config, JoinMode};
use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT};
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
/// A slow tick which, together with infrequent scrubs, makes simulated hours cheap.
pub(crate) const TICK: Duration = Duration::from_millis(200);

pub(crate) fn slowly(_: &NodeSpec, config: &mut Config) {
    (config.pace.tick, config.scrub_every) = (TICK, Duration::from_hours(24));
}

/// Three voters in three zones, and hosts for `more` nodes.
pub(crate) fn in_zones(
    seed: u64,
    more: u64,
    look: impl Fn(&mut NodeSpec) + 'static,
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
) -> Sim {
    let mut sim = Sim::of_hosts(seed, [3, more], look, adjust, |_, _| ());
    sim.cluster.give_zones();
    sim.start_all(3);
    sim
}

/// Sends an operator request to the leader, and retries until it succeeds or is refused.
#[track_caller]
pub(crate) fn order(sim: &mut Sim, words: &str) -> Frame {
    let words = Vec::from_iter(words.split(' '));
    for _ in 0..100 {
        sim.until("somebody leads", |sim| sim.leader().is_some());
        let addr = format!("n{}:{OPERATOR_PORT}", sim.leader().unwrap());
        match sim.ask_at(&addr, &[&words]).remove(0).0 {
            Frame::Error(text) if text.starts_with("TRYAGAIN") => sim.run_for(TICK),
            answer => return answer,
        }
    }
    panic!("{words:?} is never carried out");
}

/// Returns the leader's member list, or an empty list if there is no leader.
pub(crate) fn members(sim: &Sim) -> Vec<MemberStatus> {
    sim.leader().map(|leader| sim.status(leader).members).unwrap_or_default()
}

fn named(sim: &Sim, fits: impl Fn(&MemberStatus) -> bool) -> String {
    let mut names = Vec::from_iter(members(sim).into_iter().filter(fits).map(|it| it.id));
    names.sort();
    names.join(" ")
}

#[track_caller]
fn until_roles(sim: &mut Sim, voters: &str, spares: &str) {
    sim.until(&format!("the voters are {voters}, and the spares {spares}"), |sim| {
        named(sim, |it| it.voter) == voters && named(sim, |it| it.is_spare) == spares
    });
}

pub(crate) fn join(sim: &mut Sim, number: u64) {
    let host = sim.host(number);
    sim.cluster.enlist(host);
    sim.start(number);
}

/// Creates a cluster in which n1 is the leader, n2 and n3 are voters, and n4 is a spare.
fn with_a_spare(settings: &str, adjust: impl Fn(&NodeSpec, &mut Config) + 'static) -> Sim {
    let mut sim = in_zones(1, 3, |_| (), adjust);
    assert_eq!(order(&mut sim, &format!("POLICY replace-after 4s{settings}")), ok());
    join(&mut sim, 4);
    until_roles(&mut sim, "n1 n2 n3", "n4");
    sim.run_for(5 * SECOND);
    assert_eq!(sim.leader(), Some(1));
    sim
}

#[test]
fn an_unreachable_voter_becomes_a_spare_that_is_later_promoted_or_removed() {
    let mut sim = with_a_spare(" forget-after 20s", |_, _| ());
    sim.stop(2, KillMode::Power);
    until_roles(&mut sim, "n1 n3 n4", "n2");
    sim.start(2);
    sim.run_for(2 * SECOND);
    sim.stop(1, KillMode::Power);
    until_roles(&mut sim, "n2 n3 n4", "n1");
    until_roles(&mut sim, "n2 n3 n4", "");
    sim.stop(3, KillMode::Power);
    sim.run_for(30 * SECOND);
    until_roles(&mut sim, "n2 n3 n4", "");
    assert_eq!(sim.ask(2, &["SET", "k", "v"]).0, ok());
    sim.start(1);
    sim.until("who was forgotten stops", |sim| !sim.world.is_up(sim.host(1)));
}

#[test]
fn a_rolling_restart_longer_than_the_replacement_timeout_replaces_no_voter() {
    let mut sim = with_a_spare("", |_, _| ());
    for number in [2, 3, 2, 3, 4, 1] {
        sim.stop(number, KillMode::Process);
        sim.run_for(2 * SECOND);
        sim.start(number);
        sim.run_for(2 * SECOND);
    }
    assert_eq!(named(&sim, |it| it.voter), "n1 n2 n3");
}

#[test]
fn a_leader_does_not_mistake_its_own_pause_for_unreachable_members() {
    let mut sim = with_a_spare("", |_, _| ());
    sim.stop(3, KillMode::Process);
    sim.run_for(SECOND);
    // All running nodes are paused, so n1 is still the leader when they resume.
    for number in [1, 2, 4] {
        sim.world.pause(sim.host(number), 60 * SECOND, Pause::Process);
    }
    sim.run_for(60 * SECOND);
    sim.start(3);
    sim.run_for(10 * SECOND);
    assert_eq!(named(&sim, |it| it.voter), "n1 n2 n3");
}

#[test]
fn a_leader_that_is_cut_off_with_the_spare_replaces_nobody() {
    let mut sim = with_a_spare("", |_, _| ());
    for (one, two) in [(1, 2), (1, 3), (4, 2), (4, 3)] {
        sim.cut_both_ways(one, two);
    }
    let last = sim.status(1).log_last;
    sim.run_for(15 * SECOND);
    assert_eq!(sim.status(1).log_last, last);
    sim.world.wire().heal_all();
    sim.run_for(10 * SECOND);
    assert_eq!(named(&sim, |it| it.voter), "n1 n2 n3");
}

#[test]
fn operator_requests_preserve_the_number_of_voters() {
    let waits = |spec: &NodeSpec, config: &mut Config| {
        if spec.number >= 5 {
            config.entrance = JoinMode::Wait;
        }
    };
    let mut sim = with_a_spare("", waits);
    let refusal = order(&mut sim, "PROMOTE n4");
    assert!(matches!(&refusal, Frame::Error(it) if it.contains("n4 is a spare")), "{refusal:?}");
    assert_eq!(order(&mut sim, "DEMOTE n3"), ok());
    until_roles(&mut sim, "n1 n2 n4", "");
    assert_eq!(order(&mut sim, "PROMOTE n3"), ok());
    until_roles(&mut sim, "n1 n2 n4", "n3");
    join(&mut sim, 5);
    join(&mut sim, 6);
    sim.run_for(SECOND);
    assert_eq!(order(&mut sim, "JOIN n5 n5:7000 n2"), ok());
    until_roles(&mut sim, "n1 n4 n5", "n3");

    // n6 has a slow disk, so the spare n3 replaces the failed n5 before n6 does, although the
    // operator has named n6 as the replacement.
    sim.stop(5, KillMode::Power);
    sim.world.disk(sim.host(6)).slow(100_000);
    assert_eq!(order(&mut sim, "JOIN n6 n6:7000 n5"), ok());
    until_roles(&mut sim, "n1 n3 n4", "n5");
    sim.stop(6, KillMode::Process);
    sim.world.disk(sim.host(6)).repair();
    sim.start(6);
    until_roles(&mut sim, "n1 n3 n4", "n6");

    assert_eq!(order(&mut sim, "POLICY"), ok());
    sim.run_for(2 * SECOND);
    assert_eq!(named(&sim, |it| it.wish == Wish::StaysLearner && !it.voter), "n6");
}

/// Corrupts the log of n2, and waits until n2 has rejoined with a new node ID.
fn damage(sim: &mut Sim) {
    let highest = members(sim).iter().map(|it| it.node).max();
    sim.stop(2, KillMode::Process);
    assert!(sim.world.disk(sim.host(2)).vanish("/data/log/manifest".as_ref()));
    sim.start(2);
    sim.until("it has a new number", |sim| named(sim, |it| Some(it.node) > highest) == "n2");
}

#[test]
fn a_damaged_voter_comes_back_as_a_spare_in_its_zone() {
    let mut sim = with_a_spare("", |_, _| ());
    damage(&mut sim);
    until_roles(&mut sim, "n1 n3 n4", "n2");
    assert_eq!(named(&sim, |it| it.zone == "z2" && it.node == 5), "n2");
}

#[test]
fn a_damaged_voter_gets_its_vote_back_although_the_policy_would_give_it_none() {
    for (more, policy, voters) in [(0, "vote-in z1", "n1 n2 n3"), (2, "voters 3", "n1 n2 n3 n4 n5")]
    {
        let mut sim = in_zones(1, more, |_| (), |_, _| ());
        (4..4 + more).for_each(|number| join(&mut sim, number));
        until_roles(&mut sim, voters, "");
        assert_eq!(order(&mut sim, &format!("POLICY {policy}")), ok());
        damage(&mut sim);
        until_roles(&mut sim, voters, "");
    }
}

#[test]
fn leadership_moves_to_the_preferred_zone_except_after_clock_skew_or_a_transfer() {
    let mut sim = in_zones(1, 0, |_| (), slowly);
    sim.world.jump_clock(sim.host(2), 60_000);
    assert_eq!(order(&mut sim, "POLICY lead-in z2"), ok());
    sim.run_for(60 * SECOND);
    assert_eq!((sim.leader(), sim.status(1).leader_changes), (Some(1), 1));
    sim.world.set_clock_right(sim.host(2));
    sim.run_for(25 * SECOND);
    assert_eq!(sim.leader(), Some(1));
    sim.until("the lead is in its zone", |sim| sim.leader() == Some(2));
    assert_eq!(order(&mut sim, "TRANSFER n3"), ok());
    sim.run_for(Duration::from_mins(59));
    assert_eq!(sim.leader(), Some(3));
    sim.run_for(Duration::from_mins(2));
    assert_eq!(sim.leader(), Some(2));
}

#[test]
fn a_change_of_the_zones_that_vote_moves_the_cluster_and_loses_nothing() {
    let look = |spec: &mut NodeSpec| spec.zone = if spec.number > 3 { "us" } else { "eu" }.into();
    let mut sim = in_zones(1, 3, look, |_, _| ());
    assert_eq!(order(&mut sim, "POLICY replace-after 2s vote-in eu"), ok());
    (4..=6).for_each(|number| join(&mut sim, number));
    until_roles(&mut sim, "n1 n2 n3", "n4 n5 n6");
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    assert_eq!(order(&mut sim, "POLICY replace-after 2s vote-in us"), ok());
    until_roles(&mut sim, "n4 n5 n6", "n1 n2 n3");
    (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
    assert_eq!(sim.ask(4, &["GET", "k"]).0, Frame::Bulk("v".to_owned()));
}

#[test]
fn a_member_list_full_of_unreachable_spares_still_admits_a_new_node() {
    let mut sim = in_zones(1, 30, |_| (), slowly);
    assert_eq!(order(&mut sim, "POLICY replace-after 4s"), ok());
    for number in 4..=33 {
        join(&mut sim, number);
        let name = format!("n{number}");
        sim.until("it is a member", |sim| members(sim).iter().any(|it| it.id == name));
        sim.stop(number, KillMode::Power);
        let host = sim.host(number);
        sim.cluster.removed(&mut sim.world, host, RemovalReason::ForGood);
    }
    assert_eq!((members(&sim).len(), named(&sim, |it| it.voter)), (32, "n1 n2 n3".to_owned()));
}

#[test]
fn zones_and_member_policies_are_unavailable_until_all_members_are_upgraded() {
    let mut sim = in_zones(
        1,
        0,
        |_| (),
        |spec, config| {
            if spec.restarts == 0 {
                config.formats.highest = 3;
            }
        },
    );
    let refusal = order(&mut sim, "POLICY voters 3");
    assert!(matches!(&refusal, Frame::Error(it) if it.contains("upgrade all")), "{refusal:?}");
    (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
    (1..=2).for_each(|number| sim.start(number));
    sim.run_for(5 * SECOND);
    assert_eq!(named(&sim, |it| it.zone.is_empty()), "n1 n2 n3");
    sim.start(3);
    sim.until("all have zones", |sim| named(sim, |it| !it.zone.is_empty()) == "n1 n2 n3");
    assert_eq!(order(&mut sim, "POLICY voters 3"), ok());
}
