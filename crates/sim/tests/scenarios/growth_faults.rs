//! Tests shard splits and moves with targeted faults, injected at each disk operation and at the
//! steps that would expose a planted bug.

use std::path::Path;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_node::shards::{Layout, ShardSplitPhase};
use quorate_sim::cluster::{NodeSpec, OPERATOR_PORT};
use quorate_sim::resp::Frame;
use quorate_sim::world::disk::Failure;
use quorate_sim::world::{KillMode, Random};

use crate::healing::{in_zones, join, members, order};
use crate::long::{ENGINES, bulk, many, slow_down};
use crate::sim::{LONG, Sim, ok};
use crate::splits::{change_layout, right_when, stages};

const STEP: Duration = Duration::from_millis(50);
const KEYS: usize = 40;
/// A key in the upper half of the slots, which the second shard gets.
const MOVES: &str = "k0";
/// Without `QUORATE_TEST_ALL`, each combination of engine and failure tests one in this many disk
/// operations. Together, the combinations cover all operations.
const STRIDE: usize = 4;

/// Three machines that may grow, and hosts for two more.
pub(crate) fn growable(
    seed: u64,
    engine: EngineKind,
    shards: u16,
    adjust: impl Fn(&NodeSpec, &mut Config) + 'static,
) -> Sim {
    let look =
        move |it: &mut NodeSpec| (it.engine, it.shards, it.may_grow) = (engine, shards, true);
    in_zones(seed, 2, look, adjust)
}

/// Like `growable`, but with keys. A shard's log is compacted, so a learner starts from a snapshot.
fn with_keys(seed: u64, engine: EngineKind, shards: u16) -> Sim {
    let mut sim = growable(seed, engine, shards, move |_, config| {
        config.scrub_every = Duration::from_hours(24);
        if shards > 0 {
            (config.entries_kept, config.snapshot_log_bytes) = (0, 1024);
        }
    });
    for key in (0..KEYS).map(|number| format!("k{number}")) {
        assert_eq!(sim.ask(1, &["SET", &key, &key]).0, ok());
    }
    sim
}

/// Returns the number of keys for which n1 does not return the expected value.
fn lost_keys(sim: &mut Sim) -> usize {
    let keys = (0..KEYS).map(|number| format!("k{number}"));
    keys.filter(|key| sim.ask(1, &["GET", key]).0 != bulk(key)).count()
}

/// Restarts nodes that exit, until the cluster has `shards` shards and no unfinished work.
/// Leadership may still be unbalanced.
#[track_caller]
pub(crate) fn comes_to_rest_with(sim: &mut Sim, shards: u16) {
    let (watch, limit) = (sim.cluster.watch(), sim.world.now() + LONG);
    loop {
        sim.cluster.start_all(&mut sim.world);
        sim.run_for(STEP);
        watch.look();
        let mut left = [watch.differences(), watch.left_over(&sim.world)].concat();
        left.retain(|violation| violation.property != "leads");
        let count = watch.layout().map(|layout| layout.map.count());
        let roots = watch.members().into_iter().filter(|(_, group, _)| *group == ShardId::ROOT);
        if left.is_empty() && count == Some(shards) && roots.count() == sim.cluster.staying().len()
        {
            break;
        }
        assert!(sim.world.now() < limit, "{count:?} shards: {left:#?}");
    }
    assert_eq!(watch.violations(), []);
}

/// An administrative operation during which one disk fails.
struct AdminOp {
    words: &'static str,
    /// The directory whose disk operations are counted.
    dir: &'static str,
    /// Whether counting starts only after the node has stopped a replica.
    is_of_deletion: bool,
    shards_after: u16,
}

