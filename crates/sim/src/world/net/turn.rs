//! Collects the wake-ups, future events and trace lines that one network operation causes, so that
//! they can be processed after the network's lock is released.

use std::task::Waker;
use std::time::Duration;

use super::event::NetEvent;
use crate::world::host::HostId;
use crate::world::time::SimTime;

/// The actions that result from a network operation. They run after the network's lock is released.
pub(crate) struct DeferredActions {
    pub(super) now: SimTime,
    pub(super) later: Vec<(Duration, NetEvent)>,
    pub(super) woken: Vec<Waker>,
    pub(super) dropped: Vec<Waker>,
    pub(super) told: Vec<(HostId, String)>,
}

impl DeferredActions {
    pub(super) fn later(&mut self, after: Duration, event: NetEvent) {
        self.later.push((after, event));
    }

    pub(super) fn wake(&mut self, waker: &mut Option<Waker>) {
        self.woken.extend(waker.take());
    }

    pub(super) fn tell(&mut self, host: HostId, what: String) {
        self.told.push((host, what));
    }
}
