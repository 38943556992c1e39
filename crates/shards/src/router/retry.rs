//! Retries the requests that a shard has rejected or could not receive, in request order.
//!
//! When a shard's route changes or the shard rejects a request, the client stops sending to that
//! shard, and at a split also to the shard's child. The router then takes three steps:
//!
//! 1. **Drain.** Wait for the client's outstanding responses from those shards. Rejected parts and
//!    new parts join the shards' queues in the [`backlog`](super::backlog).
//! 2. **Replay.** In one pass, fail the held parts that a later write has overtaken, hold the reads
//!    that followed a rejection again, and route all held parts with the current layout.
//! 3. **Release.** Send the parts of each queue in order.
//!
//! Invariant: all parts that a client has in flight on a shard use the same upstream, were routed
//! for the same keys of that shard, and were sent in request order. A part that the shard rejects
//! because its keys have moved is therefore followed only by rejections for those keys.

use std::collections::VecDeque;

use quorate_api::limits::PIPELINE_BYTES_MAX;
use quorate_api::{Error, Reply};
use quorate_node::planted::{self, PlantedBug};

use super::backlog::QueueState;
use super::client::{Client, discard, position_of};
use super::group_set::GroupSet;
use super::part::{RequestPart, SplitSide};
use super::routes::Routes;
use super::submission::{ClientRequest, RequestKind};

/// The maximum size of the unread responses that a client may accumulate beyond its sessions'
/// limits while it waits for a shard's outstanding responses (a drain). Above this size, the router
/// discards large responses to reads, and repeats those reads later.
pub(super) const UNPAUSED_BYTES_MAX: usize = 2 * PIPELINE_BYTES_MAX;

/// The shards on which a set of requests, such as all requests after a held part, may have modified
/// data.
#[derive(Clone, Copy, Default)]
struct WrittenShards {
    all: GroupSet,
    /// The shards on which one of these requests has an unknown outcome.
    unknown: GroupSet,
}

impl Client {
    /// Advances each queue of the backlog as far as possible. Apart from a replay, this does not
    /// iterate over the parts that stay queued, so it is cheap enough to call after every response.
    pub(super) fn advance_backlog(&mut self, routes: &mut Routes) {
        self.expire_blocked_command(routes);
        self.recall_blocked_command(routes);
        self.unpause_drains(routes);

        // A member limits the duration of every request except a blocking command, so the router's
        // timeout need not run while a queue waits for other requests.
        let blocking = self.blocking().is_some().then(|| self.next_sequence() - 1);
        let timed_by_members = self.draining_shards(blocking);
        self.fail_expired_parts(routes, timed_by_members);

        self.end_drains(routes);
        self.release(routes);

        let is_paused = self.backlog.oldest_waiting_for(self.sessions.busy(blocking)).is_some();
        self.backlog.clock.set_paused(is_paused, routes.env.clock.now());
        self.backlog
            .queues
            .retain(|_, queue| queue.phase != QueueState::Open || !queue.held.is_empty());
        self.backlog.is_due = false;
        self.wake();
    }

    /// Returns the shards whose queues wait for the response to any request except `ignored`.
    fn draining_shards(&self, ignored: Option<u64>) -> GroupSet {
        if planted::is(PlantedBug::RepeatOvertakes) {
            return GroupSet::default();
        }
        self.backlog.waiting_for(self.sessions.busy(ignored)).map(|(shard, _)| shard).collect()
    }

    /// Replies with nil to a held blocking command that has timed out or was cancelled.
    fn expire_blocked_command(&mut self, routes: &Routes) {
        let now = routes.env.clock.now();
        if !self.blocking().and_then(ClientRequest::blocked).is_some_and(|it| it.has_expired(now)) {
            return;
        }
        let sequence = self.next_sequence() - 1;
        let Some(submission) = self.queue.back_mut() else { return };
        for queue in self.backlog.queues.values_mut() {
            for (_, index) in queue.held.split_off(&(sequence, 0)) {
                submission.parts.at(index).complete(Ok(Reply::NilArray).into());
            }
        }
    }

