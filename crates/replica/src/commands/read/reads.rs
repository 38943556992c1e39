//! Queues reads until this node is allowed to serve them.
//!
//! Reads that need no other member run at the end of the event loop iteration, so that their
//! lookups overlap and their replies are sent together. Other reads start in `gathering`, wait for
//! a heartbeat round (on the leader) or a read index request (on a follower), and then stay in
//! `indexed` until their read index is applied. One round or request serves all reads that were
//! waiting when it started. The [`ReadIndexLimiter`] limits the number of rounds or requests in
//! flight.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_consensus::{Index, NodeId, Term};
use quorate_env::Mono;

use crate::commands::read::deferred::WorkerThreadReads;
use crate::commands::read::freshness::StaleReadScheduler;
use crate::commands::read::overtaking::UnappliedKeysState;
use crate::commands::read::window::ReadIndexLimiter;
use crate::context::local::ReplicaContext;
use crate::context::session::{ReplyHandle, ScanReadCounter};
use crate::encoding::tickets::BlockedPopIdAllocator;

/// A batch of reads, encoded like the requests in a log entry, with one reply handle for each read.
#[derive(Debug, Default)]
pub(crate) struct ReadBatch {
    pub(crate) parts: Vec<u8>,
    pub(crate) reply_handles: Vec<ReplyHandle>,
    pub(crate) since: Mono,
    /// The number of blocking pops that run as reads (rehearsals). Each needs a blocked command ID
    /// (ticket) if it blocks.
    pub(crate) pops: u64,
    /// On a follower: the IDs for blocked pops that the leader has sent with the read index.
    pub(crate) tickets: Range<u64>,
}

impl ReadBatch {
    /// A batch of one read.
    pub(super) fn of(reply_handle: ReplyHandle, part: &[u8], since: Mono) -> Self {
        Self { parts: part.to_vec(), reply_handles: vec![reply_handle], since, ..Self::default() }
    }

    /// Collects the reads that this node was relaying to the leader.
    pub(crate) fn recalled(on: &mut ReplicaContext) -> Self {
        let mut batch = Self::default();
        for (reply_handle, part, since) in on.recall_reads() {
            batch.push(|| since, reply_handle, |out| out.extend_from_slice(&part));
            batch.since = batch.since.min(since);
        }
        batch
    }

    /// True when the sessions of all reads in the batch have closed.
    pub(super) fn is_abandoned(&self) -> bool {
        self.reply_handles.iter().all(ReplyHandle::is_abandoned)
    }

    pub(crate) fn push(
        &mut self,
        now: impl FnOnce() -> Mono,
        reply_handle: ReplyHandle,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.is_empty() {
            self.since = now();
        }
        encode(&mut self.parts);
        self.pops += u64::from(reply_handle.kind().is_rehearsal() && reply_handle.guards_element());
        self.reply_handles.push(reply_handle);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reply_handles.is_empty()
    }
}

/// A member that has requested a read index, and the number of its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadIndexWaiter {
    pub(crate) node: NodeId,
    pub(crate) number: u64,
    /// How many IDs (tickets) the member needs for pops that may block.
    pub(crate) pops: u64,
}

/// A heartbeat round in progress on the leader, with the reads and requests that wait for it.
#[derive(Debug)]
pub(crate) struct HeartbeatRound {
    pub(crate) number: u64,
    pub(crate) batch: ReadBatch,
    pub(crate) askers: Vec<ReadIndexWaiter>,
    pub(crate) started_at: Mono,
}

/// A follower's unanswered read index request, with the reads that wait for it.
#[derive(Debug)]
pub(crate) struct ReadIndexRequest {
    pub(crate) number: u64,
    pub(crate) batch: ReadBatch,
    pub(crate) asked_at: Mono,
    pub(crate) leader: NodeId,
    /// True if a read in the batch requires confirmation by a quorum instead of the leader's lease.
    pub(crate) is_strict: bool,
}

/// Reads whose read index is known, and that wait until this node has applied that index.
#[derive(Debug)]
pub(crate) struct ConfirmedReads {
    pub(crate) index: Index,
    pub(crate) timestamp_ms: u64,
    /// The leader's clock time, which decides whether a key has expired for these reads.
    pub(crate) now_ms: u64,
    pub(crate) batch: ReadBatch,
    /// True once the reads that may bypass unapplied entries have been removed from this batch.
    pub(super) is_judged: bool,
}

impl ConfirmedReads {
    pub(super) fn is_held_back(&self) -> bool {
        self.batch.reply_handles.iter().all(ReplyHandle::is_held_back)
    }
}

