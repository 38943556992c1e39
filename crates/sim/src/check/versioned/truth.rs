//! Reconstructs the history of the versioned keys from the clients' observations.
//!
//! An acknowledged write defines the changes at its revision, regardless of the events that
//! watchers received. For other revisions, such as writes with unknown outcomes and lease
//! expirations, the history is the union of all watchers' events, which forces the watchers to
//! agree with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_api::versioned::{Event, EventKind, KeyRange, KeyValue};

use super::Observations;
use crate::check::violation::Violation;

#[derive(Debug, Default)]
pub(super) struct TrueHistory<'a> {
    changes: BTreeMap<i64, BTreeMap<&'a Bytes, &'a Event>>,
    /// The same events as in `changes`, indexed by key and then by revision.
    by_key: BTreeMap<&'a Bytes, BTreeMap<i64, &'a Event>>,
    /// Revisions that may have more changes than are known.
    unknown: BTreeSet<i64>,
}

impl<'a> TrueHistory<'a> {
    pub(super) fn of(record: &'a Observations) -> (Self, Vec<Violation>) {
        let (mut true_history, mut violations) = (Self::default(), Vec::new());
        let mut acknowledged = BTreeSet::new();
        for write in &record.writes {
            if write.first().is_some_and(|event| !acknowledged.insert(event.kv.mod_revision)) {
                violations.push(Violation::new("revisions", format!("given twice: {write:?}")));
            }
            write.iter().for_each(|event| true_history.add(event));
        }
        true_history.unknown =
            (2..=record.highest).filter(|it| !acknowledged.contains(it)).collect();
        for delivery in &record.deliveries {
            let events = delivery.events.iter();
            events
                .filter(|it| !acknowledged.contains(&it.kv.mod_revision))
                .for_each(|it| true_history.add(it));
            if delivery.range == KeyRange::all() {
                delivery
                    .revisions
                    .clone()
                    .for_each(|revision| _ = true_history.unknown.remove(&revision));
            }
        }
        (true_history, violations)
    }

    fn add(&mut self, event: &'a Event) {
        let (key, revision) = (&event.kv.key, event.kv.mod_revision);
        self.changes.entry(revision).or_default().entry(key).or_insert(event);
        self.by_key.entry(key).or_default().entry(revision).or_insert(event);
    }

    /// Returns the events in `revisions`, sorted by revision and then by key.
    pub(super) fn events(&self, revisions: RangeInclusive<i64>) -> impl Iterator<Item = &'a Event> {
        let within = self.changes.range(*revisions.start()..);
        let within = within.take_while(move |(revision, _)| revisions.contains(revision));
        within.flat_map(|(_, events)| events.values().copied())
    }

    pub(super) fn is_empty(&self, revision: i64) -> bool {
        !self.changes.contains_key(&revision)
    }

    /// All keys that are known to have existed.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a Bytes> {
        self.by_key.keys().copied()
    }

    /// What `key` held at `revision`; `None` if that is not known.
    #[expect(clippy::option_option, reason = "a key may be known to be absent")]
    pub(super) fn value_at(&self, key: &Bytes, revision: i64) -> Option<Option<&'a KeyValue>> {
        let last = self.by_key.get(key).and_then(|all| all.range(..=revision).next_back());
        let since = last.map_or(0, |(revision, _)| *revision);
        if self.unknown.range(since + 1..).next().is_some_and(|unknown| *unknown <= revision) {
            return None;
        }
        Some(last.filter(|(_, event)| event.kind == EventKind::Put).map(|(_, event)| &event.kv))
    }
}
