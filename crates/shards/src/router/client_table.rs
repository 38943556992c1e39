//! The router's table of client sessions. Dispatches events from shard members to their sessions,
//! and notifies all sessions when an upstream or the shard layout changes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_api::shards::ShardId;

use super::backlog::QueueState;
use super::client::{Client, discard};
use super::exchange::{Batch, BoxedRequest, Event, RelayChannel, Request, SessionId, WaitState};
use super::layout::Layout;
use super::planted::forget_new_namespace;
use super::routes::{Routes, Upstream, UpstreamId};

/// A request batch that reaches this size is sent immediately, instead of at the end of the event
/// loop iteration.
pub(super) const BATCH_BYTES: usize = 256 * 1024;

pub(super) struct ClientTable {
    pub(super) routes: Routes,
    clients: Vec<Option<Client>>,
    /// The indexes of the unused entries in `clients`.
    free: Vec<usize>,
    last_generation: u64,
    /// The clients whose backlogs must advance at the end of this event loop iteration.
    due: Vec<SessionId>,
    /// Some client may have held requests, which must time out eventually.
    has_held_requests: bool,
    /// Disconnected clients that stay in the table because their writes may still need a retry.
    disconnected: Vec<SessionId>,
    /// A scratch buffer for received events, kept to avoid allocations.
    events: Vec<(SessionId, Event)>,
}

impl ClientTable {
    pub(super) fn new(routes: Routes) -> Self {
        Self {
            routes,
            clients: Vec::new(),
            free: Vec::new(),
            last_generation: 0,
            due: Vec::new(),
            has_held_requests: false,
            disconnected: Vec::new(),
            events: Vec::new(),
        }
    }

