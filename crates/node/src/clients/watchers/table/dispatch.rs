//! Dispatches new revisions: finds and wakes the idle watchers whose keys have changed, and
//! advances the head, which is the last dispatched revision.

use quorate_env::Mono;

use super::{STEPS_MAX, State, Table, WATCHER_STEPS};
use crate::clients::watchers::page::HistoryPage;

/// The changes that have yet to be dispatched to idle watchers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Backlog {
    #[default]
    None,
    /// The events of the newest page, starting at index `at`. `is_mid_revision` is true if the
    /// revision of that event is partly dispatched.
    Page { at: usize, is_mid_revision: bool },
    /// The changes up to revision `through` are unknown, so they may affect every watcher.
    Gap { through: i64 },
}

impl Table {
    /// Returns the revision from which the changes of all keys should be read now, if a read is
    /// needed.
    pub(in crate::clients::watchers) fn next_to_read(&mut self) -> Option<i64> {
        if !matches!(self.backlog, Backlog::None) {
            return None;
        }
        let next = self.head + 1;
        if next < self.revisions.compacted {
            self.backlog = Backlog::Gap { through: self.revisions.compacted - 1 };
            return None;
        }
        (next <= self.revisions.current).then_some(next)
    }

    /// Caches the page that [`Table::next_to_read`] has requested, and schedules its events for
    /// dispatch.
    pub(in crate::clients::watchers) fn add_recent(&mut self, page: HistoryPage, now: Mono) {
        // Ignore a stale page. While there are no watchers, the head jumps to the current revision,
        // so it may have moved during the read.
        if self.expects(page.from) && page.through > self.head {
            self.pages.add_recent(page, now);
            self.backlog = Backlog::Page { at: 0, is_mid_revision: false };
        }
    }

    /// Skips a revision that cannot be read for all keys at once. Each watcher then tries to read
    /// that revision for its own key range.
    pub(in crate::clients::watchers) fn skip_recent(&mut self, revision: i64) {
        if self.expects(revision) {
            self.backlog = Backlog::Gap { through: revision };
        }
    }

    fn expects(&self, revision: i64) -> bool {
        revision == self.head + 1 && matches!(self.backlog, Backlog::None)
    }

    /// Returns true while a revision is only partly dispatched. A watcher that became idle now
    /// could miss an event that has already been matched against the idle watchers.
    pub(super) fn is_mid_revision(&self) -> bool {
        matches!(self.backlog, Backlog::Gap { .. } | Backlog::Page { is_mid_revision: true, .. })
    }

    pub(super) fn move_head(&mut self, revision: i64) {
        self.head = revision;
        self.wake_waiting_streams();
    }

    pub(super) fn dispatch(&mut self) {
        let was_mid_revision = self.is_mid_revision();
        while self.steps < STEPS_MAX {
            match self.backlog {
                Backlog::None => return,
                Backlog::Gap { through } => self.dispatch_gap(through),
                Backlog::Page { at, .. } => self.dispatch_event(at),
            }
            // Streams can be polled only between revisions, so end this event loop iteration here.
            // If every iteration ended within a revision, the streams would starve for as long as
            // the load lasts.
            if was_mid_revision && !self.is_mid_revision() {
                self.steps = self.steps.max(STEPS_MAX);
            }
        }
    }

    fn dispatch_gap(&mut self, through: i64) {
        self.steps += WATCHER_STEPS;
        if let Some(key) = self.idle.any() {
            return self.set_state(key, State::Due);
        }
        self.backlog = Backlog::None;
        self.move_head(through);
    }

    /// Wakes one idle watcher whose range contains the event at index `at` of the newest page. If
    /// no such watcher remains, advances to the next event.
    fn dispatch_event(&mut self, at: usize) {
        let page = self.pages.newest().expect("a page stays until the head has passed it");
        let Some(event) = page.events.get(at) else {
            self.backlog = Backlog::None;
            return self.move_head(page.through);
        };
        if let Some(key) = self.idle.find(event.key()) {
            self.steps += WATCHER_STEPS;
            self.backlog = Backlog::Page { at, is_mid_revision: true };
            return self.set_state(key, State::Due);
        }
        self.steps += 1;
        // After the last event, clear the backlog immediately, because a fully dispatched page may
        // be evicted before the next event loop iteration.
        if at + 1 == page.events.len() {
            self.backlog = Backlog::None;
            return self.move_head(page.through);
        }
        let revision = event.revision();
        let is_mid_revision =
            page.events.get(at + 1).is_some_and(|next| next.revision() == revision);
        self.backlog = Backlog::Page { at: at + 1, is_mid_revision };
        if !is_mid_revision {
            self.move_head(revision);
        }
    }
}
