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
use quorate_api::{CommandId, Consistency, Error, OwnedArgs, OwnedCall, Reply, command};
use quorate_node::planted::{self, Planted};
use tokio::sync::watch;

use super::layout::{ROOT, Target};
use super::links::place;
use super::sessions::Sessions;
use super::shared::Shared;
use crate::Member;

/// How long the answer to a change waits for the shards.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often a shard is compared with the root, and a copy that has failed is tried again.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The pause after a copy that has left the shard behind: it was one of several, or came too late.
const PAUSE: Duration = Duration::from_millis(10);

/// Revisions of the root.
pub(super) struct Copies {
    /// That of the last change by a client of this machine.
    wanted: watch::Sender<u64>,
    /// For each shard: up to which it is known to have every change.
    copied: watch::Sender<Vec<u64>>,
}

impl Copies {
    pub(super) fn new(shards: usize) -> Self {
        Self { wanted: watch::Sender::new(0), copied: watch::Sender::new(vec![0; shards]) }
    }

    /// Notes that `shard` has every change up to `revision`. Returns the most that is known.
    fn raise(&self, shard: ShardId, revision: u64) -> u64 {
        let mut most = revision;
        self.copied.send_if_modified(|all| {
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
    let is_done = |all: &Vec<u64>| all.iter().all(|copied| *copied >= revision);
    first(async { drop(copied.wait_for(is_done).await) }, shared.env.clock.sleep(PATIENCE)).await;
    let lacking = copied.borrow().iter().position(|copied| *copied < revision);
    lacking.map_or(Ok(()), |at| {
        Err(Error::unknown(format!(
            "the change is stored, but shard {} does not have it yet, and gets it as soon as it \
             takes writes: see `quorate shard list`",
            at + 1
        )))
    })
}

/// Keeps the shard of `member` up to date, for as long as there is a router.
pub(super) async fn keep_current(shared: Weak<Shared>, member: Member) {
    let Some(mut wanted) = shared.upgrade().map(|it| it.copies.wanted.subscribe()) else { return };
    let (shard, mut has_warned) = (member.shard(), false);
    while let Some(shared) = shared.upgrade() {
        let reported = shared.links.borrow().report(shard).copied_revision;
        let (asked, leads) = (*wanted.borrow_and_update(), member.status().role == Role::Leader);
        let leads = leads && !planted::is(Planted::LeaderCopiesNothing);
        let due = if leads { shared.root.shared_revision() } else { asked };
        let mut pause = LOOK_EVERY;
        if shared.copies.raise(shard, reported) < due {
            match copy(&shared, shard).await {
                Ok(Reply::Int(revision)) => {
                    shared.copies.raise(shard, revision.cast_unsigned());
                    (pause, has_warned) = (PAUSE, false);
                }
                Ok(reply) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!(%shard, ?reply, "can't copy users, functions and settings");
                }
                answer => tracing::debug!(%shard, ?answer, "a copy from the root has failed"),
            }
        }
        let sleep = shared.env.clock.sleep(pause);
        drop(shared);
        first(async { drop(wanted.changed().await) }, sleep).await;
    }
}

/// Sends the shard what it lacks. The reply is that of SHARED.COPY, or an error.
async fn copy(shared: &Rc<Shared>, shard: ShardId) -> Result<Reply, Error> {
    let target = shared.layout()?.shards.iter().find(|(known, _)| *known == shard).copied();
    let target = target.ok_or_else(|| Error::not_applied("the shard has no slots"))?;
    // This machine's root is recent enough: it has the change that is due.
    let own_state = Consistency::Stale { max_staleness: None };
    let steps = [
        (target, CommandId::SharedList, Consistency::Linearizable),
        (ROOT, CommandId::SharedDiff, own_state),
        (target, CommandId::SharedCopy, Consistency::Configured),
    ];
    let (mut sessions, mut reply) = (Sessions::open(shared), Reply::Nil);
    for (target, id, consistency) in steps {
        let spec = command::spec(id);
        let args = match &reply {
            Reply::Nil => OwnedArgs::new([spec.name]),
            Reply::Bulk(bytes) => OwnedArgs::new([spec.name.as_bytes(), bytes]),
            _ => break,
        };
        let call = OwnedCall { spec, db: 0, args, consistency, idempotency: None };
        reply = ask(&mut sessions, target, &call).await?;
    }
    Ok(reply)
}

async fn ask(sessions: &mut Sessions, target: Target, call: &OwnedCall) -> Result<Reply, Error> {
    sessions.shared.links.borrow().admit(target.0)?;
    sessions.submit(target, call.as_call());
    poll_fn(|cx| sessions.poll_answer(target.0, cx)).await.answer
}
