//! The member's end of a link. It takes the place of a router, and sends the events back.
//!
//! It keeps the load of a large answer until the other machine's client has taken that. So the
//! relay holds back a slow client's answers, and no others, as it does for a local one.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use quorate_api::Error;
use quorate_api::audit::{Audit, AuditStats, Outcome, Record, Sink};
use quorate_api::limits::ENTRY_COMMANDS_MAX;

use super::event_codec::{Large, MemberMessage, RemoteEvent, Reported};
use super::pump::{LARGE_BYTES, Pump};
use super::request_codec::RouterMessage;
use crate::router::exchange::{
    Answered, BoxedRequest, Event, Exchange, Request, Reservation, SessionId,
};

/// With so much that the relay has not worked through, nothing more is read.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;
/// The most events in a message. Those without a load have up to 4 KiB each.
const EVENTS_MAX: usize = 1024;
/// The most lines for the other machine's audit log that wait.
const FLUSHES_MAX: usize = ENTRY_COMMANDS_MAX / 16;

pub(super) struct MemberEnd {
    pump: Pump<RouterMessage>,
    exchange: Arc<Exchange>,
    events: VecDeque<(SessionId, Event)>,
    /// The loads of large answers, by ticket.
    loads: BTreeMap<usize, Reservation>,
    /// The tickets of the message that is being sent.
    sending: std::ops::Range<usize>,
    /// The loads of its invalidations.
    invalidations: Vec<Reservation>,
    flushes: Arc<Flushes>,
    /// What the next message has to say, besides events.
    news: MemberMessage,
    reported: Option<Reported>,
    has_said_leaving: bool,
}

/// Takes the place of the audit log of the clients' machine. A member records only flushes.
#[derive(Debug)]
struct Flushes {
    records: Mutex<Vec<Record>>,
    exchange: Weak<Exchange>,
}

impl Flushes {
    fn lock(&self) -> MutexGuard<'_, Vec<Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sink for Flushes {
    fn put(&self, record: &Record, _: Outcome) {
        if !self.has_space() {
            return tracing::warn!(?record, "this line does not reach its machine's audit log");
        }
        self.lock().push(record.clone());
        self.exchange.upgrade().iter().for_each(|it| it.change(|state| state.router.take()));
    }

    fn wants_writes(&self) -> bool {
        false
    }

    fn has_space(&self) -> bool {
        self.lock().len() < FLUSHES_MAX
    }

    fn stats(&self) -> AuditStats {
        AuditStats::default()
    }
}

impl MemberEnd {
    pub(super) fn new(pump: Pump<RouterMessage>, exchange: Arc<Exchange>) -> Self {
        let flushes =
            Arc::new(Flushes { records: Mutex::default(), exchange: Arc::downgrade(&exchange) });
        let (events, loads, sending, invalidations, news, reported, has_said_leaving) =
            Default::default();
        Self {
            pump,
            exchange,
            events,
            loads,
            sending,
            invalidations,
            flushes,
            news,
            reported,
            has_said_leaving,
        }
    }

    /// Runs until the connection ends. `applied` gives the member's last entry.
    pub(super) async fn run(mut self, applied: impl Fn() -> u64) {
        let ended =
            poll_fn(|cx| self.turn(cx, &applied).err().map_or(Poll::Pending, Poll::Ready)).await;
        tracing::debug!(%ended, connection = ?self.pump.connection, "a link has ended");
    }

    fn turn(&mut self, cx: &mut Context<'_>, applied: &impl Fn() -> u64) -> io::Result<()> {
        loop {
            if self.exchange.queued_bytes.load(Ordering::Relaxed) >= QUEUED_BYTES_MAX {
                self.pump.env.tasks.wake_later(cx.waker());
                break;
            }
            let Some(up) = self.pump.receive(cx, RouterMessage::decode)? else { break };
            self.take(up);
        }
        loop {
            let is_beat_due = self.pump.is_beat_due(cx)?;
            if !self.pump.flush(cx)? {
                return Ok(());
            }
            let sent =
                std::mem::replace(&mut self.sending.start, self.sending.end)..self.sending.end;
            self.loads.range_mut(sent).for_each(|(_, load)| load.leave_machine());
            self.invalidations.clear();
            if !(self.gather(cx) || is_beat_due) {
                return Ok(());
            }
            self.send(applied());
        }
    }

