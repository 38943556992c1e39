//! Caches the pages of history that watchers read from. An evicted page can be read from the
//! history again.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_env::Mono;

use super::interval::Interval;
use super::page::HistoryPage;

/// The memory limit that applies to recent pages and to catch-up pages separately. The newest page
/// of each kind stays cached, whatever its size.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum number of cached catch-up pages. It is small because a lookup scans them linearly.
const CATCH_UP_PAGES_MAX: usize = 8;
/// How long a page stays cached. A watcher that has not consumed the page by then is slow anyway,
/// and can wait for the history to be read again.
const AGE_MAX: Duration = Duration::from_secs(2);
/// A page with more events than this is freed off the event loop, which it would block for too
/// long.
const FREED_EVENTS_MAX: usize = 1024;

/// Cached pages with their insertion times, oldest first.
#[derive(Default)]
struct Queue {
    pages: VecDeque<(Mono, HistoryPage)>,
    bytes: usize,
}

impl Queue {
    fn push(
        &mut self,
        page: HistoryPage,
        now: Mono,
        pages_max: usize,
        garbage: &mut Vec<HistoryPage>,
    ) {
        self.bytes += page.bytes;
        self.pages.push_back((now, page));
        while self.pages.len() > pages_max || (self.pages.len() > 1 && self.bytes > BYTES_MAX) {
            self.pop(garbage);
        }
    }

    fn pop(&mut self, garbage: &mut Vec<HistoryPage>) {
        let Some((_, page)) = self.pages.pop_front() else { return };
        assert!(self.bytes >= page.bytes, "the total includes every cached page");
        self.bytes -= page.bytes;
        if page.events.len() > FREED_EVENTS_MAX {
            garbage.push(page);
        }
    }
}

#[derive(Default)]
pub(super) struct PageCache {
    /// Pages with the latest changes of all keys, in revision order.
    recent: Queue,
    /// Pages that were read for watchers that are behind.
    catch_up: Queue,
    /// Large evicted pages that are waiting to be freed off the event loop.
    pub(super) garbage: Vec<HistoryPage>,
}

impl PageCache {
    pub(super) fn add_recent(&mut self, page: HistoryPage, now: Mono) {
        self.recent.push(page, now, usize::MAX, &mut self.garbage);
    }

    pub(super) fn add_catch_up(&mut self, page: HistoryPage, now: Mono) {
        self.catch_up.push(page, now, CATCH_UP_PAGES_MAX, &mut self.garbage);
    }

    /// Returns the page that was last added with [`PageCache::add_recent`].
    pub(super) fn newest(&self) -> Option<&HistoryPage> {
        self.recent.pages.back().map(|(_, page)| page)
    }

    /// Returns a cached page that covers `revision` for all keys in `interval`.
    pub(super) fn find(&self, interval: &Interval, revision: i64) -> Option<&HistoryPage> {
        let at = self.recent.pages.partition_point(|(_, page)| page.through < revision);
        let pages = self.recent.pages.get(at).into_iter().chain(&self.catch_up.pages);
        pages.map(|(_, page)| page).find(|page| page.covers(interval, revision))
    }

    /// Evicts old pages. A page with revisions after `head` stays, because those revisions have not
    /// been dispatched to the watchers yet.
    pub(super) fn expire(&mut self, now: Mono, head: i64) {
        let is_old =
            |(at, page): &(Mono, HistoryPage)| now.since(*at) > AGE_MAX && page.through <= head;
        for queue in [&mut self.recent, &mut self.catch_up] {
            while queue.pages.front().is_some_and(is_old) {
                queue.pop(&mut self.garbage);
            }
        }
    }
}
