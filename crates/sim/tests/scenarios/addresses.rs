//! Tests that nodes find each other again after the whole cluster restarts at different addresses.

use quorate_node::{Config, JoinMode};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::healing::order;
use crate::sim::{Sim, ok};

/// Creates a cluster whose nodes listen on a different port after a restart. At the first restart
/// they are given the addresses in `seeds`, and at later restarts none.
fn sim(seeds: &'static [&'static str]) -> Sim {
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        if spec.restarts == 0 {
            return;
        }
        let addr = format!("{}:7101", spec.name);
        (config.peer_addr, config.client_addr) = (addr.clone(), addr);
        let seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
        config.entrance = if spec.restarts == 1 { JoinMode::Join(seeds) } else { JoinMode::Wait };
    };
    Sim::with(1, 3, |_| (), adjust, |_| ())
}

fn restart_all(sim: &mut Sim) {
    (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
    (1..=3).for_each(|number| sim.start(number));
}

fn comes_back_elsewhere(seeds: &'static [&'static str]) {
    let mut sim = sim(seeds);
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    restart_all(&mut sim);
    sim.until("all are in the table with their new addresses", |sim| {
        sim.leader().is_some_and(|leader| {
            let members = sim.status(leader).members;
            members.iter().all(|member| member.addr.ends_with(":7101") && member.alive)
        })
    });
    assert_eq!(sim.ask_at("n2:7101", &[&["GET", "k"]])[0].0, Frame::Bulk("v".to_owned()));
    restart_all(&mut sim);
    sim.until("a leader, without being told", |sim| sim.leader().is_some());
    assert_eq!(sim.ask_at("n3:7101", &[&["SET", "k", "w"]])[0].0, ok());
}

#[test]
fn members_find_each_other_at_new_addresses_through_their_join_addresses() {
    comes_back_elsewhere(&["n1:7101", "n2:7101", "n3:7101"]);
}

#[test]
fn one_shared_join_address_is_enough_to_find_all_moved_members() {
    comes_back_elsewhere(&["n2:7101"]);
}

#[test]
fn moved_members_do_not_find_each_other_without_a_join_address() {
    let mut sim = sim(&[]);
    restart_all(&mut sim);
    sim.run_for(std::time::Duration::from_secs(10));
    assert_eq!(sim.leader(), None);
}

#[test]
fn a_moved_member_reaches_a_moved_leader_through_a_third_member() {
    for obsolete_seeds in [vec![], vec!["n2:7102".to_owned()]] {
        let adjust = move |spec: &NodeSpec, config: &mut Config| {
            if spec.restarts > 0 {
                let addr = format!("{}:7101", spec.name);
                (config.peer_addr, config.client_addr) = (addr.clone(), addr);
                config.entrance = JoinMode::Wait;
                config.seeds.clone_from(&obsolete_seeds);
            }
        };
        let mut sim = Sim::with(1, 3, |_| (), adjust, |_| ());
        assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
        sim.stop(1, KillMode::Process);
        sim.stop(2, KillMode::Process);
        sim.start(2);
        let has_moved = |sim: &Sim, name: &str| {
            let addr = format!("{name}:7101");
            sim.status(3).members.iter().any(|member| member.addr == addr)
        };
        sim.until("the table has the new address of n2", |sim| has_moved(sim, "n2"));
        if sim.leader() != Some(2) {
            assert_eq!(order(&mut sim, "TRANSFER n2"), ok());
        }
        sim.until("n2 is the leader", |sim| sim.leader() == Some(2));
        sim.start(1);
        sim.until("the table has the new address of n1", |sim| has_moved(sim, "n1"));
        assert_eq!(sim.ask_at("n1:7101", &[&["GET", "k"]])[0].0, Frame::Bulk("v".to_owned()));
    }
}
