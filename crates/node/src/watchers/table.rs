//! All watchers of a node, and the state that each is in. The table never reads the replica: it
//! gets events only as pages.
//!
//! ```text
//!              its stream is polled: it has all up to the head
//!            +--------------------------------------------------+
//!            |                                                  v
//! Starting --+-> Due <---- a change of its range, or its timer -- Idle
//!                 | ^
//!  no page has    v |  a pass has read that revision
//!  its revision  Behind
//! ```
//!
//! Only idle watchers are in the index, and only polling leads out of `Due`. So a watcher whose
//! stream is not polled is touched once, however many changes follow.

mod catching_up;
mod delivery;
mod dispatch;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use quorate_api::limits::{KEY_BYTES_MAX, WATCHER_BYTES_MAX, WATCHERS_MAX};
use quorate_api::versioned::watch::{Notice, WatchId, WatchRefusal, WatchRequest};
use quorate_env::Mono;

pub(super) use self::delivery::Polled;
use self::dispatch::Backlog;
use super::index::Index;
use super::interval::Interval;
use super::pages::Pages;

/// Every quiet watcher gets a progress notice this many times within the time for which history is
/// kept. A client resumes at the last revision it has heard of, which must not be compacted yet.
const UNASKED_PROGRESS_TIMES: u32 = 4;
/// The most work in one turn of the loop, or in one poll, counted in events examined.
pub(super) const STEPS_MAX: usize = 8 * 1024;
/// The steps charged for moving a watcher from one state to another.
const WATCHER_STEPS: usize = 4;

/// The number of a stream. It is never given twice.
pub(super) type StreamId = u64;
/// Which watcher.
type Key = (StreamId, WatchId);
/// The revision that a linearizable read has found, or why it was refused, once it is answered.
pub(super) type Barrier = Rc<OnceCell<Result<i64, String>>>;

enum State {
    /// Its `Created` notice is not sent yet. Without a start revision it waits for a read barrier.
    Starting(Option<Barrier>),
    /// Its stream may have a notice for it, and checks when it is polled.
    Due,
    /// It has everything up to the head, whatever `next` says.
    Idle,
    /// It waits for a pass over the history, at this place in the `behind` queue.
    Behind(u64),
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Watcher {
    interval: Rc<Interval>,
    serial: u64,
    state: State,
    /// The first revision that it has not been sent.
    next: i64,
    /// The lowest revision that a progress notice may name. A lower one would make the client
    /// resume too early.
    floor: i64,
    /// The revision of its last event or progress.
    told: i64,
    progress_notify: bool,
    prev_kv: bool,
    no_put: bool,
    no_delete: bool,
    /// When its timer for progress rings next.
    progress_at: Mono,
    has_had_events: bool,
    wants_progress: bool,
    /// A pass shared with other watchers has failed, so its next pass reads only its own range.
    needs_own_pass: bool,
    /// Its last notice, if it can't go on.
    end: Option<Box<Notice>>,
}

#[derive(Default)]
struct Stream {
    watchers: BTreeMap<WatchId, Watcher>,
    /// The watchers that are starting, by their serial numbers.
    starting: BTreeMap<u64, WatchId>,
    due: BTreeSet<WatchId>,
    /// The due watchers take turns, and the search for the next one starts at this id.
    cursor: WatchId,
    idle: usize,
    next_id: WatchId,
    /// The revisions at which the first and the last unanswered progress request arrived.
    progress_wanted: Option<(i64, i64)>,
    /// The highest floor of its watchers, if it is known.
    floor: Option<i64>,
    waker: Option<Waker>,
}

impl Stream {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// The revisions of the applied state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Revisions {
    pub(super) current: i64,
    /// A watcher can start here at the earliest.
    pub(super) compacted: i64,
}

#[derive(Default)]
pub(super) struct Table {
    streams: BTreeMap<StreamId, Stream>,
    /// Streams whose watchers are still being removed.
    closed: Vec<StreamId>,
    /// Streams to wake when the head moves or a barrier is passed.
    held: BTreeSet<StreamId>,
    idle: Index<Key>,
    /// The watchers that are behind, in the order in which they began to wait.
    behind: BTreeMap<u64, Key>,
    /// The place in `behind` from which watchers have not been told of the latest pass.
    unswept: Option<u64>,
    timers: BTreeSet<(Mono, Key)>,
    history_time: Duration,
    /// How often a quiet watcher hears of progress, if it has asked for that.
    progress_interval: Duration,
    /// The barrier shared by the watchers created since the last call of `take_barrier`.
    gathering: Option<Barrier>,
    pub(super) pages: Pages,
    revisions: Revisions,
    /// Every idle watcher has all its changes up to this revision, and no watcher gets later ones.
    head: i64,
    backlog: Backlog,
    watchers: usize,
    bytes: usize,
    last_serial: u64,
    /// The work of this turn.
    pub(super) steps: usize,
}

impl Table {
    pub(super) fn new(history_time: Duration, progress_interval: Duration) -> Self {
        Self { history_time, progress_interval, ..Self::default() }
    }

