//! The router's state for one client session: a queue of the client's requests, each kept until the
//! front-end reads its response.
//!
//! Normally the router sends each request immediately, without waiting for responses from other
//! shards. Commands for the same slot stay in order because they use the same session on the same
//! member. While a split or a move could break that order, the requests for the affected shards
//! wait in the client's [`Backlog`].
//!
//! The Pub/Sub messages of a script arrive with its response. They are published when the front-end
//! reads that response, and therefore in request order, whichever shard finishes first.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use quorate_api::scope::FullScope;
use quorate_api::shards::ShardId;
use quorate_api::{Error, OwnedArgs, Reply};
use quorate_node::planted::{self, PlantedBug};

use super::backlog::{Backlog, QueueState};
use super::exchange::{BoxedRequest, Response, SessionId, WaitState};
use super::part::{PartScope, RequestPart, SplitSide, State};
use super::planted::misroute;
use super::read_pipeline::ReadPipeline;
use super::routes::{ROOT_UPSTREAM, Routes, UpstreamId};
use super::submission::{ClientRequest, RequestKind, RequestParts};
use super::tracker::TrackingSettings;
use super::upstream_sessions::{RequestPartId, UpstreamSession, UpstreamSessions};
use super::write_rounds::Epoch;

/// The capacity to which a client's oversized request queue shrinks when it becomes empty.
const IDLE_QUEUE_CAPACITY: usize = 64;

pub(super) struct Client {
    pub(super) sessions: UpstreamSessions,
    pub(super) queue: VecDeque<ClientRequest>,
    /// The sequence number of the submission at the front of `queue`.
    pub(super) first_sequence: u64,
    pub(super) backlog: Backlog,
    pub(super) tracking: Option<Box<TrackingSettings>>,
    /// The keys that the client's next request reads, to be tracked for client-side caching.
    pub(super) tracked: Option<Box<OwnedArgs>>,
    /// Set while this client counts as a participant of a write round (group commit), until its
    /// next response arrives.
    round: Option<Epoch>,
    read_pipeline: ReadPipeline,
    waker: Option<Waker>,
}

/// Returns the index of the request `sequence` in a client's queue that starts at `first_sequence`.
/// The index is out of range if the request has left the queue.
#[inline]
pub(super) fn position_of(sequence: u64, first_sequence: u64) -> usize {
    usize::try_from(sequence.wrapping_sub(first_sequence)).unwrap_or(usize::MAX)
}

impl Client {
    pub(super) fn new(id: SessionId) -> Self {
        Self {
            sessions: UpstreamSessions::new(id),
            queue: VecDeque::new(),
            first_sequence: 0,
            backlog: Backlog::default(),
            tracking: None,
            tracked: None,
            round: None,
            read_pipeline: ReadPipeline::default(),
            waker: None,
        }
    }

    #[inline]
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Queues a request that the router has rejected, so that the client receives the error in
    /// request order.
    pub(super) fn reject(&mut self, submission: ClientRequest) {
        self.queue.push_back(submission);
        self.wake();
    }

    /// Returns the sequence number that the client's next request gets.
    #[inline]
    pub(super) fn next_sequence(&self) -> u64 {
        self.first_sequence + self.queue.len() as u64
    }

