//! The shards of a survivor. They are recovered with their root, one in memory at a time.
//!
//! Each shard has a log of its own, so another survivor may have more of it. Its directory can then
//! be copied here: a shard's new member is this machine, whoever has written its old state.

use std::path::Path;

use quorate_api::shards::ShardId;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Configuration, NodeId, SnapshotMark};
use quorate_env::Env;
use quorate_node::directory::Member;
use quorate_node::identity::{self, FILE, Identity};
use quorate_node::shards::{cluster_of_shard, directory_of};

use super::{RecoverError, StoredState, Survivor, Tell, stored, take_place, unusable};
use crate::owners::Owners;

/// Where a shard's new state is built. No start looks there: it counts only once the root's is
/// complete.
const WORKSHOP: &str = "recovering-with-root";
const NODE: NodeId = NodeId(1);

/// A shard alone would become a cluster that no root knows.
pub(super) fn refuse_directory_of_shard(env: &Env, dir: &Path) -> Result<(), RecoverError> {
    match identity::look(&*env.disk, dir).map_or(0, |identity| identity.shard) {
        0 => Ok(()),
        shard => Err(RecoverError::Io(std::io::Error::other(format!(
            "{} is the directory of shard {shard}, which is recovered with its root: give the data \
             directory that has it below `shards`",
            dir.display()
        )))),
    }
}

/// Reads the shards below a root, and checks that they are its own.
struct Shards<'a> {
    env: &'a Env,
    dir: &'a Path,
    root: &'a Identity,
    owners: Owners,
}

impl<'a> Shards<'a> {
    fn of(env: &'a Env, dir: &'a Path, root: &'a StoredState) -> Result<Self, RecoverError> {
        let mut owners = Owners::new(root.identity.shards);
        owners.admit(ShardId::ROOT, &root.machine).map_err(unusable)?;
        Ok(Self { env, dir, root: &root.identity, owners })
    }

    fn read(&mut self, shard: ShardId, tell: Tell<'_>) -> Result<StoredState, RecoverError> {
        let dir = directory_of(self.dir, shard);
        let (_, found) = stored(self.env, &dir, tell)?;
        let (Identity { cluster, engine, .. }, dir) = (&found.identity, dir.display());
        if *cluster != cluster_of_shard(self.root.cluster, shard) {
            return Err(unusable(format!("{dir} belongs to another shard or cluster")));
        }
        if *engine != self.root.engine {
            return Err(unusable(format!("{dir} has another engine than its root")));
        }
        self.owners.admit(shard, &found.machine).map_err(unusable)?;
        Ok(found)
    }
}

/// Adds the shard to an error, and the way out.
fn in_shard(shard: ShardId) -> impl Fn(RecoverError) -> RecoverError {
    move |error| {
        let why = match error {
            RecoverError::Io(_) => return error,
            RecoverError::Unusable(why) => why,
            error => error.to_string(),
        };
        unusable(format!(
            "shard {shard}: {why}. A copy of `shards/{shard}` from another survivor can take its \
             place"
        ))
    }
}

/// What the machine of `root` has of each shard.
pub(super) fn look(
    env: &Env,
    dir: &Path,
    root: &StoredState,
    tell: Tell<'_>,
) -> Result<Vec<Survivor>, RecoverError> {
    let mut shards = Shards::of(env, dir, root)?;
    let look = |shard| {
        shards.read(shard, tell).and_then(|found| found.check(tell)).map_err(in_shard(shard))
    };
    (1..=root.identity.shards).map(ShardId).map(look).collect()
}

/// Builds the state of each shard of the new `cluster`, beside the old one.
pub(super) async fn prepare(
    env: &Env,
    dir: &Path,
    (root, cluster): (&StoredState, ClusterId),
    tell: Tell<'_>,
) -> Result<(), RecoverError> {
    let (mut shards, root) = (Shards::of(env, dir, root)?, &root.identity);
    let member = Member { name: root.name.clone(), instance: root.instance, ..Member::default() };
    for shard in (1..=root.shards).map(ShardId) {
        let mut found = shards.read(shard, tell).map_err(in_shard(shard))?;
        let ((index, term), workshop) = (found.jump(), directory_of(dir, shard).join(WORKSHOP));
        let mark = SnapshotMark { index, term, configuration: Configuration::of_one(NODE) };
        let begun = found.machine.bootstrap_beyond(index, NODE, &member, env.clock.wall_ms());
        begun.map_err(unusable).map_err(in_shard(shard))?;
        found.write(env, &workshop, (&mark, root.shards), tell).await.map_err(in_shard(shard))?;
        let cluster = cluster_of_shard(cluster, shard);
        Identity { cluster, node: NODE, ..root.of_shard(shard) }.save(&*env.disk, &workshop)?;
    }
    Ok(())
}

/// Puts the new state of each shard in its place, unless it is there already.
pub(super) fn take_places(env: &Env, dir: &Path, shards: u16) -> Result<(), RecoverError> {
    for dir in (1..=shards).map(|shard| directory_of(dir, ShardId(shard))) {
        if env.disk.exists(&dir.join(WORKSHOP).join(FILE))? {
            take_place(env, &dir, &dir.join(WORKSHOP))?;
        }
    }
    Ok(())
}