    /// Withdraws the client's blocking command from its member if an earlier request waits for the
    /// drain of that shard. The drain might never end otherwise.
    fn recall_blocked_command(&mut self, routes: &mut Routes) {
        let parts = self.blocking().map_or(&[][..], |submission| submission.parts.all());
        let shards = parts.iter().filter(|part| part.upstream().is_some()).map(|part| part.shard);
        let shards = shards.collect();
        if self.backlog.oldest_waiting_for(shards).is_some()
            && let Some(blocked) = self.blocking().and_then(ClientRequest::blocked)
            && !blocked.is_recalled
        {
            blocked.is_recalled = true;
            self.end_wait(routes);
        }
    }

    /// Lifts the backpressure on each shard whose drain blocks the client's oldest request, to
    /// avoid a deadlock. A shard withholds further responses until the client has read its large
    /// responses, but the client cannot read those before the response to its oldest request.
    fn unpause_drains(&mut self, routes: &Routes) {
        for part_id @ (sequence, index) in std::mem::take(&mut self.backlog.large_responses) {
            let submission = self.queue.get_mut(position_of(sequence, self.first_sequence));
            let Some(ClientRequest { saved, parts, kind, .. }) = submission else { continue };
            let Some(part) = parts.all_mut().get_mut(index) else { continue };
            let shard = GroupSet::from_iter([part.shard]);
            if self.backlog.oldest_waiting_for(shard) != Some(self.first_sequence) {
                self.backlog.large_responses.push_back(part_id);
                continue;
            }
            self.backlog.unpaused_bytes += part.unpause_shard();
            let is_repeatable =
                *kind == RequestKind::Read && saved.is_some() && part.answer().is_some();
            if is_repeatable && self.backlog.unpaused_bytes > UNPAUSED_BYTES_MAX {
                discard(routes, part.revoke_response());
                self.backlog.hold_rejected(part.shard, part_id);
            }
        }
    }

    /// Fails the parts at the front of each queue that have waited too long, except in the queues
    /// of the `exempt` shards.
    fn fail_expired_parts(&mut self, routes: &Routes, exempt: GroupSet) {
        let draining = self.draining_shards(None);
        let now = routes.env.clock.now();
        let retry_time = self.backlog.clock.read(now);
        for (&shard, queue) in self.backlog.queues.iter_mut().filter(|it| !exempt.contains(*it.0)) {
            while let Some(&(sequence, index)) = queue.held.first() {
                let submission = submission_at(&mut self.queue, sequence, self.first_sequence);
                let part = submission.parts.at(index);
                if !draining.contains(shard) && routes.upstream_for_held(part).is_some() {
                    break;
                }
                let waited = retry_time.since(submission.retry_timer.start(retry_time));
                let Some(error) = routes.timeout_error(shard, waited, now) else { break };
                part.complete(Err(error).into());
                queue.held.pop_first();
            }
        }
    }

    /// Opens the queues whose drains have ended, after one replay for all that need it.
    fn end_drains(&mut self, routes: &Routes) {
        let draining = self.draining_shards(None);
        let mut replayed = GroupSet::default();
        let mut oldest = None;
        for (&shard, queue) in &mut self.backlog.queues {
            if draining.contains(shard) {
                continue;
            }
            if queue.phase >= QueueState::Rejected
                && let Some(&(sequence, index)) = queue.held.first()
            {
                // Postpone the replay until the first held part can be sent on a new route, so that
                // one replay is enough.
                let submission = submission_at(&mut self.queue, sequence, self.first_sequence);
                if routes.awaits_change(submission.parts.at(index)) {
                    continue;
                }
                replayed.add(shard);
                oldest = Some(oldest.map_or(sequence, |oldest| sequence.min(oldest)));
                queue.held.clear();
            }
            queue.phase = QueueState::Open;
        }
        if let Some(oldest) = oldest {
            self.replay(routes, replayed, oldest);
        }
        for queue in
            self.backlog.queues.values_mut().filter(|queue| queue.phase == QueueState::Open)
        {
            queue.first_rejected = None;
        }
        if self.backlog.queues.values().all(|queue| queue.phase == QueueState::Open) {
            self.backlog.unpaused_bytes = 0;
        }
    }

