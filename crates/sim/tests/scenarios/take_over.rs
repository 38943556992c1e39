//! Tests disaster recovery in which a learner in another region takes over as a new cluster. The
//! old cluster must stop when its region restarts or reconnects.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate::recover::{recover, take_over};
use quorate_env::tasks::Task;
use quorate_node::{Config, JoinMode, Secret};
use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::healing::{members, order};
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
const OLD: [u64; 3] = [1, 2, 3];

/// Creates `voters` voters, and `learners` learners in another zone. All nodes have the key `k`.
fn regions(
    seed: u64,
    [voters, learners]: [u64; 2],
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
) -> Sim {
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        config.learner = spec.number > voters;
        config.zone = if config.learner { "far" } else { "near" }.to_owned();
        // A node whose disk was wiped joins the new cluster.
        if spec.name.contains('.') {
            (config.learner, config.entrance) = (true, JoinMode::Join(vec!["n4:7000".to_owned()]));
        }
        config.secret = Secret::new(b"the secret of both regions");
        adjust(spec, config);
    };
    let mut sim = Sim::of_hosts(seed, [voters, learners], |_| (), adjust, |_, _| ());
    sim.start_all(voters);
    for number in voters + 1..=voters + learners {
        let host = sim.host(number);
        sim.cluster.enlist(host);
        sim.start(number);
        sim.until("it is a member", |sim| members(sim).len() as u64 == number);
    }
    // Wait for the entries that record the nodes' zones, and then write a key. Their commit index
    // reaches the disk only with a later entry.
    sim.run_for(2 * SECOND);
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    sim.run_for(2 * SECOND);
    sim
}

fn stop_all(sim: &mut Sim, numbers: &[u64]) {
    numbers.iter().for_each(|number| sim.stop(*number, KillMode::Power));
}

/// Recovers node `number` as a new cluster with its previous settings, and waits until it leads.
pub(crate) fn promote(sim: &mut Sim, number: u64, takes_over: bool) {
    sim.stop(number, KillMode::Process);
    let (host, is_done) = (sim.host(number), Rc::new(Cell::new(false)));
    let done = Rc::clone(&is_done);
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            let dir = Path::new("/data");
            let made = if takes_over {
                take_over(&env, dir, &mut |_| ()).await
            } else {
                recover(&env, dir, &mut |_| ()).await
            };
            assert_eq!(made.unwrap().stops.is_empty(), !takes_over);
            done.set(true);
        })
    });
    sim.until("it is recovered", |sim| is_done.get() && !sim.world.is_up(host));
    sim.start(number);
    sim.run_for(SECOND);
}

#[track_caller]
fn until_ended(sim: &mut Sim, numbers: &[u64]) {
    sim.until(&format!("{numbers:?} have ended"), |sim| {
        numbers.iter().all(|number| !sim.world.is_up(sim.host(*number)))
    });
    stop_all(sim, numbers);
}

#[track_caller]
fn assert_serves(sim: &mut Sim, number: u64) {
    let answers = sim.ask_all(number, &[&["GET", "k"], &["SET", "other", "v"]]);
    assert_eq!([&answers[0].0, &answers[1].0], [&Frame::Bulk("v".to_owned()), &ok()]);
}

fn cut(sim: &Sim, one: u64, others: &[u64]) {
    others.iter().for_each(|other| sim.cut_both_ways(one, *other));
}

#[test]
fn old_voters_restarted_after_a_takeover_accept_no_write_and_stop_permanently() {
    for (seed, voters) in (1..=8).zip([3, 1].into_iter().cycle()) {
        let (old, new) = (Vec::from_iter(1..=voters), voters + 1);
        let mut sim = regions(seed, [voters, 1], |_, _| ());
        stop_all(&mut sim, &old);
        promote(&mut sim, new, true);
        assert_serves(&mut sim, new);
        // The regions are far apart, so the old members could elect a leader before they learn of
        // the takeover.
        sim.world.pause(sim.host(new), 3 * SECOND / 2, Pause::Process);
        old.iter().for_each(|number| sim.start(*number));
        sim.run_for(SECOND / 10);
        let late = sim.begin(1, &[&["SET", "late", "v"]]);
        until_ended(&mut sim, &old);
        assert!(!late.so_far().contains(&ok()), "seed {seed}");
        assert_serves(&mut sim, new);
        assert_eq!(sim.status(new).other_clusters, None);

        stop_all(&mut sim, &[new]);
        old.iter().for_each(|number| sim.start(*number));
        sim.run_for(SECOND);
        assert!(sim.statuses().is_empty(), "seed {seed}");
    }
}

