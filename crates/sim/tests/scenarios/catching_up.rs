//! Tests how new and lagging members catch up through the log or a snapshot, including over slow or
//! failing links.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, ok};

const SEGMENT_BYTES: u64 = 64 * 1024;
const ENGINES: [EngineKind; 2] = [EngineKind::Memory, EngineKind::Disk];

const VALUE_BYTES: u64 = 32 * 1024;
const MIB: u64 = 1024 * 1024;
/// The bandwidth of a slow link, in bytes per second.
const LINK: u64 = 256 * 1024;

/// Starts only node 1, with `data` bytes and with slow links to the other nodes up to `count`.
fn alone(
    engine: EngineKind,
    count: u64,
    data: u64,
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
) -> Sim {
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        (config.entries_kept, config.snapshot_log_bytes) = (4, MIB / 2);
        config.scrub_every = Duration::from_secs(3600);
        adjust(spec, config);
    };
    let mut sim = Sim::unstarted(1, count, move |spec| spec.engine = engine, adjust, |_| ());
    sim.start(1);
    sim.until("it leads", |sim| sim.leader().is_some());
    (0..data / VALUE_BYTES).for_each(|key| write(&mut sim, &format!("k{key}")));
    (2..=count).for_each(|to| sim.world.wire().set_rate(sim.host(1), sim.host(to), Some(LINK)));
    sim
}

fn write(sim: &mut Sim, key: &str) {
    let value = "v".repeat(usize::try_from(VALUE_BYTES).unwrap());
    assert_eq!(sim.ask(1, &["SET", key, &value]).0, ok());
}

/// Writes `rate` bytes a second until `done`, for at most `seconds`. No write may fail.
#[track_caller]
fn write_until(sim: &mut Sim, rate: u64, seconds: u64, mut done: impl FnMut(&Sim) -> bool) {
    let (began, pause) = (sim.world.now(), Duration::from_millis(1000 * VALUE_BYTES / rate));
    for step in 1.. {
        if done(sim) {
            return;
        }
        let is_in_time = sim.world.now() - began < Duration::from_secs(seconds);
        assert!(is_in_time, "not within {seconds} s: {:?}", sim.status(1).not_catching_up);
        write(sim, "written");
        sim.run_for((pause * step).saturating_sub(sim.world.now() - began));
    }
}

/// Returns true if all `count` members are voters with little lag. Panics if the leader reports
/// that a member is not catching up.
fn all_keep_up(sim: &Sim, count: u64) -> bool {
    let status = sim.status(1);
    assert_eq!(status.not_catching_up, None);
    let keep_up = status.members.iter().filter(|it| it.voter && it.matched > 0 && it.lag < 4);
    keep_up.count() as u64 == count
}

/// Returns true if every node reports that n2 is not catching up, with a reason containing `words`.
fn all_say(sim: &Sim, words: &str) -> bool {
    let says = |text: String| text.starts_with("n2 does not catch up") && text.contains(words);
    sim.statuses().into_iter().all(|status| status.not_catching_up.is_some_and(says))
}

/// Repairs the link and the disks, and waits until node 2 has caught up and no node reports it.
fn recovers(sim: &mut Sim) {
    sim.world.wire().set_rate(sim.host(1), sim.host(2), None);
    (1..=2).for_each(|number| sim.world.disk(sim.host(number)).repair());
    sim.until("it has caught up", |sim| {
        sim.status(2).applied == sim.status(1).applied
            && sim.statuses().iter().all(|status| status.not_catching_up.is_none())
    });
}

/// The leader takes several newer snapshots, or flushes its engine, while the members join. Sending
/// a snapshot takes 16 seconds, and so does sending the log entries that follow the snapshot.
#[test]
fn two_members_join_with_one_snapshot_each_over_links_twice_as_fast_as_the_writes() {
    for engine in ENGINES {
        let mut sim = alone(engine, 3, 4 * MIB, |_, _| ());
        (2..=3).for_each(|number| sim.start(number));
        write_until(&mut sim, LINK / 2, 60, |sim| all_keep_up(sim, 3));
        let installed = [2, 3].map(|number| sim.status(number).snapshots_installed);
        assert_eq!((sim.status(1).snapshots_sent, installed), (2, [1, 1]), "{engine:?}");
        write_until(&mut sim, LINK / 2, 10, |sim| {
            let status = sim.status(1);
            status.log_last - status.log_first < MIB / VALUE_BYTES
        });
    }
}

#[test]
fn a_member_that_restarts_while_catching_up_needs_no_second_snapshot() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, 4 * MIB, |_, _| ());
        sim.start(2);
        sim.run_for(Duration::from_millis(100));
        write_until(&mut sim, LINK / 2, 30, |sim| sim.status(2).snapshots_installed == 1);
        sim.stop(2, KillMode::Process);
        (0..MIB / VALUE_BYTES).for_each(|_| write(&mut sim, "written"));
        sim.run_for(Duration::from_secs(5));
        sim.start(2);
        write_until(&mut sim, LINK / 2, 60, |sim| all_keep_up(sim, 2));
        assert_eq!(sim.status(1).snapshots_sent, 1, "{engine:?}");
    }
}

