//! Tests shard splits from planning to completion. Requests bypass the router and go directly to
//! the members, so each reply shows which keys one Raft group owns.

mod clients;

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::slot::slot;
use quorate_api::{AdminReply, Answer, Api as _, Error, OwnedCall, Reply};
use quorate_engine::EngineKind;
use quorate_node::Node;
use quorate_node::shards::{Layout, NodeShardingRole, ShardSplitPhase, SplitDecision};
use quorate_sim::world::KillMode;

use crate::sim::{LONG, Sim, ok};

const ROOT: ShardId = ShardId::ROOT;
const FIRST: ShardId = ShardId::FIRST;
const SECOND: ShardId = ShardId(2);
const ENGINES: [EngineKind; 2] = [EngineKind::Memory, EngineKind::Disk];
const KEYS: usize = 40;
/// A key that the second shard gets, and one that the first keeps.
const MOVES: &str = "k0";
const STAYS: &str = "k2";
const TICK: Duration = Duration::from_millis(30);
/// A polling interval that is much shorter than an fsync or a round trip.
const MOMENT: Duration = Duration::from_micros(100);

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}

/// Creates nodes with 0 or 1 shards, and with keys in two databases.
fn with_keys(seed: u64, machines: u64, engine: EngineKind, shards: u16) -> Sim {
    let mut sim = Sim::with(
        seed,
        machines,
        move |spec| (spec.engine, spec.shards) = (engine, shards),
        |_, config| {
            if config.sharding == NodeShardingRole::Unsupported {
                config.sharding = NodeShardingRole::None;
            }
        },
        |_| (),
    );
    let names = Vec::from_iter(keys());
    let mut sets = Vec::from_iter(names.iter().map(|key| vec!["SET", key, key]));
    sets.extend([vec!["SELECT", "3"], vec!["SET", "other", "v"]]);
    let answers = sim.ask_all(1, &Vec::from_iter(sets.iter().map(Vec::as_slice)));
    assert!(answers.iter().all(|(reply, _)| *reply == ok()), "{answers:?}");
    sim
}

#[track_caller]
pub(crate) fn wait<T>(sim: &mut Sim, work: impl Future<Output = T>) -> T {
    let (mut work, limit) = (pin!(work), sim.world.now() + LONG);
    loop {
        if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
        assert!(sim.world.now() < limit, "no answer within {LONG:?}");
        sim.run_for(MOMENT);
    }
}

/// Like [`Sim::until`], but polls often enough to stop right when `done` becomes true.
#[track_caller]
pub(crate) fn right_when(sim: &mut Sim, what: &str, done: impl Fn(&Sim) -> bool) {
    let limit = sim.world.now() + LONG;
    while !done(sim) {
        assert!(sim.world.now() < limit, "{what}: not within {LONG:?}");
        sim.run_for(MOMENT);
    }
}

pub(crate) fn members(sim: &Sim, group: ShardId) -> Vec<Node> {
    let all = sim.cluster.watch().members().into_iter().filter(|(_, of, _)| *of == group);
    all.map(|(.., node)| node).filter(|node| node.status().stopped.is_none()).collect()
}

pub(crate) fn stages(sim: &Sim, group: ShardId) -> Vec<ShardSplitPhase> {
    let all = sim.cluster.watch().members().into_iter().filter(|(_, of, _)| *of == group);
    all.filter_map(|(.., node)| Some(node.split_report()?.stage)).collect()
}

fn is_made(sim: &Sim, parent: ShardId) -> bool {
    stages(sim, parent).iter().any(|stage| matches!(stage, ShardSplitPhase::Made { .. }))
}

pub(crate) fn layout(sim: &Sim) -> Layout {
    let known = members(sim, ROOT).into_iter().filter_map(|root| root.layout());
    known.max_by_key(|layout| layout.version).as_deref().cloned().unwrap_or_default()
}

pub(crate) fn change_layout(sim: &mut Sim, change: impl Fn(&mut Layout)) {
    sim.until("the root has a leader", |sim| sim.leader().is_some());
    let (root, mut next) = (sim.node(sim.leader().unwrap()), layout(sim));
    change(&mut next);
    assert_eq!(wait(sim, root.set_layout(next)), Ok(AdminReply::Done));
}

