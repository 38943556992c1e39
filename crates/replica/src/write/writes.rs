//! Forwards writes to the leader, and returns errors for writes that can't be proposed or were
//! lost.

use std::task::Context;
use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::{NodeId, Term};
use quorate_env::Mono;

use crate::disk_state::DiskState;
use crate::frames::{ForwardRefusal, Frame};
use crate::local::ReplicaContext;
use crate::role::{Follower, Role};
use crate::session::ReplyHandle;
use crate::write::batch::lifecycle::{self, INTERRUPTED, LeaderChangeAction, RejectionAction};
use crate::write::batch::{
    BatchFromFollower, BatchSentToLeader, LocalWriteBatch, LostBatchWaiters, PendingWrites,
};
use crate::write::inbound::LeaderQueue;

const SILENT: &str = quorate_api::error::LEADER_SILENT;

/// The result of [`LeaderQueue::refuse_growth`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrowthCheck {
    /// The leader may propose all queued writes.
    Passed,
    /// Some writes were rejected.
    Rejected,
    /// The writes wait for the next leader.
    AwaitsHandover,
}

impl ReplicaContext {
    /// Returns how long writes wait for a running script, or `None` if they wait without a limit.
    pub(crate) fn script_wait_limit(&self) -> Option<Duration> {
        Some(self.settings.live.busy_reply_threshold).filter(|threshold| !threshold.is_zero())
    }
}

impl LeaderQueue<'_> {
    /// Rejects all writes that are not proposed yet, because a slow script is blocking them.
    pub(crate) fn refuse_as_busy(&mut self, on: &mut ReplicaContext) {
        self.own.refuse_open(on, &Error::busy());
        refuse(on, self.inbound.take_all(), ForwardRefusal::Script);
    }

    /// Rejects all writes that are not proposed yet, because the disk is full. Reads are still
    /// served. Returns whether any write was rejected.
    pub(crate) fn refuse_full(&mut self, on: &mut ReplicaContext) -> bool {
        if on.awaits_handover() {
            return false;
        }
        let any = self.has_any();
        self.own.refuse_open(on, &on.disk_full_cause().error());
        refuse(on, self.inbound.take_all(), ForwardRefusal::Full);
        any
    }

    /// Rejects the unproposed writes that may grow the data, if the leader or a majority is low on
    /// disk space.
    ///
    /// A deletion needs space before it frees any: an entry in every log, and then a snapshot. So
    /// growth is rejected early, and the remaining space is reserved for deletions, expiry and
    /// FLUSHALL.
    pub(crate) fn refuse_growth(&mut self, on: &mut ReplicaContext) -> GrowthCheck {
        if on.limiting_disk_state() < DiskState::LowOnSpace {
            return GrowthCheck::Passed;
        }
        if on.awaits_handover() {
            return GrowthCheck::AwaitsHandover;
        }
        let (refused, inbound) = (self.own.take_growing(), self.inbound.take_growing());
        let any = !refused.is_empty() || !inbound.is_empty();
        answer_lost(on, refused, &on.disk_full_cause().error());
        refuse(on, inbound, ForwardRefusal::Full);
        if any { GrowthCheck::Rejected } else { GrowthCheck::Passed }
    }
}

impl PendingWrites {
    /// Returns whether the next batch should wait for more commands before it is sent. `inbound` is
    /// the number of writes from followers that would join the batch.
    pub(crate) fn waits_for_group_commit(
        &mut self,
        on: &ReplicaContext,
        inbound: usize,
        cx: &mut Context<'_>,
    ) -> bool {
        let (accumulated, in_flight) = (self.accumulated() + inbound, self.in_flight());
        let clock = &*on.env.clock;
        !self.is_sealed() && self.group_commit.should_wait(accumulated, in_flight, clock, cx)
    }

    /// Fails the unsent writes; false if there are none.
    fn refuse_open(&mut self, on: &mut ReplicaContext, error: &Error) -> bool {
        let any = self.has_open();
        answer_lost(on, std::iter::from_fn(|| self.pop()), error);
        any
    }

    /// Fails the batches that were lost on their way to the leader while later ones were applied.
    pub(crate) fn refuse_overtaken(
        &mut self,
        on: &mut ReplicaContext,
        overtaken: Vec<LocalWriteBatch>,
    ) {
        if !overtaken.is_empty() {
            answer_lost(on, overtaken, &Error::not_applied(INTERRUPTED));
        }
    }

