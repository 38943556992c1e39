//! Retries requests that a shard has rejected or could not receive, and preserves the order of a
//! client's requests within each slot. A request in a whole namespace has all of its slots.
//!
//! A split or a move can reject one request of a pipeline while later requests are in flight. The
//! router then holds the rejected part (see [`State`]), and the client leaves [`Mode::Direct`].
//! A held part is sent only when both of these conditions are true for its slots:
//!
//! 1. No earlier part is held, or in flight on a route that has changed since the part was sent.
//! 2. No later part is in flight.
//!
//! Requests for other slots do not wait. A member responds in request order, so when a response
//! arrives, the router has seen all earlier rejections from that member.

use quorate_api::{Error, Reply};
use quorate_node::planted::{self, Planted};

use super::client::{Client, discard};
use super::part::{Part, State};
use super::routes::{Routes, UpstreamId};
use super::saved_request::SavedRequest;
use super::slot_set::SlotSet;
use super::submission::Submission;

/// Whether the router can send a client's new requests immediately.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Direct` | a part is in flight on a route that has changed or is being split | `Ordered` |
/// | any | a part is held, except amid the rejections of a pipeline | `RecheckPending` |
/// | `Ordered` | a response, a route change, or the periodic timeout check | `RecheckPending` |
/// | `RecheckPending` | the recheck leaves a part that later parts must wait for | `Ordered` |
/// | `RecheckPending` | the recheck leaves no such part | `Direct` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// No part is held, and new requests are sent immediately.
    Direct,
    /// A new request could overtake a retry, so it is held until the next recheck.
    Ordered,
    /// [`Client::recheck`] runs at the end of this event loop iteration, or of a later iteration if
    /// other clients have long queues. No response is delivered to the client before then, because
    /// the recheck may discard responses.
    RecheckPending,
}

impl Mode {
    /// Stops sending new requests immediately.
    pub(super) fn enforce_order(&mut self) {
        if *self == Self::Direct {
            *self = Self::Ordered;
        }
    }

    /// Schedules a recheck, unless the client has nothing to retry.
    pub(super) fn schedule_recheck(&mut self) {
        if *self == Self::Ordered {
            *self = Self::RecheckPending;
        }
    }
}

/// What a recheck does with one held part.
enum Action {
    /// Reply with nil, because the blocking command has timed out or was cancelled.
    Expire,
    /// Wait for the response to another part. The router's timeout is suspended, because the
    /// member that is executing the other part enforces its own timeout.
    AwaitResponse,
    /// Send the part on this upstream.
    Send(UpstreamId),
    /// Keep holding the part, or fail it if the router's timeout has expired.
    Hold,
}

/// The state of one pass over a client's parts, from the oldest to the newest.
struct Pass {
    /// The slots of earlier parts that remain held.
    held: SlotSet,
    /// The slots of earlier parts that are in flight on a changed route, or wait for such a part.
    unsettled: SlotSet,
    /// The upstream on which the client's blocking command is waiting.
    blocked_upstream: Option<UpstreamId>,
    /// A retry needs `blocked_upstream`. A member executes nothing after a blocked command, so the
    /// router must withdraw that command first.
    must_recall: bool,
    /// The client's mode after the pass.
    next_mode: Mode,
}

impl Pass {
    /// Chooses the action for a held part.
    fn decide(&mut self, routes: &Routes, part: &Part, has_expired: bool) -> Action {
        let keeps_order = !planted::is(Planted::RepeatOvertakes);
        // The member that rejected the part would reject it again until the routes change.
        let awaits_new_route = part.routes_version == routes.version;
        let upstream = if awaits_new_route || (keeps_order && self.held.overlaps(part)) {
            None
        } else {
            routes.upstream_for(part.shard)
        };
        let is_upstream_blocked = upstream.is_some() && upstream == self.blocked_upstream;
        self.must_recall |= is_upstream_blocked;

        if has_expired {
            return Action::Expire;
        }
        if keeps_order && self.unsettled.overlaps(part) {
            return Action::AwaitResponse;
        }
        // A busy member can take long to reject the rest of a pipeline. Only a blocking command may
        // never be answered.
        if part.is_overtaken && self.blocked_upstream.is_none() {
            return Action::AwaitResponse;
        }
        match upstream {
            Some(upstream) if !part.is_overtaken && !is_upstream_blocked => Action::Send(upstream),
            _ => Action::Hold,
        }
    }

    /// Records whether later parts must wait for `part`, once the pass has processed it.
    fn observe(&mut self, routes: &Routes, part: &Part) {
        match part.state {
            State::Held => self.next_mode = Mode::Ordered,
            State::Sent(upstream) if !routes.may_follow(part, upstream) => {
                self.unsettled.add(part);
                self.next_mode = Mode::Ordered;
            }
            State::Sent(_) | State::Answered(_) => {}
        }
    }
}

impl Client {
    /// Routes the held parts with the current layout, and sends or fails as many as possible.
    pub(super) fn recheck(&mut self, routes: &mut Routes) {
        assert_eq!(self.mode, Mode::RecheckPending, "a recheck must be scheduled exactly once");
        let keeps_order = !planted::is(Planted::RepeatOvertakes);
        if keeps_order {
            self.discard_premature_responses(routes);
        }
        for submission in &mut self.queue {
            submission.reroute(routes);
        }
        if keeps_order {
            self.mark_overtaken_parts(routes);
        }
        self.mode = self.send_held_parts(routes);
        self.routes_version = routes.version;
        self.recount_held_bytes(routes);
        if keeps_order {
            self.assert_order(routes);
        }
        self.wake();
    }