    /// Queues a client's request and sends its parts immediately. Holds a part instead if its shard
    /// is not connected, or has a queue in the backlog.
    #[inline]
    pub(super) fn submit(&mut self, routes: &mut Routes, mut submission: ClientRequest) {
        let sequence = self.next_sequence();
        let is_plain_write =
            submission.kind == RequestKind::Write && submission.blocked().is_none();
        let is_plain_read = submission.kind == RequestKind::Read
            && submission.blocked().is_none()
            && matches!(submission.parts, RequestParts::One(_));
        let mut is_misrouted = false;
        if let RequestParts::One(RequestPart { shard, target: PartScope::One(_), .. }) =
            &mut submission.parts
            && self.backlog.queues.is_empty()
        {
            let other = misroute(routes, *shard);
            is_misrouted = std::mem::replace(shard, other) != other;
        }
        for index in 0..submission.parts.all().len() {
            let Some(part) = submission.parts.all().get(index) else { break };
            let upstream = match routes.upstream_for(part.shard) {
                Some(upstream) if !self.backlog.has_queue(part.shard) => upstream,
                _ => {
                    self.backlog.enter(part.shard, QueueState::Open).held.insert((sequence, index));
                    submission.retry_timer.start(self.backlog.clock.read(routes.env.clock.now()));
                    continue;
                }
            };
            if part.side == SplitSide::Both {
                self.backlog.enter(part.shard, QueueState::Draining);
            }
            if is_plain_write && part.shard != ShardId::ROOT {
                routes.rounds.allow_wait();
                if self.queue.is_empty() && self.round.is_none() {
                    self.round = Some(routes.rounds.join());
                }
            }
            // Responses from the root group are collected one at a time, so its reads are not part
            // of the read pipeline.
            if is_plain_read && upstream != ROOT_UPSTREAM {
                self.read_pipeline.on_read(sequence, self.queue.is_empty());
            }
            self.sessions.send(routes, upstream, &mut submission, (sequence, index));
            // The root group's session does not have the front-end task's waker yet, so make the
            // task poll again.
            if upstream == ROOT_UPSTREAM {
                self.wake();
            }
        }
        // Do not retry a command that a test has misrouted on purpose. Later commands for its slot
        // overtake it, so the client must see the rejection.
        if is_misrouted {
            submission.saved.take_if(|saved| saved.blocked.is_none());
        }
        self.queue.push_back(submission);
    }

    /// Handles the response to this client's oldest outstanding request on `upstream`. If the shard
    /// has rejected the request because its data has moved, holds the request for a retry.
    #[inline]
    pub(super) fn on_response(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        mut response: Response,
    ) {
        let Some(part_id @ (sequence, index)) =
            self.sessions.pop_sent_part(upstream, &response.answer)
        else {
            return;
        };
        self.backlog.schedule();
        if response.reservation.is_some() {
            self.on_large_response(upstream, part_id, &mut response);
        }
        if let Some(upstream) = routes.upstream(upstream) {
            upstream.unanswered -= 1;
        }
        if let Some(round) = self.round.take() {
            routes.rounds.leave(round);
        }
        if self.read_pipeline.on_response(sequence, &response) {
            self.wake();
        }
        let position = position_of(sequence, self.first_sequence);
        let Some(submission) = self.queue.get_mut(position) else { return };
        let is_rejected = match &response.answer {
            Ok(Reply::NilArray) => submission.blocked().is_some_and(|blocked| blocked.is_recalled),
            Ok(_) => false,
            Err(error) => error.is_moved() && submission.saved.is_some(),
        };
        let ClientRequest { parts, kind, attached_scripts, retry_timer, .. } = submission;
        let Some(part) = parts.all_mut().get_mut(index) else { return };
        if !attached_scripts.is_empty() {
            self.sessions.record_loaded_scripts(
                &routes.node_wide.scripts,
                part,
                std::mem::take(attached_scripts),
                &response.answer,
            );
        }
        if is_rejected {
            let now = routes.env.clock.now();
            routes.on_rejection(part.shard, now);
            if retry_timer.on_rejection(self.backlog.clock.read(now), routes.request_timeout) {
                if response.answer.is_ok() {
                    // The router itself withdrew this blocking command, so the retry may go to the
                    // same member.
                    part.allow_same_route();
                }
                // The member may have rejected this whole-shard read only because its replica lags
                // behind the shard map. Retry once on the same member as a linearizable read.
                if matches!(part.target, PartScope::Shard(_))
                    && *kind == RequestKind::Read
                    && !part.forbids_stale_read
                {
                    part.forbids_stale_read = true;
                    part.allow_same_route();
                }
                part.hold_for_retry();
                return self.backlog.hold_rejected(part.shard, part_id);
            }
            response = Err(Error::moved()).into();
        }
        part.complete(response);
        if let RequestParts::Many(scatter) = parts
            && scatter.widen(routes)
        {
            for (index, part) in scatter.parts.iter().enumerate() {
                self.backlog.enter(part.shard, QueueState::Rejected).held.insert((sequence, index));
            }
            return;
        }
        // Keep the saved request while the client has a backlog, because a replay may have to send
        // the request again.
        if self.backlog.queues.is_empty() && submission.is_answered() {
            routes.buffer_pool.recycle(submission.saved.take());
        }
        if position == 0 {
            self.wake();
        }
    }