/// The member is 3 MiB behind, and the leader would normally compact those entries before it has
/// them.
#[test]
fn a_member_that_is_catching_up_through_the_log_needs_no_snapshot() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, 0, |spec, config| {
            config.learner = spec.number == 2;
            config.snapshot_log_bytes = if spec.engine == EngineKind::Disk { 8 } else { 4 } * MIB;
        });
        sim.start(2);
        sim.run_for(Duration::from_secs(2));
        let installed = sim.status(2).snapshots_installed;
        (0..3 * MIB / VALUE_BYTES).for_each(|_| write(&mut sim, "written"));
        assert!(sim.status(2).applied + 64 < sim.status(1).applied, "a burst leaves it behind");
        write_until(&mut sim, LINK / 2, 50, |sim| {
            sim.status(2).applied + 2 > sim.status(1).applied
        });
        assert_eq!(sim.status(2).snapshots_installed, installed, "{engine:?}");
    }
}

/// The receiver takes five seconds for each of the snapshot's 24 chunks, so it finishes long after
/// the last chunk was sent.
#[test]
fn a_snapshot_is_not_resent_while_a_slow_receiver_is_still_installing_it() {
    let mut sim = alone(EngineKind::Memory, 2, 6 * MIB, |_, _| ());
    sim.world.wire().set_rate(sim.host(1), sim.host(2), None);
    sim.start(2);
    while sim.statuses().iter().all(|status| status.snapshot_arriving.is_none()) {
        sim.run_for(Duration::from_micros(200));
    }
    sim.world.disk(sim.host(2)).slow(1_000_000);
    sim.run_for(Duration::from_secs(100));
    assert_eq!(sim.status(2).snapshots_installed, 0, "it is still at work");
    assert_eq!(sim.status(1).not_catching_up, None);
    assert_eq!(sim.status(1).snapshots_sent, 1);
    sim.world.disk(sim.host(2)).repair();
    sim.until("it votes", |sim| all_keep_up(sim, 2));
    assert_eq!((sim.status(1).snapshots_sent, sim.status(2).snapshots_installed), (1, 1));
}

#[test]
fn every_node_reports_a_link_that_is_slower_than_the_writes() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, 2 * MIB, |_, _| ());
        sim.start(2);
        write_until(&mut sim, 3 * LINK, 40, |sim| all_say(sim, "KiB per second, but"));
        recovers(&mut sim);
        assert_eq!(sim.status(2).snapshots_installed, 1, "{engine:?}");
    }
}

#[test]
fn a_leader_without_log_space_abandons_and_reports_the_snapshot_but_accepts_all_writes() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, MIB, |_, _| ());
        sim.world.wire().set_rate(sim.host(1), sim.host(2), Some(LINK / 8));
        sim.world.disk(sim.host(1)).fill(5 * MIB);
        // Wait, because the node uses the largest recent measurement of its volume.
        sim.run_for(Duration::from_secs(45));
        sim.start(2);
        write_until(&mut sim, LINK, 40, |sim| all_say(sim, "could not keep the log"));
        recovers(&mut sim);
    }
}

#[test]
fn every_node_reports_a_snapshot_that_does_not_fit_on_the_receivers_disk() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, 3 * MIB, |_, _| ());
        sim.world.wire().set_rate(sim.host(1), sim.host(2), None);
        sim.world.disk(sim.host(2)).fill(2 * MIB);
        sim.start(2);
        sim.until("all say why", |sim| sim.statuses().len() == 2 && all_say(sim, "does not fit"));
        recovers(&mut sim);
    }
}

#[test]
fn every_node_reports_interrupted_snapshots_only_if_they_repeat() {
    let mut sim = alone(EngineKind::Disk, 2, 2 * MIB, |_, _| ());
    sim.start(2);
    for sent in 1..=2 {
        sim.until("a snapshot is sent", |sim| sim.status(1).snapshots_sent == sent);
        sim.run_for(Duration::from_secs(2));
        assert_eq!(sim.status(1).not_catching_up, None);
        sim.stop(2, KillMode::Process);
        sim.start(2);
    }
    sim.until("all say why", |sim| sim.statuses().len() == 2 && all_say(sim, "interrupted again"));
    recovers(&mut sim);
}