    fn take(&mut self, up: RouterMessage) {
        match up {
            RouterMessage::Work { taken, mut batch } => {
                taken.iter().for_each(|ticket| drop(self.loads.remove(ticket)));
                for (_, request) in &mut batch.requests {
                    if let Request::BoxedRequest(other) = request
                        && let BoxedRequest::Caller(caller) = &mut **other
                        && let Some(sender) = &mut caller.sender
                    {
                        sender.audit = Audit::new(Arc::<Flushes>::clone(&self.flushes));
                    }
                }
                self.news.batches += 1;
                self.exchange.queued_bytes.fetch_add(batch.weight, Ordering::Relaxed);
                self.exchange.change(|state| {
                    state.batches.push_back(batch);
                    state.relay.take()
                });
            }
            RouterMessage::Rest if self.has_said_leaving => {}
            RouterMessage::Rest => self.pump.connection.rest(),
            RouterMessage::Wake => {
                self.pump.connection.wake();
                (self.news.is_woken, self.reported) = (true, None);
            }
        }
    }

    /// Takes what the relay has to tell. True if the other end must hear something now.
    fn gather(&mut self, cx: &Context<'_>) -> bool {
        let state = &mut *self.exchange.lock();
        state.router = Some(cx.waker().clone());
        // Its batches are never used again.
        state.spare.clear();
        self.events.extend(state.events.drain(..));
        let report = (state.report.running.clone(), state.report.copied_revision);
        if self.reported.as_ref() != Some(&report) {
            (self.news.report, self.reported) = (Some(report.clone()), Some(report));
        }
        self.news.is_leaving = state.is_retiring || state.is_over;
        self.news.flushes.append(&mut self.flushes.lock());
        let is_urgent = self.news.is_woken || self.news.is_leaving != self.has_said_leaving;
        is_urgent || !self.events.is_empty() || !self.news.flushes.is_empty()
    }

    fn send(&mut self, applied: u64) {
        let Exchange { queued_bytes, unanswered_bytes, .. } = &*self.exchange;
        let held_bytes =
            queued_bytes.load(Ordering::Relaxed) + unanswered_bytes.load(Ordering::Relaxed);
        let (mut down, mut weight) =
            (MemberMessage { held_bytes, applied, ..std::mem::take(&mut self.news) }, 0);
        // A member that leaves waits for this link, so it must notice a machine that is gone.
        if !std::mem::replace(&mut self.has_said_leaving, down.is_leaving) && down.is_leaving {
            self.pump.connection.wake();
        }
        while weight < LARGE_BYTES
            && down.events.len() < EVENTS_MAX
            && let Some((id, event)) = self.events.pop_front()
        {
            down.events.push((id, self.told(event, &mut weight)));
        }
        if self.events.is_empty() {
            self.events.shrink_to(EVENTS_MAX);
        }
        self.pump.send(weight, move || down.encode());
    }

    /// Keeps the load of `event`, and adds it to `weight`.
    fn told(&mut self, event: Event, weight: &mut usize) -> RemoteEvent {
        match event {
            Event::Answer(Answered { answer, took, load, .. }) => {
                let large = load.map(|load| {
                    let (ticket, bytes) = (self.sending.end, load.bytes);
                    let large = Large { ticket, bytes, is_of_read: load.is_of_read };
                    self.loads.insert(ticket, load);
                    self.sending.end += 1;
                    *weight += bytes;
                    large
                });
                // The client's own machine goes on, and repeats the command at another member.
                let is_stopped = matches!(answer, Err(Error::Stopped { .. }));
                let answer = if is_stopped { Err(Error::moved()) } else { answer };
                RemoteEvent::Answer { answer, took, large }
            }
            Event::Resolved(ids) => RemoteEvent::Resolved(ids),
            Event::Retired => RemoteEvent::Retired,
            Event::Waiting(waiting) => RemoteEvent::Waiting(waiting),
            Event::Invalidation(keys, load) => {
                *weight += load.bytes;
                self.invalidations.push(load);
                RemoteEvent::Invalidation(keys)
            }
        }
    }
}
