//! Implements etcd's Watch service, which multiplexes many watchers on one stream.
//!
//! The stream stops fetching events and reading requests until the client has read the earlier
//! responses. Events for a slow client are therefore not queued here; its watchers fall behind in
//! the revision history instead.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_api::versioned::watch::{self, WatchId, WatchNotification, WatchRefusal, WatchStream};
use quorate_api::versioned::{self, Changes, EventKind, KeyRange, Request as _};

use crate::call::{Call, LARGE_BYTES};
use crate::messages::{Event, EventType, Filter, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::peer;
use crate::status::{Code, Status};
use crate::wire::{CallTransport, Format};

/// The watch ID of a response that concerns no watcher, or all watchers.
const NO_WATCHER: WatchId = -1;
/// The maximum size of a fragment, unless a single event is larger.
const FRAGMENT_BYTES: usize = 1536 * 1024;
/// The initial and the maximum polling interval of a stream that waits for memory.
const MEMORY_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_secs(1));
/// The maximum number of requests and notices that a stream processes before it yields.
const TURN_STEPS_MAX: usize = 128;

pub(super) async fn serve(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    call.confirm_login().await.map_err(resumable)?;
    let stream = call.server.api.watch(call.check(None)?).map_err(resumable)?;
    let mut watchers = Watchers {
        call,
        wire,
        stream,
        fragmented: BTreeSet::new(),
        unannounced: 0,
        held: None,
        has_requests: true,
        steps: 0,
    };
    loop {
        let (id, revision, events) = poll_fn(|cx| watchers.poll_events(cx)).await?;
        let weight = events.iter().map(|event| event.weight()).sum();
        let reserved = reserve(call, weight).await;
        // Check the login again: the node ends a stream if the user's permissions change, but not
        // if the user's password does.
        call.check(None).map_err(resumable)?;
        let response = watchers.response(id, revision);
        let bytes_max = if watchers.fragmented.contains(&id) { FRAGMENT_BYTES } else { usize::MAX };
        let format = call.format;
        let encode = move || fragments(format, &response, &events, bytes_max);
        let encoded = call.server.work(weight > LARGE_BYTES, encode).await;
        let held: Vec<_> = encoded.into_iter().map(|bytes| call.peer.hold_events(bytes)).collect();
        drop(reserved);
        for response in held {
            poll_fn(|cx| wire.poll_ready(cx)).await?;
            wire.send(response)?;
        }
    }
}

/// Waits until memory is available for `bytes` of events, and reserves it.
async fn reserve(call: &Call, bytes: usize) -> peer::QueuedResponse {
    let mut pause = MEMORY_PAUSES.0;
    while !call.peer.has_space_for_events(bytes) {
        call.server.env.clock.sleep(pause).await;
        pause = MEMORY_PAUSES.1.min(2 * pause);
    }
    call.peer.reserve_for_events(bytes)
}

/// Returns a status that makes etcd clients resume their watches on a new stream. "No leader" would
/// end the watches permanently.
fn resumable(why: impl std::fmt::Display) -> Status {
    Status::new(Code::Unavailable, why.to_string())
}

struct Watchers<'a> {
    call: &'a Call,
    wire: &'a dyn CallTransport,
    stream: Box<dyn WatchStream>,
    /// The watchers that accept fragmented responses.
    fragmented: BTreeSet<WatchId>,
    /// The number of watchers whose creation has not been confirmed to the client yet.
    unannounced: usize,
    /// A response that waits until `unannounced` is 0, because clients match responses to requests
    /// by their order.
    held: Option<PendingReply>,
    /// False once the client has closed its request stream. Its watchers continue.
    has_requests: bool,
    /// The number of steps since this stream last yielded.
    steps: usize,
}

enum PendingReply {
    Refusal(String),
    Cancel(WatchId),
}

/// A watcher's ID, the revision up to which its events are complete, and the events.
type EventBatch = (WatchId, i64, Vec<Arc<versioned::Event>>);

