//! Copies the shared state (users, functions and settings) from the root group to every shard.
//!
//! When a client modifies the shared state, the client's node copies the change immediately, and
//! delays the response until all shards have it. In addition, each shard's leader copies the state
//! whenever its shard is out of date, so a change reaches all shards even if the client's node
//! fails.

use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{
    Answer, CommandId, Consistency, Error, OwnedArgs, OwnedCall, Reply, Session as _, command,
};
use quorate_node::planted::{self, PlantedBug};
use tokio::sync::watch;

use super::routes::shard_index;
use super::session::RoutedSession;
use super::shared::RouterState;
use crate::ShardHost;

/// How long the response to a change of users, functions or settings waits for all shards to copy
/// the change.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the node checks whether a shard's copy of the users, functions and settings is up to
/// date, and retries a failed copy.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The delay before a shard is checked again after a successful copy. The shard may still be out of
/// date, because a change can need several copies, and a copy can be outdated when it arrives.
const COPY_INTERVAL: Duration = Duration::from_millis(10);

/// Tracks how far each shard has copied the users, functions and settings from the root group.
#[derive(Default)]
pub(super) struct SharedStateSync {
    /// The root group revision that all shards must reach, because a client of this node has
    /// changed users, functions or settings.
    wanted: watch::Sender<u64>,
    /// For each shard, the root group revision up to which the shard is known to have copied all
    /// changes.
    copied: watch::Sender<Vec<u64>>,
}

impl SharedStateSync {
    /// Records that `shard` has copied all changes up to `revision`. Returns the highest revision
    /// recorded for the shard so far.
    fn record_copied(&self, shard: ShardId, revision: u64) -> u64 {
        let mut highest = revision;
        self.copied.send_if_modified(|all| {
            all.resize(all.len().max(shard.0.into()), 0);
            let Some(copied) = all.get_mut(shard_index(shard)) else { return false };
            highest = revision.max(*copied);
            std::mem::replace(copied, highest) < highest
        });
        highest
    }
}

/// Triggers copying of the root group's current users, functions and settings, and waits until
/// every shard has them. Fails with an unknown outcome after [`COPY_TIMEOUT`].
pub(super) async fn propagate(shared: Rc<RouterState>) -> Result<(), Error> {
    let revision = shared.root().shared_revision();
    let mut copied = shared.state_sync.copied.subscribe();
    shared.state_sync.wanted.send_replace(revision);
    if planted::is(PlantedBug::AnsweredBeforeCopy) {
        return Ok(());
    }
    let first_outdated = |all: &Vec<u64>, shards: u16| {
        (1..=shards)
            .map(ShardId)
            .find(|shard| all.get(shard_index(*shard)).is_none_or(|copied| *copied < revision))
    };
    let propagation = async {
        loop {
            shared.refresh_routes();
            let shards = *shared.shards.borrow();
            drop(copied.wait_for(|all| first_outdated(all, shards).is_none()).await);
            if confirm_shard_count(&shared, shards).await {
                return true;
            }
            shared.env.clock.sleep(COPY_INTERVAL).await;
        }
    };
    let timeout = async {
        shared.env.clock.sleep(COPY_TIMEOUT).await;
        false
    };
    if first(propagation, timeout).await {
        return Ok(());
    }
    let shards = *shared.shards.borrow();
    let shard = first_outdated(&copied.borrow(), shards).unwrap_or(ShardId(shards + 1));
    Err(Error::unknown(format!(
        "the change is stored, but shard {shard} has not applied it yet, and will do so as soon as \
         the shard accepts writes: see `quorate shard list`"
    )))
}

/// Returns true if the cluster certainly still has at most `shards` shards, so no concurrent split
/// has created a shard that missed the copy. A shard that is split off later inherits the copied
/// state from its parent.
async fn confirm_shard_count(shared: &Rc<RouterState>, shards: u16) -> bool {
    shared.refresh_routes();
    let parent = shared.table.borrow().routes.layout.split.as_ref().map(|split| split.parent);
    if let Some(parent) = parent {
        // Probe the shard that is being split. If the split has taken effect, this read succeeds
        // only after the router has added the new shard to its map.
        let size = call(CommandId::Dbsize, None, Consistency::Linearizable);
        let mut session = RoutedSession::open(shared);
        match parent {
            ShardId::ROOT => session.submit(size.as_call()),
            _ => session.submit_to(parent, size.as_call()),
        }
        if poll_fn(|cx| session.poll_answer(cx)).await.is_err() {
            return false;
        }
    }
    *shared.shards.borrow() <= shards
}