    /// Refills the emptied queues of the drained `shards`. Visits the requests from the newest back
    /// to the request `oldest`, so that the later writes of each request are known.
    fn replay(&mut self, routes: &Routes, shards: GroupSet, oldest: u64) {
        let retry_time = self.backlog.clock.read(routes.env.clock.now());
        let mut writes = WrittenShards::default();
        for sequence in (oldest..self.next_sequence()).rev() {
            #[cfg(test)]
            (self.backlog.visits += 1);
            let submission = submission_at(&mut self.queue, sequence, self.first_sequence);
            let later_writes = writes;
            for part in submission.parts.all_mut().iter_mut().filter(|it| shards.contains(it.shard))
            {
                let is_overtaken = later_writes.all.contains(part.shard);
                // The replayed parts must not wait for the client to read this later response.
                part.unpause_shard();
                match part.answer() {
                    None if is_overtaken => fail_unless_moved(part, later_writes),
                    Some(answer) if submission.kind.has_effect(answer) => {
                        writes.all.add(part.shard);
                        if answer.is_err() {
                            writes.unknown.add(part.shard);
                        }
                    }
                    // This request followed a rejected request, so its reply may lack the effect of
                    // a rejected write. Discard the reply, and send the request again.
                    Some(Ok(_))
                        if !is_overtaken
                            && submission.saved.is_some()
                            && self.backlog.follows_rejection(part.shard, sequence) =>
                    {
                        discard(routes, part.revoke_response());
                    }
                    None | Some(_) => {}
                }
            }
            submission.reroute(routes, shards);
            for (index, part) in submission.parts.all().iter().enumerate() {
                if part.is_held() {
                    submission.retry_timer.start(retry_time);
                    self.backlog.enter(part.shard, QueueState::Open).held.insert((sequence, index));
                }
            }
        }
    }

    /// Sends the parts of each open queue in order, up to the first part that has no route.
    fn release(&mut self, routes: &mut Routes) {
        let retry_time = self.backlog.clock.read(routes.env.clock.now());
        for queue in self.backlog.queues.values_mut() {
            while queue.phase == QueueState::Open
                && let Some(&part_id @ (sequence, index)) = queue.held.first()
            {
                let submission = submission_at(&mut self.queue, sequence, self.first_sequence);
                let part = submission.parts.at(index);
                let Some(upstream) = routes.upstream_for_held(part) else { break };
                #[cfg(test)]
                (self.backlog.visits += 1);
                queue.held.pop_first();
                if part.side == SplitSide::Both {
                    queue.phase = QueueState::Draining;
                }
                submission.retry_timer.on_send(retry_time);
                self.sessions.send(routes, upstream, submission, part_id);
            }
        }
    }
}

/// Fails a held part that a later write on the same shard may have overtaken, because a retry could
/// apply the two in the wrong order. The exception is a part that the shard rejected because all of
/// its keys have moved. The later write then has other keys, so the part can be retried, though
/// never on that shard.
fn fail_unless_moved(part: &mut RequestPart, later_writes: WrittenShards) {
    // A lost connection also looks like a rejection, but it leaves the later writes with an unknown
    // outcome, so such a part fails.
    if part.has_moved_entirely() && !later_writes.unknown.contains(part.shard) {
        part.overtaken_on = Some(part.shard);
        return;
    }
    let reason = "its shard has changed, or the way to it, and a later write of this connection \
                  may have passed it; send it again";
    part.complete(Err(Error::not_applied(reason)).into());
}

/// Returns the submission of a held part.
fn submission_at(
    queue: &mut VecDeque<ClientRequest>,
    sequence: u64,
    first_sequence: u64,
) -> &mut ClientRequest {
    queue.get_mut(position_of(sequence, first_sequence)).expect("a held request stays queued")
}
