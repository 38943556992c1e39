//! Chooses a stream's next notice. This runs on the consumer's task, not in a turn of the loop.

use std::sync::Arc;
use std::task::Waker;

use quorate_api::versioned::watch::{Notice, WatchId};
use quorate_api::versioned::{Event, EventKind};
use quorate_consensus::planted::{self, Planted};

use super::{Key, STEPS_MAX, State, StreamId, Table, WATCHER_STEPS, Watcher};
use crate::watchers::page::bytes_of;
use crate::watchers::pages::Pages;

/// Once a notice reaches this size, it ends with the current revision. Many gRPC clients refuse
/// messages above 4 MiB.
const NOTICE_BYTES: usize = 512 * 1024;

/// The result of a poll.
#[derive(Debug)]
pub(in crate::watchers) enum Polled {
    Notice(Notice),
    /// The stream will be woken.
    Nothing,
    /// It has worked for long enough, and must be polled again when others have run.
    Later,
}

impl Table {
    pub(in crate::watchers) fn poll(&mut self, id: StreamId, waker: &Waker) -> Polled {
        let polled = self.look(id);
        if let (Polled::Nothing, Some(stream)) = (&polled, self.streams.get_mut(&id)) {
            stream.waker = Some(waker.clone());
        }
        polled
    }

    fn look(&mut self, stream: StreamId) -> Polled {
        // The changes of state below must not wake the task that is polling.
        self.streams.entry(stream).and_modify(|stream| stream.waker = None);
        if self.is_interrupted() {
            self.held.insert(stream);
            return Polled::Nothing;
        }
        if let Some(created) = self.created(stream) {
            return Polled::Notice(created);
        }
        let mut steps = 0;
        while let Some(id) = self.next_due(stream) {
            if let Some(notice) = self.serve((stream, id), &mut steps) {
                return Polled::Notice(notice);
            }
            steps += WATCHER_STEPS;
            if steps >= STEPS_MAX {
                return Polled::Later;
            }
        }
        self.requested_progress(stream).map_or(Polled::Nothing, Polled::Notice)
    }

    fn created(&mut self, stream_id: StreamId) -> Option<Notice> {
        let stream = self.streams.get_mut(&stream_id)?;
        let id = *stream.starting.first_key_value()?.1;
        let (watcher, mut revision) = (stream.watchers.get_mut(&id)?, self.revisions.current);
        if let State::Starting(Some(barrier)) = &watcher.state {
            let unconfirmed = planted::is(Planted::WatchWithoutBarrier).then_some(Ok(revision));
            match barrier.get().cloned().or(unconfirmed) {
                Some(Ok(now)) => (revision, watcher.floor, watcher.next) = (now, now, now + 1),
                Some(Err(reason)) => watcher.end = Some(Box::new(Notice::Cancelled { id, reason })),
                None => {
                    self.held.insert(stream_id);
                    return None;
                }
            }
        }
        stream.floor = None;
        self.set_state((stream_id, id), State::Due);
        Some(Notice::Created { id, revision })
    }

    fn next_due(&mut self, stream: StreamId) -> Option<WatchId> {
        let stream = self.streams.get_mut(&stream)?;
        let id = *stream.due.range(stream.cursor..).next().or(stream.due.first())?;
        stream.cursor = id.wrapping_add(1);
        Some(id)
    }

    /// The next notice for a due watcher. It stays due if it may have more.
    fn serve(&mut self, key: Key, steps: &mut usize) -> Option<Notice> {
        let (id, head, compact_revision) = (key.1, self.head, self.revisions.compacted);
        let watcher = self.streams.get_mut(&key.0)?.watchers.get_mut(&id)?;
        if let Some(end) = watcher.end.take() {
            self.cancel(key);
            return Some(*end);
        }
        let events = watcher.read(&self.pages, head, steps);
        if let Some(last) = events.last() {
            watcher.told = last.kv.mod_revision;
            (watcher.has_had_events, watcher.wants_progress) = (true, false);
            return Some(Notice::Events { id, revision: watcher.next - 1, events });
        }
        if watcher.next > head {
            let is_welcome = watcher.progress_notify || head > watcher.told.max(watcher.floor);
            let tells =
                std::mem::take(&mut watcher.wants_progress) && head >= watcher.floor && is_welcome;
            if tells {
                watcher.told = head;
            }
            self.set_state(key, State::Idle);
            return tells.then_some(Notice::Progress { id: Some(id), revision: head });
        }
        if *steps >= STEPS_MAX {
            return None;
        }
        if watcher.next >= compact_revision {
            let place = self.serial();
            self.set_state(key, State::Behind(place));
            return None;
        }
        if planted::is(Planted::WatchSkipsCompacted) {
            watcher.next = compact_revision;
            return None;
        }
        self.cancel(key);
        Some(Notice::Compacted { id, compact_revision })
    }

    /// Answers a progress request for the whole stream. The client resumes after the revision in
    /// the answer, so no watcher may still need an earlier one, or start at a later one.
    fn requested_progress(&mut self, id: StreamId) -> Option<Notice> {
        let stream = self.streams.get_mut(&id)?;
        let (wanted, last) = stream.progress_wanted?;
        if stream.idle < stream.watchers.len() && !planted::is(Planted::ProgressBeforeEvents) {
            return None;
        }
        let floors = stream.watchers.values().map(|watcher| watcher.floor);
        let floor = *stream.floor.get_or_insert_with(|| floors.max().unwrap_or(0));
        if self.head < wanted.max(floor) && !planted::is(Planted::ProgressBelowStart) {
            self.held.insert(id);
            return None;
        }
        stream.progress_wanted = (self.head < last).then_some((last, last));
        Some(Notice::Progress { id: None, revision: self.head })
    }
}

impl Watcher {
    /// Returns the watcher's next events up to `head`, as far as the pages have them, and advances
    /// `next` past them.
    fn read(&mut self, pages: &Pages, head: i64, steps: &mut usize) -> Vec<Arc<Event>> {
        let (mut events, mut bytes) = (Vec::<Arc<Event>>::new(), 0);
        while self.next <= head && *steps < STEPS_MAX && bytes < NOTICE_BYTES {
            let Some(page) = pages.find(&self.interval, self.next) else { break };
            let (matches, cost) = page.matches(&self.interval, self.next);
            *steps += cost + 1;
            let mut next = page.through.min(head) + 1;
            for shared in matches {
                let revision = shared.revision();
                let is_new = events.last().is_none_or(|last| last.kv.mod_revision < revision);
                if revision >= next || (is_new && bytes >= NOTICE_BYTES) {
                    next = next.min(revision);
                    break;
                }
                if !is_new && planted::is(Planted::WatchSplitsRevisions) {
                    continue;
                }
                let is_left_out = match shared.whole.kind {
                    EventKind::Put => self.no_put,
                    EventKind::Delete => self.no_delete,
                };
                if !is_left_out {
                    let event = if self.prev_kv { &shared.whole } else { shared.without_prev_kv() };
                    bytes += bytes_of(event);
                    events.push(Arc::clone(event));
                }
            }
            (self.next, self.needs_own_pass) = (next, false);
        }
        events
    }
}