/// Spawns a task for each current and future shard that keeps the shard's users, functions and
/// settings up to date.
pub(super) async fn sync_all_shards(shared: Weak<RouterState>, machine: ShardHost) {
    let Some((env, mut shards)) =
        shared.upgrade().map(|shared| (shared.env.clone(), shared.shards.subscribe()))
    else {
        return;
    };
    let mut spawned = 0;
    while let Ok(count) = shards.wait_for(|count| *count > spawned).await.map(|count| *count) {
        for shard in (spawned + 1..=count).map(ShardId) {
            env.tasks.spawn(Box::pin(sync_shard(Weak::clone(&shared), machine.clone(), shard)));
        }
        spawned = count;
    }
}

/// Copies users, functions and settings to `shard` after a local client changes them, and whenever
/// this node leads the shard and finds it out of date. Runs until the router is dropped.
async fn sync_shard(shared: Weak<RouterState>, machine: ShardHost, shard: ShardId) {
    let Some(mut wanted) = shared.upgrade().map(|shared| shared.state_sync.wanted.subscribe())
    else {
        return;
    };
    let mut changes = machine.changes();
    let mut has_warned = false;
    while let Some(shared) = shared.upgrade() {
        let reported = shared.table.borrow().routes.report(shard).copied_revision;
        let role = machine.member(shard).map(|member| member.status().role);
        let is_leader = role == Some(Role::Leader) && !planted::is(PlantedBug::LeaderCopiesNothing);
        let requested = *wanted.borrow_and_update();
        let target = if is_leader { shared.root().shared_revision() } else { requested };
        // Poll periodically only if this node has a member of the shard. Otherwise wait for a
        // notification.
        let mut pause = role.map(|_| RECHECK_INTERVAL);
        if shared.state_sync.record_copied(shard, reported) < target {
            pause = Some(RECHECK_INTERVAL);
            match copy(&shared, shard).await {
                Ok(Reply::Int(revision)) => {
                    shared.state_sync.record_copied(shard, revision.cast_unsigned());
                    pause = Some(COPY_INTERVAL);
                    has_warned = false;
                }
                Ok(reply) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(%shard, ?reply, "can't copy users, functions and settings");
                }
                answer => tracing::debug!(%shard, ?answer, "a copy from the root has failed"),
            }
        }
        let sleep = pause.map(|pause| shared.env.clock.sleep(pause));
        drop(shared);
        let pause = async {
            match sleep {
                Some(sleep) => sleep.await,
                None => drop(changes.changed().await),
            }
        };
        first(async { drop(wanted.changed().await) }, pause).await;
    }
}

/// Lists the users, functions and settings of `shard`, asks the root group for the difference, and
/// applies the difference to the shard. Returns the reply to `SHARED.COPY`, or the first error.
async fn copy(shared: &Rc<RouterState>, shard: ShardId) -> Answer {
    // A stale read of the root group is sufficient, because the local replica has already applied
    // the change that must be copied.
    let stale_read = Consistency::Stale { max_staleness: None };
    let steps = [
        (shard, CommandId::SharedList, Consistency::Linearizable),
        (ShardId::ROOT, CommandId::SharedDiff, stale_read),
        (shard, CommandId::SharedCopy, Consistency::Configured),
    ];
    let mut session = RoutedSession::open(shared);
    let mut reply = Reply::Nil;
    for (group, id, consistency) in steps {
        let argument = match &reply {
            Reply::Nil => None,
            Reply::Bulk(bytes) => Some(&bytes[..]),
            _ => break,
        };
        session.submit_to(group, call(id, argument, consistency).as_call());
        reply = poll_fn(|cx| session.poll_answer(cx)).await?;
    }
    Ok(reply)
}

fn call(id: CommandId, argument: Option<&[u8]>, consistency: Consistency) -> OwnedCall {
    let spec = command::spec(id);
    let args = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(argument));
    OwnedCall { spec, db: 0, args, consistency, idempotency: None }
}
