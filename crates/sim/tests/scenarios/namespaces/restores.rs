//! Tests backups, the archive and recovery at each stage of the split of a namespace. The offline
//! tools cannot open the simulator's disk engine, so these tests use the memory engine.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::{Api, Consistency};
use quorate_backup::archive::{self, ArchiveError, Target};
use quorate_env::tasks::Task;
use quorate_node::shards::ShardSplitPhase;
use quorate_node::{Config, Node};
use quorate_offline::archive::ReplayState;
use quorate_offline::backup::restore;
use quorate_sim::cluster::DATA_DIR;
use quorate_sim::world::KillMode;

use super::splits::with_two_shards;
use super::{
    DATABASES, SECOND, administer, assert_filled, assert_reply, await_format, await_split_entry,
    fill, keys, settle, split_off,
};
use crate::growth_faults::cut_group;
use crate::random::archive::place::{FakeBucket, schedule};
use crate::sim::Sim;
use crate::splits::{layout, right_when, wait};
use crate::take_over::promote;

const SPLIT: &str = "NAMESPACE 1 0/a: 3/";
const CHILD: ShardId = ShardId(3);

/// The progress of [`SPLIT`] on one node.
#[derive(Clone, Copy, Debug)]
enum SplitPhase {
    Copying,
    Released,
    Mapped,
    Ended,
}

impl SplitPhase {
    const ALL: [Self; 4] = [Self::Copying, Self::Released, Self::Mapped, Self::Ended];

    fn is_reached(self, sim: &Sim, node: u64) -> bool {
        let report = member(sim, node, ShardId::FIRST).and_then(|parent| parent.split_report());
        let stage = report.map(|report| report.stage);
        match self {
            Self::Copying => stage == Some(ShardSplitPhase::Joining),
            Self::Released => matches!(stage, Some(ShardSplitPhase::Made { .. })),
            Self::Mapped => {
                sim.node(node).layout().is_some_and(|layout| layout.map.count() == CHILD.0)
                    && member(sim, node, CHILD).is_some_and(|child| child.shard_report().serves)
            }
            Self::Ended => {
                stage == Some(ShardSplitPhase::Ended) && Self::Mapped.is_reached(sim, node)
            }
        }
    }

    fn wait(self, sim: &mut Sim, node: u64) {
        right_when(sim, &format!("n{node} reaches {self:?}"), |sim| self.is_reached(sim, node));
    }
}

fn member(sim: &Sim, node: u64, group: ShardId) -> Option<Node> {
    let mut all = sim.cluster.watch().members().into_iter();
    all.find(|(host, of, _)| *host == sim.host(node) && *of == group).map(|(.., found)| found)
}

fn stop_all(sim: &mut Sim) {
    (1..=3).for_each(|node| sim.stop(node, KillMode::Process));
}

/// Checks the keys of a new cluster on `node`, before and after another split. The observers
/// cannot be used, because they compare each state with the history of the old cluster.
fn assert_usable(sim: &mut Sim, node: u64, context: &str) {
    sim.run_for(3 * SECOND);
    assert_filled(sim, node, context);
    let shards = layout(sim).map.count();
    administer(sim, "NAMESPACE 1 0/a;");
    sim.until("the new cluster has split", |sim| layout(sim).map.count() > shards);
    assert_filled(sim, node, &format!("{context}, and another split"));
}

#[test]
fn a_recovery_at_any_stage_of_a_split_keeps_each_key_once() {
    for progress in SplitPhase::ALL {
        let sim = &mut with_two_shards(1);
        administer(sim, SPLIT);
        progress.wait(sim, 1);
        stop_all(sim);
        promote(sim, 1, false);
        assert_usable(sim, 1, &format!("after a recovery at {progress:?}"));
    }
}

/// Recovers a node whose child has started, while its replica of the parent still has all keys.
fn recover_with_outdated_parent(seed: u64) {
    let sim = &mut with_two_shards(seed);
    administer(sim, SPLIT);
    // Wait for SPLIT before cutting the node off. An earlier partition would also stop the node's
    // replica of the child shard, because the parent shard opens the connections to those learners.
    await_split_entry(sim);
    sim.group = ShardId::FIRST;
    let survivor = sim.leader().unwrap() % 3 + 1;
    sim.group = ShardId::ROOT;
    cut_group(sim, 1, &[survivor]);
    SplitPhase::Mapped.wait(sim, survivor);
    sim.run_for(SECOND);
    assert!(!SplitPhase::Ended.is_reached(sim, survivor), "the parent should have missed the end");
    stop_all(sim);
    sim.world.wire().heal_all();
    promote(sim, survivor, false);
    assert_eq!(layout(sim).map.count(), CHILD.0, "the recovery must keep the child");
    assert_usable(sim, survivor, "after a recovery with an outdated parent");
}

