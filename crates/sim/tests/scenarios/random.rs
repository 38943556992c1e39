//! Runs randomized requests and faults to test the guarantees that the simulator's standard clients
//! do not exercise.
//!
//! `QUORATE_TEST_SEED=7` sets the first seed, and `QUORATE_TEST_SEEDS=500` sets the number of
//! seeds.

#![allow(clippy::print_stderr, reason = "a failure must show its seed")]

pub(crate) mod archive;
mod batches;
mod clock_steps;
mod lists;
mod machines;
mod model;
mod namespaces;
mod operator;
mod promises;
mod search;
mod shared_memory;

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_sim::world::{KillMode, Pause, Random};

use crate::sim::Sim;

/// The number of shards in the sharded variants of the tests.
const SHARDS: u16 = 2;

/// The result of a run, with a description of the failure.
type Verdict = Result<(), String>;

pub(crate) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise()) }
}

pub(crate) fn check_seeds(count: u64, play: impl Fn(u64) -> Verdict) {
    let thread = std::thread::current();
    let name = thread.name().expect("the test harness names each thread after its test");
    let given = |name| std::env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let first = given("QUORATE_TEST_SEED").unwrap_or(0);
    for seed in first..first + given("QUORATE_TEST_SEEDS").unwrap_or(count) {
        // Print the command before the run, which may panic.
        eprintln!("QUORATE_TEST_SEED={seed} cargo xtask test --test scenarios {name}");
        play(seed).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    }
}

/// Returns true if one of `seeds` exposes `bug`, and asserts that this seed passes without the bug.
#[cfg(feature = "planted-bugs")]
pub(crate) fn finds(
    bug: quorate_consensus::planted::PlantedBug,
    mut seeds: impl Iterator<Item = u64>,
    play: impl Fn(u64) -> Verdict,
) -> bool {
    use quorate_consensus::planted::plant;

    plant(Some(bug));
    let found = seeds.find_map(|seed| Some((seed, play(seed).err()?)));
    plant(None);
    let Some((seed, wrong)) = found else { return false };
    eprintln!("{bug:?}: seed {seed}: {wrong:.300}");
    assert_eq!(play(seed), Ok(()), "seed {seed} without {bug:?}");
    true
}

/// Injects a temporary fault on one of three nodes, usually the leader. The only fault that can
/// affect `spared` is a partition.
fn strike(sim: &mut Sim, random: &mut Random, spared: Option<u64>) {
    let leader = sim.leader().filter(|_| !random.one_in(4));
    let victim = leader.unwrap_or_else(|| random.within(1..4));
    let others = [victim % 3 + 1, (victim + 1) % 3 + 1];
    let lasts = random.duration(Duration::from_millis(20)..Duration::from_millis(1500));
    match random.below(if spared == Some(victim) { 2 } else { 5 }) {
        cut @ (0 | 1) => {
            let others = if cut == 0 { &others[..] } else { &others[random.index(2)..][..1] };
            others.iter().for_each(|other| sim.cut_both_ways(victim, *other));
            sim.run_for(lasts);
            others.iter().for_each(|other| sim.heal_both_ways(victim, *other));
        }
        2 => {
            sim.world.pause(sim.host(victim), lasts, Pause::Process);
            sim.run_for(lasts);
        }
        how => {
            sim.stop(victim, if how == 3 { KillMode::Process } else { KillMode::Power });
            sim.run_for(lasts);
            sim.start(victim);
        }
    }
}

fn recover(sim: &mut Sim) {
    let chosen = sim.group;
    for group in 0..=sim.shards() {
        sim.group = ShardId(group);
        sim.until("all have the same state", |sim| {
            let all = sim.statuses();
            let is_same = all.iter().all(|it| it.digest == all[0].digest && it.leader != 0);
            all.len() == 3 && is_same && sim.leader().is_some()
        });
    }
    sim.group = chosen;
    sim.until_shards_follow();
    // Connections over links that were cut need a moment longer to recover.
    sim.run_for(Duration::from_secs(2));
}