    /// Handles a large response. Until the client reads it, the member on `upstream` may withhold
    /// the client's later responses.
    #[inline(never)]
    fn on_large_response(
        &mut self,
        upstream: UpstreamId,
        id: RequestPartId,
        response: &mut Response,
    ) {
        let next = self.sessions.find(upstream).and_then(|session| session.sent.front());
        // If the next response belongs to the same request, lift the backpressure: the client can
        // read the merged response only after all of its parts have arrived.
        if next.is_some_and(|next| next.0 == id.0)
            && let Some(reservation) = &mut response.reservation
        {
            reservation.release_session_budget();
        }
        self.backlog.record_large_response(id, self.first_sequence);
    }

    /// Handles this client's outstanding requests on an upstream that has closed. Reads are
    /// retried, and so are the last `unsent` requests, which never reached the member. All other
    /// writes fail with an unknown outcome.
    pub(super) fn on_upstream_closed(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        unsent: usize,
    ) {
        while let Some(session) = self.sessions.find(upstream)
            && let Some(&(sequence, _)) = session.sent.front()
        {
            let submission = self.queue.get(position_of(sequence, self.first_sequence));
            let can_retry = session.sent.len() <= unsent
                || submission.is_some_and(|submission| submission.kind == RequestKind::Read);
            let error = if can_retry {
                Error::moved()
            } else {
                Error::unknown(
                    "the connection to the shard's replica was lost before the reply arrived",
                )
            };
            self.on_response(routes, upstream, Err(error).into());
        }
        self.sessions.all.retain(|session| session.upstream != upstream);
    }

    /// Returns the client's unanswered blocking command, if any. Only the last request can be one,
    /// because a front-end submits nothing after a blocking command until it is answered.
    pub(super) fn blocking(&mut self) -> Option<&mut ClientRequest> {
        let last = self.queue.back_mut().filter(|submission| !submission.is_answered())?;
        last.blocked().is_some().then_some(last)
    }

    /// Records the wait status and the resolved stream IDs that the member on `upstream` reports
    /// for the client's blocked command.
    pub(super) fn on_wait_status(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        waiting: WaitState,
        ids: Option<OwnedArgs>,
    ) {
        let Some(submission) = self.blocking() else { return };
        if waiting == WaitState::No {
            return;
        }
        let Some(&RequestPart { state: State::Sent(sent_on), .. }) = submission.parts.all().first()
        else {
            return;
        };
        if sent_on != upstream {
            return;
        }
        submission.retry_timer.stop();
        if let Some(blocked) = submission.blocked() {
            blocked.waiting = waiting;
            blocked.ids = ids.or(blocked.ids.take());
        }
        // Repeat any pending cancellation, because a member ignores a cancellation that arrives
        // before the command has blocked.
        self.end_wait(routes);
    }

