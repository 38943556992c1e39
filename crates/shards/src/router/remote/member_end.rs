//! The shard member's end of a connection from a remote router. Passes incoming requests to the
//! local relay, and sends the relay's events back.
//!
//! A large response keeps its memory reservation until the router reports that the client has read
//! it. The relay therefore applies backpressure to a slow remote client just as to a local client,
//! without delaying other clients on the connection.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use quorate_api::Error;
use quorate_api::audit::{Audit, AuditStats, Outcome, Record, Sink};
use quorate_api::delivery::{ClientPresence, Recipient};
use quorate_api::limits::ENTRY_COMMANDS_MAX;
use tokio::sync::oneshot;

use super::event_codec::{LargeResponse, MemberMessage, RemoteEvent, RemoteReport};
use super::pump::{FramedLink, LARGE_BYTES};
use super::request_codec::RouterMessage;
use crate::router::exchange::{
    BoxedRequest, Event, RelayChannel, Request, Response, SessionId, SessionSettings,
    UnreadBytesGuard,
};

/// The member stops reading from the connection while this many bytes of requests are waiting to be
/// processed.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of events in one message. This bounds the total size of small responses,
/// which have up to 4 KiB each and are not counted in bytes.
const EVENTS_MAX: usize = 1024;
/// The maximum number of audit records for `FLUSHDB` and `FLUSHALL` that can wait to be sent to the
/// client's node.
const FLUSHES_MAX: usize = ENTRY_COMMANDS_MAX / 16;

pub(super) struct MemberEndpoint {
    pump: FramedLink<RouterMessage>,
    exchange: Arc<RelayChannel>,
    events: VecDeque<(SessionId, Event)>,
    /// The memory reservations of large responses that clients have not read yet, by ticket number.
    /// The router returns a response's ticket when the client has read the response.
    reservations: BTreeMap<usize, UnreadBytesGuard>,
    /// The ticket numbers of the large responses in the message that is currently being sent.
    sending: std::ops::Range<usize>,
    /// The memory reservations of the cache invalidations in the message that is currently being
    /// sent.
    invalidations: Vec<UnreadBytesGuard>,
    flushes: Arc<AuditBuffer>,
    /// The pending questions to the router whether a blocked client is still connected, oldest
    /// first. Each sender passes on the router's answer.
    probes: VecDeque<oneshot::Sender<bool>>,
    /// The next message to the router. Its events are added just before it is sent.
    next_message: MemberMessage,
    last_report: Option<RemoteReport>,
    has_announced_leaving: bool,
}

/// An audit sink that buffers records for the audit log of the client's node. A shard member
/// records only `FLUSHDB` and `FLUSHALL`.
#[derive(Debug)]
struct AuditBuffer {
    records: Mutex<Vec<Record>>,
    exchange: Weak<RelayChannel>,
}

