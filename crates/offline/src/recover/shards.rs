//! Recovers the shards of a surviving node together with the root group, loading one shard into
//! memory at a time.
//!
//! Each shard has its own log, so another survivor may have a more recent replica, or the only one.
//! The operator can copy that replica's directory to this node. This node becomes the shard's new
//! member, regardless of which node wrote the state.
//!
//! The shard states can therefore date from before, during or after a split, in any combination. A
//! child always has a higher number than its parent, so shards are read in descending order, and
//! each prefix, and each slot of a namespace, goes to the first shard that owns it. The new shard
//! map consists of the resulting records, so the map and the shards agree on every version.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use quorate_api::shards::{Ownership, ShardId, ShardMap, Split};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{MembershipConfig, NodeId, SnapshotMetadata};
use quorate_env::Env;
use quorate_env::disk::read_file;
use quorate_node::directory::{LatestShardSplit, Member};
use quorate_node::identity::{self, FILE, Identity};
use quorate_node::shards::{
    Layout, ShardSplitPhase, SplitDecision, cluster_of_shard, directory_of, shards_in,
};

use super::{BEFORE, RecoverError, ReportFn, StoredState, Survivor, stored, take_place, unusable};
use crate::owners;

/// The staging directory for a shard's new state. Startup ignores it, because the state is valid
/// only once the root group's new state is complete.
const WORKSHOP: &str = "recovering-with-root";
const NODE: NodeId = NodeId(1);

/// Rejects a shard's directory, because recovering it alone would create a cluster that no root
/// group knows.
pub(super) fn refuse_directory_of_shard(env: &Env, dir: &Path) -> Result<(), RecoverError> {
    match identity::look(&*env.disk, dir).map_or(0, |identity| identity.shard) {
        0 => Ok(()),
        shard => Err(RecoverError::Io(std::io::Error::other(format!(
            "{} is the directory of shard {shard}, which is recovered with its root group. \
             Specify the node's data directory, which contains the `shards` directory",
            dir.display()
        )))),
    }
}

/// Loads the state in the directory of `shard`. Fails unless it is a replica of that shard in the
/// cluster of `root`.
pub(super) fn read(
    env: &Env,
    dir: &Path,
    (root, shard): (&StoredState, ShardId),
    report_fn: ReportFn<'_>,
) -> Result<StoredState, RecoverError> {
    let dir = directory_of(dir, shard);
    let (_, found) = stored(env, &dir, report_fn)?;
    let layout = root.machine.catalog().layout().cloned().unwrap_or_default();
    let plan = layout.split.as_ref().filter(|_| layout.wish != SplitDecision::Adopt);
    let is_given_up = |number| {
        number <= layout.version
            && !layout.made_by.contains(&number)
            && plan.is_none_or(|plan| plan.number != number)
    };
    let why = if found.identity.cluster != cluster_of_shard(root.identity.cluster, shard) {
        "belongs to another shard or cluster"
    } else if found.machine.catalog().ownership().is_none_or(|owner| owner.shard != shard) {
        "is a temporary copy for a split, and has not become the new shard"
    } else if found.identity.origin.is_some_and(|origin| is_given_up(origin.split)) {
        "is left over from an abandoned split"
    } else {
        return Ok(found);
    };
    Err(unusable(format!("{} {why}", dir.display())))
}

/// Reads a node's shards, and assigns each key to exactly one of them.
struct ShardReader<'a> {
    env: &'a Env,
    dir: &'a Path,
    root: &'a StoredState,
    layout: Arc<Layout>,
    unread: Vec<ShardId>,
    /// For each shard read so far: its new ownership record, and the split that created it.
    found: BTreeMap<ShardId, (Ownership, Option<u64>)>,
    /// The reason why each rejected shard is unusable.
    faults: BTreeMap<ShardId, String>,
    notes: Vec<String>,
}

impl<'a> ShardReader<'a> {
    fn of(env: &'a Env, dir: &'a Path, root: &'a StoredState) -> Result<Self, RecoverError> {
        let layout = root.machine.catalog().layout().cloned();
        let has_shards = layout.is_some() || root.identity.shards != 0;
        let unread = if has_shards { shards_in(&*env.disk, dir)? } else { Vec::new() };
        let (layout, notes) = (layout.unwrap_or_default(), Vec::new());
        let (found, faults) = (BTreeMap::new(), BTreeMap::new());
        Ok(Self { env, dir, root, layout, unread, found, faults, notes })
    }

