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
    ALONE, AMONG_OTHERS, ENGINE, ENGINE_AMONG_OTHERS, Map, Point, assert_complete, operation,
};
use self::scenario::{Scenario, pair, wait_for_the_vote};
use self::walk::{End, FLAGS, Walk};
use crate::patience::{measured, say};
use crate::seed::Random;

const ALL: &str = "QUORATE_TEST_ALL";
/// So often a scenario is played again that did not pass where it had passed.
const AGAIN: usize = 3;
/// The same, on the disk engine: a log that is cut wants a flush, and sixteen of them are
/// compacted.
const ENGINE_FLAGS: &[&str] = &["--snapshot-log-size", "1kb", "--engine", "disk"];

/// Made once in the life of a data directory, some time after its first start: no scenario can be
/// counted on to pass it again. The simulator cuts the power there.
const ONCE: &str = "log/ballast ";

fn record(walk: &mut Walk, scenario: Scenario) -> BTreeMap<String, u64> {
    assert_eq!(scenario.play(walk, None), End::Survived, "{scenario:?}");
    let mut arrived = walk.arrived();
    arrived.retain(|name, _| !name.starts_with(ONCE));
    arrived
}

/// Which point is walked in which scenario; what is walked `elsewhere` only if everything is.
fn plan(map: &Map, elsewhere: &[&str], random: &mut Random) -> Vec<(Scenario, Point)> {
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
            // Where it came up once, it may have been for the timing.
            let most = places.iter().map(|(_, count)| *count).max().unwrap_or_default();
            places.retain(|(_, count)| 2 * count >= most);
            places = vec![places[random.below(places.len())]];
        }
        for (scenario, count) in places {
            // What came up often comes up again, if not as often: timing differs.
            let nth = 1 + random.next() % count.div_ceil(3).min(20);
            plan.push((scenario, Point { name: name.to_owned(), nth }));
        }
    }
    plan.sort_by_key(|(scenario, _)| *scenario);
    plan
}

fn walk_through(mut walk: Walk, scenarios: &[Scenario], elsewhere: &[&str]) -> Map {
    let started = Instant::now();
    let map: Map = scenarios.iter().map(|&it| (it, record(&mut walk, it))).collect();
    let mut random = Random::new(walk.cluster.seed());
    for (scenario, mut point) in plan(&map, elsewhere, &mut random) {
        let mut end = scenario.play(&mut walk, Some(&point));
        // Where it passes depends on the timing, and what it did once it does again, if not every
        // time.
        for _ in 0..AGAIN {
            if end == End::Survived {
                point.nth = 1;
                end = scenario.play(&mut walk, Some(&point));
            }
        }
        if end == End::Survived {
            // On a busy machine, work in the background ends long after the scenario that began it.
            walk.wait_for(&format!("{scenario:?} passes {point:?}"), |_| Err("it lives".into()));
        }
        walk.come_back();
        if matches!(scenario, Scenario::Joining | Scenario::Damage) {
            assert_eq!(wait_for_the_vote(&mut walk), End::Survived);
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
    let map = walk_through(Walk::solo(), &scenarios, &[]);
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
    // Where the log is cut, and what a start finds, depends on the engine: the log's operations are
    // walked again.
    let map = walk_through(Walk::alone(ENGINE_FLAGS), &[Bootstrap, Restart, Flushing], &[]);
    assert_complete(&map, ENGINE, ALONE);
}

#[test]
fn a_member_that_dies_while_its_disk_engine_takes_a_snapshot_in_comes_back() {
    let elsewhere: Vec<&str> = ALONE.iter().chain(AMONG_OTHERS).copied().collect();
    let map = walk_through(pair(ENGINE_FLAGS), &[Scenario::LeftBehind], &elsewhere);
    assert_complete(&map, ENGINE_AMONG_OTHERS, &elsewhere);
}
