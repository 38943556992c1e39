//! Chooses the next notification of a watch stream. This code runs on the task that polls the
//! stream, not in the event loop.

use std::sync::Arc;
use std::task::Waker;

use quorate_api::versioned::watch::{WatchId, WatchNotification};
use quorate_api::versioned::{Event, EventKind};
use quorate_consensus::planted::{self, PlantedBug};

use super::{STEPS_MAX, State, StreamId, Table, WATCHER_STEPS, Watcher, WatcherKey};
use crate::clients::watchers::page::bytes_of;
use crate::clients::watchers::pages::PageCache;

/// Once a notification reaches this size, no further revision is added to it. Many gRPC clients
/// reject messages above 4 MiB.
const NOTICE_BYTES: usize = 512 * 1024;

/// The result of polling a watch stream.
#[derive(Debug)]
pub(crate) enum PollResult {
    Notice(WatchNotification),
    /// No notification is ready. The stream's task will be woken when one may be.
    Pending,
    /// The poll has exhausted its work budget. The caller must poll again after other tasks have
    /// run.
    Yield,
}

impl Table {
    pub(crate) fn poll(&mut self, id: StreamId, waker: &Waker) -> PollResult {
        let polled = self.next_notice(id);
        if let (PollResult::Pending, Some(stream)) = (&polled, self.streams.get_mut(&id)) {
            stream.waker = Some(waker.clone());
        }
        polled
    }

    fn next_notice(&mut self, stream: StreamId) -> PollResult {
        // Clear the waker, so that the state transitions below do not wake the task that is already
        // polling.
        self.streams.entry(stream).and_modify(|stream| stream.waker = None);
        if self.is_mid_revision() {
            self.waiting_streams.insert(stream);
            return PollResult::Pending;
        }
        if let Some(created) = self.created(stream) {
            return PollResult::Notice(created);
        }
        let mut steps = 0;
        while let Some(id) = self.next_due(stream) {
            if let Some(notice) = self.serve((stream, id), &mut steps) {
                return PollResult::Notice(notice);
            }
            steps += WATCHER_STEPS;
            if steps >= STEPS_MAX {
                return PollResult::Yield;
            }
        }
        self.requested_progress(stream).map_or(PollResult::Pending, PollResult::Notice)
    }

    fn created(&mut self, stream_id: StreamId) -> Option<WatchNotification> {
        let stream = self.streams.get_mut(&stream_id)?;
        let id = *stream.starting.first_key_value()?.1;
        let watcher = stream.watchers.get_mut(&id)?;
        let mut revision = self.revisions.current;
        if let State::Starting(Some(barrier)) = &watcher.state {
            let unconfirmed = planted::is(PlantedBug::WatchWithoutBarrier).then_some(Ok(revision));
            match barrier.get().cloned().or(unconfirmed) {
                Some(Ok(confirmed)) => {
                    revision = confirmed;
                    watcher.floor = confirmed;
                    watcher.next = confirmed + 1;
                }
                Some(Err(reason)) => {
                    watcher.end = Some(Box::new(WatchNotification::Cancelled { id, reason }));
                }
                None => {
                    self.waiting_streams.insert(stream_id);
                    return None;
                }
            }
        }
        stream.floor = None;
        self.set_state((stream_id, id), State::Due);
        Some(WatchNotification::Created { id, revision })
    }

    fn next_due(&mut self, stream: StreamId) -> Option<WatchId> {
        let stream = self.streams.get_mut(&stream)?;
        let id = *stream.due.range(stream.cursor..).next().or(stream.due.first())?;
        stream.cursor = id.wrapping_add(1);
        Some(id)
    }