    /// Loads the next usable shard, and returns its state and its new ownership record.
    fn next(
        &mut self,
        report_fn: ReportFn<'_>,
    ) -> Result<Option<(StoredState, Ownership)>, RecoverError> {
        while let Some(shard) = self.unread.pop() {
            let checked = read(self.env, self.dir, (self.root, shard), report_fn)
                .and_then(|found| found.check(report_fn).map(|_| found));
            let why = match checked {
                Ok(found) => {
                    let owner = self.ownership_of(&found)?;
                    let origin = found.identity.origin.map(|origin| origin.split);
                    self.found.insert(shard, (owner.clone(), origin));
                    return Ok(Some((found, owner)));
                }
                Err(error @ RecoverError::Io(_)) => return Err(error),
                Err(RecoverError::Unusable(why)) => why,
                Err(error) => error.to_string(),
            };
            self.faults.insert(shard, why);
        }
        Ok(None)
    }

    /// Returns the keys that `shard` owns and that no shard with a higher number owns. They include
    /// the keys that `shard` takes back from an abandoned split.
    fn ownership_of(&mut self, shard: &StoredState) -> Result<Ownership, RecoverError> {
        let record = shard.machine.catalog().ownership().expect("`read` accepts only shards");
        let own = self.abandon_split(shard)?.map_or_else(|| record.clone(), |it| it.revert(record));
        self.found.values().map(|(newer, _)| newer).try_fold(own, owners::subtract).ok_or_else(
            || {
                unusable(format!(
                    "the prefixes of shard {} contradict the other shards",
                    record.shard
                ))
            },
        )
    }

    /// Abandons the split of `parent` if the child has not started. Returns the plan if the parent
    /// has already released the keys, and must take them back.
    fn abandon_split(&mut self, parent: &StoredState) -> Result<Option<Split>, RecoverError> {
        if let Some(LatestShardSplit { plan, stage }) = parent.machine.catalog().split() {
            let (child, of_child) = (plan.child, self.found.get(&plan.child));
            if *stage == ShardSplitPhase::Cancelled
                && of_child.is_some_and(|it| it.1 == Some(plan.number))
            {
                let dir = directory_of(self.dir, child);
                let why = "is left over from an abandoned split; move it out of the data directory";
                return Err(std::io::Error::other(format!("{} {why}", dir.display())).into());
            }
            if stage.is_open() && of_child.is_none() && self.layout.map.slots(child).is_none() {
                self.notes.push(format!(
                    "The recovery abandons the split that creates shard {child}, and {} keeps its \
                     keys. If shard {child} has already started on {}, copy shards/{child} from \
                     one of those nodes first; otherwise the writes to shard {child} are lost.",
                    plan.parent.name(),
                    plan.machines.join(", ")
                ));
                return Ok(matches!(stage, ShardSplitPhase::Made { .. }).then(|| plan.clone()));
            }
        }
        Ok(None)
    }

    /// Returns the new shard map, or else the missing shards. Call this after all shards are read.
    fn map(&mut self) -> Result<Result<ShardMap, Vec<(u16, String)>>, RecoverError> {
        self.abandon_split(self.root)?;
        let highest = self.found.keys().next_back().map_or(0, |shard| shard.0);
        let count = highest.max(self.layout.map.count());
        let absent = (1..=count).filter(|shard| !self.found.contains_key(&ShardId(*shard)));
        let mut absent = Vec::from_iter(absent);
        if absent.is_empty() {
            let records = self.found.values().map(|(owner, _)| owner.clone());
            if let Some(map) = ShardMap::of_owners(records.collect()) {
                let unused = self.faults.iter();
                self.notes.extend(
                    unused.map(|(it, why)| {
                        format!("Shard {it} is excluded from the recovery: {why}.")
                    }),
                );
                return Ok(Ok(map));
            }
            // A shard has handed keys to a child that this copy of the root group does not know.
            absent.push(count + 1);
        }
        Ok(Err(absent.into_iter().map(|shard| (shard, self.why_missing(ShardId(shard)))).collect()))
    }

    fn why_missing(&self, shard: ShardId) -> String {
        let empty = || {
            format!(
                "{} is not the data directory of a node",
                directory_of(self.dir, shard).display()
            )
        };
        let why = self.faults.get(&shard).cloned().unwrap_or_else(empty);
        match self.layout.placement.get(usize::from(shard.0) - 1) {
            Some(names) => format!("{why}; its voters were {}", names.join(", ")),
            None => why,
        }
    }
}