impl AdminOp {
    /// Runs the administrative operation, lets `passing` disk operations of `victim` succeed, and
    /// makes the next one fail. If no disk operation has failed, returns how many there were.
    fn play(&self, mut sim: Sim, victim: u64, passing: u64, failure: Failure) -> Option<u64> {
        let host = sim.host(victim);
        let (watch, limit) = (sim.cluster.watch(), sim.world.now() + LONG);
        let before = watch.count_on(host);
        sim.say_at(&format!("n1:{OPERATOR_PORT}"), &Vec::from_iter(self.words.split(' ')));
        if self.is_of_deletion {
            assert!(!sim.world.run_until_or(limit, || watch.count_on(host) < before));
        }
        sim.world.disk(host).fail_in(Path::new(self.dir), passing, failure);
        comes_to_rest_with(&mut sim, self.shards_after);
        let left = sim.world.disk(host).still_passing();
        // The state that the failure left must also survive a power failure.
        sim.world.disk(host).repair();
        sim.stop(victim, KillMode::Power);
        comes_to_rest_with(&mut sim, self.shards_after);
        assert_eq!(lost_keys(&mut sim), 0);
        left.map(|left| passing - left)
    }

    #[expect(clippy::print_stderr, reason = "a failure must show its case")]
    fn fail_each_operation(&self, begin: impl Fn(EngineKind) -> Sim, victims: &[u64]) {
        let stride = if std::env::var_os("QUORATE_TEST_ALL").is_some() { 1 } else { STRIDE };
        let cases = ENGINES.map(|engine| [Failure::Power, Failure::Error].map(|it| (engine, it)));
        for (first, (engine, failure)) in cases.into_iter().flatten().enumerate() {
            let each = (first % stride..).step_by(stride).zip(victims.iter().cycle());
            let count = each.into_iter().find_map(|(passing, victim)| {
                eprintln!("{engine:?}: {failure:?} at n{victim} after {passing} operations");
                self.play(begin(engine), *victim, passing as u64, failure)
            });
            assert!(count > Some(10), "only {count:?} operations in {}", self.dir);
        }
    }
}

#[test]
fn the_first_split_completes_whichever_disk_operation_of_a_learner_fails() {
    let change =
        AdminOp { words: "GROW 1", dir: "/data/shards", is_of_deletion: false, shards_after: 1 };
    change.fail_each_operation(|engine| with_keys(1, engine, 0), &[1, 2, 3]);
}

#[test]
fn a_shard_splits_whichever_disk_operation_of_a_learner_fails() {
    let change =
        AdminOp { words: "GROW 2", dir: "/data/shards/2", is_of_deletion: false, shards_after: 2 };
    change.fail_each_operation(|engine| with_keys(1, engine, 1), &[3, 1, 2]);
}

#[test]
fn a_moved_shards_old_replica_is_deleted_whichever_disk_operation_fails() {
    let begin = |engine| {
        let mut sim = with_keys(1, engine, 2);
        assert_eq!(order(&mut sim, "BALANCE"), Frame::Array(Vec::new()));
        join(&mut sim, 4);
        sim.until("it has reported", |sim| sim.node(1).table().loads.len() == 4);
        let has_zones = |sim: &Sim| sim.status(1).members.iter().all(|it| !it.zone.is_empty());
        sim.until("its zone is recorded", has_zones);
        sim
    };
    // n4 is in the same zone as n1, so it takes over one of n1's shards.
    let change =
        AdminOp { words: "BALANCE", dir: "/data/shards", is_of_deletion: true, shards_after: 2 };
    change.fail_each_operation(begin, &[1]);
}

/// Grows an unsharded [`growable`] cluster to four shards on five nodes, and kills a process during
/// each change. `pass` advances the simulation.
pub(crate) fn grow_under_faults<Scene>(
    seed: u64,
    host_set: &mut Scene,
    sim: fn(&mut Scene) -> &mut Sim,
    pass: fn(&mut Scene, Duration),
) {
    let mut random = Random::new(seed, "growth");
    let mut some = |ms_max| Duration::from_millis(random.below(ms_max));
    for (words, victim, shards) in
        [("GROW 2 FORCE", 2, 2), ("GROW 4", 1, 4), ("BALANCE", 3, 4), ("BALANCE", 1, 4)]
    {
        let answer = order(sim(host_set), words);
        assert!(!matches!(answer, Frame::Error(_)), "{words}: {answer:?}");
        pass(host_set, some(1_000));
        sim(host_set).stop(victim, KillMode::Process);
        pass(host_set, some(1_000));
        sim(host_set).start(victim);
        if victim == 3 {
            [4, 5].into_iter().for_each(|number| join(sim(host_set), number));
        }
        pass(host_set, Duration::from_secs(3));
        comes_to_rest_with(sim(host_set), shards);
    }
    let (sim, name) = (sim(host_set), "n5".to_owned());
    assert_eq!(members(sim).len(), 5);
    assert!(sim.cluster.watch().layout().unwrap().placement.iter().any(|it| it.contains(&name)));
}

