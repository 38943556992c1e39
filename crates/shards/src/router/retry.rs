//! Decides what a careful client sends: after a refusal, while a shard has no way, and while
//! earlier requests are on a way or under a map that is no longer current.
//!
//! A request is sent when no earlier one on its data is held or may yet be refused alone, and no
//! later one on its data is unanswered. So requests of one slot keep their order, and those of
//! other slots don't wait. A member answers in order: when an answer comes, all refusals before it
//! are known.

use quorate_api::{Error, Reply};
use quorate_node::planted::{self, Planted};

use super::client::{Client, discard};
use super::routes::Routes;
use super::saved_request::SavedRequest;
use super::slot_set::SlotSet;
use super::submission::{Part, State, Submission};

impl Client {
    pub(super) fn recheck(&mut self, routes: &mut Routes) {
        if !planted::is(Planted::RepeatOvertakes) {
            self.take_answers_back(routes);
        }
        for submission in &mut self.queue {
            submission.reroute(&routes.layout, &*routes.env.rng);
        }
        if !planted::is(Planted::RepeatOvertakes) {
            self.find_passed();
        }
        self.is_careful = self.send_held(routes);
        let mut held_bytes = 0;
        for submission in &mut self.queue {
            if submission.is_answered() {
                routes.spare.recycle(submission.saved.take());
            } else if submission.parts.all().iter().any(Part::is_held) {
                held_bytes += submission.saved.as_ref().map_or(0, SavedRequest::weight);
            }
        }
        routes.held_bytes = routes.held_bytes - self.held_bytes + held_bytes;
        (self.held_bytes, self.version, self.is_due) = (held_bytes, routes.version, false);
        self.wake();
    }

    /// Holds the parts again that have changed nothing, but were answered behind a refused one.
    /// They have not seen its effect.
    fn take_answers_back(&mut self, routes: &Routes) {
        let mut held = SlotSet::default();
        for Submission { saved, parts, kind, .. } in &mut self.queue {
            for part in parts.all_mut() {
                let is_idle = part.answer().is_some_and(|it| it.is_ok() && !kind.has_effect(it));
                if is_idle && saved.is_some() && held.overlaps(part) {
                    part.routes_version = 0;
                    if let State::Answered(it) = std::mem::replace(&mut part.state, State::Held) {
                        discard(routes, it);
                    }
                }
                if part.is_held() {
                    held.add(part);
                }
            }
        }
    }

    /// Finds the held parts that later ones have passed. If one of those has written, or may have,
    /// the part can't be repeated.
    fn find_passed(&mut self) {
        let (mut written, mut sent) = (SlotSet::default(), SlotSet::default());
        for Submission { parts, kind, .. } in self.queue.iter_mut().rev() {
            for part in parts.all_mut() {
                match &part.state {
                    State::Held if written.overlaps(part) => {
                        let reason = "its shard has changed, or the way to it, and a later write \
                                      of this connection may have passed it; send it again";
                        part.state = State::Answered(Err(Error::not_applied(reason)).into());
                    }
                    State::Held => part.is_overtaken = sent.overlaps(part),
                    State::Sent(_) => sent.add(part),
                    State::Answered(it) if kind.has_effect(&it.answer) => written.add(part),
                    State::Answered(_) => {}
                }
            }
        }
    }

    /// Sends what may go, and fails what has waited too long. True if later requests may have to
    /// wait.
    fn send_held(&mut self, routes: &mut Routes) -> bool {
        // `unsure`: the data of requests whose answer later ones must wait for.
        let (mut held, mut unsure, mut is_careful) =
            (SlotSet::default(), SlotSet::default(), false);
        let (now, ignores_order) = (routes.env.clock.now(), planted::is(Planted::RepeatOvertakes));
        // A member takes nothing behind a blocked command, so that must make way for a repeat.
        let blocked_on = self.blocking().and_then(|it| it.parts.all().first()?.upstream());
        let mut recalls = false;
        for (number, submission) in (self.first..).zip(&mut self.queue) {
            let is_over = submission.blocked().is_some_and(|blocked| blocked.is_over(now));
            for at in 0..submission.parts.all().len() {
                let Some(part) = submission.parts.all_mut().get_mut(at) else { break };
                let upstream = routes.upstream_for(part.shard).filter(|_| {
                    part.is_held()
                        && part.routes_version != routes.version
                        && (ignores_order || !held.overlaps(part))
                });
                recalls |= upstream.is_some() && upstream == blocked_on;
                match (
                    &part.state,
                    upstream.filter(|_| !part.is_overtaken && upstream != blocked_on),
                ) {
                    (State::Sent(_) | State::Answered(_), _) => {}
                    _ if is_over => part.state = State::Answered(Ok(Reply::NilArray).into()),
                    // The member has its own limit for the time of that answer.
                    _ if !ignores_order && unsure.overlaps(part) => {
                        unsure.add(part);
                        submission.held_since = None;
                    }
                    (_, Some(upstream)) => {
                        self.sessions.send(routes, upstream, submission, (number, at))
                    }
                    (_, None) => {
                        let since = *submission.held_since.get_or_insert(now);
                        match routes.timeout_error(part.shard, since, now) {
                            Some(error) => part.state = State::Answered(Err(error).into()),
                            None => held.add(part),
                        }
                    }
                }
                let Some(part) = submission.parts.all().get(at) else { break };
                if matches!(part.state, State::Sent(upstream) if !routes.may_follow(part, upstream))
                {
                    unsure.add(part);
                    is_careful = true;
                }
                is_careful |= part.is_held();
            }
        }
        if let Some(blocked) = self.blocking().and_then(Submission::blocked)
            && recalls
            && !std::mem::replace(&mut blocked.is_recalled, true)
        {
            self.end_wait(routes);
        }
        is_careful
    }
}
