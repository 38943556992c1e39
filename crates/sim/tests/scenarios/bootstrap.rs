//! Nodes bootstrap a cluster together while they are killed, lose power and can't reach each other.
//! The result must be one cluster, never two.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::Status;
use quorate_node::{Config, JoinMode};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::world::Kill;

use crate::sim::{Sim, ok};

/// The random numbers of one run, from its seed (Steele, Lea and Flood, SplitMix64, 2014).
struct Chance(u64);

impl Chance {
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

/// One run: the nodes start at random times, with all kinds of faults for some seconds.
fn run(seed: u64, nodes: u64) {
    let mut sim = expecting(seed, nodes);
    let mut chance = Chance(seed);
    let mut running = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let number = chance.below(nodes) + 1;
        match chance.below(6) {
            0 | 1 => {
                if running.insert(number) {
                    sim.start(number);
                }
            }
            2 => {
                if running.remove(&number) {
                    let how = if chance.below(2) == 0 { Kill::Process } else { Kill::Power };
                    sim.stop(number, how);
                }
            }
            3 => {
                let ahead = chance.below(12) + 1;
                let host = sim.host(number);
                if running.contains(&number) {
                    sim.world.disk(host).fail_power_after(ahead);
                }
            }
            4 => {
                let other = chance.below(nodes) + 1;
                let (one, two) = (sim.host(number), sim.host(other));
                if one != two {
                    sim.world.wire().cut(one, two);
                }
            }
            _ => sim.world.wire().heal_all(),
        }
        sim.run_for(Duration::from_millis(chance.below(300)));
        seen.extend(clusters(&sim));
        assert!(seen.len() <= 1, "seed {seed}: two clusters: {seen:?}");
    }
    sim.world.wire().heal_all();
    for number in 1..=nodes {
        let host = sim.host(number);
        sim.world.disk(host).repair();
        sim.stop(number, Kill::Process);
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
fn an_initial_member_that_loses_its_disk_before_its_address_is_in_the_log_takes_its_place_again() {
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
        // The others forget what they know from handshakes.
        (1..=3).for_each(|number| sim.stop(number, Kill::Process));
        let host = sim.host(lost);
        sim.world.disk(host).wipe();
        (1..=3).for_each(|number| sim.start(number));
        sim.until(&format!("seed {seed}: node {lost} votes again"), |sim| {
            let voters = |status: &Status| status.members.iter().filter(|it| it.voter).count();
            sim.statuses().iter().any(|status| status.node == 4 && voters(status) == 3)
        });
    }
}