    /// Asks the member to unblock the client's blocking command if the command was cancelled or
    /// must be sent again, for example because its upstream was retired. Schedules the
    /// backlog instead if the command is held in the router.
    pub(super) fn end_wait(&mut self, routes: &mut Routes) {
        let Some(submission) = self.blocking() else { return };
        let Some(&RequestPart { state: State::Sent(upstream), shard, .. }) =
            submission.parts.all().first()
        else {
            return self.backlog.schedule();
        };
        let Some(blocked) = submission.blocked() else { return };
        blocked.is_recalled |= routes.upstream_for(shard) != Some(upstream);
        if blocked.is_cancelled || blocked.is_recalled {
            self.sessions.cut_short(routes, upstream);
        }
    }

    pub(super) fn cut_short(&mut self, routes: &mut Routes) {
        if let Some(blocked) = self.blocking().and_then(ClientRequest::blocked) {
            blocked.is_cancelled = true;
            self.end_wait(routes);
        }
    }

    pub(super) fn is_waiting(&mut self) -> bool {
        self.blocking()
            .and_then(ClientRequest::blocked)
            .is_some_and(|blocked| blocked.waiting != WaitState::No)
            || self.sessions.root.as_ref().is_some_and(|root| root.is_waiting())
    }

    pub(super) fn may_be_served(&mut self) -> bool {
        let Some(last) = self.queue.back_mut() else { return false };
        let waiting = last.blocked().map(|blocked| blocked.waiting);
        match last.parts.all().first().map(|part| &part.state) {
            Some(State::Held) => false,
            Some(State::Sent(ROOT_UPSTREAM)) => {
                self.sessions.root.as_ref().is_some_and(|root| root.may_be_served())
            }
            Some(State::Sent(_)) => waiting != Some(WaitState::Unserved),
            Some(State::Answered(_)) | None => true,
        }
    }

    /// Polls for the response to the client's oldest request. The flag is true if the request
    /// modifies users, functions or settings, which the shards must then copy from the root group.
    #[inline]
    pub(super) fn poll(
        &mut self,
        routes: &mut Routes,
        cx: &mut Context<'_>,
    ) -> Poll<(Response, bool)> {
        // The root group has the highest upstream ID, so its session is last in the sorted list.
        if let Some(session) = self.sessions.all.last()
            && session.upstream == ROOT_UPSTREAM
            && !session.sent.is_empty()
        {
            self.poll_root(routes, cx);
        }
        self.swap_responses_if_planted();
        let is_answered = || self.queue.front().is_some_and(ClientRequest::is_answered);
        let may_deliver = !self.read_pipeline.must_wait(is_answered, &*routes.env.clock, cx);
        let Some(ClientRequest { saved, parts, kind, changes_shared_state, .. }) =
            self.queue.pop_front_if(|first| may_deliver && first.is_answered())
        else {
            if self.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
                self.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        };
        self.first_sequence += 1;
        routes.buffer_pool.recycle(saved);
        if self.queue.is_empty() && self.queue.capacity() > 4 * IDLE_QUEUE_CAPACITY {
            self.queue.shrink_to(IDLE_QUEUE_CAPACITY);
        }
        Poll::Ready(match parts {
            RequestParts::One(RequestPart { state: State::Answered(mut response), .. }) => {
                publish_messages(routes, &mut response);
                (response, changes_shared_state)
            }
            RequestParts::One(_) => unreachable!("it is answered"),
            RequestParts::Many(scatter) => (scatter.into_response(kind, routes), false),
        })
    }

    /// Collects responses from the client's session on the root group. A response counts against
    /// the root group's memory limit only until it is collected, so normally only the response to
    /// the client's oldest request is collected. The exception is a drain of the root group, as at
    /// the creation of the first shard, because a drain needs all outstanding responses.
    #[inline(never)]
    fn poll_root(&mut self, routes: &mut Routes, cx: &mut Context<'_>) {
        while let Some(UpstreamSession { sent, .. }) = self.sessions.find(ROOT_UPSTREAM)
            && let Some(&(next, _)) = sent.front()
        {
            if next > self.first_sequence && !self.backlog.is_draining(ShardId::ROOT) {
                return;
            }
            self.poll_root_wait_status(routes);
            let Some(root) = &mut self.sessions.root else { return };
            let Poll::Ready(answer) = root.poll_answer(cx) else {
                return self.poll_root_wait_status(routes);
            };
            let execution_time = root.execution_time(0);
            let messages = root.take_messages().into();
            self.restore_request(routes, next, &answer);
            self.on_response(
                routes,
                ROOT_UPSTREAM,
                Response { answer, execution_time, reservation: None, messages },
            );
        }
    }