    fn progress_every(&self, progress_notify: bool) -> Duration {
        let unasked = self.history_time / UNASKED_PROGRESS_TIMES;
        // A watcher that asked for progress must be able to resume too, so it never waits longer
        // than one that did not ask.
        if progress_notify { self.progress_interval.min(unasked) } else { unasked }
    }

    pub(super) fn streams(&self) -> usize {
        self.streams.len()
    }

    pub(super) fn watchers(&self) -> usize {
        self.watchers
    }

    pub(super) fn watchers_behind(&self) -> usize {
        self.behind.len()
    }

    /// Records the applied revisions. Call this before anything that depends on the applied state.
    pub(super) fn observe(&mut self, revisions: Revisions) {
        self.revisions = revisions;
        if self.watchers == 0 {
            self.backlog = Backlog::None;
            self.move_head(revisions.current);
        }
    }

    fn serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    pub(super) fn open(&mut self) -> StreamId {
        let id = self.serial();
        self.streams.insert(id, Stream::default());
        id
    }

    /// Closes a stream. Later turns remove its watchers, because there may be very many.
    pub(super) fn close(&mut self, id: StreamId) {
        self.held.remove(&id);
        self.closed.push(id);
    }

    fn remove_closed(&mut self) {
        while let Some(&id) = self.closed.last().filter(|_| self.steps < STEPS_MAX) {
            self.steps += WATCHER_STEPS;
            let stream = self.streams.get(&id);
            if let Some((&watcher, _)) = stream.and_then(|it| it.watchers.first_key_value()) {
                self.cancel((id, watcher));
            } else {
                self.streams.remove(&id);
                self.closed.pop();
            }
        }
    }

    pub(super) fn create(
        &mut self,
        (stream_id, id): (StreamId, Option<WatchId>),
        request: &WatchRequest,
        now: Mono,
    ) -> Result<WatchId, WatchRefusal> {
        if request.range.key.len().max(request.range.range_end.len()) > KEY_BYTES_MAX {
            return Err(WatchRefusal::KeyTooLong);
        }
        let (interval, serial) = (Interval::of(&request.range), self.serial());
        if interval.is_empty() {
            return Err(WatchRefusal::EmptyRange);
        }
        if self.watchers >= WATCHERS_MAX || self.bytes + interval.bytes() > WATCHER_BYTES_MAX {
            return Err(WatchRefusal::TooMany);
        }
        let progress_at = now + self.progress_every(request.progress_notify);
        let stream = self.streams.get_mut(&stream_id).expect("a stream stays until it is closed");
        let id = match id {
            Some(id) if stream.watchers.contains_key(&id) => return Err(WatchRefusal::DuplicateId),
            Some(id) => id,
            None => loop {
                stream.next_id += 1;
                if !stream.watchers.contains_key(&(stream.next_id - 1)) {
                    break stream.next_id - 1;
                }
            },
        };
        self.watchers += 1;
        self.bytes += interval.bytes();
        let start = request.start_revision.map(|start| start.max(1));
        let barrier = start.is_none().then(|| Rc::clone(self.gathering.get_or_insert_default()));
        self.timers.insert((progress_at, (stream_id, id)));
        // A page may still hold a compacted revision, but whether a start is too old must not
        // depend on which pages are in memory.
        let compact_revision = self.revisions.compacted;
        let is_compacted = start.is_some_and(|start| start < compact_revision);
        let watcher = Watcher {
            interval: Rc::new(interval),
            serial,
            state: State::Starting(barrier),
            next: start.unwrap_or(0),
            floor: start.unwrap_or(0),
            told: 0,
            progress_notify: request.progress_notify,
            prev_kv: request.prev_kv,
            no_put: request.no_put,
            no_delete: request.no_delete,
            progress_at,
            has_had_events: false,
            wants_progress: false,
            needs_own_pass: false,
            end: is_compacted.then(|| Box::new(Notice::Compacted { id, compact_revision })),
        };
        stream.watchers.insert(id, watcher);
        stream.starting.insert(serial, id);
        stream.wake();
        Ok(id)
    }

