//! The router's end of a link. It takes the place of a relay, and sends the batches on.
//!
//! A link on which nobody waits or tracks goes to rest, and sends nothing. The other machine may
//! die unnoticed meanwhile, so no batch follows a rest until that has answered a probe.

use std::cell::Cell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::audit::{Audit, Outcome};

use super::event_codec::{MemberMessage, RemoteEvent};
use super::pump::Pump;
use super::request_codec::{self, RouterMessage};
use crate::router::exchange::{
    Answered, Batch, BoxedRequest, Event, Exchange, Request, SessionId, Signal,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Awake,
    Resting,
    Probing,
}

pub(super) struct RouterEnd {
    pump: Pump<MemberMessage>,
    /// The router ends the link by dropping it.
    exchange: Weak<Exchange>,
    mode: Mode,
    /// The sessions that wait for answers, and for how many.
    owed: BTreeMap<(usize, u64), usize>,
    tracking: BTreeSet<(usize, u64)>,
    /// The weights of the batches that the other end has not confirmed.
    unconfirmed: VecDeque<usize>,
    /// The tickets of large answers that are gone from this machine.
    taken: Vec<usize>,
    /// This machine's audit log, as its clients have named it.
    audit: Audit,
    /// An entry at or after all that was answered.
    answered: Rc<Cell<u64>>,
    is_leaving: bool,
}

fn key(id: SessionId) -> (usize, u64) {
    (id.index, id.generation)
}

impl RouterEnd {
    pub(super) fn new(
        pump: Pump<MemberMessage>,
        exchange: &Arc<Exchange>,
        answered: Rc<Cell<u64>>,
    ) -> Self {
        let (owed, tracking, unconfirmed, taken, audit) = Default::default();
        let (exchange, mode) = (Arc::downgrade(exchange), Mode::Awake);
        Self {
            pump,
            exchange,
            mode,
            owed,
            tracking,
            unconfirmed,
            taken,
            audit,
            answered,
            is_leaving: false,
        }
    }

    pub(super) async fn run(mut self) {
        let ended = poll_fn(|cx| {
            let Some(exchange) = self.exchange.upgrade() else { return Poll::Ready(Ok(())) };
            self.turn(&exchange, cx)
        });
        let ended = ended.await;
        tracing::debug!(?ended, connection = ?self.pump.connection, "a link to a shard has ended");
    }