impl AuditBuffer {
    fn lock(&self) -> MutexGuard<'_, Vec<Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sink for AuditBuffer {
    fn put(&self, record: &Record, _: Outcome) {
        if !self.has_space() {
            return tracing::warn!(?record, "this line does not reach its machine's audit log");
        }
        self.lock().push(record.clone());
        if let Some(exchange) = self.exchange.upgrade() {
            exchange.update_and_wake(|state| state.router_waker.take());
        }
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

/// A proxy for a blocked client on the router's node.
#[derive(Debug)]
struct BlockedClientProxy {
    session: SessionId,
    exchange: Weak<RelayChannel>,
}

impl BlockedClientProxy {
    fn send(&self, event: Event) {
        if let Some(exchange) = self.exchange.upgrade() {
            exchange.update_and_wake(|state| {
                state.events.push((self.session, event));
                state.router_waker.take()
            });
        }
    }
}

impl Recipient for BlockedClientProxy {
    fn check(&self) -> ClientPresence {
        let (sender, answer) = oneshot::channel();
        self.send(Event::Probe(sender));
        ClientPresence::Asked(answer)
    }

    fn disconnect(&self) {
        self.send(Event::Disconnect);
    }
}

impl MemberEndpoint {
    pub(super) fn new(pump: FramedLink<RouterMessage>, exchange: Arc<RelayChannel>) -> Self {
        let flushes = Arc::new(AuditBuffer {
            records: Mutex::default(),
            exchange: Arc::downgrade(&exchange),
        });
        Self {
            pump,
            exchange,
            events: VecDeque::new(),
            reservations: BTreeMap::new(),
            sending: 0..0,
            invalidations: Vec::new(),
            flushes,
            probes: VecDeque::new(),
            next_message: MemberMessage::default(),
            last_report: None,
            has_announced_leaving: false,
        }
    }

    /// Serves the router until the connection ends. `applied` returns the member's last applied log
    /// index.
    pub(super) async fn run(mut self, applied: impl Fn() -> u64) {
        let ended =
            poll_fn(|cx| self.poll_once(cx, &applied).err().map_or(Poll::Pending, Poll::Ready))
                .await;
        tracing::debug!(%ended, connection = ?self.pump.connection, "a link has ended");
    }

    fn poll_once(&mut self, cx: &mut Context<'_>, applied: &impl Fn() -> u64) -> io::Result<()> {
        loop {
            if self.exchange.queued_bytes.load(Ordering::Relaxed) >= QUEUED_BYTES_MAX {
                self.pump.env.tasks.wake_later(cx.waker());
                break;
            }
            let Some(message) = self.pump.receive(cx, RouterMessage::decode)? else { break };
            self.on_message(message);
        }
        loop {
            let is_beat_due = self.pump.is_beat_due(cx)?;
            if !self.pump.flush(cx)? {
                return Ok(());
            }
            let sent = self.sending.clone();
            self.sending.start = self.sending.end;
            self.reservations
                .range_mut(sent)
                .for_each(|(_, reservation)| reservation.release_node_budget());
            self.invalidations.clear();
            if !(self.collect_events(cx) || is_beat_due) {
                return Ok(());
            }
            self.send(applied());
        }
    }

    fn on_message(&mut self, message: RouterMessage) {
        match message {
            RouterMessage::Work { released_tickets, mut batch } => {
                released_tickets.iter().for_each(|ticket| drop(self.reservations.remove(ticket)));
                for (session, request) in &mut batch.requests {
                    if let Request::Boxed(boxed) = request {
                        self.attach_proxy(*session, boxed);
                    }
                }
                self.next_message.batches += 1;
                self.exchange.queued_bytes.fetch_add(batch.weight, Ordering::Relaxed);
                self.exchange.update_and_wake(|state| {
                    state.batches.push_back(batch);
                    state.relay_waker.take()
                });
            }
            RouterMessage::Presence(answers) => {
                let answered = self.probes.drain(..answers.len().min(self.probes.len()));
                for (probe, is_present) in answered.zip(answers) {
                    // Nobody awaits the answer if the blocking command has ended meanwhile.
                    probe.send(is_present).unwrap_or(());
                }
            }
            RouterMessage::Rest if self.has_announced_leaving => {}
            RouterMessage::Rest => self.pump.connection.rest(),
            RouterMessage::Wake => {
                self.pump.connection.wake();
                self.next_message.answers_probe = true;
                self.last_report = None;
            }
        }
    }

    /// Adds the proxy through which the member reaches the client or audit log of the router's
    /// node.
    fn attach_proxy(&self, session: SessionId, request: &mut BoxedRequest) {
        match request {
            BoxedRequest::Caller(SessionSettings { sender: Some(sender), .. }) => {
                sender.audit = Audit::new(Arc::<AuditBuffer>::clone(&self.flushes));
            }
            BoxedRequest::Recipient(recipient) => {
                let exchange = Arc::downgrade(&self.exchange);
                *recipient = Some(Arc::new(BlockedClientProxy { session, exchange }));
            }
            _ => {}
        }
    }

    /// Collects the relay's events and status for the next message. Returns whether that message
    /// must be sent to the router now, instead of with the next heartbeat.
    fn collect_events(&mut self, cx: &Context<'_>) -> bool {
        let state = &mut *self.exchange.lock();
        state.router_waker = Some(cx.waker().clone());
        // Free the processed batches. They cannot be reused, because decoding allocates a new batch
        // for each message.
        state.spare.clear();
        self.events.extend(state.events.drain(..));
        let report = (state.report.running.clone(), state.report.copied_revision);
        if self.last_report.as_ref() != Some(&report) {
            self.next_message.report = Some(report.clone());
            self.last_report = Some(report);
        }
        self.next_message.is_leaving = state.is_retiring || state.is_member_closed;
        self.next_message.flushes.append(&mut self.flushes.lock());
        let is_urgent = self.next_message.answers_probe
            || self.next_message.is_leaving != self.has_announced_leaving;
        is_urgent || !self.events.is_empty() || !self.next_message.flushes.is_empty()
    }

    fn send(&mut self, applied: u64) {
        let RelayChannel { queued_bytes, unanswered_bytes, .. } = &*self.exchange;
        let held_bytes =
            queued_bytes.load(Ordering::Relaxed) + unanswered_bytes.load(Ordering::Relaxed);
        let mut message =
            MemberMessage { held_bytes, applied, ..std::mem::take(&mut self.next_message) };
        let mut weight = 0;
        // A retiring member waits for this connection to close. Resume heartbeats, so that the
        // member notices if the router's node has failed.
        if message.is_leaving && !self.has_announced_leaving {
            self.pump.connection.wake();
        }
        self.has_announced_leaving = message.is_leaving;
        while weight < LARGE_BYTES
            && message.events.len() < EVENTS_MAX
            && let Some((id, event)) = self.events.pop_front()
        {
            message.events.push((id, self.detach_reservation(event, &mut weight)));
        }
        if self.events.is_empty() {
            self.events.shrink_to(EVENTS_MAX);
        }
        self.pump.send(weight, move || message.encode());
    }

    /// Converts `event` to its wire form. Stores the event's memory reservation, if any, and adds
    /// the reserved bytes to `weight`.
    fn detach_reservation(&mut self, event: Event, weight: &mut usize) -> RemoteEvent {
        match event {
            Event::Answer(Response { answer, execution_time, reservation, messages }) => {
                let large = reservation.map(|reservation| {
                    let ticket = self.sending.end;
                    let bytes = reservation.bytes;
                    let large = LargeResponse { ticket, bytes, is_read: reservation.is_read };
                    self.reservations.insert(ticket, reservation);
                    self.sending.end += 1;
                    *weight += bytes;
                    large
                });
                // Only this member has stopped, not the client's node. Report the shard as moved,
                // so that the router retries the command on another member.
                let is_stopped = matches!(answer, Err(Error::Stopped { .. }));
                let answer = if is_stopped { Err(Error::moved()) } else { answer };
                RemoteEvent::Answer { answer, execution_time, large, messages }
            }
            Event::Resolved(ids) => RemoteEvent::Resolved(ids),
            Event::Retired => RemoteEvent::Retired,
            Event::Probe(answer) => {
                self.probes.push_back(answer);
                RemoteEvent::Probe
            }
            Event::Disconnect => RemoteEvent::Disconnect,
            Event::Waiting(waiting) => RemoteEvent::Waiting(waiting),
            Event::Invalidation(keys, reservation) => {
                *weight += reservation.bytes;
                self.invalidations.push(reservation);
                RemoteEvent::Invalidation(keys)
            }
        }
    }
}
