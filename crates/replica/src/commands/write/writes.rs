//! Applies the service state to the writes that are not proposed yet, forwards writes to the
//! leader, and retries or fails the writes that were lost.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | session | the session's earlier commands and admission allow the write to start | queued |
//! | queued | the service state makes the write wait, or its timeout expires | session |
//! | queued | the service state rejects or relays the write | failed, or relayed |
//! | queued | this node builds an entry, or sends the batch to the leader | [in flight](super::in_flight) |
//! | in flight | the write's entry is applied | replied to |
//! | in flight | there is [`WriteLossProof`] that the write is lost | session, or failed |
//! | in flight | a timeout, a snapshot is installed, or the node stops | outcome unknown |

use std::task::Context;
use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{NodeId, ProposeError, Term};
use quorate_env::Mono;

use crate::commands::write::batch::{BatchFromFollower, LocalWriteBatch, PendingWrites, class_of};
use crate::commands::write::in_flight::{ForwardedBatch, LostWrites, WriteLossProof};
use crate::commands::write::inbound::{FollowerBatches, LeaderQueue};
use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::service::{Action, CommandClass};
use crate::context::session::ReplyHandle;
use crate::encoding::entry;
use crate::encoding::frames::{ForwardRefusal, Frame};

const INTERRUPTED: &str = "the connection to the leader was interrupted; retry";

impl ReplicaContext {
    /// Returns how long writes wait for a running script, or `None` if they wait without a limit.
    pub(crate) fn script_wait_limit(&self) -> Option<Duration> {
        Some(self.settings.live.busy_reply_threshold).filter(|threshold| !threshold.is_zero())
    }

    /// Fails the writes among `commands` with `error`. The reads that were pipelined between those
    /// writes return to their sessions, and keep waiting from `since`.
    pub(crate) fn fail_writes(
        &mut self,
        commands: Vec<(ReplyHandle, Vec<u8>)>,
        since: Mono,
        error: &Error,
    ) {
        let (reads, writes): (_, Vec<_>) = commands.into_iter().partition(|(it, _)| it.is_placed());
        self.take_back(reads, since);
        for (reply_handle, _) in writes {
            self.answer(reply_handle, Err(error.clone()));
        }
    }

    /// Fails the writes of a batch that is not in flight.
    pub(crate) fn fail_batch(&mut self, batch: LocalWriteBatch, error: &Error) {
        let since = batch.since;
        self.fail_writes(batch.into_commands(), since, error);
    }
}

impl LeaderQueue<'_> {
    /// Rejects all writes that are not proposed yet, because a slow script is blocking them.
    pub(crate) fn refuse_as_busy(&mut self, on: &mut ReplicaContext) {
        self.refuse_all(on, &Error::busy(), ForwardRefusal::Script);
    }

    pub(crate) fn refuse_all(
        &mut self,
        on: &mut ReplicaContext,
        error: &Error,
        why: ForwardRefusal,
    ) {
        self.own.fail_queued(on, error);
        refuse(on, self.inbound.take_all(), why);
    }
}

impl PendingWrites {
    /// Removes the queued writes that the service state does not execute, and relays, returns or
    /// rejects them. Returns whether there were any.
    #[cold]
    pub(crate) fn triage(&mut self, on: &mut ReplicaContext) -> bool {
        let state = on.service;
        let removed = self.extract(|class| state.action(class) != Action::Execute);
        let has_any = !removed.is_empty();
        for batch in removed {
            let (since, mut returned, mut rejected) = (batch.since, Vec::new(), Vec::new());
            for (reply_handle, part) in batch.into_commands() {
                if reply_handle.is_placed() {
                    returned.push((reply_handle, part));
                    continue;
                }
                match state.action(class_of(&reply_handle, &part)) {
                    Action::Relay => on.relay(reply_handle, part, since),
                    Action::Reject => rejected.push(reply_handle),
                    Action::Wait | Action::Execute => returned.push((reply_handle, part)),
                }
            }
            on.take_back(returned, since);
            if !rejected.is_empty() {
                on.answer_all(rejected, &on.rejection_error());
            }
        }
        has_any
    }

    pub(crate) fn fail_queued(&mut self, on: &mut ReplicaContext, error: &Error) {
        while let Some(batch) = self.pop() {
            on.fail_batch(batch, error);
        }
    }

