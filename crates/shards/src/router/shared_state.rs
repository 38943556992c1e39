//! Copies users, functions and settings from the root into the shards.
//!
//! The machine whose client has changed them does that at once, and delays the answer. The machine
//! that leads a shard does it whenever the shard is behind, so no change stays half done.

use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{
    Answer, CommandId, Consistency, Error, OwnedArgs, OwnedCall, Reply, Session as _, command,
};
use quorate_node::planted::{self, Planted};
use tokio::sync::watch;

use super::routes::place;
use super::session::RoutedSession;
use super::shared::Shared;
use crate::Machine;

/// How long the answer to a change waits for the shards.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often a shard is compared with the root, and a copy that has failed is tried again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a copy that has left the shard behind: it was one of several, or came too late.
const PAUSE: Duration = Duration::from_millis(10);

/// Revisions of the root.
#[derive(Default)]
pub(super) struct SharedStateSync {
    /// That of the last change by a client of this machine.
    wanted: watch::Sender<u64>,
    /// For each shard: up to which it is known to have every change.
    copied: watch::Sender<Vec<u64>>,
}

impl SharedStateSync {
    /// Notes that `shard` has every change up to `revision`. Returns the most that is known.
    fn raise(&self, shard: ShardId, revision: u64) -> u64 {
        let mut most = revision;
        self.copied.send_if_modified(|all| {
            all.resize(all.len().max(shard.0.into()), 0);
            let Some(copied) = all.get_mut(place(shard)) else { return false };
            most = revision.max(*copied);
            std::mem::replace(copied, most) < most
        });
        most
    }
}

/// Resolves when all shards have what the root has now.
pub(super) async fn spread(shared: Rc<Shared>) -> Result<(), Error> {
    let (revision, mut copied) = (shared.root.shared_revision(), shared.copies.copied.subscribe());
    shared.copies.wanted.send_replace(revision);
    if planted::is(Planted::AnsweredBeforeCopy) {
        return Ok(());
    }
    let lacking = |all: &Vec<u64>, shards: u16| {
        (1..=shards).map(ShardId).find(|it| all.get(place(*it)).is_none_or(|it| *it < revision))
    };
    let spreading = async {
        loop {
            shared.follow_machine();
            let shards = *shared.shards.borrow();
            drop(copied.wait_for(|all| lacking(all, shards).is_none()).await);
            if has_no_other_shard(&shared, shards).await {
                return true;
            }
            shared.env.clock.sleep(PAUSE).await;
        }
    };
    let late = async {
        shared.env.clock.sleep(PATIENCE).await;
        false
    };
    if first(spreading, late).await {
        return Ok(());
    }
    let shards = *shared.shards.borrow();
    let shard = lacking(&copied.borrow(), shards).unwrap_or(ShardId(shards + 1));
    Err(Error::unknown(format!(
        "the change is stored, but shard {shard} does not have it yet, and gets it as soon as it \
         takes writes: see `quorate shard list`"
    )))
}

/// True if no split has added to the first `shards` shards. A later child gets what its parent has.
async fn has_no_other_shard(shared: &Rc<Shared>, shards: u16) -> bool {
    shared.follow_machine();
    let parent = shared.table.borrow().routes.layout.split.as_ref().map(|split| split.parent);
    if let Some(parent) = parent {
        // After its split, the parent answers only when this router knows the child.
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

/// Keeps all shards up to date, also those that come later.
pub(super) async fn keep_all(shared: Weak<Shared>, machine: Machine) {
    let Some((env, mut shards)) =
        shared.upgrade().map(|it| (it.env.clone(), it.shards.subscribe()))
    else {
        return;
    };
    let mut saved = 0;
    while let Ok(count) = shards.wait_for(|count| *count > saved).await.map(|count| *count) {
        for shard in (saved + 1..=count).map(ShardId) {
            env.tasks.spawn(Box::pin(keep_current(Weak::clone(&shared), machine.clone(), shard)));
        }
        saved = count;
    }
}

/// Keeps `shard` up to date, for as long as there is a router.
async fn keep_current(shared: Weak<Shared>, machine: Machine, shard: ShardId) {
    let Some(mut wanted) = shared.upgrade().map(|it| it.copies.wanted.subscribe()) else { return };
    let (mut changes, mut has_warned) = (machine.changes(), false);
    while let Some(shared) = shared.upgrade() {
        let reported = shared.table.borrow().routes.report(shard).copied_revision;
        let role = machine.member(shard).map(|member| member.status().role);
        let leads = role == Some(Role::Leader) && !planted::is(Planted::LeaderCopiesNothing);
        let asked = *wanted.borrow_and_update();
        let due = if leads { shared.root.shared_revision() } else { asked };
        // A machine has nothing to look at in the shards of others.
        let mut pause = role.map(|_| RECHECK_INTERVAL);
        if shared.copies.raise(shard, reported) < due {
            pause = Some(RECHECK_INTERVAL);
            match copy(&shared, shard).await {
                Ok(Reply::Int(revision)) => {
                    shared.copies.raise(shard, revision.cast_unsigned());
                    (pause, has_warned) = (Some(PAUSE), false);
                }
                Ok(reply) if !std::mem::replace(&mut has_warned, true) => {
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

/// Sends the shard what it lacks. The reply is that of SHARED.COPY, or an error.
async fn copy(shared: &Rc<Shared>, shard: ShardId) -> Answer {
    // This machine's root is recent enough: it has the change that is due.
    let own_state = Consistency::Stale { max_staleness: None };
    let steps = [
        (shard, CommandId::SharedList, Consistency::Linearizable),
        (ShardId::ROOT, CommandId::SharedDiff, own_state),
        (shard, CommandId::SharedCopy, Consistency::Configured),
    ];
    let (mut session, mut reply) = (RoutedSession::open(shared), Reply::Nil);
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
