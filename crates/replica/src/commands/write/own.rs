//! Submits internally generated writes: the steps of a large command that is split into many
//! writes, and the node's own commands.

use quorate_api::{Args, Call, CommandId, Consistency, OwnedArgs, command};
use quorate_env::Mono;

use crate::commands::users::AclContext;
use crate::commands::write::batch::PendingWrites;
use crate::context::local::ReplicaContext;
use crate::context::session::{CommandKind, ReplyHandle, SharedSession, StartDecision};
use crate::encoding::entry::{self, AclPreconditions};

impl PendingWrites {
    /// Queues a write, bypassing admission control and the node's validation of client commands.
    pub(crate) fn push_command(
        &mut self,
        on: &ReplicaContext,
        reply_handle: ReplyHandle,
        (conditions, db): (AclPreconditions, u8),
        id: CommandId,
        args: Args<'_>,
    ) {
        self.push(|| on.now(), 1, reply_handle, |out| put_own(out, (conditions, db), id, args));
    }

    /// Queues a write of the node itself, for whose answer nobody waits.
    pub(crate) fn push_own(&mut self, on: &ReplicaContext, id: CommandId, args: &[&str]) {
        let args = OwnedArgs::new([command::spec(id).name].iter().chain(args));
        let reply_handle = write_in(&SharedSession::default());
        self.push_command(on, reply_handle, (own_rights(on), 0), id, args.as_args());
    }

    /// Queues the write that `encode` appends, with the node's own permissions and without a
    /// client.
    pub(crate) fn push_unawaited(
        &mut self,
        on: &ReplicaContext,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let put = |out: &mut Vec<u8>| {
            own_rights(on).put(out);
            encode(out);
        };
        self.push(|| on.now(), 1, write_in(&SharedSession::default()), put);
    }

    /// On a leader, queues a write that replicates one of the leader's settings to the cluster.
    /// `proposed_at` prevents a duplicate while the previous such write may still be in flight.
    pub(crate) fn push_setting(
        &mut self,
        on: &ReplicaContext,
        proposed_at: &mut Option<Mono>,
        id: CommandId,
        args: &[&str],
    ) {
        let is_pending = proposed_at.is_some_and(|at| on.now().since(at) < on.settings.patience);
        if on.format() >= command::spec(id).format && !is_pending {
            *proposed_at = Some(on.now());
            self.push_own(on, id, args);
        }
    }
}

/// Returns the preconditions (ACL version) for the writes that the node itself generates.
pub(crate) fn own_rights(on: &ReplicaContext) -> AclPreconditions {
    AclContext::of(on.keyspace(), &SharedSession::default()).conditions
}

/// Appends the encoding of a command and of its preconditions to `out`.
pub(super) fn put_own(
    out: &mut Vec<u8>,
    (conditions, db): (AclPreconditions, u8),
    id: CommandId,
    args: Args<'_>,
) {
    let (spec, consistency) = (command::spec(id), Consistency::Configured);
    conditions.put(out);
    entry::put_command(out, &Call { spec, db, args, consistency, idempotency: None });
}

/// Registers a write in an internal session that never reads, and returns its reply handle.
pub(super) fn write_in(session: &SharedSession) -> ReplyHandle {
    let StartDecision::Go(reply_handle) = session.enter(CommandKind::Write) else {
        unreachable!("a write does not wait for writes")
    };
    reply_handle
}
