//! What the router has of one session: its submissions in their order, until the front-end takes
//! their answers.
//!
//! Usually each one is sent at once, and nothing waits for another group. Commands of one slot keep
//! their order, since they share a session of its member. Only while that may not hold is the
//! client *careful*: then [`repeats`](super::retry) decides what is sent.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{Error, OwnedArgs, Reply};
use quorate_node::planted::{self, Planted};

use super::exchange::{Answered, BoxedRequest, SessionId, Waiting};
use super::planted::misroute;
use super::retry::Mode;
use super::routes::{ROOT_UPSTREAM, Routes, UpstreamId};
use super::saved_request::SavedRequest;
use super::submission::{Kind, Part, PartScope, Parts, State, Submission};
use super::tracker::Tracking;
use super::upstream_sessions::{PartId, UpstreamSession, UpstreamSessions};

/// A session that is idle keeps space for so many submissions.
const QUEUE_KEPT: usize = 64;

pub(super) struct Client {
    pub(super) sessions: UpstreamSessions,
    pub(super) queue: VecDeque<Submission>,
    /// The number of the first submission.
    pub(super) first: u64,
    /// The version of the routes by which it has last judged whether it must be careful.
    pub(super) version: u64,
    pub(super) mode: Mode,
    /// The weight of the submissions that it holds.
    pub(super) held_bytes: usize,
    pub(super) tracking: Option<Box<Tracking>>,
    /// The keys that its next submission reads for a cache.
    pub(super) tracked: Option<Box<OwnedArgs>>,
    waker: Option<Waker>,
}

impl Client {
    pub(super) fn new(id: SessionId) -> Self {
        Self {
            sessions: UpstreamSessions::new(id),
            queue: VecDeque::new(),
            first: 0,
            version: 0,
            mode: Mode::Direct,
            held_bytes: 0,
            tracking: None,
            tracked: None,
            waker: None,
        }
    }

    #[inline]
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Takes over a session of the root. Of its submissions only a blocking one was kept.
    pub(super) fn adopt(
        &mut self,
        mut root: Box<dyn ScopedSession>,
        mut blocking: Option<SavedRequest>,
    ) {
        for left in (0..root.outstanding()).rev() {
            let mut submission = Submission::bare(State::Sent(ROOT_UPSTREAM));
            if let Some(saved) = blocking.take_if(|_| left == 0) {
                submission = Submission::new(saved, submission.parts);
            }
            let place = (self.first + self.queue.len() as u64, 0);
            self.sessions.enter(ROOT_UPSTREAM, ShardId::ROOT).sent.push_back(place);
            self.queue.push_back(submission);
        }
        // Its task must come here for the answers of shards.
        root.wake();
        self.sessions.root = Some(root);
    }

    /// Takes in a submission that no group will execute.
    pub(super) fn refuse(&mut self, submission: Submission) {
        self.queue.push_back(submission);
        self.wake();
    }

    /// Takes in a submission, and sends it if that can't break the order.
    #[inline]
    pub(super) fn submit(&mut self, routes: &mut Routes, mut submission: Submission) {
        if self.version != routes.version {
            self.version = routes.version;
            if !self.queue.is_empty() {
                self.mode.enforce_order();
            }
        }
        let parts = submission.parts.all();
        let is_held = self.mode != Mode::Direct
            || parts.iter().any(|it| routes.upstream_for(it.shard).is_none());
        if let Err(error) = parts.iter().try_for_each(|part| routes.admit(part.shard, is_held)) {
            return self.refuse(Submission::refused(Err(error)));
        }
        if is_held {
            let weight = submission.saved.as_ref().map_or(0, SavedRequest::weight);
            self.held_bytes += weight;
            routes.held_bytes += weight;
            self.mode = Mode::RecheckPending;
            return self.queue.push_back(submission);
        }
        let (number, mut is_misrouted) = (self.first + self.queue.len() as u64, false);
        if let Parts::One(Part { shard, target: PartScope::One(_), .. }) = &mut submission.parts {
            let other = misroute(routes, *shard);
            is_misrouted = std::mem::replace(shard, other) != other;
        }
        for at in 0..submission.parts.all().len() {
            let Some(part) = submission.parts.all().get(at) else { break };
            let Some(upstream) = routes.upstream_for(part.shard) else { break };
            if !is_misrouted && !routes.may_follow(part, upstream) {
                self.mode.enforce_order();
            }
            self.sessions.send(routes, upstream, &mut submission, (number, at));
            // The root's session has not seen the task that waits.
            if upstream == ROOT_UPSTREAM {
                self.wake();
            }
        }
        // Later commands of its slot pass it, so its refusal must reach the client.
        submission.saved.take_if(|saved| is_misrouted && saved.blocked.is_none());
        self.queue.push_back(submission);
    }

