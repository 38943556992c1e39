//! The root's end of the ways to the members: the table of sessions. It sorts what comes back by
//! session, and tells the sessions when a way or the map changes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_api::limits::PENDING_BYTES_MAX;
use quorate_api::shards::ShardId;

use super::client::{Client, discard};
use super::exchange::{Batch, BoxedRequest, Event, Exchange, Request, SessionId, Waiting};
use super::layout::Layout;
use super::retry::Mode;
use super::routes::{Routes, Upstream, UpstreamId};

/// A batch of this weight is sent without waiting for the end of the turn.
pub(super) const BATCH_BYTES: usize = 256 * 1024;
/// The ways share this many bytes of unanswered requests, and the router keeps a copy of them.
/// Beyond it each still has an equal part of as many, so that a shard that stands still can't stop
/// the others.
pub(super) const QUEUED_BYTES_SHARED: usize = PENDING_BYTES_MAX / 2;

pub(super) struct ClientTable {
    pub(super) routes: Routes,
    clients: Vec<Option<Client>>,
    /// The places that have no client.
    free: Vec<usize>,
    last_generation: u64,
    /// The clients that are due.
    due: Vec<SessionId>,
    /// Those whose session has ended, but whose writes may have to be repeated.
    left: Vec<SessionId>,
    /// Reused memory.
    events: Vec<(SessionId, Event)>,
}

impl ClientTable {
    pub(super) fn new(routes: Routes) -> Self {
        let (clients, free, last_generation, due, left, events) = Default::default();
        Self { routes, clients, free, last_generation, due, left, events }
    }

