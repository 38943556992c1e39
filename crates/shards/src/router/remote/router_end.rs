//! The router's end of a connection to a shard member on another node. Sends the router's request
//! batches over the network, and passes the member's events back.
//!
//! A connection without outstanding requests or tracking clients becomes idle and sends no
//! heartbeats. The remote node could fail unnoticed during that time, so it must answer a probe
//! before the next batch is sent.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::Answer;
use quorate_api::audit::{Audit, Outcome};
use quorate_api::delivery::{ClientPresence, Recipient};
use tokio::sync::oneshot;

use super::event_codec::{LargeResponse, MemberMessage, RemoteEvent};
use super::pump::FramedLink;
use super::request_codec::{self, RouterMessage};
use crate::router::exchange::{
    Batch, BoxedRequest, Event, RelayChannel, Request, Response, SessionId, SessionWaker,
};

/// Whether the connection to a remote member is in use. Batches are sent only while it is `Active`.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Active` | a heartbeat is due, no request is outstanding, and no client tracks keys | `Idle` |
/// | `Idle` | the router has something to send, and sends a probe first | `Probing` |
/// | `Probing` | the member answers the probe | `Active` |
/// | `Probing` | the next heartbeat is due before the member answers | closed |
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkState {
    Active,
    Idle,
    Probing,
}

pub(super) struct RouterEndpoint {
    pump: FramedLink<MemberMessage>,
    /// A weak reference, so that the router can close the connection by dropping the exchange.
    exchange: Weak<RelayChannel>,
    mode: LinkState,
    /// The number of outstanding responses for each session that has any, by session index and
    /// generation.
    outstanding: BTreeMap<(usize, u64), usize>,
    tracking: BTreeSet<(usize, u64)>,
    /// The client of each open session that has sent a blocking pop.
    recipients: BTreeMap<(usize, u64), Arc<dyn Recipient>>,
    /// The unsent answers to the member's questions whether a blocked client is still connected, in
    /// the order of the questions.
    presence: Vec<bool>,
    /// The size of each sent batch that the remote member has not acknowledged yet, oldest first.
    unacknowledged: VecDeque<usize>,
    /// The ticket numbers of the large responses that this node has delivered or discarded. The
    /// next message returns them, so that the member releases its memory reservations.
    released_tickets: Vec<usize>,
    /// This node's audit log, taken from the clients' session settings. Receives the audit records
    /// that the remote member sends back.
    audit: Audit,
    /// The highest applied log index that the shard has reported with its events. `WAIT` uses this
    /// index, because it covers every write that was acknowledged over this connection.
    applied_index: Arc<AtomicU64>,
    is_leaving: bool,
    /// The number of responses that have arrived on this link.
    responses: u64,
    /// Receives the final value of `responses` if the link ends while a pop may be outstanding.
    receipt: Option<oneshot::Sender<u64>>,
}

fn session_key(id: SessionId) -> (usize, u64) {
    (id.index, id.generation)
}

impl RouterEndpoint {
    pub(super) fn new(
        pump: FramedLink<MemberMessage>,
        exchange: &Arc<RelayChannel>,
        applied_index: Arc<AtomicU64>,
        receipt: Option<oneshot::Sender<u64>>,
    ) -> Self {
        Self {
            pump,
            exchange: Arc::downgrade(exchange),
            mode: LinkState::Active,
            outstanding: BTreeMap::new(),
            tracking: BTreeSet::new(),
            recipients: BTreeMap::new(),
            presence: Vec::new(),
            unacknowledged: VecDeque::new(),
            released_tickets: Vec::new(),
            audit: Audit::default(),
            applied_index,
            is_leaving: false,
            responses: 0,
            receipt,
        }
    }

    pub(super) async fn run(mut self) {
        let ended = poll_fn(|cx| {
            let Some(exchange) = self.exchange.upgrade() else { return Poll::Ready(Ok(())) };
            self.poll_once(&exchange, cx)
        });
        let ended = ended.await;
        tracing::debug!(?ended, connection = ?self.pump.connection, "a link to a shard has ended");
    }

