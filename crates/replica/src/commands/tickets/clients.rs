//! Tracks this node's clients that are waiting in a blocking command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::buffers::{Account, Charge, Pool, SharedBufferKind};
use quorate_api::delivery::{ClientPresence, PresenceReply};
use quorate_api::{Answer, Reply};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::commands::read::followers::BlockedReads;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::frames::tickets::RegistrationEpoch;

/// The memory limit for one blocked command, which is stored on two nodes and shares a log entry
/// with other commands.
const ONE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The memory overhead of a blocked client, excluding its command.
const CLIENT_BYTES: usize = 512;
/// The leader's memory overhead for each awaited key, excluding the key's name.
const KEY_BYTES: usize = 256;
/// The pause before this node asks the leader again to start registering its blocked commands.
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// The memory of a blocked client, from the bytes and keys of its command.
fn weight(bytes: usize, keys: usize) -> usize {
    bytes + CLIENT_BYTES + keys * KEY_BYTES
}

/// The progress of registering this node's blocked commands with a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RegistrationState {
    /// No leader has this node's blocked commands, as far as this node knows.
    #[default]
    Away,
    /// This leader has asked for the blocked commands. This node registers them once it has applied
    /// `index`.
    Called { leader: NodeId, epoch: RegistrationEpoch, index: Index },
    /// The blocked commands are registered with this leader, and each new one is sent to it
    /// immediately.
    With { leader: NodeId, epoch: RegistrationEpoch },
}

/// Why a blocked client's wait ends without an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnblockReason {
    TimeOut,
    Disconnected,
    /// The node is shutting down.
    Stopping,
    /// The command's keys have moved to another shard.
    Moved,
}

/// The state of a blocked command on its client's node.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | | the command is applied and finds nothing | `Unregistered` |
/// | `Unregistered` | the node has applied the index in a leader's call | `Registered` |
/// | `Unregistered` | the wait ends | answered per [`UnblockReason`] |
/// | `Registered` | a probe finds the client connected | `Registered` |
/// | `Registered` | the wait ends, or a probe finds the client gone | `Withdrawing` |
/// | `Registered` | the ticket's leader can make no further attempt | `Unregistered` |
/// | `Withdrawing` | its leader can make no further attempt | answered per [`UnblockReason`] |
/// | `Withdrawing` | no leader responds in time | outcome unknown |
/// | not `Unregistered` | an applied attempt finds something | answered with the result |
/// | not `Unregistered` | a snapshot skips entries, or the node stops | outcome unknown |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockedClientState {
    /// The command is not registered with any leader, so nothing can be popped for it.
    Unregistered,
    /// The command is registered with a leader, which may retry it and pop an element for it.
    Registered,
    /// The wait has ended, but the leader's retry of the command may still be in progress.
    Withdrawing {
        how: UnblockReason,
        since: Mono,
        /// The log index after which the leader will not retry the command, once the leader has
        /// reported that index.
        last_attempt: Option<Index>,
    },
}

/// A leader's check whether a blocked client is connected, which this member has passed on to the
/// router on the client's node.
#[derive(Debug)]
pub(super) struct RelayedProbe {
    pub(super) leader: NodeId,
    pub(super) epoch: RegistrationEpoch,
    pub(super) answer: PresenceReply,
}

#[derive(Debug)]
struct BlockedClient {
    reply_handle: ReplyHandle,
    part: Vec<u8>,
    until: Option<Mono>,
    state: BlockedClientState,
    _load: Charge,
}

#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    all: BTreeMap<u64, BlockedClient>,
    /// The timeout of each blocked command, with the command's ID (ticket).
    deadlines: BTreeSet<(Mono, u64)>,
    /// The IDs of the blocked commands in the state `Withdrawing`.
    withdrawing: BTreeSet<u64>,
    pub(super) remote_checks: BTreeMap<u64, RelayedProbe>,
    pub(super) stage: RegistrationState,
    /// Blocked reads of streams. They remove nothing, so they are not registered with the leader.
    pub(crate) followers: BlockedReads,
    asked_at: Option<Mono>,
    /// The node's memory account for blocked commands, which all shards share.
    pub(crate) account: Account,
}

impl BlockedClients {
    /// Creates an empty set of clients, whose commands are charged to `pool`.
    pub(crate) fn new(pool: &Pool) -> Self {
        Self { account: pool.account_of(SharedBufferKind::BlockedCommands), ..Self::default() }
    }