/// The snapshot needs 16 seconds on the link, which never stays up for more than four.
#[test]
fn a_snapshot_resumes_after_a_link_that_breaks_or_is_cut_for_a_while() {
    for engine in ENGINES {
        let mut sim = alone(engine, 2, 4 * MIB, |_, _| ());
        sim.start(2);
        for round in 0.. {
            sim.run_for(Duration::from_millis(3500));
            if sim.status(2).snapshots_installed == 1 {
                assert!(round > 3, "{engine:?}");
                break;
            }
            assert!(round < 12, "{engine:?}: {:?}", sim.status(2).snapshot_arriving);
            if round % 3 == 1 {
                sim.cut_both_ways(1, 2);
                sim.run_for(Duration::from_secs(10));
                sim.heal_both_ways(1, 2);
            }
            sim.world.wire().break_between(sim.host(1), sim.host(2));
        }
        sim.until("it votes", |sim| all_keep_up(sim, 2));
        let [leader, new] = [1, 2].map(|number| sim.status(number));
        assert_eq!((leader.snapshots_sent, leader.digest), (1, new.digest), "{engine:?}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_resumed_snapshot_that_skipped_lost_chunks_is_rejected_and_sent_again() {
    use quorate_consensus::planted::{PlantedBug, plant};

    plant(Some(PlantedBug::ResumeSkipsLostPieces));
    let mut sim = alone(EngineKind::Disk, 2, 4 * MIB, |_, _| ());
    sim.start(2);
    sim.run_for(Duration::from_millis(3500));
    sim.world.wire().break_between(sim.host(1), sim.host(2));
    sim.run_for(Duration::from_secs(90));
    plant(None);
    let [leader, new] = [1, 2].map(|number| sim.status(number));
    assert_eq!((leader.snapshots_sent, new.snapshots_installed), (2, 1));
    assert_eq!(leader.digest, new.digest);
}

/// The member answers heartbeats, but its disk is full.
#[test]
fn the_log_is_kept_for_a_minute_for_a_member_that_accepts_no_entries() {
    let mut sim = alone(EngineKind::Memory, 2, 0, |spec, config| config.learner = spec.number == 2);
    sim.world.wire().set_rate(sim.host(1), sim.host(2), None);
    sim.start(2);
    sim.run_for(Duration::from_secs(2));
    sim.world.disk(sim.host(2)).fill(0);
    (0..MIB / VALUE_BYTES).for_each(|_| write(&mut sim, "written"));
    sim.until("it has no space", |sim| sim.status(2).read_only.is_some());
    sim.world.wire().set_rate(sim.host(1), sim.host(2), Some(LINK / 4));
    (0..MIB / VALUE_BYTES).for_each(|_| write(&mut sim, "written"));
    let is_kept = |sim: &Sim| sim.status(1).log_first <= sim.status(2).log_last + 1;
    sim.run_for(Duration::from_secs(45));
    assert!(is_kept(&sim));
    sim.until("the log is cut", |sim| !is_kept(sim));
    sim.until("all say why", |sim| all_say(sim, "disk"));
    recovers(&mut sim);
}

/// Hundreds of entries are written per round trip, so the member always lags by that many.
#[test]
fn a_high_latency_learner_is_promoted_despite_constant_lag_under_write_load() {
    let mut sim = alone(EngineKind::Memory, 2, 0, |_, _| ());
    sim.world.wire().set_rate(sim.host(1), sim.host(2), None);
    sim.world.wire().set_distance(sim.host(1), sim.host(2), Duration::from_millis(110));
    (0..8).for_each(|key| sim.write_on(1, &format!("k{key}")));
    sim.run_for(Duration::from_millis(200));
    sim.start(2);
    let lag = std::cell::Cell::new(0);
    sim.until("it votes", |sim| {
        let Some(new) = sim.status(1).members.get(1).cloned() else { return false };
        lag.set(new.lag);
        new.voter
    });
    assert!(lag.get() > 256, "{lag:?}");
}

/// Seed 45: the leader sent an append that was larger than a segment of the follower's log, and the
/// follower rejected it forever.
#[test]
fn a_member_accepts_an_append_that_is_larger_than_a_log_segment() {
    let mut sim = Sim::with(
        1,
        3,
        |_| (),
        |_, config| {
            config.segment_bytes = SEGMENT_BYTES;
            // Disable snapshots, so that the member can catch up only through the log.
            config.snapshot_log_bytes = 1 << 30;
        },
        |_| (),
    );
    let leader = sim.leader().unwrap();
    let away = leader % 3 + 1;
    sim.stop(away, KillMode::Process);
    let value = "v".repeat(20_000);
    for n in 0..20 {
        assert_eq!(sim.ask(leader, &["SET", &format!("k{n}"), &value]).0, ok());
    }
    let last = sim.status(leader).applied;
    sim.start(away);
    sim.until("it has caught up", |sim| {
        sim.statuses().iter().filter(|status| status.applied >= last).count() == 3
    });
    assert_eq!(sim.status(away).snapshots_installed, 0);
}
