//! Tests crash recovery by killing a node (`kill -9`) at every failpoint.
//!
//! There are failpoints before and after each operation that modifies the disk, and in the middle
//! of each write. The disk engine also has failpoints between the steps of a flush, a compaction, a
//! seal and a removal. The scenarios cover bootstrapping, serving, restarting, joining, catching up
//! and discarding corrupted data.
//!
//! Each scenario first runs without a crash to record the failpoints that it reaches. The test then
//! kills the node at each of these failpoints and restarts it. [`points`] lists all failpoints. The
//! test fails if a listed failpoint is never reached, or if a reached failpoint is not listed.
//!
//! Run the tests with `cargo xtask test --test processes failpoints`. Each failpoint is tested in
//! one scenario that the seed selects, or in all scenarios with `QUORATE_TEST_ALL=1`. The tests do
//! not cover recovery on a full disk, which writes in place instead.

mod commands;
mod points;
mod scenario;
mod walk;

use std::collections::BTreeMap;
use std::time::Instant;

use self::points::{
    ALONE, AMONG_OTHERS, ENGINE, ENGINE_AMONG_OTHERS, FailpointHit, HitCounts, assert_complete,
    operation,
};
use self::scenario::{Scenario, pair, wait_for_the_vote};
use self::walk::{FLAGS, FailpointRun, ScenarioEnd};
use crate::patience::{measured, say};
use crate::seed::Random;

const ALL: &str = "QUORATE_TEST_ALL";
/// How often a scenario is repeated if it does not reach a failpoint that it reached when recorded.
const AGAIN: usize = 3;
/// Flags for frequent snapshots on the disk engine. Truncating the log requires a flush, and
/// sixteen flushes trigger a compaction.
const ENGINE_FLAGS: &[&str] = &["--snapshot-log-size", "1kb", "--engine", "disk"];

/// The ballast file is created once per data directory, some time after the first start, so no
/// scenario reliably reaches its failpoints again. The simulator tests power failures there.
const ONCE: &str = "log/ballast ";

fn record(walk: &mut FailpointRun, scenario: Scenario) -> BTreeMap<String, u64> {
    assert_eq!(scenario.play(walk, None), ScenarioEnd::Survived, "{scenario:?}");
    let mut arrived = walk.arrived();
    arrived.retain(|name, _| !name.starts_with(ONCE));
    arrived
}

/// Chooses the scenario in which to test each failpoint. Skips the operations in `elsewhere`, which
/// other tests cover, unless all failpoints are requested.
fn plan(map: &HitCounts, elsewhere: &[&str], random: &mut Random) -> Vec<(Scenario, FailpointHit)> {
    let all = std::env::var_os(ALL).is_some();
    let mut names: BTreeMap<&str, Vec<(Scenario, u64)>> = BTreeMap::new();
    for (scenario, counts) in map {
        let here = |name: &&str| all || !elsewhere.contains(&operation(name));
        for (name, count) in counts.iter().filter(|(name, _)| here(&name.as_str())) {
            names.entry(name).or_default().push((*scenario, *count));
        }
    }
    let mut plan = Vec::new();
    for (name, mut places) in names {
        if !all {
            // A scenario that rarely reached the failpoint may have done so only by lucky timing.
            let most = places.iter().map(|(_, count)| *count).max().unwrap_or_default();
            places.retain(|(_, count)| 2 * count >= most);
            places = vec![places[random.below(places.len())]];
        }
        for (scenario, count) in places {
            // Choose an early hit, because a repeated run may reach the failpoint less often.
            let nth = 1 + random.next() % count.div_ceil(3).min(20);
            plan.push((scenario, FailpointHit { name: name.to_owned(), nth }));
        }
    }
    plan.sort_by_key(|(scenario, _)| *scenario);
    plan
}

fn walk_through(mut walk: FailpointRun, scenarios: &[Scenario], elsewhere: &[&str]) -> HitCounts {
    let started = Instant::now();
    let map: HitCounts = scenarios.iter().map(|&it| (it, record(&mut walk, it))).collect();
    let mut random = Random::new(walk.cluster.seed());
    for (scenario, mut point) in plan(&map, elsewhere, &mut random) {
        let mut end = scenario.play(&mut walk, Some(&point));
        // Reaching a failpoint depends on timing, so retry the scenario and crash at the first hit.
        for _ in 0..AGAIN {
            if end == ScenarioEnd::Survived {
                point.nth = 1;
                end = scenario.play(&mut walk, Some(&point));
            }
        }
        if end == ScenarioEnd::Survived {
            // On a busy machine, background work can finish long after the scenario that started
            // it.
            walk.wait_for(&format!("{scenario:?} passes {point:?}"), |_| Err("it lives".into()));
        }
        walk.come_back();
        if matches!(scenario, Scenario::Joining | Scenario::Damage) {
            assert_eq!(wait_for_the_vote(&mut walk), ScenarioEnd::Survived);
        }
    }
    walk.cluster.wait_until_equal();
    let points: usize = map.values().map(BTreeMap::len).sum();
    say(&format!(
        "{} deaths at {points} points of {scenarios:?}; {} acknowledged values found after them",
        walk.lives, walk.found
    ));
    measured("all of this took", &started.elapsed());
    map
}

#[test]
fn a_lone_node_that_dies_at_any_disk_operation_comes_back_with_every_acknowledged_write() {
    use Scenario::{
        Bootstrap, HalfBootstrapped, LargeRestart, Leftovers, Restart, Rolling, Service,
    };
    let scenarios =
        [Bootstrap, Restart, LargeRestart, Service, Leftovers, HalfBootstrapped, Rolling];
    let map = walk_through(FailpointRun::solo(), &scenarios, &[]);
    assert_complete(&map, ALONE, &[]);
}

#[test]
fn a_member_that_dies_at_any_disk_operation_while_it_catches_up_comes_back() {
    use Scenario::{Damage, Joining, LeftBehind};
    let map = walk_through(pair(FLAGS), &[Joining, LeftBehind, Damage], ALONE);
    assert_complete(&map, AMONG_OTHERS, ALONE);
}

#[test]
fn a_lone_node_that_dies_between_any_two_steps_of_its_disk_engine_comes_back() {
    use Scenario::{Bootstrap, Flushing, Restart};
    // Log truncation and the files found at startup depend on the engine, so test the log's
    // failpoints again.
    let map = walk_through(FailpointRun::alone(ENGINE_FLAGS), &[Bootstrap, Restart, Flushing], &[]);
    assert_complete(&map, ENGINE, ALONE);
}

#[test]
fn a_member_that_dies_while_its_disk_engine_installs_a_snapshot_recovers() {
    let elsewhere: Vec<&str> = ALONE.iter().chain(AMONG_OTHERS).copied().collect();
    let map = walk_through(pair(ENGINE_FLAGS), &[Scenario::LeftBehind], &elsewhere);
    assert_complete(&map, ENGINE_AMONG_OTHERS, &elsewhere);
}