    /// True if a leader may pop, or may have popped, an element for a blocked command of the
    /// given session.
    pub(crate) fn may_be_served(&self, session: &SharedSession) -> bool {
        session.tickets().into_iter().any(|ticket| self.is_registered(ticket))
    }

    /// True when no client of this node waits in a blocking write, such as BLPOP.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Charges the memory of one more blocked command, until the returned charge is dropped.
    pub(crate) fn put(&self, bytes: usize, keys: usize) -> Charge {
        self.account.charge(weight(bytes, keys))
    }

    /// Returns the error for a command of this size and key count, if a memory limit forbids
    /// blocking.
    pub(crate) fn refusal(&self, bytes: usize, keys: usize) -> Option<Answer> {
        let bytes = weight(bytes, keys);
        if bytes > ONE_BYTES_MAX {
            let text = "a blocking command can't wait for so many keys; specify fewer keys";
            return Some(Ok(Reply::err(text)));
        }
        self.account.check_lasting(bytes).err().map(Err)
    }

    /// Adds the encoded command `part`, which times out at `until`, or never if that is `None`.
    pub(super) fn enter(
        &mut self,
        ticket: u64,
        reply_handle: ReplyHandle,
        part: &[u8],
        keys: usize,
        until: Option<Mono>,
    ) {
        let _load = self.put(part.len(), keys);
        self.deadlines.extend(until.map(|until| (until, ticket)));
        let part = part.to_vec();
        let client = BlockedClient {
            reply_handle,
            part,
            until,
            state: BlockedClientState::Unregistered,
            _load,
        };
        self.all.insert(ticket, client);
    }

    pub(super) fn leave(&mut self, ticket: u64) -> Option<ReplyHandle> {
        let client = self.all.remove(&ticket)?;
        if let Some(until) = client.until {
            self.deadlines.remove(&(until, ticket));
        }
        self.withdrawing.remove(&ticket);
        self.remote_checks.remove(&ticket);
        Some(client.reply_handle)
    }

    /// The IDs (tickets) of all blocked commands, the oldest first.
    pub(super) fn all(&self) -> Vec<u64> {
        self.all.keys().copied().collect()
    }

    /// Returns the IDs of the blocked commands for whose encoding `fits` returns true.
    pub(super) fn with_command(&self, fits: impl Fn(&[u8]) -> bool) -> Vec<u64> {
        let found = self.all.iter().filter(|(_, client)| fits(&client.part));
        found.map(|(ticket, _)| *ticket).collect()
    }

    pub(super) fn state(&self, ticket: u64) -> Option<BlockedClientState> {
        self.all.get(&ticket).map(|client| client.state)
    }

    /// Checks whether the client of the blocked command `ticket` is connected.
    pub(super) fn presence(&self, ticket: u64) -> ClientPresence {
        self.all
            .get(&ticket)
            .map_or(ClientPresence::Known(false), |client| client.reply_handle.presence())
    }

    /// Returns whether a leader may have retried the blocked command `ticket`.
    pub(super) fn is_registered(&self, ticket: u64) -> bool {
        self.state(ticket).is_some_and(|state| state != BlockedClientState::Unregistered)
    }

    /// Returns whether no entry after `applied` can contain a retry of the blocked command
    /// `ticket`.
    pub(super) fn is_final(&self, ticket: u64, applied: Index) -> bool {
        match self.state(ticket) {
            None | Some(BlockedClientState::Unregistered) => true,
            Some(BlockedClientState::Registered) => false,
            Some(BlockedClientState::Withdrawing { last_attempt, .. }) => {
                last_attempt.is_some_and(|index| index <= applied)
            }
        }
    }

    /// Marks the blocked command `ticket` as registered with the leader, and returns its encoding.
    pub(super) fn register(&mut self, ticket: u64) -> Option<&[u8]> {
        let client = self.all.get_mut(&ticket)?;
        assert_eq!(
            client.state,
            BlockedClientState::Unregistered,
            "two leaders must not attempt one ticket"
        );
        client.state = BlockedClientState::Registered;
        Some(&client.part)
    }

