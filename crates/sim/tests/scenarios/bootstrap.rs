//! Tests that nodes that bootstrap together form exactly one cluster, despite kills, power failures
//! and partitions.

use std::collections::BTreeSet;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::{AdminReply, AdminRequest, Api, Status};
use quorate_node::{Config, JoinMode};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::world::{KillMode, Pause};

use crate::sim::{Sim, ok};

/// The random numbers of one run, from its seed (Steele, Lea and Flood, SplitMix64, 2014).
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }
}

fn expecting(seed: u64, nodes: u64) -> Sim {
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        config.entrance = JoinMode::Expect(usize::try_from(nodes).unwrap());
        config.seeds = spec.members.iter().map(|member| member.addr.clone()).collect();
    };
    Sim::unstarted(seed, nodes, |_| (), adjust, |_| ())
}

fn clusters(sim: &Sim) -> BTreeSet<String> {
    let statuses = sim.statuses().into_iter();
    statuses.map(|status| status.cluster).filter(|cluster| !cluster.is_empty()).collect()
}

/// Starts the nodes at random times and injects all kinds of faults for a few seconds.
fn run(seed: u64, nodes: u64) {
    let mut sim = expecting(seed, nodes);
    let mut random = SplitMix(seed);
    let mut running = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let number = random.below(nodes) + 1;
        match random.below(6) {
            0 | 1 => {
                if running.insert(number) {
                    sim.start(number);
                }
            }
            2 => {
                if running.remove(&number) {
                    let how =
                        if random.below(2) == 0 { KillMode::Process } else { KillMode::Power };
                    sim.stop(number, how);
                }
            }
            3 => {
                let ahead = random.below(12) + 1;
                let host = sim.host(number);
                if running.contains(&number) {
                    sim.world.disk(host).fail_power_after(ahead);
                }
            }
            4 => {
                let other = random.below(nodes) + 1;
                let (one, two) = (sim.host(number), sim.host(other));
                if one != two {
                    sim.world.wire().cut(one, two);
                }
            }
            _ => sim.world.wire().heal_all(),
        }
        sim.run_for(Duration::from_millis(random.below(300)));
        seen.extend(clusters(&sim));
        assert!(seen.len() <= 1, "seed {seed}: two clusters: {seen:?}");
    }
    sim.world.wire().heal_all();
    for number in 1..=nodes {
        let host = sim.host(number);
        sim.world.disk(host).repair();
        sim.stop(number, KillMode::Process);
        sim.start(number);
    }
    sim.until("one cluster of all", |sim| {
        let statuses = sim.statuses();
        statuses.len() as u64 == nodes
            && statuses.iter().all(|status| {
                let voters =
                    status.members.iter().filter(|member| member.voter && !member.addr.is_empty());
                status.leader != 0 && voters.count() as u64 == nodes
            })
    });
    seen.extend(clusters(&sim));
    assert_eq!(seen.len(), 1, "seed {seed}");
    assert_eq!(sim.ask(nodes, &["SET", "k", "v"]).0, ok(), "seed {seed}");
}

#[test]
fn three_nodes_bootstrap_one_cluster_whatever_happens_to_them() {
    (0..30).for_each(|seed| run(seed, 3));
}

#[test]
fn five_nodes_bootstrap_one_cluster_whatever_happens_to_them() {
    (100..110).for_each(|seed| run(seed, 5));
}

#[test]
fn an_initial_member_that_loses_its_disk_before_its_address_is_in_the_log_rejoins() {
    let adjust = |spec: &NodeSpec, config: &mut Config| {
        config.entrance = JoinMode::Expect(3);
        config.seeds = spec.members.iter().map(|member| member.addr.clone()).collect();
        config.replace_lost = true;
    };
    for (seed, lost) in (0..2).flat_map(|seed| (1..=3).map(move |lost| (seed, lost))) {
        let mut sim = Sim::unstarted(seed, 3, |_| (), adjust, |_| ());
        (1..=3).for_each(|number| sim.start(number));
        let is_bootstrapped = |status: &&Status| status.members.len() == 3;
        while sim.statuses().iter().filter(is_bootstrapped).count() < 3 {
            sim.run_for(Duration::from_micros(200));
        }
        // Restart all nodes so that they forget what they learned from handshakes.
        (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
        let host = sim.host(lost);
        sim.world.disk(host).wipe();
        (1..=3).for_each(|number| sim.start(number));
        sim.until(&format!("seed {seed}: node {lost} votes again"), |sim| {
            let voters = |status: &Status| status.members.iter().filter(|it| it.voter).count();
            sim.statuses().iter().any(|status| status.node == 4 && voters(status) == 3)
        });
    }
}

/// If one node bootstraps the cluster and its handshakes add both other nodes, those nodes have no
/// member list yet. The first node still needs their clock readings long after the handshakes.
#[test]
fn three_bootstrapping_nodes_elect_a_leader_with_one_second_raft_ticks() {
    let adjust = |spec: &NodeSpec, config: &mut Config| {
        config.entrance = JoinMode::Expect(3);
        config.seeds = spec.members.iter().map(|member| member.addr.clone()).collect();
        config.pace.tick = Duration::from_secs(1);
    };
    let mut with_two_added = 0;
    for seed in 0..12 {
        let mut sim = Sim::unstarted(seed, 3, |_| (), adjust, |_| ());
        for number in 1..=3 {
            sim.start(number);
            sim.run_for(Duration::from_millis(70));
        }
        sim.run_for(Duration::from_secs(5));
        let added = sim.statuses().into_iter().filter(|it| it.node != 0 && it.members.is_empty());
        with_two_added += u32::from(added.count() == 2);
        sim.run_for(Duration::from_secs(70));
        assert_eq!(sim.ask(3, &["SET", "k", "v"]).0, ok(), "seed {seed}");
    }
    assert!(with_two_added > 0, "no seed has the case that this test is for");
}

/// The successor is paused for less than the election timeout of twelve seconds.
#[test]
fn a_leadership_transfer_with_one_second_ticks_waits_for_a_paused_target() {
    let longest = |_: &NodeSpec, config: &mut Config| config.pace.tick = Duration::from_secs(1);
    let mut sim = Sim::unstarted(1, 3, |_| (), longest, |_| ());
    (1..=3).for_each(|number| sim.start(number));
    sim.run_for(Duration::from_secs(40));
    sim.world.pause(sim.host(2), Duration::from_secs(8), Pause::Process);
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    let mut asked = sim.node(1).administer(AdminRequest::Transfer { to: Some("n2".to_owned()) });
    let mut cx = Context::from_waker(Waker::noop());
    assert!(asked.as_mut().poll(&mut cx).is_pending());
    sim.run_for(Duration::from_secs(35));
    assert_eq!(sim.leader(), Some(2));
    assert_eq!(asked.as_mut().poll(&mut cx), Poll::Ready(Ok(AdminReply::Done)));
}
