//! Writes that no session has encoded: the steps of staging, and those of the node itself.

use quorate_api::acl::AclVersion;
use quorate_api::{Args, Call, CommandId, Consistency, command};
use quorate_env::Clock;
use quorate_keyspace::Keyspace;

use crate::entry;
use crate::session::{CommandKind, Pipeline, Turn, Waiter};
use crate::users::Mark;
use crate::write::batch::Writes;

impl Writes {
    /// Queues a write without checking the limits of the node.
    pub(crate) fn push_command(
        &mut self,
        clock: &dyn Clock,
        waiter: Waiter,
        (acl_version, db): (AclVersion, u8),
        id: CommandId,
        args: Args<'_>,
    ) {
        let (spec, consistency) = (command::spec(id), Consistency::Configured);
        self.push(
            || clock.now(),
            1,
            waiter,
            |out| {
                entry::put_acl_version(out, acl_version);
                entry::put_command(out, &Call { spec, db, args, consistency, idempotency: None });
            },
        );
    }

    /// Queues a write of the node itself, for whose answer nobody waits.
    pub(crate) fn push_own(
        &mut self,
        clock: &dyn Clock,
        keyspace: &Keyspace,
        id: CommandId,
        args: Args<'_>,
    ) {
        let session = Pipeline::default();
        let acl_version = Mark::of(keyspace, &session).acl_version;
        self.push_command(clock, write_in(&session), (acl_version, 0), id, args);
    }
}

/// Numbers a write of a session that never reads.
pub(super) fn write_in(session: &Pipeline) -> Waiter {
    let Turn::Go(waiter) = session.enter(CommandKind::Write) else {
        unreachable!("a write does not wait for writes")
    };
    waiter
}
