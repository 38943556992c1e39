//! Tests the automatic replacement of unhealthy voters that still respond, and failures during a
//! replacement.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::status::Role;
use quorate_backup::archive::{Target, state_at};
use quorate_node::{Config, Node};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::fault::TriggerPoint;
use quorate_sim::shards::tags;
use quorate_sim::world::{KillMode, Random};

use crate::healing::{in_zones, join, order};
use crate::random::archive::place::{FakeBucket, schedule};
use crate::sim::{LONG, Sim, ok};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShardingMode {
    Unsharded,
    /// Every node has every shard.
    Sharded,
    Placed,
}

const LAYOUTS: [ShardingMode; 3] =
    [ShardingMode::Unsharded, ShardingMode::Sharded, ShardingMode::Placed];

/// Creates a cluster in which n1, n2 and n3 are voters and n4 is a spare.
fn with_a_spare(layout: ShardingMode) -> Sim {
    let shards = if layout == ShardingMode::Unsharded { 0 } else { 2 };
    let look = move |spec: &mut NodeSpec| (spec.shards, spec.may_grow) = (shards, true);
    let mut sim = in_zones(1, 1, look, |_, config| {
        config.pace.tick = Duration::from_millis(50);
        config.scrub_every = Duration::from_hours(24);
    });
    assert_eq!(order(&mut sim, "POLICY replace-after 6s"), ok());
    if layout == ShardingMode::Placed {
        order(&mut sim, "BALANCE");
    }
    join(&mut sim, 4);
    sim.run_for(8 * SECOND);
    sim
}

/// The nodes that vote in any group, according to the groups' leaders.
fn voters(sim: &Sim) -> Vec<String> {
    let statuses = sim.cluster.watch().members().into_iter().map(|(.., node)| node.status());
    let members = statuses.filter(|it| it.role == Role::Leader).flat_map(|it| it.members);
    Vec::from_iter(BTreeSet::from_iter(members.filter(|it| it.voter).map(|it| it.id)))
}

/// Writes to both shards once a second, without waiting for the replies.
fn write_for(sim: &mut Sim, seconds: u64) {
    write_through(sim, 1, seconds);
}

/// As [`write_for`], but through the given `node`.
fn write_through(sim: &mut Sim, node: u64, seconds: u64) {
    let (keys, value) = (tags(2), "v".repeat(32 * 1024));
    for _ in 0..seconds {
        sim.begin(node, &[&["SET", &keys[0], &value], &["SET", &keys[1], &value]]);
        sim.run_for(SECOND);
    }
}

#[track_caller]
fn expect_writes(sim: &mut Sim, layout: ShardingMode) {
    let deadline = sim.world.now() + LONG;
    for key in tags(2) {
        while sim.ask(1, &["SET", &key, "v"]).0 != ok() {
            assert!(sim.world.now() < deadline, "{layout:?}: {key} can't be written");
            sim.run_for(SECOND);
        }
    }
}

/// After `fault` has affected n3, the spare must vote in its place.
fn replaces_n3_after(fault: impl Fn(&mut Sim)) {
    for layout in LAYOUTS {
        let mut sim = with_a_spare(layout);
        fault(&mut sim);
        assert_eq!(voters(&sim), ["n1", "n2", "n4"], "{layout:?}");
        assert_eq!(sim.cluster.watch().most_voters(), 3, "{layout:?}");
        sim.stop(2, KillMode::Power);
        expect_writes(&mut sim, layout);
    }
}

#[test]
fn a_voter_with_a_full_disk_is_replaced() {
    replaces_n3_after(|sim| {
        sim.world.disk(sim.host(3)).fill(0);
        write_for(sim, 40);
    });
}

#[test]
fn a_voter_whose_disk_hangs_is_replaced() {
    replaces_n3_after(|sim| {
        sim.world.disk(sim.host(3)).hang();
        write_for(sim, 25);
    });
}

fn restart_repeatedly(sim: &mut Sim, seconds_down: u32, seconds_up: u32) {
    for _ in 0..6 {
        sim.stop(3, KillMode::Process);
        sim.run_for(seconds_down * SECOND);
        sim.start(3);
        sim.run_for(seconds_up * SECOND);
    }
}

#[test]
fn a_voter_that_is_down_most_of_the_time_is_replaced() {
    replaces_n3_after(|sim| restart_repeatedly(sim, 4, 1));
}

#[test]
fn a_voter_that_restarts_often_but_runs_most_of_the_time_keeps_its_vote() {
    let mut sim = with_a_spare(ShardingMode::Unsharded);
    restart_repeatedly(&mut sim, 3, 6);
    assert_eq!(voters(&sim), ["n1", "n2", "n3"]);
}

#[test]
fn no_voter_is_replaced_if_all_voters_run_out_of_log_space() {
    for layout in LAYOUTS {
        let mut sim = with_a_spare(layout);
        (1..=3).for_each(|number| sim.world.disk(sim.host(number)).fill(0));
        // A voter counts as full once its preallocated log space is used up. The first such voter
        // rejects its own clients' writes, so the other voters need clients too.
        for node in (1..=3).cycle().take(40) {
            write_through(&mut sim, node, 1);
        }
        for number in 1..=3 {
            sim.world.disk(sim.host(number)).repair();
            write_for(&mut sim, 1);
        }
        write_for(&mut sim, 10);
        assert_eq!(voters(&sim), ["n1", "n2", "n3"], "{layout:?}");
        expect_writes(&mut sim, layout);
    }
}

