//! Moves the head: finds the idle watchers that the latest changes concern.

use quorate_env::Mono;

use super::{STEPS_MAX, State, Table, WATCHER_STEPS};
use crate::watchers::page::Page;

/// What the head has yet to pass.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Backlog {
    #[default]
    None,
    /// The newest page, from this event on.
    Page { at: usize, is_interrupted: bool },
    /// Revisions whose changes are not known, so they may concern every watcher.
    Gap { through: i64 },
}

impl Table {
    /// The revision from which the changes of all keys should be read now, if any.
    pub(in crate::watchers) fn next_to_read(&mut self) -> Option<i64> {
        let (Backlog::None, next) = (self.backlog, self.head + 1) else { return None };
        if next < self.revisions.compacted {
            self.backlog = Backlog::Gap { through: self.revisions.compacted - 1 };
            return None;
        }
        (next <= self.revisions.current).then_some(next)
    }

    /// Takes what was read after [`Table::next_to_read`].
    pub(in crate::watchers) fn add_recent(&mut self, page: Page, now: Mono) {
        // Drop a stale page: the head jumps ahead whenever there are no watchers.
        if self.expects(page.from) && page.through > self.head {
            self.pages.add_recent(page, now);
            self.backlog = Backlog::Page { at: 0, is_interrupted: false };
        }
    }

    /// Skips a revision that can't be read for all keys. Each watcher then tries to read its own
    /// range of it.
    pub(in crate::watchers) fn skip_recent(&mut self, revision: i64) {
        if self.expects(revision) {
            self.backlog = Backlog::Gap { through: revision };
        }
    }

    fn expects(&self, revision: i64) -> bool {
        revision == self.head + 1 && matches!(self.backlog, Backlog::None)
    }

    /// True between two turns that dispatch the same revision. A watcher that became idle now could
    /// miss a change that was already looked up.
    pub(super) fn is_interrupted(&self) -> bool {
        matches!(self.backlog, Backlog::Gap { .. } | Backlog::Page { is_interrupted: true, .. })
    }

    pub(super) fn move_head(&mut self, revision: i64) {
        self.head = revision;
        self.wake_held();
    }

    pub(super) fn dispatch(&mut self) {
        let was_interrupted = self.is_interrupted();
        while self.steps < STEPS_MAX {
            match self.backlog {
                Backlog::None => return,
                Backlog::Gap { through } => self.dispatch_gap(through),
                Backlog::Page { at, .. } => self.dispatch_event(at),
            }
            // Streams can be polled only between revisions, so end this turn here. If every turn
            // ended within a revision, they would wait for as long as the load lasts.
            if was_interrupted && !self.is_interrupted() {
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

    /// Finds one watcher for the event at `at`, or else goes on to the next event.
    fn dispatch_event(&mut self, at: usize) {
        let page = self.pages.newest().expect("a page stays until the head has passed it");
        let Some(event) = page.events.get(at) else {
            self.backlog = Backlog::None;
            return self.move_head(page.through);
        };
        if let Some(key) = self.idle.find(event.key()) {
            self.steps += WATCHER_STEPS;
            self.backlog = Backlog::Page { at, is_interrupted: true };
            return self.set_state(key, State::Due);
        }
        self.steps += 1;
        // Clear the backlog now: once the head reaches the end of the page, the page may expire
        // before the next turn.
        if at + 1 == page.events.len() {
            self.backlog = Backlog::None;
            return self.move_head(page.through);
        }
        let revision = event.revision();
        let is_interrupted = page.events.get(at + 1).is_some_and(|it| it.revision() == revision);
        self.backlog = Backlog::Page { at: at + 1, is_interrupted };
        if !is_interrupted {
            self.move_head(revision);
        }
    }
}