    fn poll_root_wait_status(&mut self, routes: &mut Routes) {
        let is_new = self
            .blocking()
            .and_then(ClientRequest::blocked)
            .is_some_and(|blocked| blocked.waiting == WaitState::No);
        if is_new
            && let Some(root) = &self.sessions.root
            && root.is_waiting()
        {
            let ids = root.awaited_ids();
            self.on_wait_status(routes, ROOT_UPSTREAM, WaitState::MayBeServed, ids);
        }
    }

    /// A deliberate bug that the simulator must detect. When enabled, swaps the client's first two
    /// responses if they come from different shards.
    #[inline(always)]
    fn swap_responses_if_planted(&mut self) {
        let shard = |index: usize| {
            let submission = self.queue.get(index).filter(|submission| submission.is_answered())?;
            Some(submission.parts.all().first()?.shard)
        };
        if planted::is(PlantedBug::AnswersOvertake)
            && shard(0).zip(shard(1)).is_some_and(|(one, two)| one != two)
        {
            self.queue.swap(0, 1);
        }
    }

    /// Returns whether the client has an unanswered, non-blocking write that a shard could still
    /// reject. The router must retry such a write even after the client has disconnected.
    pub(super) fn has_pending_writes(&self) -> bool {
        let is_open =
            |part: &RequestPart| part.answer().is_none() && part.scope() != Some(FullScope::ROOT);
        self.queue.iter().any(|submission| {
            submission.kind != RequestKind::Read
                && submission.saved.as_ref().is_some_and(|saved| saved.blocked.is_none())
                && submission.parts.all().iter().any(is_open)
        })
    }

    /// Closes the client's sessions on all members, and discards its unread responses.
    pub(super) fn close(self, routes: &mut Routes) {
        for session in self.sessions.all {
            routes.queue_boxed(session.upstream, self.sessions.id, BoxedRequest::Close);
            // A blocked command must be withdrawn immediately.
            if session.sent.is_empty() && routes.upstream(session.upstream).is_some() {
                routes.rounds.allow_wait();
            }
            if let Some(upstream) = routes.upstream(session.upstream)
                && !session.sent.is_empty()
            {
                assert!(
                    session.sent.len() <= upstream.unanswered,
                    "an upstream counts the in-flight parts of every client"
                );
                upstream.unanswered -= session.sent.len();
                upstream.wake();
            }
        }
        for mut submission in self.queue {
            for part in submission.parts.all_mut() {
                if let State::Answered(response) = std::mem::replace(&mut part.state, State::Held) {
                    discard(routes, response);
                }
            }
        }
    }
}

/// Publishes the messages of the scripts that `response` answers.
#[inline]
fn publish_messages(routes: &Routes, response: &mut Response) {
    if !response.messages.is_empty() {
        let hub = routes.root.hub();
        let mut messages = std::mem::take(&mut response.messages).into_iter();
        if let Err(error) = messages.try_for_each(|message| hub.enqueue(message)) {
            response.answer = Err(error);
        }
    }
}

/// Drops a response that no client will read, but still publishes its messages. A large response is
/// freed on a worker thread, so that it does not stall the event loop.
pub(super) fn discard(routes: &Routes, mut response: Response) {
    publish_messages(routes, &mut response);
    if response.reservation.is_some() {
        routes.root.free(Box::new(response.answer));
    }
}