    pub(super) fn open(&mut self) -> SessionId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.clients.push(None);
            self.clients.len() - 1
        });
        self.last_generation += 1;
        let id = SessionId { index, generation: self.last_generation };
        if let Some(entry) = self.clients.get_mut(index) {
            assert!(entry.is_none(), "the free list contains only unused entries");
            *entry = Some(Client::new(id));
        }
        id
    }

    /// Calls `act` with the client `id`, and schedules the client's backlog if `act` has made the
    /// backlog due. Returns `None` if the client is closed.
    #[inline]
    pub(super) fn with<T>(
        &mut self,
        id: SessionId,
        act: impl FnOnce(&mut Client, &mut Routes) -> T,
    ) -> Option<T> {
        let client =
            self.clients.get_mut(id.index)?.as_mut().filter(|client| client.sessions.id == id)?;
        let was_due = client.backlog.is_due;
        let result = act(client, &mut self.routes);
        if client.backlog.is_due && !was_due {
            self.due.push(id);
            self.routes.schedule_flush();
        }
        Some(result)
    }

    #[cfg(test)]
    pub(super) fn backlogs(&self) -> impl Iterator<Item = &super::backlog::Backlog> {
        self.clients.iter().flatten().map(|client| &client.backlog)
    }

    fn with_all(&mut self, mut act: impl FnMut(&mut Client, &mut Routes)) {
        for id in Vec::from_iter(self.clients.iter().flatten().map(|client| client.sessions.id)) {
            self.with(id, &mut act);
        }
    }

    /// Handles the end of a client's session. The client stays in the table until its pending
    /// writes have completed.
    pub(super) fn disconnect(&mut self, id: SessionId) {
        let must_stay = self.with(id, |client, routes| {
            if !client.has_pending_writes() {
                return false;
            }
            client.cut_short(routes);
            routes.schedule_flush();
            true
        });
        if must_stay == Some(true) { self.disconnected.push(id) } else { self.close(id) }
    }

    fn close(&mut self, id: SessionId) {
        if let Some(client) = self.clients.get_mut(id.index).and_then(Option::take) {
            client.close(&mut self.routes);
            self.free.push(id.index);
        }
    }

    /// Runs at the end of an event loop iteration: advances the backlogs, closes disconnected
    /// clients whose writes have completed, and sends all batches. Wakes `cx` when there is more
    /// work.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        // Clear the waker so that requests queued below do not wake this task again: this call
        // sends them. Only a backlog that becomes due again needs another iteration.
        self.routes.flush_waker = None;
        for id in std::mem::take(&mut self.due) {
            let has_held = self.with(id, |client, routes| {
                client.advance_backlog(routes);
                client.backlog.queues.values().any(|queue| !queue.held.is_empty())
            });
            self.has_held_requests |= has_held == Some(true);
        }
        for id in std::mem::take(&mut self.disconnected) {
            let must_stay = self.with(id, |client, routes| {
                while let Poll::Ready((response, _)) = client.poll(routes, cx) {
                    discard(routes, response);
                }
                client.has_pending_writes()
            });
            if must_stay == Some(true) { self.disconnected.push(id) } else { self.close(id) }
        }
        self.routes.flush(cx);
        self.routes.flush_waker = Some(cx.waker().clone());
        if !self.due.is_empty() {
            self.routes.schedule_flush();
        }
    }

    /// Schedules the backlog of every client, so that held requests time out.
    pub(super) fn schedule_backlogs(&mut self) {
        if std::mem::take(&mut self.has_held_requests) {
            self.with_all(|client, _| client.backlog.schedule());
        }
    }

    /// Switches to a new shard layout, and drains the groups whose keys have changed. Invalidates
    /// all client-side caches if the shard map has changed.
    pub(super) fn set_layout(&mut self, layout: Layout) {
        let now = self.routes.env.clock.now();
        let routes = &mut self.routes;
        let before = std::mem::replace(&mut routes.layout, Rc::new(layout));
        for shard in routes.shards().skip(before.map.count().into()) {
            if let Some(route) = routes.route(shard) {
                route.lost_at = now;
            }
        }
        routes.version += 1;
        routes.reconnect.send_replace(());
        let mut changed = routes.layout.groups_changed_since(&before);
        forget_new_namespace(&mut changed, &before);
        if before.map != routes.layout.map {
            self.with_all(|client, _| client.invalidate_all());
        }
        self.with_all(|client, _| {
            if !client.queue.is_empty() {
                changed
                    .iter()
                    .for_each(|shard| _ = client.backlog.enter(*shard, QueueState::KeysMoved));
                client.backlog.schedule();
            }
        });
    }

    /// Makes `exchange` the upstream for new requests to `shard`. The caller must start a task that
    /// polls [`ClientTable::receive`] with the returned ID.
    pub(super) fn add_upstream(
        &mut self,
        shard: ShardId,
        exchange: Arc<RelayChannel>,
        is_local: bool,
    ) -> UpstreamId {
        self.retire_upstream(shard);
        let now = self.routes.env.clock.now();
        let routes = &mut self.routes;
        let id = routes.upstreams.iter().position(Option::is_none).unwrap_or_else(|| {
            routes.upstreams.push(None);
            routes.upstreams.len() - 1
        });
        let upstream =
            Upstream { shard, exchange, batch: Batch::default(), is_local, unanswered: 0 };
        if let Some(entry) = routes.upstreams.get_mut(id) {
            *entry = Some(upstream);
        }
        if let Some(route) = routes.route(shard) {
            assert!(route.upstream.is_none(), "the shard's previous upstream must be retired");
            route.upstream = Some(id);
            route.opened_at = Some(now);
            route.failure = None;
        }
        routes.version += 1;
        if is_local {
            routes.distribute_tracking_limit();
        }
        self.with_all(|client, routes| {
            // Order matters: start tracking on the new member before invalidating the client's
            // cache, so that every read after the invalidation is tracked.
            client.track_on(routes, id);
            client.invalidate_all();
            client.backlog.schedule();
        });
        id
    }

    /// Stops sending new requests on the current upstream of `shard`, and withdraws the commands
    /// that are blocked there so that they can be retried on another member.
    pub(super) fn retire_upstream(&mut self, shard: ShardId) {
        let now = self.routes.env.clock.now();
        let Some(route) = self.routes.route(shard) else { return };
        let Some(upstream) = route.upstream.take() else { return };
        route.lost_at = now;
        self.routes.version += 1;
        self.routes.reconnect.send_replace(());
        if let Some(upstream) = self.routes.upstream(upstream) {
            upstream.wake();
        }
        self.with_all(|client, routes| {
            if client.sessions.find(upstream).is_some_and(|session| !session.sent.is_empty()) {
                client.backlog.enter(shard, QueueState::Draining);
                client.end_wait(routes);
            }
        });
    }

    /// Delivers the events from upstream `id` to their clients. Removes the upstream and returns
    /// `Ready` once the member's side has closed, or once the upstream is retired and has no
    /// outstanding responses.
    pub(super) fn receive(&mut self, id: UpstreamId, cx: &Context<'_>) -> Poll<()> {
        const EVENTS_CAPACITY: usize = 16 * 1024;
        let Some(upstream) = self.routes.upstream(id) else { return Poll::Ready(()) };
        let shard = upstream.shard;
        let mut events = std::mem::take(&mut self.events);
        let is_member_closed = {
            let mut state = upstream.exchange.lock();
            std::mem::swap(&mut state.events, &mut events);
            state.router_waker = Some(cx.waker().clone());
            state.is_member_closed
        };
        let mut has_retired = false;
        for (session, event) in events.drain(..) {
            has_retired |= matches!(event, Event::Retired);
            self.deliver(id, session, event);
        }
        events.shrink_to(EVENTS_CAPACITY);
        self.events = events;
        self.routes.rounds.report_responses(&*self.routes.env.clock);
        if (is_member_closed || has_retired) && self.routes.upstream_for(shard) == Some(id) {
            self.retire_upstream(shard);
        }
        let is_idle = self.routes.upstream(id).is_some_and(|upstream| upstream.unanswered == 0);
        if !is_member_closed && (!is_idle || self.routes.upstream_for(shard) == Some(id)) {
            return Poll::Pending;
        }
        self.remove_upstream(id);
        Poll::Ready(())
    }

    #[inline]
    fn deliver(&mut self, upstream: UpstreamId, id: SessionId, event: Event) {
        let mut event = Some(event);
        self.with(id, |client, routes| match event.take() {
            Some(Event::Answer(response)) => client.on_response(routes, upstream, response),
            Some(Event::Waiting(waiting)) => {
                client.on_wait_status(routes, upstream, waiting, None);
                client.wake();
            }
            Some(Event::Resolved(ids)) => {
                client.on_wait_status(routes, upstream, WaitState::MayBeServed, Some(ids));
            }
            Some(Event::Invalidation(keys, _reservation)) => client.invalidate(keys),
            Some(Event::Retired | Event::Probe(_) | Event::Disconnect) | None => {}
        });
        if let Some(Event::Answer(response)) = event {
            discard(&self.routes, response);
        }
    }

    fn remove_upstream(&mut self, id: UpstreamId) {
        let Some(upstream) = self.routes.upstreams.get_mut(id).and_then(Option::take) else {
            return;
        };
        assert_ne!(
            self.routes.upstream_for(upstream.shard),
            Some(id),
            "an upstream must be retired before it is removed"
        );
        let batches = {
            let state = &mut *upstream.exchange.lock();
            state.batches.append(&mut state.gathered);
            std::mem::take(&mut state.batches)
        };
        upstream.exchange.close();
        let mut unsent = BTreeMap::<u64, usize>::new();
        for (session, request) in
            batches.iter().chain([&upstream.batch]).flat_map(|batch| &batch.requests)
        {
            let expects_response = match request {
                Request::Call { .. } => true,
                Request::Boxed(boxed) => {
                    matches!(**boxed, BoxedRequest::Call(..) | BoxedRequest::Transact(..))
                }
            };
            *unsent.entry(session.generation).or_default() += usize::from(expects_response);
        }
        if upstream.is_local {
            self.routes.distribute_tracking_limit();
        }
        self.with_all(|client, routes| {
            let unsent = unsent.get(&client.sessions.id.generation);
            client.on_upstream_closed(routes, id, unsent.copied().unwrap_or(0));
            client.invalidate_all();
        });
    }
}

impl Drop for ClientTable {
    fn drop(&mut self) {
        self.routes.upstreams.iter().flatten().for_each(|upstream| upstream.exchange.close());
    }
}
