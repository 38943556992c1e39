//! Client tracking: every member tracks its own keys, and the router passes its invalidations on.
//! Whenever a way or the map changes, a change may have been missed, and all keys are invalidated.

use std::rc::{Rc, Weak};

use bytes::Bytes;
use quorate_api::tracking::{Invalidation, Invalidations, Tracker};
use quorate_api::{Error, OwnedArgs};

use super::client::Client;
use super::exchange::{BoxedRequest, SessionId};
use super::routes::{Routes, UpstreamId};
use super::shared::Shared;

/// What a new way must be told of a client's tracker.
pub(super) struct Tracking {
    queue: Weak<Invalidations>,
    prefixes: Vec<Bytes>,
    hears_own_writes: bool,
}

pub(super) struct RoutedTracker {
    shared: Rc<Shared>,
    id: SessionId,
    queue: Weak<Invalidations>,
    /// With shards it has no keys, but refuses prefixes at once where a member would do so later.
    root: Box<dyn Tracker>,
}

impl Client {
    /// Begins its tracking, if it has any, at the member on `upstream`.
    pub(super) fn track_on(&mut self, routes: &mut Routes, upstream: UpstreamId) {
        let Some(tracking) = &self.tracking else { return };
        self.sessions.tell(routes, upstream, BoxedRequest::BeginTracking);
        if !tracking.prefixes.is_empty() {
            self.sessions.tell(
                routes,
                upstream,
                BoxedRequest::TrackPrefixes(tracking.prefixes.clone()),
            );
        }
        if !tracking.hears_own_writes {
            self.sessions.tell(routes, upstream, BoxedRequest::HearOwnWrites(false));
        }
    }

    /// These keys have changed; `None`: any key may have.
    pub(super) fn invalidate(&self, keys: Option<Vec<Bytes>>) {
        if let Some(queue) = self.tracking.as_ref().and_then(|it| it.queue.upgrade()) {
            queue.push(keys.map_or(Invalidation::All, Invalidation::from_iter));
        }
    }

    pub(super) fn invalidate_all(&self) {
        self.invalidate(None);
    }
}

fn admit_all(shared: &Shared) -> Result<(), Error> {
    let routes = &mut shared.table.borrow_mut().routes;
    routes.shards().try_for_each(|shard| routes.admit(shard, false))
}

impl RoutedTracker {
    /// `root` tracks for the session `id` into `queue`.
    pub(super) fn begin(
        shared: &Rc<Shared>,
        id: SessionId,
        queue: Weak<Invalidations>,
        root: Box<dyn Tracker>,
    ) -> Result<Self, Error> {
        admit_all(shared)?;
        let tracking =
            Tracking { queue: Weak::clone(&queue), prefixes: Vec::new(), hears_own_writes: true };
        shared.table.borrow_mut().with(id, |client, routes| {
            client.tracking = Some(Box::new(tracking));
            routes.all_current().into_iter().for_each(|upstream| client.track_on(routes, upstream));
        });
        Ok(Self { shared: Rc::clone(shared), id, queue, root })
    }

    /// Makes a change, and tells all members of it, unless the session has ended or has another
    /// tracker by now.
    fn change(
        &self,
        change: impl FnOnce(&mut Option<Box<Tracking>>),
        other: impl Fn() -> BoxedRequest,
    ) {
        // The links are borrowed here only during a panic.
        let Ok(mut table) = self.shared.table.try_borrow_mut() else { return };
        table.with(self.id, |client, routes| {
            if client.tracking.as_ref().is_some_and(|it| it.queue.ptr_eq(&self.queue)) {
                change(&mut client.tracking);
                routes
                    .all_current()
                    .into_iter()
                    .for_each(|upstream| client.sessions.tell(routes, upstream, other()));
            }
        });
    }
}

impl Tracker for RoutedTracker {
    fn read(&mut self, keys: &[&[u8]]) {
        if !self.shared.is_routing() {
            return self.root.read(keys);
        }
        // Only the submission tells their database, and so their members.
        let has_shards = self.shared.table.borrow_mut().with(self.id, |client, routes| {
            client.tracked = Some(Box::new(OwnedArgs::new(keys)));
            routes.layout.has_shards()
        });
        if has_shards == Some(false) {
            self.root.read(keys);
        }
    }

    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error> {
        admit_all(&self.shared)?;
        self.root.add_prefixes(prefixes)?;
        self.change(
            |tracking| tracking.iter_mut().for_each(|it| it.prefixes.extend_from_slice(prefixes)),
            || BoxedRequest::TrackPrefixes(prefixes.to_vec()),
        );
        Ok(())
    }

    fn hear_own_writes(&mut self, hears: bool) {
        self.root.hear_own_writes(hears);
        self.change(
            |tracking| tracking.iter_mut().for_each(|it| it.hears_own_writes = hears),
            || BoxedRequest::HearOwnWrites(hears),
        );
    }
}

impl Drop for RoutedTracker {
    fn drop(&mut self) {
        self.change(|tracking| *tracking = None, || BoxedRequest::EndTracking);
    }
}