    /// Returns whether the next batch should wait for more commands before it is sent. `inbound` is
    /// the number of writes from followers that would join the batch.
    pub(crate) fn waits_for_group_commit(
        &mut self,
        on: &ReplicaContext,
        inbound: usize,
        cx: &mut Context<'_>,
    ) -> bool {
        let (accumulated, in_flight) = (self.accumulated() + inbound, self.in_flight.len());
        let clock = &*on.env.clock;
        !self.is_sealed() && self.group_commit.should_wait(accumulated, in_flight, clock, cx)
    }

    /// Sends the queued batches to the leader, if possible. Returns true if any batch was sent.
    pub(crate) fn forward(&mut self, on: &ReplicaContext, leader: NodeId, term: Term) -> bool {
        // Writes that went to an earlier leader can only be retried if no later write of their
        // session has been sent, so wait until their outcome is known. Until this node has an entry
        // of the leader's term, not even the leader knows whether this node needs a snapshot. A
        // snapshot that Raft has accepted must be installed first.
        let is_in_log =
            on.group().is_some_and(|it| it.last().1 == term && it.reaches_back_to(on.applied()));
        if !is_in_log || self.in_flight.awaits_other_leader(term) {
            return false;
        }
        self.group_commit.reset();
        let mut any = false;
        while let Some(batch) = self.pop_for_leader() {
            let number = self.assign_numbers(on.epoch, &batch);
            let sent = on.links.send(leader, LinkKind::Bulk, FrameKind::Node, &|out| {
                let head = Frame::Forward { term, number, parts: bytes::Bytes::new() };
                head.encode(on.id, out);
                out.extend_from_slice(&batch.parts);
            });
            if !sent {
                self.restore(batch);
                return any;
            }
            self.forwarded += batch.writes() as u64;
            self.in_flight
                .push_forwarded(number, ForwardedBatch { leader, term, batch, since: on.now() });
            any = true;
        }
        any
    }

    /// Returns lost batches to their sessions for a retry. The queued batches return too, because
    /// their writes would otherwise overtake the retries.
    pub(crate) fn retry(&mut self, on: &mut ReplicaContext, mut lost: Vec<LocalWriteBatch>) {
        if !lost.iter().any(LocalWriteBatch::is_awaited) {
            return;
        }
        lost.extend(std::iter::from_fn(|| self.pop()));
        for batch in lost {
            let since = batch.since;
            on.take_back(batch.into_commands(), since);
        }
    }

    /// Retries or fails the batches that a later batch has overtaken. The leader's rejection may
    /// have been lost, so a batch with a script fails: the script may have been killed.
    #[inline]
    pub(crate) fn resolve_overtaken(
        &mut self,
        on: &mut ReplicaContext,
        mut lost: Vec<LocalWriteBatch>,
    ) {
        if lost.is_empty() {
            return;
        }
        for batch in lost.extract_if(.., |batch| batch.may_stop_leader(true)) {
            on.fail_batch(batch, &Error::not_applied(INTERRUPTED));
        }
        self.retry(on, lost);
    }

    /// Handles the leader's rejection of batch `number`.
    pub(crate) fn refused(&mut self, on: &mut ReplicaContext, number: u64, why: ForwardRefusal) {
        let mut reclaimed = self.in_flight.reclaim(WriteLossProof::Refused { number });
        let Some(ForwardedBatch { mut batch, .. }) = reclaimed.forwarded.pop() else { return };
        let error = match why {
            ForwardRefusal::NotLeader | ForwardRefusal::NeedsSnapshot => {
                return self.retry(on, vec![batch]);
            }
            // The leader rejects a batch as a whole, so retry the writes that can't grow the data.
            // If the batch has no write that can grow the data, the disk is too full even for
            // deletions, and the whole batch fails.
            ForwardRefusal::Full => {
                let full = on.disk_full_cause().error();
                if let Some(growing) = batch.extract(|class| class == CommandClass::GrowingWrite) {
                    on.fail_batch(growing, &full);
                    return self.retry(on, vec![batch]);
                }
                full
            }
            ForwardRefusal::Unusable => Error::not_applied(INTERRUPTED),
            ForwardRefusal::Script => Error::busy(),
            ForwardRefusal::Busy => Error::Overloaded {
                reason: "the leader is too busy to accept this write; retry later".into(),
            },
            ForwardRefusal::TooLarge => Error::not_applied(ProposeError::TooLarge.to_string()),
        };
        on.fail_batch(batch, &error);
    }