    /// Takes the next answer that has come on `upstream`.
    #[inline]
    pub(super) fn on_response(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        mut answered: Answered,
    ) {
        let Some((number, at)) = self.sessions.answered(upstream, &answered.answer) else { return };
        routes.upstream(upstream).into_iter().for_each(|upstream| upstream.unanswered -= 1);
        let place = usize::try_from(number - self.first).unwrap_or(usize::MAX);
        let Some(submission) = self.queue.get_mut(place) else { return };
        let is_refused = match &answered.answer {
            Ok(Reply::NilArray) => submission.blocked().is_some_and(|it| it.is_recalled),
            Ok(_) => false,
            Err(error) => error.is_moved() && submission.saved.is_some(),
        };
        let Submission { parts, kind, loaded, held_since, .. } = submission;
        let Some(part) = parts.all_mut().get_mut(at) else { return };
        if !loaded.is_empty() {
            self.sessions.record_loaded_scripts(
                &mut routes.scripts,
                part,
                std::mem::take(loaded),
                &answered.answer,
            );
        }
        if is_refused {
            let now = routes.env.clock.now();
            routes.refused_by(part.shard, now);
            if now.since(*held_since.get_or_insert(now)) < routes.patience {
                if answered.answer.is_ok() {
                    // It was recalled, and may go to the same member again.
                    part.allow_same_route();
                }
                // The member may only be behind the map.
                if matches!(part.target, PartScope::Whole(_))
                    && *kind == Kind::Read
                    && !part.is_strict
                {
                    part.is_strict = true;
                    part.allow_same_route();
                }
                part.hold_for_retry();
                self.mode = Mode::RecheckPending;
                return;
            }
            answered = Err(Error::moved()).into();
        }
        part.complete(answered);
        if self.mode != Mode::Direct {
            self.mode = Mode::RecheckPending;
        } else if submission.is_answered() {
            routes.spare.recycle(submission.saved.take());
        }
        if place == 0 {
            self.wake();
        }
    }

    /// `upstream` has ended, and `unsent` of this session's requests have never left on it.
    pub(super) fn on_upstream_closed(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        unsent: usize,
    ) {
        while let Some(upstream_session) = self.sessions.find(upstream)
            && let Some(&(number, _)) = upstream_session.sent.front()
        {
            let submission =
                usize::try_from(number - self.first).ok().and_then(|it| self.queue.get(it));
            let is_harmless = upstream_session.sent.len() <= unsent
                || submission.is_some_and(|it| it.kind == Kind::Read);
            let error = match is_harmless {
                true => Error::moved(),
                false => {
                    Error::unknown("the way to the member of its shard broke before the answer")
                }
            };
            self.on_response(routes, upstream, Err(error).into());
        }
        self.sessions.all.retain(|upstream_session| upstream_session.upstream != upstream);
    }

    /// The last submission, if it may block and has no answer. No other follows such a one.
    pub(super) fn blocking(&mut self) -> Option<&mut Submission> {
        let last = self.queue.back_mut().filter(|it| !it.is_answered())?;
        last.blocked().is_some().then_some(last)
    }

    /// What `upstream` says of the blocked command.
    pub(super) fn on_wait_status(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        waiting: Waiting,
        ids: Option<OwnedArgs>,
    ) {
        let Some(submission) = self.blocking().filter(|_| waiting != Waiting::No) else { return };
        let Some(&Part { state: State::Sent(on), .. }) = submission.parts.all().first() else {
            return;
        };
        if on != upstream {
            return;
        }
        submission.held_since = None;
        if let Some(blocked) = submission.blocked() {
            (blocked.waiting, blocked.ids) = (waiting, ids.or(blocked.ids.take()));
        }
        // A member ignores the end of a wait that has not begun.
        self.end_wait(routes);
    }

    /// Ends the blocked command at its member, if its client wants that or its way is given up.
    pub(super) fn end_wait(&mut self, routes: &mut Routes) {
        let Some(submission) = self.blocking() else { return };
        let Some(&Part { state: State::Sent(upstream), shard, .. }) =
            submission.parts.all().first()
        else {
            self.mode = Mode::RecheckPending;
            return;
        };
        let Some(blocked) = submission.blocked() else { return };
        blocked.is_recalled |= routes.upstream_for(shard) != Some(upstream);
        if blocked.is_cut || blocked.is_recalled {
            self.sessions.cut_short(routes, upstream);
        }
    }

    pub(super) fn cut_short(&mut self, routes: &mut Routes) {
        if let Some(blocked) = self.blocking().and_then(Submission::blocked) {
            blocked.is_cut = true;
            self.end_wait(routes);
        }
    }

    pub(super) fn is_waiting(&mut self) -> bool {
        self.blocking().and_then(Submission::blocked).is_some_and(|it| it.waiting != Waiting::No)
            || self.sessions.root.as_ref().is_some_and(|root| root.is_waiting())
    }

    pub(super) fn may_be_served(&mut self) -> bool {
        let Some(last) = self.queue.back_mut() else { return false };
        let waiting = last.blocked().map(|blocked| blocked.waiting);
        match last.parts.all().first().map(|part| &part.state) {
            Some(State::Held) => false,
            Some(State::Sent(ROOT_UPSTREAM)) => {
                self.sessions.root.as_ref().is_some_and(|it| it.may_be_served())
            }
            Some(State::Sent(_)) => waiting != Some(Waiting::Unserved),
            Some(State::Answered(_)) | None => true,
        }
    }