#[test]
fn after_a_takeover_all_partitioned_old_voters_stop_once_one_of_them_is_reachable() {
    for reached in OLD {
        let mut sim = regions(reached, [3, 1], |_, config| config.secret = Secret::default());
        cut(&sim, 4, &OLD);
        promote(&mut sim, 4, true);
        assert_serves(&mut sim, 1);
        assert_serves(&mut sim, 4);
        sim.heal_both_ways(4, reached);
        until_ended(&mut sim, &OLD);
        assert_serves(&mut sim, 4);
    }
}

#[test]
fn a_member_that_learns_of_a_takeover_serves_no_client_and_notifies_peers_before_it_stops() {
    let mut sim = regions(1, [3, 1], |_, _| ());
    stop_all(&mut sim, &OLD);
    cut(&sim, 4, &[2, 3]);
    promote(&mut sim, 4, true);
    sim.start(1);
    sim.run_for(60 * SECOND);
    let answer = sim.ask(1, &["GET", "k"]).0;
    let is_clear = |text: &str| text.starts_with("CLUSTERDOWN") && text.contains("taken over");
    assert!(matches!(&answer, Frame::Error(text) if is_clear(text)), "{answer:?}");
    sim.start(2);
    sim.start(3);
    until_ended(&mut sim, &OLD);
}

#[test]
fn a_learner_that_rejoins_after_a_takeover_makes_the_old_members_stop() {
    let mut sim = regions(1, [3, 2], |_, _| ());
    stop_all(&mut sim, &OLD);
    promote(&mut sim, 4, true);
    sim.run_for(5 * SECOND);
    assert!(sim.status(5).trouble.is_some_and(|text| text.contains("taken over")));
    let host = sim.host(5);
    sim.cluster.removed(&mut sim.world, host, RemovalReason::Replaced);
    sim.until("it has joined", |sim| members(sim).len() == 2);
    assert_serves_soon(&mut sim, 5);
    cut(&sim, 4, &OLD);
    OLD.iter().for_each(|number| sim.start(*number));
    until_ended(&mut sim, &OLD);
    assert_serves(&mut sim, 5);
}

fn assert_serves_soon(sim: &mut Sim, number: u64) {
    sim.run_for(2 * SECOND);
    assert_serves(sim, number);
}

#[test]
fn neither_a_plain_recovery_nor_a_take_over_with_another_secret_stops_old_nodes() {
    for takes_over in [false, true] {
        let mut sim = regions(1, [3, 1], move |spec, config| {
            if takes_over && spec.restarts > 0 {
                config.secret = Secret::new(b"the secret of somebody else");
            }
        });
        promote(&mut sim, 4, takes_over);
        sim.run_for(20 * SECOND);
        OLD.iter().for_each(|number| assert_serves(&mut sim, *number));
    }
}

#[test]
fn a_second_take_over_stops_both_earlier_clusters() {
    let mut sim = regions(1, [3, 1], |_, _| ());
    stop_all(&mut sim, &OLD);
    promote(&mut sim, 4, true);
    let host = sim.host(3);
    sim.cluster.removed(&mut sim.world, host, RemovalReason::Replaced);
    sim.until("it has joined", |sim| members(sim).len() == 2);
    assert_serves_soon(&mut sim, 3);
    stop_all(&mut sim, &[4]);
    promote(&mut sim, 3, true);
    sim.start(4);
    until_ended(&mut sim, &[4]);
    sim.start(1);
    sim.start(2);
    until_ended(&mut sim, &[1, 2]);
    assert_serves(&mut sim, 3);
}

#[test]
fn restarted_voters_delay_the_election_only_for_an_absent_learner_in_another_zone() {
    for (voters, zone) in [(1, "far"), (3, "far"), (1, "near"), (1, ""), (3, "")] {
        let mut sim = regions(1, [voters, 1], move |_, config| {
            if config.learner {
                zone.clone_into(&mut config.zone);
            }
        });
        stop_all(&mut sim, &Vec::from_iter(1..=voters + 1));
        (1..=voters).for_each(|number| sim.start(number));
        sim.run_for(3 * SECOND / 2);
        assert_eq!(sim.leader().is_none(), zone == "far", "{voters} voters, {zone:?}");
        sim.run_for(3 * SECOND / 2);
        assert!(sim.leader().is_some());
    }
}

#[test]
fn restarted_voters_delay_the_election_for_an_absent_spare_in_a_non_voting_zone() {
    let mut sim = regions(1, [3, 1], |_, _| ());
    assert_eq!(order(&mut sim, "POLICY vote-in near"), ok());
    assert_eq!(order(&mut sim, "PROMOTE n4"), ok());
    assert_serves_soon(&mut sim, 1);
    stop_all(&mut sim, &[1, 2, 3, 4]);
    OLD.iter().for_each(|number| sim.start(*number));
    sim.run_for(3 * SECOND / 2);
    assert_eq!(sim.leader(), None);
    assert_serves_soon(&mut sim, 1);
}