    /// Records that the leader has dropped the blocked command `ticket` with no retry in progress.
    pub(super) fn unregister(&mut self, ticket: u64) {
        if let Some(client) =
            self.all.get_mut(&ticket).filter(|it| it.state == BlockedClientState::Registered)
        {
            client.state = BlockedClientState::Unregistered;
        }
    }

    /// Marks all blocked commands as unregistered, because no leader can retry them any more.
    /// Returns the commands whose waits have ended, to which the caller must reply.
    pub(super) fn unregister_all(&mut self) -> Vec<(u64, UnblockReason)> {
        let ended = self.withdrawals().map(|(ticket, how, ..)| (ticket, how)).collect();
        self.all.values_mut().for_each(|client| client.state = BlockedClientState::Unregistered);
        ended
    }

    /// Removes the deadlines that have passed, and returns the IDs of their blocked commands.
    pub(super) fn take_overdue(&mut self, now: Mono) -> Vec<u64> {
        let later = self.deadlines.split_off(&(now, u64::MAX));
        let overdue = std::mem::replace(&mut self.deadlines, later);
        overdue.into_iter().map(|(_, ticket)| ticket).collect()
    }

    /// Records that the wait of the blocked command `ticket` has ended while a leader may still
    /// retry the command.
    pub(super) fn withdraw(&mut self, ticket: u64, how: UnblockReason, since: Mono) {
        if let Some(client) = self.all.get_mut(&ticket) {
            client.state = BlockedClientState::Withdrawing { how, since, last_attempt: None };
            self.withdrawing.insert(ticket);
        }
    }

    /// Records that no entry after `index` retries the blocked command `ticket`, whose wait has
    /// ended.
    pub(super) fn set_last_attempt(&mut self, ticket: u64, index: Index) {
        let state = self.all.get_mut(&ticket).map(|client| &mut client.state);
        if let Some(BlockedClientState::Withdrawing { last_attempt, .. }) = state {
            *last_attempt = Some(index);
        }
    }

    fn withdrawals(&self) -> impl Iterator<Item = (u64, UnblockReason, Mono, &ReplyHandle)> {
        self.withdrawing.iter().filter_map(|ticket| {
            let client = self.all.get(ticket)?;
            let BlockedClientState::Withdrawing { how, since, .. } = client.state else {
                return None;
            };
            Some((*ticket, how, since, &client.reply_handle))
        })
    }

    /// Returns the blocked commands whose waits have ended, and that no entry after `applied` can
    /// retry.
    pub(super) fn withdrawn(&self, applied: Index) -> Vec<(u64, UnblockReason)> {
        let all = self.withdrawals().map(|(ticket, how, ..)| (ticket, how));
        all.filter(|(ticket, _)| self.is_final(*ticket, applied)).collect()
    }

    /// Returns the blocked commands in the state `Withdrawing` for which `has_timed_out` is true.
    pub(super) fn undecided(&self, has_timed_out: impl Fn(&ReplyHandle, Mono) -> bool) -> Vec<u64> {
        let late = self
            .withdrawals()
            .filter(|(_, _, since, reply_handle)| has_timed_out(reply_handle, *since));
        late.map(|(ticket, ..)| ticket).collect()
    }

    /// Returns true, and records the time, if this node should now ask the leader to start
    /// registering its blocked commands.
    pub(super) fn asks_again(&mut self, now: Mono) -> bool {
        let waits = |at: Mono| now.since(at) < ASK_PAUSE;
        if self.stage != RegistrationState::Away || self.asked_at.is_some_and(waits) {
            return false;
        }
        self.asked_at = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_commands_have_an_individual_and_a_total_memory_limit() {
        let clients = BlockedClients::default();
        assert_eq!(clients.refusal(100, 1), None);
        let refused = clients.refusal(1 << 20, 1 << 17);
        assert!(matches!(refused, Some(Ok(Reply::Error(_)))), "{refused:?}");
        let keys = (ONE_BYTES_MAX - CLIENT_BYTES) / KEY_BYTES;
        let mut all = Vec::new();
        while clients.refusal(0, keys).is_none() {
            all.push(clients.put(0, keys));
        }
        assert_eq!(all.len(), clients.account.pool().ceiling() / ONE_BYTES_MAX);
        let refused = clients.refusal(0, keys);
        assert!(matches!(refused, Some(Err(quorate_api::Error::Overloaded { .. }))), "{refused:?}");
    }
}
