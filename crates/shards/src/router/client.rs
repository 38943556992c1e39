//! What the router has of one session: its submissions in their order, until the front-end takes
//! their answers.
//!
//! Usually each one is sent at once, and nothing waits for another group. Commands of one slot keep
//! their order, since they share a session of its member. Only while that may not hold is the
//! client *careful*: then [`repeats`](super::repeats) decides what is sent.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{Error, OwnedArgs, Reply};
use quorate_node::planted::{self, Planted};

use super::exchange::{Answered, Other, SessionId, Waiting};
use super::kept::Kept;
use super::planted::misroute;
use super::routes::{ROOT_WAY, Routes, WayId};
use super::submission::{Aim, Kind, Part, Parts, State, Submission};
use super::tracker::Tracking;
use super::visits::{Place, Visit, Visits};

/// A session that is idle keeps space for so many submissions.
const QUEUE_KEPT: usize = 64;

pub(super) struct Client {
    pub(super) visits: Visits,
    pub(super) queue: VecDeque<Submission>,
    /// The number of the first submission.
    pub(super) first: u64,
    /// The version of the routes by which it has last judged whether it must be careful.
    pub(super) version: u64,
    pub(super) is_careful: bool,
    /// Something has happened to it while it was careful.
    pub(super) is_due: bool,
    /// The weight of the submissions that it holds.
    pub(super) held_bytes: usize,
    pub(super) tracking: Option<Box<Tracking>>,
    /// The keys that its next submission reads for a cache.
    pub(super) tracked: Option<Box<OwnedArgs>>,
    waker: Option<Waker>,
}

impl Client {
    pub(super) fn new(id: SessionId) -> Self {
        let (queue, first, version, is_careful, is_due, held_bytes) = Default::default();
        let (visits, tracking, tracked, waker) = (Visits::new(id), None, None, None);
        Self {
            visits,
            queue,
            first,
            version,
            is_careful,
            is_due,
            held_bytes,
            tracking,
            tracked,
            waker,
        }
    }

    #[inline]
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Takes over a session of the root. Of its submissions only a blocking one was kept.
    pub(super) fn adopt(&mut self, mut root: Box<dyn ScopedSession>, mut blocking: Option<Kept>) {
        for left in (0..root.outstanding()).rev() {
            let mut submission = Submission::bare(State::Sent(ROOT_WAY));
            if let Some(kept) = blocking.take_if(|_| left == 0) {
                submission = Submission::new(kept, submission.parts);
            }
            let place = (self.first + self.queue.len() as u64, 0);
            self.visits.enter(ROOT_WAY, ShardId::ROOT).sent.push_back(place);
            self.queue.push_back(submission);
        }
        // Its task must come here for the answers of shards.
        root.wake();
        self.visits.root = Some(root);
    }

    /// Takes in a submission that no group will execute.
    pub(super) fn refuse(&mut self, submission: Submission) {
        self.queue.push_back(submission);
        self.wake();
    }

    /// Takes in a submission, and sends it if that can't break the order.
    #[inline]
    pub(super) fn submit(&mut self, routes: &mut Routes, mut submission: Submission) {
        if std::mem::replace(&mut self.version, routes.version) != routes.version {
            self.is_careful |= !self.queue.is_empty();
        }
        let parts = submission.parts.all();
        let is_held = self.is_careful || parts.iter().any(|it| routes.way_to(it.shard).is_none());
        if let Err(error) = parts.iter().try_for_each(|part| routes.admit(part.shard, is_held)) {
            return self.refuse(Submission::refused(Err(error)));
        }
        if is_held {
            let weight = submission.kept.as_ref().map_or(0, Kept::weight);
            self.held_bytes += weight;
            routes.held_bytes += weight;
            (self.is_careful, self.is_due) = (true, true);
            return self.queue.push_back(submission);
        }
        let (number, mut is_misrouted) = (self.first + self.queue.len() as u64, false);
        if let Parts::One(Part { shard, aim: Aim::One(_), .. }) = &mut submission.parts {
            let other = misroute(routes, *shard);
            is_misrouted = std::mem::replace(shard, other) != other;
        }
        for at in 0..submission.parts.all().len() {
            let Some(part) = submission.parts.all().get(at) else { break };
            let Some(way) = routes.way_to(part.shard) else { break };
            self.is_careful |= !is_misrouted && !routes.may_follow(part, way);
            self.visits.send(routes, way, &mut submission, (number, at));
            // The root's session has not seen the task that waits.
            if way == ROOT_WAY {
                self.wake();
            }
        }
        // Later commands of its slot pass it, so its refusal must reach the client.
        submission.kept.take_if(|kept| is_misrouted && kept.blocked.is_none());
        self.queue.push_back(submission);
    }