    pub(super) fn open(&mut self) -> SessionId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.clients.push(None);
            self.clients.len() - 1
        });
        self.last_generation += 1;
        let id = SessionId { index, generation: self.last_generation };
        self.clients.get_mut(index).into_iter().for_each(|place| *place = Some(Client::new(id)));
        id
    }

    /// Calls `act` with a client, unless it is closed.
    #[inline]
    pub(super) fn with<T>(
        &mut self,
        id: SessionId,
        act: impl FnOnce(&mut Client, &mut Routes) -> T,
    ) -> Option<T> {
        let client = self.clients.get_mut(id.index)?.as_mut().filter(|it| it.sessions.id == id)?;
        let was_due = client.mode == Mode::RecheckPending;
        let result = act(client, &mut self.routes);
        if client.mode == Mode::RecheckPending && !was_due {
            self.due.push(id);
            self.routes.wake_sender();
        }
        Some(result)
    }

    fn with_all(&mut self, mut act: impl FnMut(&mut Client, &mut Routes)) {
        for id in Vec::from_iter(self.clients.iter().flatten().map(|client| client.sessions.id)) {
            self.with(id, &mut act);
        }
    }

    /// A session has ended.
    pub(super) fn leave(&mut self, id: SessionId) {
        let stays = self.with(id, |client, routes| {
            client.has_pending_writes() && {
                client.cut_short(routes);
                routes.wake_sender();
                true
            }
        });
        if stays == Some(true) { self.left.push(id) } else { self.close(id) }
    }

    fn close(&mut self, id: SessionId) {
        if let Some(client) = self.clients.get_mut(id.index).and_then(Option::take) {
            client.close(&mut self.routes);
            self.free.push(id.index);
        }
    }

    /// Ends a turn: sends what is due, and the batches. `cx` is woken when there is more.
    pub(super) fn send(&mut self, cx: &mut Context<'_>) {
        // What happens from here on needs no other turn, unless it makes a client due.
        self.routes.sender = None;
        for id in std::mem::take(&mut self.due) {
            self.with(id, Client::recheck);
        }
        for id in std::mem::take(&mut self.left) {
            let stays = self.with(id, |client, routes| {
                while let Poll::Ready((answered, _)) = client.poll(routes, cx) {
                    discard(routes, answered);
                }
                client.has_pending_writes()
            });
            if stays == Some(true) { self.left.push(id) } else { self.close(id) }
        }
        self.routes.send();
        self.routes.sender = Some(cx.waker().clone());
        if !self.due.is_empty() {
            self.routes.wake_sender();
        }
    }

    /// Has all clients that hold requests look at them again.
    pub(super) fn recheck_held_requests(&mut self) {
        if self.routes.held_bytes > 0 {
            self.with_all(|client, _| client.mode.schedule_recheck());
        }
    }

    /// Routes by `layout` from now on.
    pub(super) fn set_layout(&mut self, layout: Layout) {
        let (now, routes) = (self.routes.env.clock.now(), &mut self.routes);
        let before = std::mem::replace(&mut routes.layout, Rc::new(layout));
        for shard in routes.shards().skip(before.map.count().into()) {
            routes.route(shard).into_iter().for_each(|route| route.lost_at = now);
        }
        routes.version += 1;
        routes.need.send_replace(());
        if before.map != routes.layout.map {
            self.with_all(|client, _| client.invalidate_all());
        }
        self.with_all(|client, _| client.mode.schedule_recheck());
    }

    /// Makes `exchange` the way to `shard`. Somebody must [receive](ClientTable::receive) from it.
    pub(super) fn add_upstream(
        &mut self,
        shard: ShardId,
        exchange: Arc<Exchange>,
        is_local: bool,
    ) -> UpstreamId {
        self.retire_upstream(shard);
        let (now, routes) = (self.routes.env.clock.now(), &mut self.routes);
        let id = routes.upstreams.iter().position(Option::is_none).unwrap_or_else(|| {
            routes.upstreams.push(None);
            routes.upstreams.len() - 1
        });
        let upstream =
            Upstream { shard, exchange, batch: Batch::default(), is_local, unanswered: 0 };
        if let Some(place) = routes.upstreams.get_mut(id) {
            *place = Some(upstream);
        }
        if let Some(route) = routes.route(shard) {
            (route.upstream, route.opened_at, route.failure) = (Some(id), Some(now), None);
        }
        routes.version += 1;
        if is_local {
            routes.share_tracking();
        }
        self.with_all(|client, routes| {
            // Order matters: what it reads after the invalidation must come after the tracking.
            client.track_on(routes, id);
            client.invalidate_all();
            client.mode.schedule_recheck();
        });
        id
    }

    /// Sends no more requests on the way to `shard`, and takes the blocked commands back.
    pub(super) fn retire_upstream(&mut self, shard: ShardId) {
        let now = self.routes.env.clock.now();
        let Some(route) = self.routes.route(shard) else { return };
        let Some(upstream) = route.upstream.take() else { return };
        route.lost_at = now;
        self.routes.version += 1;
        self.routes.need.send_replace(());
        self.routes.upstream(upstream).into_iter().for_each(|upstream| upstream.wake());
        self.with_all(|client, routes| {
            if client
                .sessions
                .find(upstream)
                .is_some_and(|upstream_session| !upstream_session.sent.is_empty())
            {
                client.end_wait(routes);
            }
        });
    }

    /// Takes what has come on a way. Ready when the way is closed.
    pub(super) fn receive(&mut self, id: UpstreamId, cx: &Context<'_>) -> Poll<()> {
        const EVENTS_KEPT: usize = 16 * 1024;
        let Some(upstream) = self.routes.upstream(id) else { return Poll::Ready(()) };
        let (shard, mut events) = (upstream.shard, std::mem::take(&mut self.events));
        let is_over = {
            let mut state = upstream.exchange.lock();
            std::mem::swap(&mut state.events, &mut events);
            state.router = Some(cx.waker().clone());
            state.is_over
        };
        let mut has_retired = false;
        for (session, event) in events.drain(..) {
            has_retired |= matches!(event, Event::Retired);
            self.deliver(id, session, event);
        }
        events.shrink_to(EVENTS_KEPT);
        self.events = events;
        if (is_over || has_retired) && self.routes.upstream_for(shard) == Some(id) {
            self.retire_upstream(shard);
        }
        let is_idle = self.routes.upstream(id).is_some_and(|upstream| upstream.unanswered == 0);
        if !is_over && (!is_idle || self.routes.upstream_for(shard) == Some(id)) {
            return Poll::Pending;
        }
        self.remove_upstream(id);
        Poll::Ready(())
    }

    #[inline]
    fn deliver(&mut self, upstream: UpstreamId, id: SessionId, event: Event) {
        let mut event = Some(event);
        self.with(id, |client, routes| match event.take() {
            Some(Event::Answer(answered)) => client.on_response(routes, upstream, answered),
            Some(Event::Waiting(waiting)) => {
                client.on_wait_status(routes, upstream, waiting, None);
                client.wake();
            }
            Some(Event::Resolved(ids)) => {
                client.on_wait_status(routes, upstream, Waiting::MayBeServed, Some(ids))
            }
            Some(Event::Invalidation(keys, _load)) => client.invalidate(keys),
            Some(Event::Retired) | None => {}
        });
        if let Some(Event::Answer(answered)) = event {
            discard(&self.routes, answered);
        }
    }

    fn remove_upstream(&mut self, id: UpstreamId) {
        let Some(upstream) = self.routes.upstreams.get_mut(id).and_then(Option::take) else {
            return;
        };
        let batches = std::mem::take(&mut upstream.exchange.lock().batches);
        upstream.exchange.close();
        let mut unsent = BTreeMap::<u64, usize>::new();
        for (session, request) in
            batches.iter().chain([&upstream.batch]).flat_map(|it| &it.requests)
        {
            let is_answered = match request {
                Request::Call { .. } => true,
                Request::BoxedRequest(other) => {
                    matches!(**other, BoxedRequest::Call(..) | BoxedRequest::Transact(..))
                }
            };
            *unsent.entry(session.generation).or_default() += usize::from(is_answered);
        }
        if upstream.is_local {
            self.routes.share_tracking();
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