/// All reads that are not answered yet.
#[derive(Default)]
pub(crate) struct ReadQueues {
    pub(crate) gathering: ReadBatch,
    /// The reads that run at the end of this event loop iteration. They needed no heartbeat round
    /// when they arrived, and that stays true, because the state only gets newer.
    pub(crate) immediate: ReadBatch,
    /// On a follower, briefly delays the reads in `immediate` until recent entries are applied.
    pub(crate) freshness: StaleReadScheduler,
    /// The reads that run at the end of this event loop iteration if the leader's lease is valid
    /// then. Each arrived when all committed entries were applied. A lease that is valid later in
    /// the same term was also valid on arrival, so one check covers all of these reads.
    pub(crate) leased: ReadBatch,
    /// The term in which the reads in `leased` arrived.
    pub(super) leased_in: Term,
    /// True while a read in `gathering` requires confirmation by a quorum instead of a lease.
    pub(super) strict: bool,
    pub(crate) askers: Vec<ReadIndexWaiter>,
    /// The heartbeat rounds in progress, oldest first.
    pub(crate) confirming: VecDeque<HeartbeatRound>,
    pub(crate) questions: VecDeque<ReadIndexRequest>,
    pub(super) window: ReadIndexLimiter,
    pub(crate) indexed: VecDeque<ConfirmedReads>,
    /// The writes that run as reads because they will probably change nothing (rehearsals), and
    /// whose read index is applied. Each batch has the leader's clock time.
    pub(crate) rehearsals: Vec<(ReadBatch, u64)>,
    pub(crate) tickets: BlockedPopIdAllocator,
    pub(crate) deferred: WorkerThreadReads,
    pub(super) overtaking: UnappliedKeysState,
    /// The number of the latest request to the leader. Numbering starts at a random value in each
    /// process, so that a response to a request from before a restart matches no current request.
    pub(crate) next_question: u64,
    pub(crate) rounds: u64,
    pub(crate) served: u64,
    pub(crate) views: ScanReadCounter,
    /// A buffer that is reused for decoding the arguments of reads.
    pub(crate) spans: Vec<quorate_api::Span>,
    /// Empty batches whose buffers are reused.
    pub(super) spare: Vec<ReadBatch>,
}

impl ReadQueues {
    /// Queues reads that need a heartbeat round because the leader had no valid lease.
    pub(crate) fn gather_leased(&mut self, batch: ReadBatch) {
        batch.reply_handles.iter().for_each(ReplyHandle::take_detour);
        let strict = !self.gathering.is_empty() && self.strict;
        self.put_back(batch);
        self.strict = strict;
    }

    /// Removes and returns the reads that have not requested a read index yet (`gathering`).
    pub(crate) fn take(&mut self) -> ReadBatch {
        let next = self.spare.pop().unwrap_or_default();
        std::mem::replace(&mut self.gathering, next)
    }

    /// Requeues reads that need a new read index, ahead of the newer reads in `gathering`.
    pub(crate) fn put_back(&mut self, mut batch: ReadBatch) {
        if batch.is_empty() {
            return;
        }
        let later = std::mem::take(&mut self.gathering);
        batch.parts.extend_from_slice(&later.parts);
        batch.reply_handles.extend(later.reply_handles);
        batch.pops += later.pops;
        self.gathering = batch;
        self.strict = true;
    }

    pub(crate) fn recycle(&mut self, mut batch: ReadBatch) {
        if batch.parts.capacity() < 1024 * 1024 && self.spare.len() < 4 {
            batch.parts.clear();
            batch.reply_handles.clear();
            (batch.pops, batch.tickets) = (0, 0..0);
            self.spare.push(batch);
        }
    }

    /// Queues reads whose read index is known. Indexes may arrive out of order, so the queue is
    /// unsorted.
    pub(crate) fn index(&mut self, index: Index, now_ms: u64, batch: ReadBatch) {
        if !batch.is_empty() {
            let reads = ConfirmedReads { index, timestamp_ms: 0, now_ms, batch, is_judged: false };
            self.indexed.push_back(reads);
        }
    }

    /// Removes the next batch whose read index and required timestamp have both been applied.
    pub(crate) fn pop_ready(
        &mut self,
        applied: Index,
        timestamp_ms: u64,
    ) -> Option<ConfirmedReads> {
        let ready = |one: &ConfirmedReads| one.index <= applied && one.timestamp_ms <= timestamp_ms;
        let at = self.indexed.iter().position(ready)?;
        self.indexed.remove(at)
    }

    /// Removes and returns the batches in `indexed` for which `fits` returns true.
    pub(super) fn take_indexed(
        &mut self,
        fits: impl Fn(&ConfirmedReads) -> bool,
    ) -> Vec<ReadBatch> {
        let (taken, kept): (VecDeque<_>, _) = self.indexed.drain(..).partition(fits);
        self.indexed = kept;
        taken.into_iter().map(|one| one.batch).collect()
    }

    /// Removes and returns the reads that have been waiting since before `limit`.
    pub(crate) fn take_overdue(&mut self, limit: Mono) -> Vec<ReadBatch> {
        let is_late = |batch: &ReadBatch| !batch.is_empty() && batch.since < limit;
        let mut overdue = self.take_indexed(|one| is_late(&one.batch));
        while let Some(question) = self.questions.pop_front_if(|it| is_late(&it.batch)) {
            overdue.push(question.batch);
        }
        let in_round = self.confirming.iter_mut().map(|round| &mut round.batch);
        let all = in_round.chain([&mut self.immediate, &mut self.leased, &mut self.gathering]);
        overdue.extend(all.filter(|batch| is_late(batch)).map(std::mem::take));
        overdue
    }
}
