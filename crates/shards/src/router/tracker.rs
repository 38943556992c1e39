//! Client-side caching (`CLIENT TRACKING`) across shards. Each shard member tracks its own keys,
//! and the router forwards the members' invalidations to the client. An invalidation can be lost
//! when an upstream or the shard map changes, so the router then invalidates the client's whole
//! cache.

use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_api::limits::BUFFER_POOL_BYTES_MIN;
use quorate_api::tracking::{Invalidation, Invalidations, Tracker};
use quorate_api::{Call, Error, OwnedArgs};

use super::client::Client;
use super::exchange::{BoxedRequest, SessionId};
use super::routes::{Routes, UpstreamId};
use super::saved_request::RequestBody;
use super::shared::RouterState;

/// A client's `CLIENT TRACKING` settings, which the router replays to each member that it connects
/// to.
pub(super) struct TrackingSettings {
    queue: Weak<Invalidations>,
    prefixes: Vec<Bytes>,
    hears_own_writes: bool,
}

pub(super) struct RoutedTracker {
    shared: Rc<RouterState>,
    id: SessionId,
    queue: Weak<Invalidations>,
    /// The client's tracker on the root group. In a sharded cluster it tracks no keys, but it
    /// rejects prefixes synchronously that a shard member could only reject later.
    root: Box<dyn Tracker>,
}

impl Client {
    /// Sends the client's tracking settings to the member on `upstream`, if the client has enabled
    /// tracking.
    pub(super) fn track_on(&mut self, routes: &mut Routes, upstream: UpstreamId) {
        let Some(tracking) = &self.tracking else { return };
        self.sessions.send_control(routes, upstream, BoxedRequest::BeginTracking);
        if !tracking.prefixes.is_empty() {
            self.sessions.send_control(
                routes,
                upstream,
                BoxedRequest::TrackPrefixes(tracking.prefixes.clone()),
            );
        }
        if !tracking.hears_own_writes {
            self.sessions.send_control(routes, upstream, BoxedRequest::HearOwnWrites(false));
        }
    }

    /// Returns the keys that the client may cache after `work`, for a request whose tracked keys
    /// the router has not saved. At worst, a superfluous key causes a superfluous invalidation.
    pub(super) fn keys_to_track(&self, work: &RequestBody) -> Option<Box<OwnedArgs>> {
        if !self.tracking.as_ref()?.prefixes.is_empty() {
            return None;
        }
        let calls: Vec<Call<'_>> = match work {
            RequestBody::Command(command) => vec![command.as_call()],
            RequestBody::Transaction(all) => all.calls.iter().map(|call| call.as_call()).collect(),
        };
        let mut keys = Vec::new();
        for Call { spec, args, .. } in calls {
            if spec.asked_for(args).is_read() {
                keys.extend(spec.key_positions(args).map(|at| args.at(at)));
            }
        }
        (!keys.is_empty()).then(|| Box::new(OwnedArgs::new(keys)))
    }

    /// Invalidates `keys` in the client's cache, or the whole cache if `keys` is `None`.
    pub(super) fn invalidate(&self, keys: Option<Vec<Bytes>>) {
        if let Some(queue) = self.tracking.as_ref().and_then(|it| it.queue.upgrade()) {
            queue.push(keys.map_or(Invalidation::All, Invalidation::from_iter));
        }
    }

    pub(super) fn invalidate_all(&self) {
        self.invalidate(None);
    }
}

/// Fails if a stalled member has a long queue. Requests for tracking have no response, so the
/// front-end's limit on unanswered commands does not bound them.
fn check_queues(shared: &RouterState) -> Result<(), Error> {
    let routes = &shared.table.borrow().routes;
    for upstream in routes.shards().filter_map(|shard| routes.current(shard)) {
        if upstream.exchange.queued_bytes.load(Ordering::Relaxed) > BUFFER_POOL_BYTES_MIN {
            let shard = upstream.shard.name();
            let reason = format!("too many requests wait for {shard}; enable tracking later");
            return Err(Error::Overloaded { reason: reason.into() });
        }
    }
    Ok(())
}

impl RoutedTracker {
    /// Enables tracking for session `id` on every connected shard. Invalidations are delivered to
    /// `queue`. `root` is the session's tracker on the root group, which uses the same queue.
    pub(super) fn begin(
        shared: &Rc<RouterState>,
        id: SessionId,
        queue: Weak<Invalidations>,
        root: Box<dyn Tracker>,
    ) -> Result<Self, Error> {
        check_queues(shared)?;
        let tracking = TrackingSettings {
            queue: Weak::clone(&queue),
            prefixes: Vec::new(),
            hears_own_writes: true,
        };
        shared.table.borrow_mut().with(id, |client, routes| {
            client.tracking = Some(Box::new(tracking));
            for upstream in routes.all_current() {
                client.track_on(routes, upstream);
            }
        });
        Ok(Self { shared: Rc::clone(shared), id, queue, root })
    }

    /// Applies `change` to the client's tracking settings, and sends the result of `make_request`
    /// to every connected shard. Does nothing if the session has ended or has replaced this
    /// tracker.
    fn change(
        &self,
        change: impl FnOnce(&mut Option<Box<TrackingSettings>>),
        make_request: impl Fn() -> BoxedRequest,
    ) {
        // The client table can already be borrowed here only while a panic is unwinding.
        let Ok(mut table) = self.shared.table.try_borrow_mut() else { return };
        table.with(self.id, |client, routes| {
            if client.tracking.as_ref().is_some_and(|it| it.queue.ptr_eq(&self.queue)) {
                change(&mut client.tracking);
                for upstream in routes.all_current() {
                    client.sessions.send_control(routes, upstream, make_request());
                }
            }
        });
    }
}

impl Tracker for RoutedTracker {
    fn read(&mut self, keys: &[&[u8]]) {
        if !self.shared.is_routing() {
            return self.root.read(keys);
        }
        // Save the keys until the client submits the read. Only the command specifies the database,
        // which the router needs in order to find the keys' shards.
        let has_shards = self.shared.table.borrow_mut().with(self.id, |client, routes| {
            client.tracked = Some(Box::new(OwnedArgs::new(keys)));
            routes.layout.has_shards()
        });
        if has_shards == Some(false) {
            self.root.read(keys);
        }
    }

    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error> {
        check_queues(&self.shared)?;
        self.root.add_prefixes(prefixes)?;
        self.change(
            |tracking| {
                if let Some(tracking) = tracking {
                    tracking.prefixes.extend_from_slice(prefixes);
                }
            },
            || BoxedRequest::TrackPrefixes(prefixes.to_vec()),
        );
        Ok(())
    }

    fn hear_own_writes(&mut self, hears: bool) {
        self.root.hear_own_writes(hears);
        self.change(
            |tracking| {
                if let Some(tracking) = tracking {
                    tracking.hears_own_writes = hears;
                }
            },
            || BoxedRequest::HearOwnWrites(hears),
        );
    }
}

impl Drop for RoutedTracker {
    fn drop(&mut self) {
        self.change(|tracking| *tracking = None, || BoxedRequest::EndTracking);
    }
}