impl Watchers<'_> {
    /// Serves requests and notices until there are events.
    fn poll_events(&mut self, cx: &mut Context<'_>) -> Poll<Result<EventBatch, Status>> {
        loop {
            self.steps += 1;
            if self.steps > TURN_STEPS_MAX {
                self.steps = 0;
                self.call.server.env.tasks.wake_later(cx.waker());
                return Poll::Pending;
            }
            ready!(self.wire.poll_ready(cx))?;
            if let Some(held) = self.held.take_if(|_| self.unannounced == 0) {
                self.release(held)?;
                continue;
            }
            let has_asked = self.poll_request(cx)?.is_ready();
            match self.stream.poll_next(cx) {
                Poll::Ready(WatchNotification::Events { id, revision, events }) => {
                    return Poll::Ready(Ok((id, revision, events)));
                }
                Poll::Ready(notice) => self.tell(notice)?,
                Poll::Pending if has_asked => {}
                Poll::Pending => {
                    self.steps = 0;
                    return Poll::Pending;
                }
            }
        }
    }

    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if !self.has_requests || self.held.is_some() {
            return Poll::Pending;
        }
        let Some(bytes) = ready!(self.wire.poll_receive(cx, self.call.request_bytes_max()))? else {
            self.has_requests = false;
            return Poll::Pending;
        };
        let request: WatchRequest = self.call.format.decode(bytes)?;
        if let Some(create) = request.create_request {
            self.held = self.create(create).err().map(PendingReply::Refusal);
        } else if let Some(cancel) = request.cancel_request {
            self.held = Some(PendingReply::Cancel(cancel.watch_id));
        } else if request.progress_request.is_some() {
            self.stream.request_progress();
        }
        Poll::Ready(Ok(()))
    }

    /// Creates a watcher. The error is etcd's message for the rejection.
    fn create(&mut self, create: WatchCreateRequest) -> Result<(), String> {
        let key = if create.key.is_empty() { Bytes::from_static(b"\0") } else { create.key };
        let range = KeyRange { key, range_end: create.range_end };
        let start = create.start_revision;
        if start < 0 {
            return Err(Status::COMPACTED.to_string());
        }
        let changes = Changes { range: range.clone(), ..Changes::default() };
        self.call.check(Some(&changes.call())).map_err(|Status { code, message, .. }| {
            format!("rpc error: code = {code:?} desc = {message}")
        })?;
        let request = watch::WatchRequest {
            range,
            start_revision: (start > 0).then_some(start),
            prev_kv: create.prev_kv,
            no_put: create.filters.contains(&Filter::NOPUT),
            no_delete: create.filters.contains(&Filter::NODELETE),
            progress_notify: create.progress_notify,
        };
        let id = self.stream.create((create.watch_id != 0).then_some(create.watch_id), request);
        let id = id.map_err(|refusal| match refusal {
            WatchRefusal::DuplicateId => {
                "mvcc: duplicate watch ID provided on the WatchStream".into()
            }
            WatchRefusal::EmptyRange => "mvcc: watcher range is empty".into(),
            other => other.to_string(),
        })?;
        self.fragmented.extend(create.fragment.then_some(id));
        self.unannounced += 1;
        Ok(())
    }

    fn release(&mut self, held: PendingReply) -> Result<(), Status> {
        let response = match held {
            PendingReply::Refusal(cancel_reason) => {
                WatchResponse { created: true, cancel_reason, ..self.cancelled(NO_WATCHER) }
            }
            PendingReply::Cancel(id) if self.stream.cancel(id) => self.cancelled(id),
            // etcd does not respond to the cancellation of an unknown watcher.
            PendingReply::Cancel(_) => return Ok(()),
        };
        self.call.send(self.wire, &response)
    }

    fn tell(&mut self, notice: WatchNotification) -> Result<(), Status> {
        let response = match notice {
            WatchNotification::Created { id, revision } => {
                self.unannounced = self.unannounced.saturating_sub(1);
                WatchResponse { created: true, ..self.response(id, revision) }
            }
            WatchNotification::Progress { id, revision } => {
                self.response(id.unwrap_or(NO_WATCHER), revision)
            }
            WatchNotification::Compacted { id, compact_revision } => {
                WatchResponse { compact_revision, ..self.cancelled(id) }
            }
            WatchNotification::Cancelled { id, reason } => {
                WatchResponse { cancel_reason: reason, ..self.cancelled(id) }
            }
            WatchNotification::NoLeader if self.call.needs_leader => return Err(Status::NO_LEADER),
            WatchNotification::NoLeader | WatchNotification::Events { .. } => return Ok(()),
            WatchNotification::Ended(error) => return Err(resumable(error)),
        };
        self.call.send(self.wire, &response)
    }

    fn response(&self, watch_id: WatchId, revision: i64) -> WatchResponse {
        let header = Some(self.call.server.header(revision));
        WatchResponse { header, watch_id, ..WatchResponse::default() }
    }

    fn cancelled(&mut self, id: WatchId) -> WatchResponse {
        self.fragmented.remove(&id);
        WatchResponse { canceled: true, ..self.response(id, self.call.server.revision()) }
    }
}

/// Encodes `events` into copies of `response`, each with at most `bytes_max` bytes of events.
fn fragments(
    format: Format,
    response: &WatchResponse,
    events: &[Arc<versioned::Event>],
    bytes_max: usize,
) -> Vec<Bytes> {
    let (mut encoded, mut next, mut bytes) = (Vec::new(), response.clone(), 0);
    for event in events {
        let event = Event {
            kind: if event.kind == EventKind::Put { EventType::PUT } else { EventType::DELETE },
            kv: Some(event.kv.clone().into()),
            prev_kv: event.prev_kv.clone().map(Into::into),
        };
        let length = event.encoded_len();
        if bytes + length > bytes_max && !next.events.is_empty() {
            let full = std::mem::replace(&mut next, response.clone());
            encoded.push(format.encode(&WatchResponse { fragment: true, ..full }));
            bytes = 0;
        }
        bytes += length;
        next.events.push(event);
    }
    encoded.push(format.encode(&next));
    encoded
}