    fn poll_once(
        &mut self,
        exchange: &Arc<RelayChannel>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Some(message) = self.pump.receive(cx, MemberMessage::decode)? {
            self.on_message(exchange, message);
        }
        if !self.presence.is_empty() {
            let answers = RouterMessage::Presence(std::mem::take(&mut self.presence));
            self.pump.connection.send(answers.encode());
        }
        if (self.is_leaving && self.outstanding.is_empty()) || exchange.lock().is_router_closed {
            return Poll::Ready(Ok(()));
        }
        loop {
            let is_beat_due = self.pump.is_beat_due(cx)?;
            if is_beat_due && self.mode == LinkState::Probing {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let is_flushed = self.pump.flush(cx)?;
            let (batch, has_work) = {
                let state = &mut *exchange.lock();
                state.relay_waker = Some(cx.waker().clone());
                self.released_tickets.append(&mut state.woken);
                let has_work = !state.batches.is_empty() || !self.released_tickets.is_empty();
                let can_send = is_flushed && self.mode == LinkState::Active;
                let batch = if can_send { state.batches.pop_front() } else { None };
                (batch, has_work)
            };
            match self.mode {
                _ if !is_flushed => return Poll::Pending,
                LinkState::Active if has_work => self.send(batch.unwrap_or_default()),
                LinkState::Active if is_beat_due => self.heartbeat_or_go_idle(exchange),
                LinkState::Idle if has_work => {
                    self.mode = LinkState::Probing;
                    self.pump.connection.wake();
                    self.pump.connection.send(RouterMessage::Wake.encode());
                }
                LinkState::Active | LinkState::Idle | LinkState::Probing => return Poll::Pending,
            }
        }
    }

    fn heartbeat_or_go_idle(&mut self, exchange: &RelayChannel) {
        let has_requests = !self.unacknowledged.is_empty()
            || exchange.unanswered_bytes.load(Ordering::Relaxed) > 0;
        if has_requests || !self.outstanding.is_empty() || !self.tracking.is_empty() {
            return self.pump.connection.send(Bytes::new());
        }
        self.mode = LinkState::Idle;
        self.pump.connection.rest();
        self.pump.connection.send(RouterMessage::Rest.encode());
        exchange.lock().report.running = None;
    }

    fn send(&mut self, mut batch: Batch) {
        batch.requests.retain(|(_, request)| request_codec::is_forwarded(request));
        for (id, request) in &batch.requests {
            self.record_request(session_key(*id), request);
        }
        self.unacknowledged.push_back(batch.weight);
        let released_tickets = std::mem::take(&mut self.released_tickets);
        self.pump
            .send(batch.weight, move || RouterMessage::Work { released_tickets, batch }.encode());
    }

    /// Records which sessions await responses or use client tracking, because the connection must
    /// not become idle while any session does.
    fn record_request(&mut self, session: (usize, u64), request: &Request) {
        let boxed = match request {
            Request::Call { .. } => None,
            Request::Boxed(boxed) => Some(&**boxed),
        };
        match boxed {
            None | Some(BoxedRequest::Call(..) | BoxedRequest::Transact(..)) => {
                *self.outstanding.entry(session).or_default() += 1;
            }
            Some(BoxedRequest::Caller(caller)) => {
                if let Some(sender) = &caller.sender {
                    self.audit = sender.audit.clone();
                }
            }
            Some(BoxedRequest::BeginTracking) => _ = self.tracking.insert(session),
            Some(BoxedRequest::EndTracking) => _ = self.tracking.remove(&session),
            Some(BoxedRequest::Recipient(Some(recipient))) => {
                self.recipients.insert(session, Arc::clone(recipient));
            }
            Some(BoxedRequest::Close) => {
                self.recipients.remove(&session);
                self.outstanding.remove(&session);
                self.tracking.remove(&session);
            }
            Some(_) => {}
        }
    }

    fn on_message(&mut self, exchange: &Arc<RelayChannel>, message: MemberMessage) {
        if message.answers_probe && self.mode == LinkState::Probing {
            self.mode = LinkState::Active;
        }
        self.is_leaving |= message.is_leaving;
        if !message.events.is_empty() {
            self.applied_index.fetch_max(message.applied, Ordering::Relaxed);
        }
        let acknowledged =
            self.unacknowledged.drain(..message.batches.min(self.unacknowledged.len())).sum();
        exchange.unanswered_bytes.store(message.held_bytes, Ordering::Relaxed);
        exchange.queued_bytes.fetch_sub(acknowledged, Ordering::Relaxed);
        for record in message.flushes {
            self.audit.note(Outcome::Ok, || record);
        }
        let events = message
            .events
            .into_iter()
            .filter_map(|(id, event)| Some((id, self.on_event(exchange, id, event)?)));
        let mut events = Vec::from_iter(events);
        exchange.update_and_wake(|state| {
            if let Some((running, copied_revision)) = message.report {
                state.report.running = running;
                state.report.copied_revision = copied_revision;
            }
            state.events.append(&mut events);
            if state.events.is_empty() { None } else { state.router_waker.take() }
        });
    }

    /// Converts `event` for the router, or returns `None` after handling the event here.
    fn on_event(
        &mut self,
        exchange: &Arc<RelayChannel>,
        id: SessionId,
        event: RemoteEvent,
    ) -> Option<Event> {
        Some(match event {
            RemoteEvent::Answer { answer, execution_time, large, messages } => {
                let response = self.on_answer(exchange, id, answer, large);
                Event::Answer(Response { execution_time, messages, ..response })
            }
            RemoteEvent::Resolved(ids) => Event::Resolved(ids),
            RemoteEvent::Retired => Event::Retired,
            RemoteEvent::Waiting(waiting) => Event::Waiting(waiting),
            // The router delivers an invalidation immediately, so an empty memory reservation is
            // enough.
            RemoteEvent::Invalidation(keys) => {
                Event::Invalidation(keys, SessionWaker::new(exchange, 0).reserve(0))
            }
            RemoteEvent::Probe => {
                let presence = self.recipients.get(&session_key(id)).map(|client| client.check());
                self.presence.push(matches!(presence, Some(ClientPresence::Known(true))));
                return None;
            }
            RemoteEvent::Disconnect => {
                self.recipients.get(&session_key(id))?.disconnect();
                return None;
            }
        })
    }

    /// Counts a response as received, and reserves memory for the response if it is `large`.
    fn on_answer(
        &mut self,
        exchange: &Arc<RelayChannel>,
        id: SessionId,
        answer: Answer,
        large: Option<LargeResponse>,
    ) -> Response {
        self.responses += 1;
        if let Entry::Occupied(mut outstanding) = self.outstanding.entry(session_key(id)) {
            *outstanding.get_mut() -= 1;
            if *outstanding.get() == 0 {
                outstanding.remove();
            }
        }
        let Some(large) = large else {
            return answer.into();
        };
        if large.is_read
            && let Err(error) = exchange.check_space(large.bytes)
        {
            self.pump.free(answer);
            self.released_tickets.push(large.ticket);
            return Err(error).into();
        }
        let reservation = SessionWaker::reserve_and_notify(exchange, large.ticket, large.bytes);
        Response { reservation: Some(reservation), ..answer.into() }
    }
}

impl Drop for RouterEndpoint {
    fn drop(&mut self) {
        if self.outstanding.keys().any(|session| self.recipients.contains_key(session))
            && let Some(receipt) = self.receipt.take()
        {
            // The send fails only if the process is exiting.
            receipt.send(self.responses).unwrap_or(());
        }
        let Some(exchange) = self.exchange.upgrade() else { return };
        exchange.update_and_wake(|state| {
            state.is_member_closed = true;
            state.report.running = None;
            state.router_waker.take()
        });
    }
}