/// Plans the first split, or the one that gives the upper half of the slots to a second shard.
fn plan(sim: &mut Sim, parent: ShardId) {
    let machines = Vec::from_iter((1..=sim.cluster.hosts().len()).map(|it| format!("n{it}")));
    let slots = Slots::all().filter(|slot| parent == ROOT || slot >= 8192);
    let split = Split { parent, child: ShardId(parent.0 + 1), slots, machines, ..Split::default() };
    change_layout(sim, |layout| layout.split = Some(split.clone()));
}

fn submit(node: &Node, words: &[&str]) -> Box<dyn ScopedSession> {
    let mut session = node.open_scoped();
    session.act_in(Scope::of_key(0, words[1].as_bytes()));
    session.submit(OwnedCall::new(words.iter().copied()).unwrap().as_call());
    session
}

#[track_caller]
pub(crate) fn answer(sim: &mut Sim, mut session: Box<dyn ScopedSession>) -> Answer {
    wait(sim, poll_fn(|cx| session.poll_answer(cx)))
}

#[track_caller]
fn ask(sim: &mut Sim, group: ShardId, words: &[&str]) -> Answer {
    let session = submit(&members(sim, group)[0], words);
    answer(sim, session)
}

/// Waits until the running nodes have `shards` shards and no split in progress, and checks that
/// each key is in the correct shard.
#[track_caller]
fn comes_to_rest_with(sim: &mut Sim, shards: u16) {
    let groups = || (0..=shards).map(ShardId);
    sim.until("the split has ended", |sim| {
        let (layout, running) = (layout(sim), members(sim, ROOT).len());
        let is_clean = |node: &Node| {
            let is_over =
                node.split_report().is_none_or(|it| !it.stage.is_open() && !it.has_foreign);
            is_over && node.shard_report().serves && node.status().leader != 0
        };
        let has_all =
            |group| members(sim, group).iter().filter(|it| is_clean(it)).count() == running;
        layout.split.is_none() && layout.map.count() == shards && groups().all(has_all)
    });
    let map = layout(sim).map;
    for (key, group) in keys().flat_map(|key| groups().map(move |group| (key.clone(), group))) {
        let is_own = map.shard_of(slot(key.as_bytes())) == group;
        let expected =
            if is_own { Ok(Reply::Bulk(key.clone().into())) } else { Err(Error::moved()) };
        assert_eq!(ask(sim, group, &["GET", &key]), expected, "{key} in {group}");
    }
    for group in groups() {
        let own = keys().filter(|key| map.shard_of(slot(key.as_bytes())) == group).count();
        let others = u64::from(group.0 == shards.min(1));
        let status = members(sim, group)[0].status();
        let held: u64 = status.databases.iter().map(|(_, keys, _)| keys).sum();
        assert_eq!(held, own as u64 + others, "the keys of {group}");
        assert_eq!(status.members.len(), sim.cluster.hosts().len(), "the members of {group}");
    }
    sim.cluster.watch().look();
    assert!(sim.cluster.watch().violations().is_empty(), "{:#?}", sim.cluster.watch().violations());
}

/// Waits for the split of `parent`, and returns how long the child's slots were unavailable.
fn time_unserved(sim: &mut Sim, parent: ShardId) -> Duration {
    right_when(sim, "SPLIT", |sim| is_made(sim, parent));
    let (made, children) = (sim.world.now(), members(sim, ShardId(parent.0 + 1)));
    let has_begun = |node: &Node| node.split_report().is_some_and(|it| it.has_begun);
    right_when(sim, "the first commit", |_| children.iter().any(has_begun));
    sim.world.now() - made
}