    /// The next answer, and whether it is to a change that the shards must copy.
    #[inline]
    pub(super) fn poll(
        &mut self,
        routes: &mut Routes,
        cx: &mut Context<'_>,
    ) -> Poll<(Answered, bool)> {
        if self
            .sessions
            .all
            .last()
            .is_some_and(|it| it.upstream == ROOT_UPSTREAM && !it.sent.is_empty())
        {
            self.poll_root(routes, cx);
        }
        self.overtake();
        // An answer that has just come may yet be taken back.
        let is_sure = self.mode != Mode::RecheckPending;
        let Some(Submission { saved, parts, kind, is_change, .. }) =
            self.queue.pop_front_if(|first| is_sure && first.is_answered())
        else {
            if self.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
                self.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        };
        self.first += 1;
        routes.spare.recycle(saved);
        if self.queue.is_empty() && self.queue.capacity() > 4 * QUEUE_KEPT {
            self.queue.shrink_to(QUEUE_KEPT);
        }
        Poll::Ready(match parts {
            Parts::One(Part { state: State::Answered(answered), .. }) => (answered, is_change),
            Parts::One(_) => unreachable!("it is answered"),
            Parts::Many(scatter) => (scatter.answer(kind, &*routes.root), false),
        })
    }

    /// Takes answers of the root. They count against its limit while they stay there, so only that
    /// of the first submission is taken, and all that may be refusals behind another.
    #[inline(never)]
    fn poll_root(&mut self, routes: &mut Routes, cx: &mut Context<'_>) {
        while let Some(UpstreamSession { sent, .. }) = self.sessions.find(ROOT_UPSTREAM)
            && let Some(&(next, _)) = sent.front()
        {
            let is_unscoped = |&(number, at): &PartId| {
                let place = usize::try_from(number - self.first).unwrap_or(usize::MAX);
                let part = self.queue.get(place).and_then(|it| it.parts.all().get(at));
                part.is_some_and(|part| matches!(part.target, PartScope::Unscoped { .. }))
            };
            if next > self.first && !(self.mode != Mode::Direct && sent.iter().any(is_unscoped)) {
                return;
            }
            self.poll_root_wait_status(routes);
            let Some(root) = &mut self.sessions.root else { return };
            let Poll::Ready(answer) = root.poll_answer(cx) else {
                return self.poll_root_wait_status(routes);
            };
            let took = root.execution_time(0);
            self.on_response(routes, ROOT_UPSTREAM, Answered { answer, took, load: None });
        }
    }

    fn poll_root_wait_status(&mut self, routes: &mut Routes) {
        let is_new = self
            .blocking()
            .and_then(Submission::blocked)
            .is_some_and(|it| it.waiting == Waiting::No);
        if let Some(root) = self.sessions.root.as_ref().filter(|root| is_new && root.is_waiting()) {
            let ids = root.awaited_ids();
            self.on_wait_status(routes, ROOT_UPSTREAM, Waiting::MayBeServed, ids);
        }
    }

    /// A planted bug: the second answer goes first.
    #[inline(always)]
    fn overtake(&mut self) {
        let shard = |at: usize| {
            let submission = self.queue.get(at).filter(|it| it.is_answered())?;
            Some(submission.parts.all().first()?.shard)
        };
        if planted::is(Planted::AnswersOvertake)
            && shard(0).zip(shard(1)).is_some_and(|(one, two)| one != two)
        {
            self.queue.swap(0, 1);
        }
    }

    /// True while a write is unanswered that a shard may yet refuse. It takes effect even if its
    /// client has gone.
    pub(super) fn has_pending_writes(&self) -> bool {
        let is_open = |part: &Part| part.answer().is_none() && part.scope() != Some(Scope::Root);
        self.queue.iter().any(|it| {
            it.kind != Kind::Read
                && it.saved.as_ref().is_some_and(|saved| saved.blocked.is_none())
                && it.parts.all().iter().any(is_open)
        })
    }

    /// Ends its sessions, and gives up its answers.
    pub(super) fn close(self, routes: &mut Routes) {
        assert!(self.held_bytes <= routes.held_bytes, "the router's total includes every client");
        routes.held_bytes -= self.held_bytes;
        for upstream_session in self.sessions.all {
            routes.tell(upstream_session.upstream, self.sessions.id, BoxedRequest::Close);
            if let Some(upstream) = routes
                .upstream(upstream_session.upstream)
                .filter(|_| !upstream_session.sent.is_empty())
            {
                upstream.unanswered -= upstream_session.sent.len();
                upstream.wake();
            }
        }
        for mut submission in self.queue {
            for part in submission.parts.all_mut() {
                if let State::Answered(answered) = std::mem::replace(&mut part.state, State::Held) {
                    discard(routes, answered);
                }
            }
        }
    }
}

/// Drops an answer that nobody takes. A large one is freed beside the loop.
pub(super) fn discard(routes: &Routes, answered: Answered) {
    if answered.load.is_some() {
        routes.root.free(Box::new(answered.answer));
    }
}