    /// Takes the next answer that has come on `way`.
    #[inline]
    pub(super) fn arrive(&mut self, routes: &mut Routes, way: WayId, mut answered: Answered) {
        let Some((number, at)) = self.visits.answered(way, &answered.answer) else { return };
        routes.way(way).into_iter().for_each(|way| way.unanswered -= 1);
        let place = usize::try_from(number - self.first).unwrap_or(usize::MAX);
        let Some(submission) = self.queue.get_mut(place) else { return };
        let is_refused = match &answered.answer {
            Ok(Reply::NilArray) => submission.blocked().is_some_and(|it| it.is_recalled),
            Ok(_) => false,
            Err(error) => error.is_moved() && submission.kept.is_some(),
        };
        let Submission { parts, kind, loaded, held_since, .. } = submission;
        let Some(part) = parts.all_mut().get_mut(at) else { return };
        if !loaded.is_empty() {
            self.visits.brought(&mut routes.bodies, part, std::mem::take(loaded), &answered.answer);
        }
        if is_refused {
            let now = routes.env.clock.now();
            routes.refused_by(part.shard, now);
            if now.since(*held_since.get_or_insert(now)) < routes.patience {
                if answered.answer.is_ok() {
                    // It was recalled, and may go to the same member again.
                    part.sent_under = 0;
                }
                // The member may only be behind the map.
                if matches!(part.aim, Aim::Whole(_)) && *kind == Kind::Read && !part.is_strict {
                    (part.is_strict, part.sent_under) = (true, 0);
                }
                (part.state, self.is_careful, self.is_due) = (State::Held, true, true);
                return;
            }
            answered = Err(Error::moved()).into();
        }
        part.state = State::Answered(answered);
        if self.is_careful {
            self.is_due = true;
        } else if submission.is_answered() {
            routes.spare.take_back(submission.kept.take());
        }
        if place == 0 {
            self.wake();
        }
    }

    /// `way` has ended, and `unsent` of this session's requests have never left on it.
    pub(super) fn lose(&mut self, routes: &mut Routes, way: WayId, unsent: usize) {
        while let Some(visit) = self.visits.find(way)
            && let Some(&(number, _)) = visit.sent.front()
        {
            let submission =
                usize::try_from(number - self.first).ok().and_then(|it| self.queue.get(it));
            let is_harmless =
                visit.sent.len() <= unsent || submission.is_some_and(|it| it.kind == Kind::Read);
            let error = match is_harmless {
                true => Error::moved(),
                false => {
                    Error::unknown("the way to the member of its shard broke before the answer")
                }
            };
            self.arrive(routes, way, Err(error).into());
        }
        self.visits.all.retain(|visit| visit.way != way);
    }

    /// The last submission, if it may block and has no answer. No other follows such a one.
    pub(super) fn blocking(&mut self) -> Option<&mut Submission> {
        let last = self.queue.back_mut().filter(|it| !it.is_answered())?;
        last.blocked().is_some().then_some(last)
    }

