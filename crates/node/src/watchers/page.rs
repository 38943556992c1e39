//! A page of history: all changes of some keys in some revisions, read once for many watchers.

use std::sync::{Arc, OnceLock};

use quorate_api::versioned::Event;

use super::interval::Interval;

/// A smaller page is searched from end to end.
const INDEXED_EVENTS_MIN: usize = 64;
/// The memory of an event besides its keys and values.
const EVENT_BYTES: usize = size_of::<Event>() + size_of::<Shared>();

/// An event, in the two forms in which watchers get it.
pub(super) struct Shared {
    pub(super) whole: Arc<Event>,
    without_prev_kv: OnceLock<Arc<Event>>,
}

impl Shared {
    pub(super) fn key(&self) -> &[u8] {
        &self.whole.kv.key
    }

    pub(super) fn revision(&self) -> i64 {
        self.whole.kv.mod_revision
    }

    pub(super) fn without_prev_kv(&self) -> &Arc<Event> {
        if self.whole.prev_kv.is_none() {
            return &self.whole;
        }
        let (kind, kv) = (self.whole.kind, &self.whole.kv);
        self.without_prev_kv.get_or_init(|| Arc::new(Event { kind, kv: kv.clone(), prev_kv: None }))
    }
}

/// The memory that an event keeps alive.
pub(super) fn bytes_of(event: &Event) -> usize {
    let pairs = std::iter::once(&event.kv).chain(&event.prev_kv);
    EVENT_BYTES + pairs.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>()
}

pub(super) struct Page {
    pub(super) interval: Interval,
    /// Its first revision.
    pub(super) from: i64,
    /// Its last revision.
    pub(super) through: i64,
    pub(super) events: Vec<Shared>,
    pub(super) bytes: usize,
    /// The positions of the events, ordered by their keys. Without it, each of thousands of
    /// watchers would look at each event.
    by_key: Vec<usize>,
}

impl Page {
    pub(super) fn new(interval: Interval, from: i64, through: i64, events: Vec<Event>) -> Self {
        let bytes = size_of::<Self>() + events.iter().map(bytes_of).sum::<usize>();
        let share = |event| Shared { whole: Arc::new(event), without_prev_kv: OnceLock::new() };
        let events: Vec<Shared> = events.into_iter().map(share).collect();
        let mut by_key = Vec::new();
        if events.len() >= INDEXED_EVENTS_MIN {
            by_key.extend(0..events.len());
            by_key.sort_unstable_by_key(|at| events.get(*at).map(Shared::key));
        }
        Self { interval, from, through, events, bytes, by_key }
    }

    /// True if it has what a watcher of `interval` needs next.
    pub(super) fn has(&self, interval: &Interval, revision: i64) -> bool {
        (self.from..=self.through).contains(&revision) && self.interval.covers(interval)
    }

    /// The page's events within `interval` from `revision` on, in order, and how many events must
    /// be looked at to find them all.
    pub(super) fn matches<'a>(
        &'a self,
        interval: &'a Interval,
        revision: i64,
    ) -> (impl Iterator<Item = &'a Shared>, usize) {
        let first = self.events.partition_point(|event| event.revision() < revision);
        let key = |at: &usize| self.events.get(*at).map_or(&[][..], Shared::key);
        let low = self.by_key.partition_point(|at| *key(at) < *interval.start);
        let high = self.by_key.partition_point(|at| interval.end.is_above(key(at)));
        let within = self.by_key.get(low..high).unwrap_or_default();
        let (mut found, mut rest) = (Vec::new(), first..self.events.len());
        // Use the index only if it rules out most events: sorting an event costs several times as
        // much as looking at it.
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
