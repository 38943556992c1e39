//! A page of history: all changes to a key range within a range of revisions. A page is read once
//! and shared by many watchers.

use std::sync::{Arc, OnceLock};

use quorate_api::versioned::Event;

use super::interval::Interval;

/// A page with fewer events than this has no key index, and is scanned linearly.
const INDEXED_EVENTS_MIN: usize = 64;
/// The memory overhead of an event, excluding its keys and values.
const EVENT_BYTES: usize = size_of::<Event>() + size_of::<SharedEvent>();

/// An event that watchers share, both with and without the previous key-value pair (`prev_kv`).
pub(super) struct SharedEvent {
    pub(super) full: Arc<Event>,
    without_prev_kv: OnceLock<Arc<Event>>,
}

impl SharedEvent {
    pub(super) fn key(&self) -> &[u8] {
        &self.full.kv.key
    }

    pub(super) fn revision(&self) -> i64 {
        self.full.kv.mod_revision
    }

    pub(super) fn without_prev_kv(&self) -> &Arc<Event> {
        if self.full.prev_kv.is_none() {
            return &self.full;
        }
        let kind = self.full.kind;
        let kv = &self.full.kv;
        self.without_prev_kv.get_or_init(|| Arc::new(Event { kind, kv: kv.clone(), prev_kv: None }))
    }
}

/// Returns the memory that an event keeps allocated, including its keys and values.
pub(super) fn bytes_of(event: &Event) -> usize {
    let pairs = std::iter::once(&event.kv).chain(&event.prev_kv);
    EVENT_BYTES + pairs.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>()
}

pub(super) struct HistoryPage {
    pub(super) interval: Interval,
    /// The first revision that the page covers.
    pub(super) from: i64,
    /// The last revision that the page covers.
    pub(super) through: i64,
    pub(super) events: Vec<SharedEvent>,
    pub(super) bytes: usize,
    /// Indexes into `events`, sorted by key. Without this index, each of thousands of watchers
    /// would have to examine every event. Empty for small pages.
    by_key: Vec<usize>,
}

impl HistoryPage {
    pub(super) fn new(interval: Interval, from: i64, through: i64, events: Vec<Event>) -> Self {
        let bytes = size_of::<Self>() + events.iter().map(bytes_of).sum::<usize>();
        let share = |event| SharedEvent { full: Arc::new(event), without_prev_kv: OnceLock::new() };
        let events: Vec<SharedEvent> = events.into_iter().map(share).collect();
        let mut by_key = Vec::new();
        if events.len() >= INDEXED_EVENTS_MIN {
            by_key.extend(0..events.len());
            by_key.sort_unstable_by_key(|at| events.get(*at).map(SharedEvent::key));
        }
        Self { interval, from, through, events, bytes, by_key }
    }

    /// Returns true if the page covers `revision` for all keys in `interval`.
    pub(super) fn covers(&self, interval: &Interval, revision: i64) -> bool {
        (self.from..=self.through).contains(&revision) && self.interval.covers(interval)
    }

    /// Returns the page's events for keys in `interval`, in order and starting at `revision`. Also
    /// returns the number of events that must be examined to find them.
    pub(super) fn matches<'a>(
        &'a self,
        interval: &'a Interval,
        revision: i64,
    ) -> (impl Iterator<Item = &'a SharedEvent>, usize) {
        let first = self.events.partition_point(|event| event.revision() < revision);
        let key = |at: &usize| self.events.get(*at).map_or(&[][..], SharedEvent::key);
        let low = self.by_key.partition_point(|at| *key(at) < *interval.start);
        let high = self.by_key.partition_point(|at| interval.end.is_above(key(at)));
        let within = self.by_key.get(low..high).unwrap_or_default();
        let mut found = Vec::new();
        let mut rest = first..self.events.len();
        // Use the key index only if it rules out most events, because sorting the matches back into
        // revision order costs several times as much per event as a scan.
        if !self.by_key.is_empty() && within.len() < rest.len() / 8 {
            found.extend(within.iter().filter(|at| **at >= first));
            found.sort_unstable();
            rest = 0..0;
        }
        let steps = found.len() + rest.len();
        let events = found.into_iter().chain(rest).filter_map(|at| self.events.get(at));
        (events.filter(|event| interval.contains(event.key())), steps)
    }
}
