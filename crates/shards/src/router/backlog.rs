//! The requests of one client that wait in the router, in one queue per shard.
//!
//! A shard has a queue only while the client cannot send to that shard directly. New parts for the
//! shard then join the queue, and parts for other shards do not wait. The [`retry`](super::retry)
//! module empties the queues.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_api::shards::ShardId;

use super::group_set::GroupSet;
use super::retry_timer::RetryClock;
use super::upstream_sessions::RequestPartId;

/// What must happen before a queue may send its parts. The phases are ordered from `Open` (lowest)
/// to `KeysMoved`. Each phase includes the conditions of the lower phases, so a new disruption
/// never moves a queue to a lower phase.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | no queue | a part is submitted while the shard has no upstream | `Open` |
/// | any lower | the upstream is retired, or a part for both sides of a split is sent | `Draining` |
/// | any lower | the shard rejects a part, or an earlier request needs another part | `Rejected` |
/// | any lower | a split of the shard is planned, takes effect, or is undone | `KeysMoved` |
/// | `Draining` | no response is outstanding | `Open` |
/// | `Rejected`, `KeysMoved` | no response is outstanding, and the parts are replayed | `Open` |
/// | `Open` | the queue is empty | no queue |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueueState {
    /// The queue sends its parts in order, as soon as the first part has a route.
    #[default]
    Open,
    /// The queue waits for the client's outstanding responses from the shard.
    Draining,
    /// As for `Draining`. The router must then also recheck the order of the client's requests (a
    /// replay), because later requests may have overtaken a held part.
    Rejected,
    /// As for `Rejected`. The queue also waits for the responses from all other shards whose queues
    /// are in this phase, because the parts that they reject may now belong to this shard.
    KeysMoved,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) phase: QueueState,
    /// The client's held parts for the shard, in request order.
    pub(super) held: BTreeSet<RequestPartId>,
    /// The sequence number of the oldest request that the shard has rejected since the last replay.
    pub(super) first_rejected: Option<u64>,
}

#[derive(Default)]
pub(super) struct Backlog {
    pub(super) queues: BTreeMap<ShardId, Queue>,
    /// The router must advance the queues at the end of this event loop iteration.
    pub(super) is_due: bool,
    pub(super) clock: RetryClock,
    /// The parts with large unread responses, in order of arrival. A shard may withhold the
    /// client's later responses until these responses are read.
    pub(super) large_responses: VecDeque<RequestPartId>,
    /// The total size of the unread responses that were exempted from backpressure, so that their
    /// shards send the remaining responses for which a queue waits.
    pub(super) unpaused_bytes: usize,
    /// For tests: counts the requests that replays have examined, plus the parts that have left a
    /// queue.
    #[cfg(test)]
    pub(super) visits: usize,
}

impl Backlog {
    #[inline]
    pub(super) fn has_queue(&self, shard: ShardId) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&shard)
    }

    pub(super) fn is_draining(&self, shard: ShardId) -> bool {
        self.queues.get(&shard).is_some_and(|queue| queue.phase != QueueState::Open)
    }

    /// Makes the router advance the queues, if there are any.
    #[inline]
    pub(super) fn schedule(&mut self) {
        self.is_due |= !self.queues.is_empty();
    }

    /// Stops direct sending to `shard`, and returns the shard's queue in `phase` or a higher phase.
    #[cold]
    pub(super) fn enter(&mut self, shard: ShardId, phase: QueueState) -> &mut Queue {
        self.is_due = true;
        let queue = self.queues.entry(shard).or_default();
        queue.phase = queue.phase.max(phase);
        queue
    }

    /// Queues a part that was sent to `shard` before, and must be sent again.
    pub(super) fn hold_rejected(&mut self, shard: ShardId, part_id @ (sequence, _): RequestPartId) {
        let queue = self.enter(shard, QueueState::Rejected);
        queue.held.insert(part_id);
        queue.first_rejected = Some(queue.first_rejected.map_or(sequence, |it| it.min(sequence)));
    }

    /// Returns whether `shard` has rejected a request before the request `sequence`.
    pub(super) fn follows_rejection(&self, shard: ShardId, sequence: u64) -> bool {
        self.queues.get(&shard).and_then(|it| it.first_rejected).is_some_and(|it| it < sequence)
    }

    /// Records a large response, and forgets the responses that precede the request `oldest`.
    #[inline(never)]
    pub(super) fn record_large_response(&mut self, part_id: RequestPartId, oldest: u64) {
        while self.large_responses.pop_front_if(|(sequence, _)| *sequence < oldest).is_some() {}
        self.large_responses.push_back(part_id);
    }

    /// Returns the queues that cannot send yet, given that the client has outstanding responses
    /// from the `busy` shards.
    pub(super) fn waiting_for(&self, busy: GroupSet) -> impl Iterator<Item = (ShardId, &Queue)> {
        let queues = self.queues.iter().map(|(shard, queue)| (*shard, queue));
        let is_split_busy = queues
            .clone()
            .any(|(shard, queue)| queue.phase == QueueState::KeysMoved && busy.contains(shard));
        queues.filter(move |(shard, queue)| match queue.phase {
            QueueState::Open => false,
            QueueState::Draining | QueueState::Rejected => busy.contains(*shard),
            QueueState::KeysMoved => is_split_busy,
        })
    }

    /// Returns the sequence number of the oldest held request that waits for the `busy` shards.
    pub(super) fn oldest_waiting_for(&self, busy: GroupSet) -> Option<u64> {
        self.waiting_for(busy).filter_map(|(_, queue)| Some(queue.held.first()?.0)).min()
    }
}