#[test]
fn a_child_elects_its_leader_at_once_although_a_learner_gets_its_snapshot_late() {
    // In only a few of these seeds does the learner apply FORK before it has the other nodes' clock
    // readings.
    for seed in 0..48_u32 {
        let mut sim = with_keys(seed.into(), 3, EngineKind::Memory, 0);
        plan(&mut sim, ROOT);
        // The learner that joins first will campaign.
        let joined = |sim: &Sim| {
            let all = sim.cluster.watch().members();
            all.into_iter().find(|(_, of, node)| *of == FIRST && node.status().node != 0)
        };
        right_when(&mut sim, "a learner joins", |sim| joined(sim).is_some());
        let ((host, _, learner), factor) = (joined(&sim).unwrap(), 30 * (1 + seed % 8));
        sim.world.disk(host).slow(factor);
        right_when(&mut sim, "it has a snapshot", |_| learner.status().snapshots_installed > 0);
        sim.world.disk(host).hasten(factor);
        let waited = time_unserved(&mut sim, ROOT);
        assert!(waited < 10 * TICK, "seed {seed} has waited for an election timeout: {waited:?}");
    }
}

#[test]
fn an_unsharded_cluster_splits_twice_and_each_split_pauses_service_under_a_tick() {
    for (engine, machines) in ENGINES.into_iter().flat_map(|engine| [(engine, 3), (engine, 1)]) {
        // In some seeds the network delays one of the split's messages for longer than a tick.
        let mut sim = with_keys(2, machines, engine, 0);
        for parent in [ROOT, FIRST] {
            plan(&mut sim, parent);
            let waited = time_unserved(&mut sim, parent);
            assert!(waited < TICK, "{waited:?}");
            comes_to_rest_with(&mut sim, parent.0 + 1);
        }
        let mut without_scope = sim.node(1).open();
        for words in [&["SET", "k", "v"][..], &["DBSIZE"], &["EVAL", "return 1", "0"]] {
            without_scope.submit(OwnedCall::new(words.iter().copied()).unwrap().as_call());
            let answer = wait(&mut sim, poll_fn(|cx| without_scope.poll_answer(cx)));
            assert_eq!(answer, Err(Error::moved()), "{words:?}");
        }
        let root = sim.node(1);
        assert_eq!(wait(&mut sim, root.catch_up()), Ok(()));
    }
}