    /// Retries or fails the batches of terms before `term`, whose first entry is being applied.
    pub(crate) fn resolve_earlier_terms(&mut self, on: &mut ReplicaContext, term: Term) {
        let LostWrites { proposed, forwarded } =
            self.in_flight.reclaim(WriteLossProof::LaterTerm(term));
        let mut lost = Vec::new();
        for entry in proposed {
            if entry.is_killed {
                let reason = "leadership changed before this write was committed";
                on.fail_batch(entry.batch, &Error::not_applied(reason));
            } else {
                lost.push(entry.batch);
            }
        }
        for sent in forwarded {
            if self.is_suspect(on, &sent) {
                on.fail_batch(sent.batch, &Error::not_applied(quorate_api::error::LEADER_SILENT));
            } else {
                lost.push(sent.batch);
            }
        }
        self.retry(on, lost);
    }

    /// Returns whether a lost batch may have stopped its leader, and could stop the next one too.
    ///
    /// The leader must have stopped responding after the batch was sent. A leadership transfer does
    /// not count, because the old leader keeps sending heartbeats. Nor does a leader that had
    /// already missed a heartbeat when the batch was sent.
    fn is_suspect(&self, on: &ReplicaContext, sent: &ForwardedBatch) -> bool {
        let pace = on.settings.pace;
        let has_failed_meanwhile = self.heard_at.get(&sent.leader).is_some_and(|at| {
            on.now().since(*at) > on.election_timeout() / 2
                && sent.since.since(*at) < pace.tick * (pace.heartbeat_ticks + 1)
        });
        // A crashed leader still looks connected while it writes a core dump, so also assume a
        // crash if the batch has a script or slow command that this node has never seen complete.
        let may_have_crashed = !on.is_reachable(sent.leader)
            || sent.batch.reply_handles.iter().any(ReplyHandle::is_unmeasured);
        has_failed_meanwhile && sent.batch.may_stop_leader(may_have_crashed)
    }

    /// On each tick: relays the renewals that wait for this follower's disk, and ends the wait of
    /// overdue writes. Returns since when the oldest overdue write has waited.
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext, is_trying: bool) -> Option<Mono> {
        if on.service.action(CommandClass::Renewal) == Action::Relay {
            self.in_flight.relay_renewals(on);
        }
        if planted::is(PlantedBug::ForwardRetried) {
            let is_late =
                |sent: &ForwardedBatch| on.now().since(sent.since) > on.settings.patience / 4;
            let late = self.in_flight.take_unproven(is_late).forwarded;
            self.retry(on, late.into_iter().map(|sent| sent.batch).collect());
        }
        let mut oldest = self.in_flight.expire(on);
        // Writes that wait behind a script don't time out, because the busy reply threshold limits
        // their wait.
        while !is_trying
            && let Some(since) = self.first().map(|batch| batch.since)
            && on.is_overdue(CommandStage::Waiting, since, false)
            && let Some(batch) = self.pop()
        {
            on.take_back(batch.into_commands(), since);
            oldest = oldest.or(Some(since));
        }
        self.resolve_lost_batches(on);
        oldest
    }

    /// Forwards an empty transaction if forwarded batches are unanswered and none has been sent for
    /// a while. A batch may have been lost with its connection, which only becomes certain when a
    /// later batch is applied.
    fn resolve_lost_batches(&mut self, on: &ReplicaContext) {
        let is_old = |since: Mono| on.now().since(since) >= on.settings.patience / 2;
        if self.in_flight.last_forwarded(on.term()).is_some_and(is_old)
            && !self.has_open()
            && on.service.action(CommandClass::FreeingWrite) == Action::Execute
        {
            let empty = quorate_api::Transaction::default();
            self.push_unawaited(on, |out| entry::put_transaction(out, &empty));
        }
    }
}

/// Applies the service state to the batches that followers have forwarded to this leader.
#[cold]
pub(crate) fn triage_inbound(on: &ReplicaContext, inbound: &mut FollowerBatches) {
    let is_rejected = |class| on.service.action(class) == Action::Reject;
    if is_rejected(CommandClass::FreeingWrite) {
        refuse(on, inbound.take_all(), ForwardRefusal::Full);
    } else if is_rejected(CommandClass::GrowingWrite) {
        refuse(on, inbound.take_growing(), ForwardRefusal::Full);
    }
}

/// Tells members that their batches were certainly not proposed.
pub(crate) fn refuse(on: &ReplicaContext, batches: Vec<BatchFromFollower>, why: ForwardRefusal) {
    for BatchFromFollower { from, number, .. } in batches {
        send_refusal(on, from, number, why);
    }
}

/// Tells the member `to` that its batch `number` was certainly not proposed.
pub(crate) fn send_refusal(on: &ReplicaContext, to: NodeId, number: u64, why: ForwardRefusal) {
    on.send_frame(to, LinkKind::Control, &Frame::Refused { number, why });
}
