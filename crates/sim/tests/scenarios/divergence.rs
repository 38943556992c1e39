//! Tests replicas whose states diverge. A member that disagrees with the majority must recover, and
//! no member may discard its data while the correct state is unknown.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::{EngineFactory, EngineKind};
use quorate_node::Config;
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT};
use quorate_sim::engines::{CorruptingFactory, CorruptionSwitch, SimEngineFactory};
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, is_not_applied, ok};

/// A snapshot threshold so low that a restart loads the engine's state.
const STATES: u64 = 2_000;
/// A snapshot threshold so high that a restart finds only the log, and replays it.
const LOGS: u64 = 1 << 30;

fn sim(nodes: u64, kind: EngineKind, snapshot_log_bytes: u64) -> (Sim, CorruptionSwitch) {
    let rot = CorruptionSwitch::default();
    let seen = rot.clone();
    let adjust = move |spec: &NodeSpec, config: &mut Config| {
        config.scrub_every = Duration::from_secs(3_600);
        config.entries_kept = 10_000;
        config.snapshot_log_bytes = snapshot_log_bytes;
        if kind == EngineKind::Disk {
            config.cellar = Arc::new(SimEngineFactory::new(Arc::clone(&spec.env.disk)));
        }
        let factory: Arc<dyn EngineFactory> = Arc::clone(&config.cellar);
        config.cellar = Arc::new(CorruptingFactory::new(&factory, spec.number, &seen));
    };
    (Sim::with(1, nodes, |_| (), adjust, |_| ()), rot)
}

/// Makes the state of `victim` diverge, while the state of `other` stays correct.
fn diverge(sim: &mut Sim, rot: &CorruptionSwitch, victim: u64, other: u64) {
    assert_eq!(sim.ask(other, &["SET", "precious", "4"]).0, ok());
    let caught_up = |sim: &Sim| sim.status(victim).applied == sim.status(other).applied;
    sim.until("both have the key", caught_up);
    rot.begin(victim);
    assert_eq!(sim.ask(other, &["INCR", "precious"]).0, Frame::Int(5));
    sim.until("both have counted", caught_up);
    rot.end();
    assert_ne!(sim.status(victim).digest, sim.status(other).digest);
    for step in 0..100 {
        sim.ask(other, &["SET", &format!("k{step}"), &"v".repeat(100)]);
    }
}

fn is_up(sim: &Sim, number: u64) -> bool {
    sim.world.is_up(sim.host(number))
}

/// Restarts nodes that have ended, as a supervisor would.
fn restart_whoever_ended(sim: &mut Sim) {
    for number in 1..=sim.cluster.hosts().len() as u64 {
        if !is_up(sim, number) {
            sim.start(number);
        }
    }
}

#[track_caller]
fn assert_all_have_counted_to_five(sim: &mut Sim) {
    for number in 1..=sim.cluster.hosts().len() as u64 {
        assert_eq!(sim.ask(number, &["GET", "precious"]).0, Frame::Bulk("5".to_owned()));
    }
}

fn has_healed(sim: &Sim, victim: u64) -> bool {
    let Some(leader) = sim.leader() else { return false };
    let (own, theirs) = (sim.status(victim), sim.status(leader));
    let votes = theirs.members.iter().any(|it| it.id == own.id && it.voter && it.node > 3);
    votes && (own.applied, own.digest) == (theirs.applied, theirs.digest)
}

#[test]
fn a_member_that_diverges_from_the_majority_rejoins_with_the_majoritys_state() {
    for (kind, leads) in
        [(EngineKind::Memory, true), (EngineKind::Disk, false), (EngineKind::Disk, true)]
    {
        let (mut sim, rot) = sim(3, kind, STATES);
        // Provide enough entries and time for the members to compare their states. A node whose
        // first comparison is with the wrong state distrusts its own state until the next report.
        for _ in 0..64 {
            assert_eq!(sim.ask(1, &["SET", "precious", "3"]).0, ok());
        }
        sim.run_for(Duration::from_secs(3));
        let leader = sim.leader().unwrap();
        let victim = if leads { leader } else { leader % 3 + 1 };
        let others = [victim % 3 + 1, (victim + 1) % 3 + 1];
        diverge(&mut sim, &rot, victim, others[0]);
        sim.until("the odd one out has ended", |sim| !is_up(sim, victim));
        assert!(others.iter().all(|number| is_up(&sim, *number)), "the others are right");
        sim.start(victim);
        sim.until("it has the others' state, and a vote", |sim| has_healed(sim, victim));
        assert_all_have_counted_to_five(&mut sim);
        let kept = sim.world.disk(sim.host(victim)).paths();
        let kept = kept.iter().any(|path| path.display().to_string().contains("damaged-"));
        assert!(kept, "its own state is kept aside");
    }
}

#[test]
fn two_diverged_members_neither_serve_nor_discard_state_until_one_is_removed() {
    let (mut sim, rot) = sim(2, EngineKind::Disk, STATES);
    diverge(&mut sim, &rot, 1, 2);
    sim.until("both have ended", |sim| !is_up(sim, 1) && !is_up(sim, 2));
    restart_whoever_ended(&mut sim);
    sim.run_for(Duration::from_secs(20));
    for number in [1, 2] {
        assert!(is_up(&sim, number), "it ends again and again");
        let refused = sim.ask(number, &["GET", "precious"]).0;
        assert!(is_not_applied(&refused), "{refused:?}");
        let trouble = sim.status(number).trouble.unwrap();
        assert!(trouble.contains("quorate member remove"), "{trouble}");
        let kept = sim.world.disk(sim.host(number)).paths();
        assert!(!kept.iter().any(|path| path.display().to_string().contains("damaged-")));
    }
    let addr = format!("n2:{OPERATOR_PORT}");
    assert_eq!(sim.ask_at(&addr, &[&["LEAVE", "n1"]]).remove(0).0, ok());
    sim.until("the one that is left serves", |sim| sim.status(2).trouble.is_none());
    assert_eq!(sim.ask(2, &["GET", "precious"]).0, Frame::Bulk("5".to_owned()));
}

#[test]
fn divergence_is_resolved_only_after_the_third_member_returns() {
    let (mut sim, rot) = sim(3, EngineKind::Disk, LOGS);
    let (victim, right, away) = (1, 2, 3);
    sim.stop(away, KillMode::Process);
    sim.until("somebody leads", |sim| sim.leader().is_some());
    diverge(&mut sim, &rot, victim, right);
    sim.until("neither can know that it is right", |sim| !is_up(sim, victim) && !is_up(sim, right));
    // The state becomes wrong again while the log is applied.
    rot.begin(victim);
    restart_whoever_ended(&mut sim);
    sim.run_for(Duration::from_secs(1));
    rot.end();
    for _ in 0..120 {
        restart_whoever_ended(&mut sim);
        sim.run_for(Duration::from_secs(1));
        if has_healed(&sim, victim) {
            break;
        }
    }
    assert!(has_healed(&sim, victim), "{:?}", sim.statuses());
    assert_all_have_counted_to_five(&mut sim);
}