    fn turn(&mut self, exchange: &Arc<Exchange>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(down) = self.pump.receive(cx, MemberMessage::decode)? {
            self.take(exchange, down);
        }
        if (self.is_leaving && self.owed.is_empty()) || exchange.lock().is_closed {
            return Poll::Ready(Ok(()));
        }
        loop {
            let is_beat_due = self.pump.is_beat_due(cx)?;
            if is_beat_due && self.mode == Mode::Probing {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let is_flushed = self.pump.flush(cx)?;
            let (batch, has_work) = {
                let state = &mut *exchange.lock();
                state.relay = Some(cx.waker().clone());
                self.taken.append(&mut state.woken);
                let has_work = !state.batches.is_empty() || !self.taken.is_empty();
                (state.batches.pop_front_if(|_| is_flushed && self.mode == Mode::Awake), has_work)
            };
            match self.mode {
                _ if !is_flushed => return Poll::Pending,
                Mode::Awake if has_work => self.send(batch.unwrap_or_default()),
                Mode::Awake if is_beat_due => self.beat(exchange),
                Mode::Resting if has_work => {
                    self.mode = Mode::Probing;
                    self.pump.connection.wake();
                    self.pump.connection.send(RouterMessage::Wake.encode());
                }
                Mode::Awake | Mode::Resting | Mode::Probing => return Poll::Pending,
            }
        }
    }

    fn beat(&mut self, exchange: &Exchange) {
        let holds =
            !self.unconfirmed.is_empty() || exchange.unanswered_bytes.load(Ordering::Relaxed) > 0;
        if holds || !self.owed.is_empty() || !self.tracking.is_empty() {
            return self.pump.connection.send(Bytes::new());
        }
        self.mode = Mode::Resting;
        self.pump.connection.rest();
        self.pump.connection.send(RouterMessage::Rest.encode());
        exchange.lock().report.running = None;
    }

    fn send(&mut self, mut batch: Batch) {
        batch.requests.retain(|(_, request)| request_codec::is_sent(request));
        for (id, request) in &batch.requests {
            self.note(key(*id), request);
        }
        self.unconfirmed.push_back(batch.weight);
        let taken = std::mem::take(&mut self.taken);
        self.pump.send(batch.weight, move || RouterMessage::Work { taken, batch }.encode());
    }

    /// Keeps track of who waits for the member.
    fn note(&mut self, session: (usize, u64), request: &Request) {
        let other = match request {
            Request::Call { .. } => None,
            Request::BoxedRequest(other) => Some(&**other),
        };
        match other {
            None | Some(BoxedRequest::Call(..) | BoxedRequest::Transact(..)) => {
                *self.owed.entry(session).or_default() += 1;
            }
            Some(BoxedRequest::Caller(caller)) => {
                caller.sender.iter().for_each(|sender| self.audit = sender.audit.clone());
            }
            Some(BoxedRequest::BeginTracking) => _ = self.tracking.insert(session),
            Some(BoxedRequest::EndTracking) => _ = self.tracking.remove(&session),
            Some(BoxedRequest::Close) => {
                _ = (self.owed.remove(&session), self.tracking.remove(&session))
            }
            Some(_) => {}
        }
    }

    fn take(&mut self, exchange: &Arc<Exchange>, down: MemberMessage) {
        if down.is_woken && self.mode == Mode::Probing {
            self.mode = Mode::Awake;
        }
        self.is_leaving |= down.is_leaving;
        if !down.events.is_empty() {
            self.answered.update(|index| index.max(down.applied));
        }
        let confirmed = self.unconfirmed.drain(..down.batches.min(self.unconfirmed.len())).sum();
        exchange.unanswered_bytes.store(down.held_bytes, Ordering::Relaxed);
        exchange.queued_bytes.fetch_sub(confirmed, Ordering::Relaxed);
        down.flushes.into_iter().for_each(|record| self.audit.note(Outcome::Ok, || record));
        let events = down.events.into_iter().map(|(id, told)| (id, self.event(exchange, id, told)));
        let mut events = Vec::from_iter(events);
        exchange.change(|state| {
            if let Some(report) = down.report {
                (state.report.running, state.report.copied_revision) = report;
            }
            state.events.append(&mut events);
            state.router.take_if(|_| !state.events.is_empty())
        });
    }

    fn event(&mut self, exchange: &Arc<Exchange>, id: SessionId, told: RemoteEvent) -> Event {
        let (answer, took, large) = match told {
            RemoteEvent::Answer { answer, took, large } => (answer, took, large),
            RemoteEvent::Resolved(ids) => return Event::Resolved(ids),
            RemoteEvent::Retired => return Event::Retired,
            RemoteEvent::Waiting(waiting) => return Event::Waiting(waiting),
            // The router takes it at once.
            RemoteEvent::Invalidation(keys) => {
                return Event::Invalidation(keys, Signal::new(exchange, 0).put(0));
            }
        };
        if let Entry::Occupied(mut owed) = self.owed.entry(key(id)) {
            *owed.get_mut() -= 1;
            if *owed.get() == 0 {
                owed.remove();
            }
        }
        let Some(large) = large else { return Event::Answer(Answered { took, ..answer.into() }) };
        if large.is_of_read
            && let Err(error) = exchange.check_space(large.bytes)
        {
            self.pump.free(answer);
            self.taken.push(large.ticket);
            return Event::Answer(Answered { took, ..Err(error).into() });
        }
        let load = Signal::until_dropped(exchange, large.ticket, large.bytes);
        Event::Answer(Answered { took, load: Some(load), ..answer.into() })
    }
}

impl Drop for RouterEnd {
    fn drop(&mut self) {
        let Some(exchange) = self.exchange.upgrade() else { return };
        exchange.change(|state| {
            (state.is_over, state.report.running) = (true, None);
            state.router.take()
        });
    }
}