    /// What `way` says of the blocked command.
    pub(super) fn hear(
        &mut self,
        routes: &mut Routes,
        way: WayId,
        waiting: Waiting,
        ids: Option<OwnedArgs>,
    ) {
        let Some(submission) = self.blocking().filter(|_| waiting != Waiting::No) else { return };
        let Some(&Part { state: State::Sent(on), .. }) = submission.parts.all().first() else {
            return;
        };
        if on != way {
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
        let Some(&Part { state: State::Sent(way), shard, .. }) = submission.parts.all().first()
        else {
            self.is_due = true;
            return;
        };
        let Some(blocked) = submission.blocked() else { return };
        blocked.is_recalled |= routes.way_to(shard) != Some(way);
        if blocked.is_cut || blocked.is_recalled {
            self.visits.cut_short(routes, way);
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
            || self.visits.root.as_ref().is_some_and(|root| root.is_waiting())
    }

    pub(super) fn may_be_served(&mut self) -> bool {
        let Some(last) = self.queue.back_mut() else { return false };
        let waiting = last.blocked().map(|blocked| blocked.waiting);
        match last.parts.all().first().map(|part| &part.state) {
            Some(State::Held) => false,
            Some(State::Sent(ROOT_WAY)) => {
                self.visits.root.as_ref().is_some_and(|it| it.may_be_served())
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
        if self.visits.all.last().is_some_and(|it| it.way == ROOT_WAY && !it.sent.is_empty()) {
            self.poll_root(routes, cx);
        }
        self.overtake();
        // An answer that has just come may yet be taken back.
        let is_sure = !self.is_due;
        let Some(Submission { kept, parts, kind, is_change, .. }) =
            self.queue.pop_front_if(|first| is_sure && first.is_answered())
        else {
            if self.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
                self.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        };
        self.first += 1;
        routes.spare.take_back(kept);
        if self.queue.is_empty() && self.queue.capacity() > 4 * QUEUE_KEPT {
            self.queue.shrink_to(QUEUE_KEPT);
        }
        Poll::Ready(match parts {
            Parts::One(Part { state: State::Answered(answered), .. }) => (answered, is_change),
            Parts::One(_) => unreachable!("it is answered"),
            Parts::Many(gathering) => (gathering.answer(kind, &*routes.root), false),
        })
    }

    /// Takes answers of the root. They count against its limit while they stay there, so only that
    /// of the first submission is taken, and all that may be refusals behind another.
    #[inline(never)]
    fn poll_root(&mut self, routes: &mut Routes, cx: &mut Context<'_>) {
        while let Some(Visit { sent, .. }) = self.visits.find(ROOT_WAY)
            && let Some(&(next, _)) = sent.front()
        {
            let is_unscoped = |&(number, at): &Place| {
                let place = usize::try_from(number - self.first).unwrap_or(usize::MAX);
                let part = self.queue.get(place).and_then(|it| it.parts.all().get(at));
                part.is_some_and(|part| matches!(part.aim, Aim::Unscoped { .. }))
            };
            if next > self.first && !(self.is_careful && sent.iter().any(is_unscoped)) {
                return;
            }
            self.hear_root(routes);
            let Some(root) = &mut self.visits.root else { return };
            let Poll::Ready(answer) = root.poll_answer(cx) else { return self.hear_root(routes) };
            let took = root.execution_time(0);
            self.arrive(routes, ROOT_WAY, Answered { answer, took, load: None });
        }
    }

    fn hear_root(&mut self, routes: &mut Routes) {
        let is_new = self
            .blocking()
            .and_then(Submission::blocked)
            .is_some_and(|it| it.waiting == Waiting::No);
        if let Some(root) = self.visits.root.as_ref().filter(|root| is_new && root.is_waiting()) {
            let ids = root.awaited_ids();
            self.hear(routes, ROOT_WAY, Waiting::MayBeServed, ids);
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
    pub(super) fn owes_writes(&self) -> bool {
        let is_open = |part: &Part| part.answer().is_none() && part.scope() != Some(Scope::Root);
        self.queue.iter().any(|it| {
            it.kind != Kind::Read
                && it.kept.as_ref().is_some_and(|kept| kept.blocked.is_none())
                && it.parts.all().iter().any(is_open)
        })
    }

    /// Ends its sessions, and gives up its answers.
    pub(super) fn close(self, routes: &mut Routes) {
        routes.held_bytes -= self.held_bytes;
        for visit in self.visits.all {
            routes.tell(visit.way, self.visits.id, Other::Close);
            if let Some(way) = routes.way(visit.way).filter(|_| !visit.sent.is_empty()) {
                way.unanswered -= visit.sent.len();
                way.wake();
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
