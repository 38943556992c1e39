//! Passes over the history for watchers that are behind.
//!
//! A pass begins at the next revision of the watcher that has waited longest, so a watcher that is
//! far behind does not hold up one that has nearly caught up. All watchers whose next revision is
//! in the resulting page are served from it, and then need the same next page.

use quorate_api::versioned::watch::Notice;
use quorate_env::Mono;

use super::{Key, STEPS_MAX, State, Table, WATCHER_STEPS, Watcher};
use crate::watchers::interval::Interval;
use crate::watchers::page::Page;

/// With more watchers behind, a pass reads all keys instead of comparing their ranges.
const COMPARED_MAX: usize = 256;

impl Table {
    fn behind(&self, (stream, id): Key) -> Option<&Watcher> {
        self.streams.get(&stream)?.watchers.get(&id)
    }

    /// The keys and the first revision of the next pass, if one is needed.
    pub(in crate::watchers) fn next_pass(&mut self) -> Option<(Interval, i64)> {
        if self.unswept.is_some() {
            return None;
        }
        let first = self.behind(*self.behind.first_key_value()?.1)?;
        let (mut interval, from) = (Interval::clone(&first.interval), first.next);
        if first.needs_own_pass {
            return Some((interval, from));
        }
        if self.behind.len() > COMPARED_MAX {
            return Some((Interval::ALL, from));
        }
        let others = self.behind.values().filter_map(|key| self.behind(*key));
        others.filter(|it| it.next >= from).for_each(|it| interval.extend(&it.interval));
        self.steps += self.behind.len();
        Some((interval, from))
    }

    pub(in crate::watchers) fn add_pass(&mut self, page: Page, now: Mono) {
        self.pages.add_pass(page, now);
        self.unswept = Some(0);
    }

    /// The pass over `interval` from revision `from` was refused with this text.
    pub(in crate::watchers) fn fail_pass(&mut self, interval: &Interval, from: i64, why: String) {
        if from < self.revisions.compacted {
            self.unswept = Some(0);
            return;
        }
        let Some((_, &key)) = self.behind.first_key_value() else { return };
        let Some(first) = self.watcher(key).filter(|first| first.next == from) else { return };
        if *first.interval != *interval {
            // The other watchers' keys may have made the reply too large, so retry without them.
            first.needs_own_pass = true;
            return;
        }
        first.end = Some(Box::new(Notice::Cancelled { id: key.1, reason: why }));
        self.set_state(key, State::Due);
    }

    /// Makes a waiting watcher due if a page has its next revision, or that revision is compacted.
    pub(super) fn sweep(&mut self) {
        while let Some(place) = self.unswept.filter(|_| self.steps < STEPS_MAX) {
            let next = self.behind.range(place..).next().map(|(place, key)| (*place, *key));
            self.unswept = next.map(|(place, _)| place + 1);
            let Some((_, key)) = next else { return };
            self.steps += WATCHER_STEPS;
            let can_go_on = |it: &Watcher| {
                it.next < self.revisions.compacted
                    || self.pages.find(&it.interval, it.next).is_some()
            };
            if self.behind(key).is_some_and(can_go_on) {
                self.set_state(key, State::Due);
            }
        }
    }
}