impl Survivor {
    /// The error of a recovery while shards are [missing](Survivor::missing).
    pub fn incomplete(&self) -> Option<RecoverError> {
        (!self.missing.is_empty()).then(|| incomplete(&self.missing))
    }
}

fn incomplete(missing: &[(u16, String)]) -> RecoverError {
    let each = String::from_iter(missing.iter().map(|(it, why)| format!("\n  shard {it}: {why}")));
    RecoverError::Io(std::io::Error::other(format!(
        "the shards listed below are missing. For each shard, copy shards/NUMBER from a stopped \
         surviving node into this data directory, and repeat the command. If no surviving node \
         has the shard, restore a backup:{each}"
    )))
}

/// Adds a summary of the node's shards to `survivor`.
pub(super) fn look(
    env: &Env,
    dir: &Path,
    (root, mut survivor): (&StoredState, Survivor),
    report_fn: ReportFn<'_>,
) -> Result<Survivor, RecoverError> {
    let mut shards = ShardReader::of(env, dir, root)?;
    while let Some((found, _)) = shards.next(report_fn)? {
        survivor.shards.insert(0, found.describe());
    }
    let missing = shards.map()?.err().unwrap_or_default();
    Ok(Survivor { missing, notes: shards.notes, ..survivor })
}

/// Builds each shard's new state next to its old state, for the cluster of the `new` identity.
/// Returns the new shard map.
pub(super) async fn prepare(
    env: &Env,
    dir: &Path,
    (root, new): (&StoredState, &Identity),
    report_fn: ReportFn<'_>,
) -> Result<ShardMap, RecoverError> {
    let mut shards = ShardReader::of(env, dir, root)?;
    let count = u16::try_from(shards.unread.len()).unwrap_or(u16::MAX);
    let member = Member { name: new.name.clone(), instance: new.instance, ..Member::default() };
    while let Some((mut found, mut owner)) = shards.next(report_fn)? {
        let shard = ShardId(found.identity.shard);
        let ((index, term), workshop) = (found.jump(), directory_of(dir, shard).join(WORKSHOP));
        let mark = SnapshotMetadata { index, term, configuration: MembershipConfig::of_one(NODE) };
        if planted::is(PlantedBug::RecoveryKeepsPrefixTwice) {
            let catalog = found.machine.catalog();
            owner.namespaces = match catalog.split() {
                Some(split) if split.stage.is_open() => Arc::clone(&split.plan.namespaces),
                _ => catalog.keys().namespaces,
            };
        }
        found.machine.settle_shard(&owner).map_err(unusable)?;
        found
            .machine
            .bootstrap_beyond(index, NODE, &member, env.clock.wall_ms())
            .map_err(unusable)?;
        found.write(env, &workshop, (&mark, new.engine, count), report_fn).await?;
        let cluster = cluster_of_shard(new.cluster, shard);
        Identity { cluster, node: NODE, ..new.of_shard(shard) }.save(&*env.disk, &workshop)?;
    }
    shards.map()?.map_err(|missing| incomplete(&missing))
}

/// Installs the new state of each shard of the cluster `root`, unless it is already installed, and
/// moves all other shard directories aside. Returns the number of shards.
pub(super) fn take_places(env: &Env, dir: &Path, root: ClusterId) -> Result<u16, RecoverError> {
    let mut count = 0;
    for shard in shards_in(&*env.disk, dir)? {
        let (below, cluster) = (directory_of(dir, shard), cluster_of_shard(root, shard));
        // A read error must not be mistaken for a directory of the old cluster.
        let is_new = |dir: &Path| -> Result<bool, RecoverError> {
            let file = dir.join(FILE);
            let bytes =
                env.disk.exists(&file)?.then(|| read_file(&*env.disk, &file)).transpose()?;
            Ok(bytes.is_some_and(|it| Identity::of(it).is_ok_and(|it| it.cluster == cluster)))
        };
        if is_new(&below.join(WORKSHOP))? {
            take_place(env, &below, &below.join(WORKSHOP))?;
        }
        if is_new(&below)? {
            count += 1;
        } else {
            env.disk.rename(&below, &below.with_file_name(format!("{shard}{BEFORE}{root}")))?;
            env.disk.sync_dir(&dir.join("shards"))?;
        }
    }
    Ok(count)
}