    /// Returns the next notification for a watcher in [`State::Due`]. The watcher stays in that
    /// state if it may have more notifications.
    fn serve(&mut self, key: WatcherKey, steps: &mut usize) -> Option<WatchNotification> {
        let id = key.1;
        let head = self.head;
        let compact_revision = self.revisions.compacted;
        let watcher = self.streams.get_mut(&key.0)?.watchers.get_mut(&id)?;
        if let Some(end) = watcher.end.take() {
            self.cancel(key);
            return Some(*end);
        }
        let events = watcher.read(&self.pages, head, steps);
        if let Some(last) = events.last() {
            watcher.last_sent = last.kv.mod_revision;
            watcher.has_had_events = true;
            watcher.wants_progress = false;
            return Some(WatchNotification::Events { id, revision: watcher.next - 1, events });
        }
        if watcher.next > head {
            let is_useful = watcher.progress_notify || head > watcher.last_sent.max(watcher.floor);
            let sends_progress =
                std::mem::take(&mut watcher.wants_progress) && head >= watcher.floor && is_useful;
            if sends_progress {
                watcher.last_sent = head;
            }
            self.set_state(key, State::Idle);
            return sends_progress
                .then_some(WatchNotification::Progress { id: Some(id), revision: head });
        }
        if *steps >= STEPS_MAX {
            return None;
        }
        if watcher.next >= compact_revision {
            let position = self.next_serial();
            self.set_state(key, State::Behind(position));
            return None;
        }
        if planted::is(PlantedBug::WatchSkipsCompacted) {
            watcher.next = compact_revision;
            return None;
        }
        self.cancel(key);
        Some(WatchNotification::Compacted { id, compact_revision })
    }

    /// Responds to a pending progress request for the whole stream. The client resumes after the
    /// reported revision, so the response waits until no watcher needs an earlier revision or
    /// starts at a later one.
    fn requested_progress(&mut self, id: StreamId) -> Option<WatchNotification> {
        let stream = self.streams.get_mut(&id)?;
        let (wanted, last) = stream.progress_wanted?;
        if stream.idle < stream.watchers.len() && !planted::is(PlantedBug::ProgressBeforeEvents) {
            return None;
        }
        let floors = stream.watchers.values().map(|watcher| watcher.floor);
        let floor = *stream.floor.get_or_insert_with(|| floors.max().unwrap_or(0));
        if self.head < wanted.max(floor) && !planted::is(PlantedBug::ProgressBelowStart) {
            self.waiting_streams.insert(id);
            return None;
        }
        stream.progress_wanted = (self.head < last).then_some((last, last));
        Some(WatchNotification::Progress { id: None, revision: self.head })
    }
}

impl Watcher {
    /// Returns the watcher's next events up to revision `head`, as far as they are cached in
    /// `pages`, and advances the watcher's `next` revision past them.
    fn read(&mut self, pages: &PageCache, head: i64, steps: &mut usize) -> Vec<Arc<Event>> {
        let mut events = Vec::<Arc<Event>>::new();
        let mut bytes = 0;
        while self.next <= head && *steps < STEPS_MAX && bytes < NOTICE_BYTES {
            let Some(page) = pages.find(&self.interval, self.next) else { break };
            let (matches, cost) = page.matches(&self.interval, self.next);
            *steps += cost + 1;
            let mut next = page.through.min(head) + 1;
            for shared in matches {
                let revision = shared.revision();
                let starts_revision =
                    events.last().is_none_or(|last| last.kv.mod_revision < revision);
                if revision >= next || (starts_revision && bytes >= NOTICE_BYTES) {
                    next = next.min(revision);
                    break;
                }
                if !starts_revision && planted::is(PlantedBug::WatchSplitsRevisions) {
                    continue;
                }
                let is_filtered = match shared.full.kind {
                    EventKind::Put => self.no_put,
                    EventKind::Delete => self.no_delete,
                };
                if !is_filtered {
                    let event = if self.prev_kv { &shared.full } else { shared.without_prev_kv() };
                    bytes += bytes_of(event);
                    events.push(Arc::clone(event));
                }
            }
            self.next = next;
            self.needs_own_read = false;
        }
        events
    }
}
