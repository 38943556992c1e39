//! Plans the catch-up reads, which fetch older history for watchers that are behind.
//!
//! A read starts at the next revision of the watcher that has waited longest, so a watcher that is
//! far behind does not delay one that has nearly caught up. The resulting page serves every watcher
//! whose next revision it contains, and those watchers then share the following page too.

use quorate_api::versioned::watch::WatchNotification;
use quorate_env::Mono;

use super::{STEPS_MAX, State, Table, WATCHER_STEPS, Watcher, WatcherKey};
use crate::clients::watchers::interval::Interval;
use crate::clients::watchers::page::HistoryPage;

/// If more watchers than this are behind, a catch-up read covers all keys instead of merging the
/// watchers' key ranges.
const MERGED_RANGES_MAX: usize = 256;

impl Table {
    fn watcher(&self, (stream, id): WatcherKey) -> Option<&Watcher> {
        self.streams.get(&stream)?.watchers.get(&id)
    }

    /// Returns the key range and the first revision of the next catch-up read, if one is needed.
    pub(in crate::clients::watchers) fn next_catch_up(&mut self) -> Option<(Interval, i64)> {
        if self.sweep_cursor.is_some() {
            return None;
        }
        let first = self.watcher(*self.behind.first_key_value()?.1)?;
        let mut interval = Interval::clone(&first.interval);
        let from = first.next;
        if first.needs_own_read {
            return Some((interval, from));
        }
        if self.behind.len() > MERGED_RANGES_MAX {
            return Some((Interval::ALL, from));
        }
        let others = self.behind.values().filter_map(|key| self.watcher(*key));
        for other in others {
            if other.next >= from {
                interval.extend(&other.interval);
            }
        }
        self.steps += self.behind.len();
        Some((interval, from))
    }

    pub(in crate::clients::watchers) fn add_catch_up(&mut self, page: HistoryPage, now: Mono) {
        self.pages.add_catch_up(page, now);
        self.sweep_cursor = Some(0);
    }

    /// Handles the rejection of the catch-up read of `interval` that started at revision `from`.
    pub(in crate::clients::watchers) fn fail_catch_up(
        &mut self,
        interval: &Interval,
        from: i64,
        reason: String,
    ) {
        if from < self.revisions.compacted {
            self.sweep_cursor = Some(0);
            return;
        }
        let Some((_, &key)) = self.behind.first_key_value() else { return };
        let Some(first) = self.watcher_mut(key).filter(|first| first.next == from) else { return };
        if *first.interval != *interval {
            // The other watchers' keys may have made the reply too large, so retry with only this
            // watcher's key range.
            first.needs_own_read = true;
            return;
        }
        first.end = Some(Box::new(WatchNotification::Cancelled { id: key.1, reason }));
        self.set_state(key, State::Due);
    }

    /// Resumes each lagging watcher whose next revision is now cached or has been compacted, within
    /// the work budget.
    pub(super) fn sweep(&mut self) {
        while let Some(position) = self.sweep_cursor
            && self.steps < STEPS_MAX
        {
            let next =
                self.behind.range(position..).next().map(|(position, key)| (*position, *key));
            self.sweep_cursor = next.map(|(position, _)| position + 1);
            let Some((_, key)) = next else { return };
            self.steps += WATCHER_STEPS;
            let can_resume = |watcher: &Watcher| {
                watcher.next < self.revisions.compacted
                    || self.pages.find(&watcher.interval, watcher.next).is_some()
            };
            if self.watcher(key).is_some_and(can_resume) {
                self.set_state(key, State::Due);
            }
        }
    }
}