    pub(super) fn cancel(&mut self, key: Key) -> bool {
        self.set_state(key, State::Due);
        let Some(stream) = self.streams.get_mut(&key.0) else { return false };
        let Some(watcher) = stream.watchers.remove(&key.1) else { return false };
        stream.due.remove(&key.1);
        stream.floor = None;
        if stream.progress_wanted.is_some() || !stream.starting.is_empty() {
            // A progress request or a starting watcher may have been waiting for this one.
            stream.wake();
        }
        self.timers.remove(&(watcher.progress_at, key));
        self.watchers -= 1;
        self.bytes -= watcher.interval.bytes();
        true
    }

    pub(super) fn request_progress(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // A later request must not put off the answer to an earlier one for ever.
        let current = self.revisions.current;
        stream.progress_wanted.get_or_insert((current, current)).1 = current;
        stream.wake();
    }

    fn watcher(&mut self, (stream, id): Key) -> Option<&mut Watcher> {
        self.streams.get_mut(&stream)?.watchers.get_mut(&id)
    }

    /// The only place where a watcher moves between the index, the queues and its stream's lists.
    fn set_state(&mut self, key: Key, state: State) {
        let Some(stream) = self.streams.get_mut(&key.0) else { return };
        let Some(watcher) = stream.watchers.get_mut(&key.1) else { return };
        match std::mem::replace(&mut watcher.state, state) {
            State::Starting(_) => drop(stream.starting.remove(&watcher.serial)),
            State::Due => drop(stream.due.remove(&key.1)),
            State::Behind(place) => drop(self.behind.remove(&place)),
            State::Idle => {
                self.idle.remove(&watcher.interval, watcher.serial);
                stream.idle -= 1;
                watcher.next = watcher.next.max(self.head + 1);
            }
        }
        match watcher.state {
            State::Starting(_) => drop(stream.starting.insert(watcher.serial, key.1)),
            State::Behind(place) => drop(self.behind.insert(place, key)),
            State::Idle => {
                self.idle.insert(&watcher.interval, watcher.serial, key);
                stream.idle += 1;
            }
            State::Due => {
                stream.due.insert(key.1);
                stream.wake();
            }
        }
    }

    /// The barrier that new watchers wait for. The read for it must begin after this call.
    pub(super) fn take_barrier(&mut self) -> Option<Barrier> {
        self.gathering.take()
    }

    pub(super) fn pass_barrier(&mut self, barrier: &Barrier, revision: Result<i64, String>) {
        barrier.get_or_init(|| revision);
        self.wake_held();
    }

    fn wake_held(&mut self) {
        while let Some(id) = self.held.pop_first() {
            self.streams.get_mut(&id).into_iter().for_each(Stream::wake);
        }
    }

    pub(super) fn wake_all(&mut self) {
        self.streams.values_mut().for_each(Stream::wake);
    }

    /// Does what waits, within [`STEPS_MAX`]; true if something is left for the next turn.
    pub(super) fn work(&mut self) -> bool {
        self.dispatch();
        self.sweep();
        self.remove_closed();
        self.steps >= STEPS_MAX
    }

    pub(super) fn on_tick(&mut self, now: Mono) {
        self.pages.expire(now, self.head);
        for _ in 0..STEPS_MAX / WATCHER_STEPS {
            let Some(&(at, key)) = self.timers.first().filter(|(at, _)| *at <= now) else { break };
            self.timers.remove(&(at, key));
            let has_asked = self.watcher(key).is_some_and(|watcher| watcher.progress_notify);
            let next = now + self.progress_every(has_asked);
            self.timers.insert((next, key));
            let Some(watcher) = self.watcher(key) else { continue };
            watcher.progress_at = next;
            watcher.wants_progress = !std::mem::take(&mut watcher.has_had_events);
            if watcher.wants_progress && matches!(watcher.state, State::Idle) {
                self.set_state(key, State::Due);
            }
        }
    }
}
