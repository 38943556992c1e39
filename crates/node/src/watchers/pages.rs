//! The pages that watchers read from. They are only a cache: what is not here is in the history.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_env::Mono;

use super::interval::Interval;
use super::page::Page;

/// The memory for each of the two kinds of pages. The newest one stays whatever its size.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most pages of passes. Each lookup goes through all of them.
const PASSES_MAX: usize = 8;
/// A watcher that has not taken a page in this time is slow, and may as well read it again.
const AGE_MAX: Duration = Duration::from_secs(2);
/// Freeing a page with more events takes too long for the loop.
const FREED_EVENTS_MAX: usize = 1024;

/// Pages in the order of their arrival.
#[derive(Default)]
struct Queue {
    pages: VecDeque<(Mono, Page)>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, page: Page, now: Mono, pages_max: usize, garbage: &mut Vec<Page>) {
        self.bytes += page.bytes;
        self.pages.push_back((now, page));
        while self.pages.len() > pages_max || (self.pages.len() > 1 && self.bytes > BYTES_MAX) {
            self.pop(garbage);
        }
    }

    fn pop(&mut self, garbage: &mut Vec<Page>) {
        let Some((_, page)) = self.pages.pop_front() else { return };
        self.bytes -= page.bytes;
        if page.events.len() > FREED_EVENTS_MAX {
            garbage.push(page);
        }
    }
}

#[derive(Default)]
pub(super) struct Pages {
    /// The latest changes of all keys, by revision.
    recent: Queue,
    /// What was read for watchers that are behind.
    passes: Queue,
    /// Pages to free elsewhere.
    pub(super) garbage: Vec<Page>,
}

impl Pages {
    pub(super) fn add_recent(&mut self, page: Page, now: Mono) {
        self.recent.push(page, now, usize::MAX, &mut self.garbage);
    }

    pub(super) fn add_pass(&mut self, page: Page, now: Mono) {
        self.passes.push(page, now, PASSES_MAX, &mut self.garbage);
    }

    /// The page that was last added with [`Pages::add_recent`].
    pub(super) fn newest(&self) -> Option<&Page> {
        self.recent.pages.back().map(|(_, page)| page)
    }

    /// A page with what a watcher of `interval` needs next.
    pub(super) fn find(&self, interval: &Interval, revision: i64) -> Option<&Page> {
        let at = self.recent.pages.partition_point(|(_, page)| page.through < revision);
        let pages = self.recent.pages.get(at).into_iter().chain(&self.passes.pages);
        pages.map(|(_, page)| page).find(|page| page.has(interval, revision))
    }

    /// Drops old pages, unless they reach beyond `head`: those are not dispatched yet.
    pub(super) fn expire(&mut self, now: Mono, head: i64) {
        let is_old = |(at, page): &(Mono, Page)| now.since(*at) > AGE_MAX && page.through <= head;
        for queue in [&mut self.recent, &mut self.passes] {
            while queue.pages.front().is_some_and(is_old) {
                queue.pop(&mut self.garbage);
            }
        }
    }
}
