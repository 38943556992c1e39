//! Keeps all scheduled events of the simulation in time order.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::host::HostId;
use super::lane_queue::LaneQueue;
use super::net::event::NetEvent;
use super::time::SimTime;

/// A scheduled event of the simulation.
pub(crate) enum Event {
    /// The host's first timer is due.
    Timers(HostId),
    /// A worker thread's next job is due.
    Job(Arc<LaneQueue>),
    /// The host's pause has ended, unless a later one has begun.
    Resume(HostId),
    /// A network event is due.
    Wire(NetEvent),
}

/// The position of an event in the timeline. The sequence number keeps simultaneous events in
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventKey {
    pub(crate) at: SimTime,
    sequence: u64,
}

/// All future events.
#[derive(Default)]
pub(crate) struct Timeline {
    sequence: u64,
    events: BTreeMap<EventKey, Event>,
}

impl Timeline {
    pub(crate) fn insert(&mut self, at: SimTime, event: Event) -> EventKey {
        self.sequence += 1;
        let place = EventKey { at, sequence: self.sequence };
        self.events.insert(place, event);
        place
    }

    pub(crate) fn remove(&mut self, place: EventKey) {
        self.events.remove(&place);
    }

    pub(crate) fn next_at(&self) -> Option<SimTime> {
        self.events.first_key_value().map(|(place, _)| place.at)
    }

    /// Removes and returns the first event, if it is due.
    pub(crate) fn pop_due(&mut self, now: SimTime) -> Option<Event> {
        let entry = self.events.first_entry()?;
        (entry.key().at <= now).then(|| entry.remove())
    }
}