#[test]
fn recovery_keeps_the_child_shard_although_the_parent_replica_missed_the_split() {
    recover_with_outdated_parent(1);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_planted_recovery_bug_that_keeps_a_key_prefix_in_two_shards_is_found() {
    let bug = quorate_consensus::planted::PlantedBug::RecoveryKeepsPrefixTwice;
    super::assert_found(bug, 1, recover_with_outdated_parent);
}

async fn back_up(api: Rc<dyn Api>) -> Result<Vec<u8>, String> {
    let mut backup = api.back_up(Consistency::Linearizable).await.map_err(|it| it.to_string())?;
    let mut file = Vec::new();
    while let Some(piece) = backup.pieces.recv().await {
        file.extend(piece.map_err(|error| format!("{error:?}"))?);
    }
    Ok(file)
}

/// Retries, because a backup may fail while some keys have no owner.
fn earliest_backup(sim: &mut Sim) -> Vec<u8> {
    let deadline = sim.world.now() + 10 * SECOND;
    loop {
        let api = sim.cluster.watch().api(sim.host(1)).unwrap();
        match wait(sim, back_up(api)) {
            Ok(file) => return file,
            Err(error) => assert!(sim.world.now() < deadline, "backups keep failing: {error}"),
        }
        sim.run_for(Duration::from_millis(10));
    }
}

/// Replaces the cluster by a single node that is restored from `file`.
fn restore_on_first_node(sim: &mut Sim, file: Vec<u8>) {
    stop_all(sim);
    let (host, result) = (sim.host(1), Rc::new(RefCell::new(None)));
    let reported = Rc::clone(&result);
    sim.world.disk(host).wipe();
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            let config = Config::new("n1", DATA_DIR);
            let restored = restore(&env, &mut file.as_slice(), &config, &mut |_| ()).await;
            reported.replace(Some(restored.map(drop).map_err(|error| error.to_string())));
        })
    });
    sim.until("the restore has ended", |sim| !sim.world.is_up(host));
    assert_eq!(result.take(), Some(Ok(())), "the result of the restore");
    sim.start(1);
}

#[test]
fn a_backup_from_any_stage_of_a_split_restores_each_key_once() {
    for progress in SplitPhase::ALL {
        let sim = &mut with_two_shards(2);
        administer(sim, SPLIT);
        progress.wait(sim, 1);
        let file = earliest_backup(sim);
        restore_on_first_node(sim, file);
        assert_usable(sim, 1, &format!("after restoring a backup from {progress:?}"));
    }
}

/// Replays the archive, and returns the numbers of shards, prefixes and keys at `target`.
fn replay(
    sim: &Sim,
    place: &FakeBucket,
    target: Target,
) -> Result<(u16, usize, u64), ArchiveError> {
    let (cluster, mut count) = (sim.status(1).cluster, 0);
    let mut take = |state: &ReplayState| {
        count += state.keyspace().databases().iter().map(|it| it.keys).sum::<u64>();
        Ok(())
    };
    let map = archive::state_at(place, (&cluster, target), None, &mut take, &mut |_| ())?.map;
    Ok((map.count(), map.namespaces().prefixes().iter().count(), count))
}

#[test]
fn a_restore_from_the_archive_has_the_namespaces_of_its_target_time() {
    let place = FakeBucket::default();
    let destination = place.clone();
    let sim = &mut Sim::with_nodes(
        3,
        |spec| spec.may_grow = true,
        |_, config| config.backups = Some(schedule()),
        move |spec, node| destination.serve(spec, node),
    );
    let now = |sim: &Sim| Target::Until(sim.world.env(sim.host(1)).unwrap().clock.wall_ms());
    await_format(sim);
    sim.until("the first backup is recorded", |sim| {
        sim.status(1).backup.is_some_and(|backup| backup.history.last.is_some())
    });
    fill(sim);
    split_off(sim, "0/c:");
    let before = now(sim);
    sim.run_for(SECOND);
    administer(sim, SPLIT);
    let during = SplitPhase::ALL.map(|progress| {
        progress.wait(sim, 1);
        (progress, now(sim))
    });
    settle(sim, CHILD.0);
    // These writes extend the archive of every group beyond the targets.
    fill(sim);
    assert_reply(sim, "CONFIG SET maxmemory-policy allkeys-lru", "OK");
    sim.run_for(10 * SECOND);

    let count = (keys().len() * DATABASES.len()) as u64;
    let (old, new) = ((2, 1, count), (3, 3, count));
    assert_eq!(replay(sim, &place, before).unwrap(), old, "shards, prefixes and keys before");
    assert_eq!(replay(sim, &place, Target::End).unwrap(), new, "shards, prefixes and keys after");
    for (progress, target) in during {
        match replay(sim, &place, target) {
            Ok(found) if found == old || found == new => {}
            Err(ArchiveError::Unreachable(why)) if why.contains("nearest possible") => {}
            other => panic!("a restore to {progress:?} has {other:?}, not {old:?} or {new:?}"),
        }
    }
}
