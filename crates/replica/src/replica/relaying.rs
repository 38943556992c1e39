//! Connects the [relay](crate::context::relay) to the read queues and the write batches.

use std::task::Context;

use quorate_api::{Consistency, Error};
use quorate_consensus::NodeId;

use super::Replica;
use crate::commands::read::reads::ReadBatch;
use crate::context::relay::RelayKind;
use crate::context::service::{Action, CommandClass};
use crate::context::session::{CommandKind, ReadSizeClass, StartDecision};
use crate::encoding::entry;
use crate::replica::role::Role;

impl Replica {
    /// Relays the commands that this follower's disk blocks, and replies to the commands that
    /// followers have relayed to this leader. Returns true if reads have become ready to run.
    pub fn advance_relay(&mut self, cx: &mut Context<'_>) -> bool {
        let Self { local: on, reads, role, .. } = self;
        let mut has_reads = reads.freshness.poll_timeout(cx);
        if on.service.action(CommandClass::Read) == Action::Relay {
            reads.relay_unreachable(on);
        } else if on.relay.has(RelayKind::Read) {
            reads.put_back(ReadBatch::recalled(on));
            has_reads = true;
        }
        match role {
            Role::Follower(follower) => {
                for kind in [RelayKind::Read, RelayKind::Renewal] {
                    if on.relay.has(kind) {
                        on.send_relayed(kind, follower.leader);
                    }
                }
            }
            Role::Leader(leader) => leader.relayed.answer(on, cx),
            Role::Leaderless => {}
        }
        has_reads
    }

    /// Executes a command that a follower has relayed. A node that is not the leader ignores the
    /// command, because the follower sends it again.
    pub(crate) fn run_relayed(&mut self, from: NodeId, kind: RelayKind, number: u64, part: &[u8]) {
        let failure = self.failure();
        let Self { local: on, role: Role::Leader(leader), writes, reads, .. } = self else {
            return;
        };
        let Some(session) = leader.relayed.open(from, kind, number) else { return };
        let is_valid = match kind {
            RelayKind::Read => entry::check_passed(part).is_ok(),
            RelayKind::Renewal => {
                matches!(entry::check_forwarded(part), Ok((1, _))) && entry::is_renewal(part)
            }
        };
        if !is_valid {
            tracing::warn!(member = on.name_of(from), from = from.0, "malformed relayed command");
            let reason = "the leader can't decode the command that was relayed to it";
            return session.refuse(Err(Error::not_applied(reason)));
        }
        if let Some(failure) = failure {
            return session.refuse(Err(failure));
        }
        let command = match kind {
            RelayKind::Read => CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Wide),
            RelayKind::Renewal => CommandKind::Write,
        };
        let StartDecision::Go(reply_handle) = session.enter(command) else {
            unreachable!("the first command of a session does not wait")
        };
        let encode = |out: &mut Vec<u8>| out.extend_from_slice(part);
        match kind {
            RelayKind::Read => reads.take_in(on, Consistency::Linearizable, reply_handle, encode),
            RelayKind::Renewal => writes.push(|| on.now(), 1, reply_handle, encode),
        }
    }
}