fn until_split(sim: &mut Sim) {
    let is_made = |stage: &ShardSplitPhase| matches!(stage, ShardSplitPhase::Made { .. });
    right_when(sim, "SPLIT", |sim| stages(sim, ShardId::FIRST).iter().any(is_made));
}

pub(crate) fn cut_group(sim: &Sim, group: u16, ones: &[u64]) {
    for (one, other) in ones.iter().flat_map(|one| (1..=3).map(move |other| (*one, other))) {
        sim.world.wire().cut_for(Some(group), sim.host(one), sim.host(other));
        sim.world.wire().cut_for(Some(group), sim.host(other), sim.host(one));
    }
}

/// Pipelines pushes through all nodes during a split. At SPLIT, the parent's replica on n3 is
/// briefly cut off while its learner continues. Returns true if each list contains the acknowledged
/// elements in the order in which they were sent.
fn pushes_keep_their_order(seed: u64) -> bool {
    let mut sim = with_keys(seed, EngineKind::Memory, 1);
    let elements = Vec::from_iter((0..2_400).map(|number: u32| number.to_string()));
    assert_eq!(order(&mut sim, "GROW 2"), ok());
    sim.until("the plan", |sim| sim.node(1).layout().is_some_and(|it| it.split.is_some()));
    let asked = [1, 2, 3].map(|number| {
        let list = format!("{{{MOVES}}}{number}");
        let pushes = Vec::from_iter(elements.iter().map(|it| ["RPUSH", &list, it]));
        let pushes = Vec::from_iter(pushes.iter().map(|words| &words[..]));
        (sim.begin_in_parts(number, &pushes, Duration::from_millis(1)), list)
    });
    until_split(&mut sim);
    assert!(!asked[0].0.is_answered(), "the clients are done before SPLIT");
    cut_group(&sim, 1, &[3]);
    sim.run_for(2 * STEP);
    sim.world.wire().heal_all();
    asked.into_iter().all(|(asked, list)| {
        let answers = sim.answers(asked).into_iter().zip(&elements);
        let done = answers.filter(|((reply, _), _)| matches!(reply, Frame::Int(_)));
        let done = Vec::from_iter(done.map(|(_, element)| bulk(element)));
        let Frame::Array(mut stored) = sim.ask(1, &["LRANGE", &list, "0", "-1"]).0 else {
            panic!()
        };
        stored.retain(|element| done.contains(element));
        done.len() > elements.len() / 2 && stored == done
    })
}

/// Makes n3 miss a long entry and the first split after it, and apply them slowly. Returns false if
/// n3 serves a read from the state before those entries.
fn a_late_member_reads_nothing_old(seed: u64) -> bool {
    let look = |spec: &mut NodeSpec| {
        spec.may_grow = true;
        if spec.number == 3 {
            slow_down(spec, &["long-entries"]);
        }
    };
    let mut sim = in_zones(seed, 0, look, |_, _| ());
    assert_eq!(sim.ask(1, &["SET", "a", "old"]).0, ok());
    [1, 2].into_iter().for_each(|other| sim.cut_both_ways(3, other));
    sim.run_for(Duration::from_secs(3));
    assert_eq!(sim.ask(1, &Vec::from_iter(many().iter().map(String::as_str))).0, ok());
    let (parent, child, slots) = (ShardId::ROOT, ShardId::FIRST, Slots::all());
    let machines = vec!["n1".into(), "n2".into()];
    let plan = Split { parent, child, slots, machines, ..Split::default() };
    change_layout(&mut sim, |layout: &mut Layout| layout.split = Some(plan.clone()));
    sim.until("the map", |sim| sim.node(1).layout().is_some_and(|it| it.map.count() == 1));
    assert_eq!(sim.ask(1, &["SET", "a", "new"]).0, ok());
    sim.world.wire().heal_all();
    sim.until("it has the entries", |sim| sim.status(3).commit == sim.status(1).commit);
    assert!(sim.node(3).status().applied < sim.status(1).applied, "it has applied them");
    sim.ask(3, &["GET", "a"]).0 != bulk("old")
}

