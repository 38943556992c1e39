//! Tests that the periodic scrub, which rereads all stored data, detects corruption in data that no
//! client reads.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::engines::{CorruptingFactory, CorruptionSwitch};
use quorate_sim::world::KillMode;

use crate::sim::{Sim, ok};

const EVERY: Duration = Duration::from_secs(4);

/// Creates three nodes that scrub often, and a switch that corrupts the data of one node.
fn sim() -> (Sim, CorruptionSwitch) {
    let rot = CorruptionSwitch::default();
    let seen = rot.clone();
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        config.scrub_every = EVERY;
        config.entries_kept = 10_000;
        config.snapshot_log_bytes = 1 << 30;
        config.cellar = Arc::new(CorruptingFactory::new(&config.cellar, spec.number, &seen));
    };
    let mut sim = Sim::with(1, 3, |_| (), adjust, |_| ());
    for step in 0..20 {
        let leader = sim.leader().unwrap();
        assert_eq!(sim.ask(leader, &["SET", &format!("k{step}"), &"v".repeat(1000)]).0, ok());
        assert_eq!(sim.ask(leader, &["SET", "precious", "intact"]).0, ok());
    }
    (sim, rot)
}

fn scrubs(sim: &Sim, number: u64) -> u64 {
    sim.status(number).scrubs
}

#[test]
fn all_members_of_an_idle_cluster_scrub_repeatedly_and_at_the_same_index() {
    let (mut sim, _) = sim();
    sim.until("all have scrubbed", |sim| (1..=3).all(|number| scrubs(sim, number) >= 2));
    sim.run_for(EVERY / 4);
    let index = sim.status(1).scrub_index;
    assert!(index > 0);
    assert!((2..=3).all(|number| sim.status(number).scrub_index == index));
    assert!((1..=3).all(|number| sim.world.is_up(sim.host(number))));
}

#[test]
fn a_member_with_corrupted_memory_stops_and_the_others_continue() {
    let (mut sim, rot) = sim();
    rot.begin(2);
    sim.until("the odd one out has stopped", |sim| !sim.world.is_up(sim.host(2)));
    sim.run_for(3 * EVERY);
    assert!([1, 3].iter().all(|number| sim.world.is_up(sim.host(*number))), "the others are right");
    let leader = sim.leader().unwrap();
    assert_eq!(sim.ask(leader, &["SET", "after", "v"]).0, ok());
}

fn segments(sim: &Sim, number: u64) -> Vec<PathBuf> {
    let paths = sim.world.disk(sim.host(number)).paths();
    paths.into_iter().filter(|path| path.extension().is_some_and(|it| it == "log")).collect()
}

/// Changes bits in the middle of the log of `number`.
fn harm(sim: &Sim, number: u64) {
    for path in segments(sim, number) {
        let flipped =
            (0..50).filter_map(|_| sim.world.disk(sim.host(number)).flip_bit(&path)).count();
        assert!(flipped > 0, "{}", path.display());
    }
}

#[test]
fn a_member_whose_scrub_finds_log_damage_stops_only_if_the_others_form_a_majority() {
    let (mut sim, _) = sim();
    let leader = sim.leader().unwrap();
    let (damaged, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    sim.stop(other, KillMode::Process);
    harm(&sim, damaged);
    sim.run_for(3 * EVERY);
    assert!(sim.world.is_up(sim.host(damaged)), "without it there would be no majority");
    sim.start(other);
    sim.until("the damaged one has stopped", |sim| !sim.world.is_up(sim.host(damaged)));
    let leader = sim.leader().unwrap();
    assert_eq!(sim.ask(leader, &["SET", "after", "v"]).0, ok());
    sim.start(damaged);
    sim.until("it has fetched the state", |sim| {
        sim.status(damaged).applied == sim.status(leader).applied
    });
    assert_eq!(
        sim.ask(damaged, &["GET", "precious"]).0,
        quorate_sim::resp::Frame::Bulk("intact".into())
    );
}