#[test]
fn a_split_interrupts_only_blocking_commands_whose_keys_move_to_the_new_shard() {
    let mut sim = with_keys(2, 3, EngineKind::Memory, 1);
    let [moves, stays] = [MOVES, STAYS].map(|key| format!("{{{key}}}list"));
    assert!(slot(moves.as_bytes()) >= 8192 && slot(stays.as_bytes()) < 8192);
    let (mut ending, parents) = (Vec::new(), members(&sim, FIRST));
    for node in &parents {
        ending.push(submit(node, &["BLPOP", &moves, "0"]));
        let mut reading = node.open_scoped();
        reading.act_in(Scope::of_key(0, moves.as_bytes()));
        let read = OwnedCall::new(["XREAD", "BLOCK", "0", "STREAMS", &moves, "0"]).unwrap();
        reading.submit(read.as_call());
        ending.push(reading);
    }
    let staying = submit(&parents[1], &["BLPOP", &stays, "0"]);
    sim.run_for(Duration::from_millis(100));
    for session in &mut ending {
        assert!(session.poll_answer(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    plan(&mut sim, FIRST);
    for session in ending {
        assert_eq!(answer(&mut sim, session), Err(Error::moved()));
    }
    assert_eq!(ask(&mut sim, FIRST, &["RPUSH", &stays, "job"]), Ok(Reply::Int(1)));
    assert!(matches!(answer(&mut sim, staying), Ok(Reply::Array(_))));
    comes_to_rest_with(&mut sim, 2);
}

#[test]
fn a_split_completes_after_all_nodes_lose_power_at_any_step() {
    let rounds = if std::env::var_os("QUORATE_TEST_ALL").is_some() { 200 } else { 12 };
    for seed in 0..rounds {
        println!("seed {seed}");
        let (engine, parent) = (ENGINES[seed % 2], [ROOT, FIRST][seed / 2 % 2]);
        let mut sim = with_keys(seed as u64, 3, engine, parent.0);
        plan(&mut sim, parent);
        keep_writing(&mut sim, parent, seed);
        (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
        (1..=3).for_each(|number| sim.start(number));
        comes_to_rest_with(&mut sim, parent.0 + 1);
    }
}

/// Lets the parent's log grow until a moment that `seed` chooses: while the learners join, or
/// between SPLIT and the child's first commit.
fn keep_writing(sim: &mut Sim, parent: ShardId, seed: usize) {
    let (node, limit) = (members(sim, parent).remove(0), sim.world.now() + LONG);
    let is_early = seed % 12 < 3;
    let (mut session, mut left) = (submit(&node, &["SET", STAYS, STAYS]), seed * 7 % 60);
    loop {
        assert!(sim.world.now() < limit, "no SPLIT within {LONG:?}");
        sim.run_for(if is_early { MOMENT * 40 } else { MOMENT });
        if session.poll_answer(&mut Context::from_waker(Waker::noop())).is_ready() {
            session = submit(&node, &["SET", STAYS, STAYS]);
        }
        let has_split =
            || stages(sim, parent).iter().any(|stage| *stage != ShardSplitPhase::Joining);
        if is_early || has_split() {
            let Some(fewer) = left.checked_sub(1) else { return };
            left = fewer;
        }
    }
}

#[test]
fn a_node_that_dies_during_a_split_does_not_block_the_new_shard_and_joins_it_later() {
    for (dead, engine) in [(1, EngineKind::Memory), (2, EngineKind::Disk), (3, EngineKind::Memory)]
    {
        let mut sim = with_keys(dead, 3, engine, 1);
        plan(&mut sim, FIRST);
        right_when(&mut sim, "SPLIT", |sim| is_made(sim, FIRST));
        sim.stop(dead, KillMode::Power);
        comes_to_rest_with(&mut sim, 2);
        sim.start(dead);
        sim.stop(dead % 3 + 1, KillMode::Power);
        sim.run_for(Duration::from_secs(3));
        comes_to_rest_with(&mut sim, 2);
        assert_eq!(ask(&mut sim, SECOND, &["SET", MOVES, "new"]), Ok(Reply::Ok));
    }
}

#[test]
fn a_cancelled_split_can_be_repeated_with_the_same_child_shard_id() {
    for parent in [ROOT, FIRST] {
        let mut sim = with_keys(3, 3, EngineKind::Memory, parent.0);
        sim.stop(3, KillMode::Power);
        plan(&mut sim, parent);
        let child = ShardId(parent.0 + 1);
        let learners =
            |sim: &Sim| members(sim, child).into_iter().filter(|it| it.status().applied > 0);
        sim.until("two learners", |sim| learners(sim).count() == 2);
        sim.run_for(Duration::from_secs(1));
        assert!(!is_made(&sim, parent), "a learner is missing");
        // n2 still has the child shard's learner for this split when it learns of the next planned
        // split.
        sim.stop(2, KillMode::Power);
        sim.start(3);
        sim.run_for(Duration::from_secs(3));
        change_layout(&mut sim, |layout| layout.wish = SplitDecision::Cancel);
        comes_to_rest_with(&mut sim, parent.0);
        plan(&mut sim, parent);
        sim.start(2);
        sim.until("all run", |sim| members(sim, ROOT).len() == 3);
        comes_to_rest_with(&mut sim, child.0);
    }
}

#[test]
fn an_operator_can_return_the_slots_of_a_leaderless_child_shard_to_its_parent() {
    for engine in ENGINES {
        let mut sim = with_keys(4, 3, engine, 1);
        plan(&mut sim, FIRST);
        right_when(&mut sim, "SPLIT", |sim| is_made(sim, FIRST));
        for (one, other) in (1..=3).flat_map(|one| (1..=3).map(move |other| (one, other))) {
            sim.world.wire().cut_for(Some(SECOND.0), sim.host(one), sim.host(other));
        }
        sim.run_for(Duration::from_secs(10));
        assert_eq!(ask(&mut sim, FIRST, &["GET", MOVES]), Err(Error::moved()), "no timeout");
        assert_eq!(ask(&mut sim, FIRST, &["SET", STAYS, STAYS]), Ok(Reply::Ok));
        change_layout(&mut sim, |layout| layout.wish = SplitDecision::Adopt);
        comes_to_rest_with(&mut sim, 1);
    }
}