/// Creates a cluster in which the child shard's members cannot reach each other for ten seconds
/// after SPLIT.
fn with_a_child_that_cannot_begin(seed: u64) -> Sim {
    let mut sim = with_keys(seed, EngineKind::Memory, 1);
    assert_eq!(order(&mut sim, "GROW 2"), ok());
    until_split(&mut sim);
    cut_group(&sim, 2, &[1, 2, 3]);
    sim.run_for(Duration::from_secs(10));
    sim
}

fn no_timeout_gives_slots_back(seed: u64) -> bool {
    with_a_child_that_cannot_begin(seed).cluster.watch().adoption().is_none()
}

fn an_adoption_finds_all_keys(seed: u64) -> bool {
    let mut sim = with_a_child_that_cannot_begin(seed);
    assert_eq!(order(&mut sim, "ADOPT"), ok());
    comes_to_rest_with(&mut sim, 1);
    lost_keys(&mut sim) == 0
}

#[test]
fn a_pipeline_keeps_its_order_and_its_writes_across_a_split() {
    (1..=3).for_each(|seed| assert!(pushes_keep_their_order(seed), "seed {seed}"));
}

#[test]
fn a_cluster_of_an_earlier_format_that_stops_in_a_split_upgrades_by_a_full_restart() {
    for (format, engine) in [4, 5].into_iter().flat_map(|it| ENGINES.map(|engine| (it, engine))) {
        for is_made in [false, true] {
            let mut sim = growable(format, engine, 1, move |spec, config| {
                if spec.restarts == 0 {
                    config.formats.highest = format;
                }
            });
            for key in (0..KEYS).map(|number| format!("k{number}")) {
                assert_eq!(sim.ask(1, &["SET", &key, &key]).0, ok());
            }
            assert_eq!(order(&mut sim, "GROW 2"), ok());
            match is_made {
                true => until_split(&mut sim),
                false => {
                    right_when(&mut sim, "a learner", |it| !stages(it, ShardId::FIRST).is_empty());
                }
            }
            assert_eq!(sim.status(1).format, format);
            (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
            comes_to_rest_with(&mut sim, 2);
            sim.until("the upgrade", |it| it.status(1).format == quorate_node::FORMATS.highest);
            assert_eq!(lost_keys(&mut sim), 0, "format {format}, {engine:?}");
        }
    }
}

#[test]
fn a_member_that_applies_a_split_late_serves_no_stale_read() {
    assert!(a_late_member_reads_nothing_old(1));
}

#[test]
fn a_stuck_splits_slots_return_to_the_parent_with_all_keys_but_never_by_timeout() {
    assert!(no_timeout_gives_slots_back(1) && an_adoption_finds_all_keys(1));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_of_splits_are_found() {
    use quorate_consensus::planted::PlantedBug;

    for (bug, holds) in [
        (PlantedBug::NoCheckAtApply, pushes_keep_their_order as fn(u64) -> bool),
        (PlantedBug::RepeatOvertakes, pushes_keep_their_order),
        (PlantedBug::ReadOvertakesSplit, a_late_member_reads_nothing_old),
        (PlantedBug::SlotsBackAfterTimeout, no_timeout_gives_slots_back),
        (PlantedBug::RemovalBeforeSplitEnds, an_adoption_finds_all_keys),
    ] {
        let play = |seed| crate::random::ensure(holds(seed), || "a promise is broken".to_owned());
        assert!(crate::random::finds(bug, 1..30, play), "{bug:?} was not found");
    }
}