/// Full disks use up their preallocated log space at different times, so the policy may swap the
/// first voter that stalls.
#[test]
fn three_voters_remain_and_writes_resume_whichever_disks_fill_up() {
    for (seed, layout) in (0..9).zip(LAYOUTS.into_iter().cycle()) {
        println!("seed {seed}");
        let mut random = Random::new(seed, "full disks");
        let mut sim = with_a_spare(layout);
        // The first seeds fill all voters' disks, and write only through n1.
        let is_fixed = seed < 3;
        let full = Vec::from_iter((1..=3).filter(|_| is_fixed || !random.one_in(3)));
        for &number in &full {
            sim.world.disk(sim.host(number)).fill(0);
            let node = if is_fixed { 1 } else { random.within(1..4) };
            write_through(&mut sim, node, if is_fixed { 0 } else { random.below(8) });
        }
        write_through(&mut sim, if is_fixed { 1 } else { random.within(1..5) }, 40);
        if let [only] = full[..] {
            assert!(!voters(&sim).contains(&format!("n{only}")), "{layout:?}: n{only} still votes");
        }
        full.iter().for_each(|number| sim.world.disk(sim.host(*number)).repair());
        expect_writes(&mut sim, layout);
        sim.until("three nodes vote", |sim| voters(sim).len() == 3);
        assert_eq!(sim.cluster.watch().most_voters(), 3, "{layout:?}");
    }
}

#[test]
fn shards_keep_their_majority_if_a_spare_dies_right_after_its_promotion_to_voter() {
    for layout in [ShardingMode::Sharded, ShardingMode::Placed] {
        let mut sim = with_a_spare(layout);
        let (watch, deadline) = (sim.cluster.watch(), sim.world.now() + LONG);
        watch.take_moments();
        sim.stop(3, KillMode::Power);
        while !watch.take_moments().iter().any(|(_, moment)| *moment == TriggerPoint::Promoted) {
            let is_late = sim.world.run_until_or(deadline, || watch.has_moments());
            assert!(!is_late, "{layout:?}: the spare gets no vote");
        }
        sim.stop(4, KillMode::Power);
        expect_writes(&mut sim, layout);
    }
}

/// n3 runs nearly all the time, but always restarts before its snapshot has arrived.
#[test]
fn a_voter_is_replaced_if_its_snapshots_keep_failing_but_not_if_one_is_slow() {
    for (restarts, expected) in [(false, "n3"), (true, "n4")] {
        let mut sim = in_zones(
            1,
            1,
            |spec| spec.may_grow = true,
            |_, config| {
                config.pace.tick = Duration::from_millis(50);
                config.entries_kept = 4;
                config.snapshot_log_bytes = 64 * 1024;
            },
        );
        sim.stop(3, KillMode::Process);
        let value = "v".repeat(32 * 1024);
        for write in 0..1024 {
            assert_eq!(sim.ask(1, &["SET", &format!("k{}", write % 256), &value]).0, ok());
        }
        sim.run_for(30 * SECOND);
        sim.world.wire().set_rate(sim.host(1), sim.host(3), Some(128 * 1024));
        sim.start(3);
        assert_eq!(order(&mut sim, "POLICY replace-after 6s"), ok());
        join(&mut sim, 4);
        for _ in 0..6 {
            sim.run_for(15 * SECOND);
            if restarts {
                sim.stop(3, KillMode::Process);
                sim.start(3);
            }
        }
        assert_eq!(voters(&sim), ["n1", "n2", expected]);
    }
}

#[test]
fn while_the_only_archiver_has_a_full_disk_an_alarm_fires_and_a_restore_to_the_end_fails() {
    let location = FakeBucket::default();
    let destination = location.clone();
    let adjust = |spec: &NodeSpec, config: &mut Config| {
        config.pace.tick = Duration::from_millis(50);
        config.backups = (spec.number == 1).then(schedule);
    };
    let started = move |spec: &NodeSpec, node: &Node| destination.serve(spec, node);
    let mut sim = Sim::of_hosts(1, [3, 0], |_| (), adjust, started);
    sim.start_all(3);
    let cluster = sim.status(1).cluster;
    let restore =
        || state_at(&location, (&cluster, Target::End), None, &mut |_| Ok(()), &mut |_| ());
    sim.until("the first backup is recorded", |sim| {
        sim.status(1).backup.is_some_and(|backup| backup.history.last.is_some())
    });
    assert_eq!(order(&mut sim, "TRANSFER n2"), ok());
    sim.run_for(10 * SECOND);
    restore().unwrap();

    let is_raised = |sim: &Sim| format!("{:?}", sim.status(2).alarms).contains("stopped storing");
    sim.world.disk(sim.host(1)).fill(0);
    let value = "v".repeat(64 * 1024);
    for _ in 0..40 {
        assert_eq!(sim.ask(2, &["SET", "key", &value]).0, ok());
        sim.run_for(SECOND);
    }
    assert!(is_raised(&sim), "{:?}", sim.status(2).alarms);
    let error = restore().unwrap_err().to_string();
    assert!(error.contains("they were never archived"), "{error}");

    let written = sim.status(2).applied;
    sim.world.disk(sim.host(1)).repair();
    sim.until("the alarm ends", |sim| !is_raised(sim));
    sim.run_for(30 * SECOND);
    assert!(restore().unwrap().root.header.index.0 >= written);
}