    /// Fails this node's proposed and forwarded writes after a snapshot is installed. The snapshot
    /// may include them, so their results are unknown.
    pub(crate) fn skipped_by_snapshot(&mut self, on: &mut ReplicaContext) {
        let unknown = Error::unknown(
            "this node fell behind and caught up from a snapshot, so it does not know the result \
             of this write",
        );
        let sent = self.take_sent(|_| true).into_iter().map(|(_, sent)| sent.batch.into());
        answer_lost(on, sent.chain(self.proposed.drain(..).map(LostBatchWaiters::from)), &unknown);
    }

    /// Fails all of this node's unanswered writes, because the node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut ReplicaContext, stopped: &Error, unknown: &Error) {
        while let Some(batch) = self.pop() {
            on.answer_all(batch.waiters, stopped);
        }
        for proposed in std::mem::take(&mut self.proposed) {
            on.answer_all(proposed.waiters, unknown);
        }
        for (_, sent) in self.take_sent(|_| true) {
            on.answer_all(sent.batch.waiters, unknown);
        }
        self.renewals.fail_all(on, unknown);
    }

    /// Reports to the group commit that `answers` clients, waiting since `since`, have received
    /// replies and may soon write again.
    pub(crate) fn expect_more(&mut self, answers: usize, since: Mono, now: Mono) {
        self.group_commit.answered(self.accumulated() + answers, now.since(since), now);
    }

    /// Sends the queued batches to the leader, if possible. Returns true if any batch was sent or
    /// rejected.
    pub(crate) fn forward(
        &mut self,
        on: &mut ReplicaContext,
        to: &Follower,
        cx: &mut Context<'_>,
    ) -> bool {
        let disk = on.disk_state();
        if disk >= DiskState::Stalled && self.relay_unsent_renewals(on) {
            return true;
        }
        if disk >= DiskState::Full {
            // A write gets its reply when this node applies it, which a full disk prevents.
            let error = on.no_space("the node can't apply writes or report their results");
            return self.refuse_open(on, &error);
        }
        if disk == DiskState::LowOnSpace {
            let growing = self.take_growing();
            if !growing.is_empty() {
                let error = on.no_space("the node rejects writes that may increase the data size");
                answer_lost(on, growing, &error);
                return true;
            }
        }
        !self.waits_for_group_commit(on, 0, cx) && self.forward_now(on, to)
    }

    /// Sends the queued batches to the leader without waiting for more commands.
    pub(crate) fn forward_now(&mut self, on: &ReplicaContext, to: &Follower) -> bool {
        let Follower { leader, term, is_leader_deposed } = *to;
        // Batches sent to an earlier leader may need resending, and must precede newer batches.
        // Wait until a rejection or the new leader's first entry decides their outcome.
        if self.any_sent(|sent| sent.term != term) || is_leader_deposed {
            return false;
        }
        // Batches that this node proposed as leader may also need resending before newer batches,
        // so wait for their outcome.
        if self.proposed.iter().any(|proposed| !proposed.waiters.is_empty()) {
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
                self.requeue_for_retry(batch);
                return any;
            }
            self.forwarded += batch.writes() as u64;
            let since = on.now();
            self.insert_sent(number, BatchSentToLeader::new(leader, term, batch, since));
            any = true;
        }
        any
    }

    /// Handles the leader's rejection of batch `number`, which was certainly not proposed.
    pub(crate) fn refused(
        &mut self,
        on: &mut ReplicaContext,
        role: &mut Role,
        number: u64,
        why: ForwardRefusal,
    ) {
        let Some(mut sent) = self.remove_sent(number) else { return };
        let error = match lifecycle::after_rejection(why, sent.wait) {
            RejectionAction::RetryOnNextLeader => {
                if let Role::Follower(follower) = role {
                    follower.is_leader_deposed |= follower.term == sent.term;
                }
                return self.requeue_for_retry(sent.batch);
            }
            RejectionAction::RetryWithoutGrowth => {
                // The leader rejects a batch as a whole, so resend the writes that can't grow the
                // data, such as deletions.
                let full = on.disk_full_cause().error();
                if let Some(growing) = sent.batch.take_growing() {
                    if !sent.batch.waiters.is_empty() {
                        self.requeue_for_retry(sent.batch);
                    }
                    return answer_lost(on, [growing], &full);
                }
                full
            }
            RejectionAction::Fail(error) => error,
        };
        answer_lost(on, [sent.batch], &error);
    }

    /// Resends or fails the batches of terms before `term`. An entry of `term` is being applied, so
    /// those batches can never be applied.
    pub(crate) fn resolve_earlier_terms(&mut self, on: &mut ReplicaContext, term: Term) {
        let error = Error::not_applied("leadership changed before this write was committed");
        // This node still has the batches that it proposed or forwarded, and sends them to the next
        // leader. Their order is safe: no later batch has been sent to that leader (see `forward`)
        // or applied (see `refuse_overtaken`).
        let mut failed = Vec::new();
        while let Some(proposed) = self.proposed.pop_front_if(|first| first.term < term) {
            match proposed.into_batch() {
                Ok(batch) => self.requeue_for_retry(batch),
                Err(lost) => failed.push(lost),
            }
        }
        answer_lost(on, failed, &error);
        let mut suspects = Vec::new();
        let mut timed_out = Vec::new();
        for (_, sent) in self.take_sent(|sent| sent.term < term) {
            // Decide whether the old leader may have crashed. A crashed leader still looks
            // connected while it writes a core dump, so also assume a crash if the batch has a
            // script or slow command that this node has never seen complete.
            let may_have_crashed = !on.links.is_up(sent.leader, LinkKind::Control)
                || sent.batch.waiters.iter().any(ReplyHandle::is_unmeasured);
            let is_suspect = self.did_leader_fail_during(on, &sent)
                && sent.batch.may_stop_leader(may_have_crashed);
            match lifecycle::after_leader_change(sent.wait, is_suspect) {
                LeaderChangeAction::Retry => self.requeue_for_retry(sent.batch),
                LeaderChangeAction::FailAsSuspect => suspects.push(sent.batch),
                LeaderChangeAction::FailAsTimedOut => timed_out.push(sent.batch),
            }
        }
        answer_lost(on, timed_out, &error);
        answer_lost(on, suspects, &Error::not_applied(SILENT));
    }

    /// Returns true if the leader stopped responding after the batch `sent` was forwarded to it. A
    /// leadership transfer does not count, because the old leader keeps sending heartbeats. Nor
    /// does a leader that had already missed a heartbeat when the batch was sent: the batch was not
    /// the cause.
    fn did_leader_fail_during(&self, on: &ReplicaContext, sent: &BatchSentToLeader) -> bool {
        let pace = on.settings.pace;
        self.heard_at.get(&sent.leader).is_some_and(|at| {
            on.now().since(*at) > on.election_timeout() / 2
                && sent.since.since(*at) < pace.tick * (pace.heartbeat_ticks + 1)
        })
    }

    /// Implements the planted bug `LostLeadIsNotApplied`.
    pub(crate) fn refuse_proposed(&mut self, on: &mut ReplicaContext) {
        let lost = self.proposed.iter_mut().flat_map(|proposed| proposed.waiters.drain(..));
        on.answer_all(lost.collect(), &Error::not_applied("leadership moved to another node"));
    }
}

/// Replies to the clients of lost batches. Writes fail with `error`. Pipelined reads are requeued
/// to run on their own, but fail too if a later write of their session may take effect.
pub(crate) fn answer_lost(
    on: &mut ReplicaContext,
    lost: impl IntoIterator<Item = impl Into<LostBatchWaiters>>,
    error: &Error,
) {
    let mut reads = Vec::new();
    for LostBatchWaiters { waiters, placed } in lost.into_iter().map(Into::into) {
        let Some(placed) = placed else {
            on.answer_all(waiters, error);
            continue;
        };
        let mut parts = placed.cut().into_iter();
        for waiter in waiters {
            if waiter.is_placed() {
                reads.push((waiter, parts.next().unwrap_or_default().to_vec()));
            } else {
                on.answer(waiter, Err(error.clone()));
            }
        }
    }
    // Handle the reads after all writes are answered: only then is it known whether a later write
    // may take effect. The last read comes first, because each goes to the front of its session's
    // queue.
    for (waiter, part) in reads.into_iter().rev() {
        match waiter.hold_again(part) {
            Ok(pipeline) => on.released.push(pipeline),
            Err(waiter) => on.answer(waiter, Err(error.clone())),
        }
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