    /// Holds a part again if it was executed while an earlier part for the same slots is held,
    /// because its response is missing the effect of the earlier part. This is only safe for parts
    /// that have modified nothing.
    fn discard_premature_responses(&mut self, routes: &Routes) {
        let mut held = SlotSet::new(&routes.layout);
        for Submission { saved, parts, kind, .. } in &mut self.queue {
            for part in parts.all_mut() {
                let is_repeatable = saved.is_some()
                    && part.answer().is_some_and(|it| it.is_ok() && !kind.has_effect(it));
                if is_repeatable && held.overlaps(part) {
                    discard(routes, part.revoke_response());
                }
                if part.is_held() {
                    held.add(part);
                }
            }
        }
    }

    /// Marks each held part for whose slots a later part is in flight. If a later part may already
    /// have written to those slots, a retry would reorder the two, so the held part fails.
    fn mark_overtaken_parts(&mut self, routes: &Routes) {
        let mut written = SlotSet::new(&routes.layout);
        let mut in_flight = SlotSet::new(&routes.layout);
        for Submission { parts, kind, .. } in self.queue.iter_mut().rev() {
            for part in parts.all_mut() {
                match &part.state {
                    State::Held if written.overlaps(part) => {
                        let reason = "its shard has changed, or the way to it, and a later write \
                                      of this connection may have passed it; send it again";
                        part.complete(Err(Error::not_applied(reason)).into());
                    }
                    State::Held => part.is_overtaken = in_flight.overlaps(part),
                    State::Sent(_) => in_flight.add(part),
                    State::Answered(it) if kind.has_effect(&it.answer) => written.add(part),
                    State::Answered(_) => {}
                }
            }
        }
    }

    /// Applies an [`Action`] to every held part, and returns the client's next mode.
    fn send_held_parts(&mut self, routes: &mut Routes) -> Mode {
        let now = routes.env.clock.now();
        let mut pass = Pass {
            held: SlotSet::new(&routes.layout),
            unsettled: SlotSet::new(&routes.layout),
            blocked_upstream: self.blocking().and_then(|it| it.parts.all().first()?.upstream()),
            must_recall: false,
            next_mode: Mode::Direct,
        };
        for (sequence, submission) in (self.first_sequence..).zip(&mut self.queue) {
            let has_expired = submission.blocked().is_some_and(|blocked| blocked.has_expired(now));
            for index in 0..submission.parts.all().len() {
                let part = submission.parts.at(index);
                if !part.is_held() {
                    pass.observe(routes, part);
                    continue;
                }
                match pass.decide(routes, part, has_expired) {
                    Action::Expire => part.complete(Ok(Reply::NilArray).into()),
                    Action::AwaitResponse => {
                        pass.unsettled.add(part);
                        submission.retry_timer.stop();
                    }
                    Action::Send(upstream) => {
                        submission.retry_timer.on_send(now);
                        self.sessions.send(routes, upstream, submission, (sequence, index));
                    }
                    Action::Hold => {
                        let since = submission.retry_timer.start(now);
                        match routes.timeout_error(part.shard, since, now) {
                            Some(error) => part.complete(Err(error).into()),
                            None => pass.held.add(part),
                        }
                    }
                }
                pass.observe(routes, submission.parts.at(index));
            }
        }
        if pass.must_recall
            && let Some(blocked) = self.blocking().and_then(Submission::blocked)
            && !blocked.is_recalled
        {
            blocked.is_recalled = true;
            self.end_wait(routes);
        }
        pass.next_mode
    }

    /// Frees the saved copies of completed requests, and updates the memory count of held requests.
    fn recount_held_bytes(&mut self, routes: &mut Routes) {
        let mut held_bytes = 0;
        for submission in &mut self.queue {
            if submission.is_answered() {
                routes.buffer_pool.recycle(submission.saved.take());
            } else if submission.parts.all().iter().any(Part::is_held) {
                assert_eq!(self.mode, Mode::Ordered, "new requests would overtake a held part");
                let weight = submission.saved.as_ref().map(SavedRequest::weight);
                held_bytes += weight.expect("a held part needs its request for the retry");
            }
        }
        assert!(self.held_bytes <= routes.held_bytes, "the router's total includes every client");
        routes.held_bytes = routes.held_bytes - self.held_bytes + held_bytes;
        self.held_bytes = held_bytes;
    }

    /// Asserts that the recheck has sent no request ahead of a held request for the same slots.
    fn assert_order(&self, routes: &Routes) {
        let mut held = SlotSet::new(&routes.layout);
        for submission in &self.queue {
            for part in submission.parts.all() {
                let overtakes = part.upstream().is_some() && held.overlaps(part);
                assert!(!overtakes, "a part was sent ahead of a held part for the same slots");
            }
            for part in submission.parts.all() {
                if part.is_held() && !part.is_overtaken {
                    held.add(part);
                }
            }
        }
    }
}
