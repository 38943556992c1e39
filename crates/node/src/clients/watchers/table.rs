//! Holds all watchers of a node and tracks the state of each. The table never reads the replica: it
//! receives events only as pages of history.
//!
//! The *head* is the last revision that has been dispatched, which means matched against the key
//! ranges of the idle watchers.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | `Starting` | the stream is polled and returns the `Created` notification | `Due` |
//! | `Due` | a poll finds that the watcher has all events up to the head | `Idle` |
//! | `Due` | a poll finds that no cached page has the watcher's next revision | `Behind` |
//! | `Idle` | a watched key may have changed, or a progress notification is due | `Due` |
//! | `Behind` | the next revision has been read, is compacted, or cannot be read | `Due` |
//!
//! Only idle watchers are in the interval index, and a watcher leaves `Due` only when its stream is
//! polled. A watcher whose stream is not polled is therefore processed once, however many changes
//! follow.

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

use quorate_api::buffers::{Charge, Pool, SharedBufferKind};
use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::versioned::watch::{WatchId, WatchNotification, WatchRefusal, WatchRequest};
use quorate_env::Mono;

pub(crate) use self::delivery::PollResult;
use self::dispatch::Backlog;
use super::index::Index;
use super::interval::Interval;
use super::pages::PageCache;

/// A watcher without events gets this many progress notifications per history retention period,
/// even if it has not requested them. A client resumes from the last revision that it has received,
/// so that revision must not be compacted yet.
const PROGRESS_PER_RETENTION: u32 = 4;
/// The work budget of one event loop iteration, or of one poll of a stream. Examining one event
/// costs one step.
pub(super) const STEPS_MAX: usize = 8 * 1024;
/// The cost of a watcher's state transition, where examining one event costs 1.
const WATCHER_STEPS: usize = 4;
/// The estimated memory of a watcher, excluding the keys of its range.
const WATCHER_BYTES: usize = 512;
/// The estimated memory of a stream. Even one watcher allocates whole nodes in the stream's trees.
const STREAM_BYTES: usize = 1024;

/// Identifies a watch stream. IDs are never reused.
pub(crate) type StreamId = u64;
/// Identifies a watcher on this node by its stream and its ID within that stream.
type WatcherKey = (StreamId, WatchId);
/// The result of the linearizable read that new watchers wait for: the current revision, or the
/// reason why the read was rejected. Empty until the read completes.
pub(super) type BarrierResult = Rc<OnceCell<Result<i64, String>>>;

enum State {
    /// The watcher's `Created` notification has not been sent yet. A watcher without a start
    /// revision first waits for the read barrier.
    Starting(Option<BarrierResult>),
    /// The watcher may have a pending notification. Its stream checks for one when it is polled.
    Due,
    /// The watcher has received all of its events up to the last dispatched revision. Its `next`
    /// revision is not updated while it is in this state.
    Idle,
    /// The watcher is waiting for older history to be read. The value is its key in
    /// [`Table::behind`].
    Behind(u64),
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Watcher {
    interval: Rc<Interval>,
    serial: u64,
    state: State,
    /// The first revision that has not been sent to the watcher yet.
    next: i64,
    /// The lowest revision that a progress notification may report. A lower revision would make the
    /// client resume before the start of its watch.
    floor: i64,
    /// The revision of the last event or progress notification that was sent to the watcher.
    last_sent: i64,
    progress_notify: bool,
    prev_kv: bool,
    no_put: bool,
    no_delete: bool,
    /// When the watcher's timer for progress notifications expires next.
    progress_at: Mono,
    has_had_events: bool,
    wants_progress: bool,
    /// A catch-up read shared with other watchers has failed, so the next read for this watcher
    /// covers only its own key range.
    needs_own_read: bool,
    /// The final notification to send, if the watcher cannot continue.
    end: Option<Box<WatchNotification>>,
}

#[derive(Default)]
struct Stream {
    watchers: BTreeMap<WatchId, Watcher>,
    /// The watchers whose `Created` notification is pending, keyed by serial number (creation
    /// order).
    starting: BTreeMap<u64, WatchId>,
    due: BTreeSet<WatchId>,
    /// Watchers with pending notifications are served round-robin. The search for the next one
    /// starts at this ID.
    cursor: WatchId,
    idle: usize,
    next_id: WatchId,
    /// The revisions that were current when the first and the last unanswered progress request
    /// arrived.
    progress_wanted: Option<(i64, i64)>,
    /// Caches the highest [`Watcher::floor`] in this stream, which is the lowest revision that a
    /// stream-wide progress notification may report. `None` if it must be recomputed.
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

/// The current and the compacted revision of this node's applied state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Revisions {
    pub(super) current: i64,
    /// The oldest revision at which a watcher can start.
    pub(super) compacted: i64,
}

#[derive(Default)]
pub(crate) struct Table {
    streams: BTreeMap<StreamId, Stream>,
    /// Closed streams whose watchers are still being removed.
    closed: Vec<StreamId>,
    /// Streams to wake when another revision has been dispatched or a read barrier completes.
    waiting_streams: BTreeSet<StreamId>,
    idle: Index<WatcherKey>,
    /// The watchers that are waiting for older history to be read, longest-waiting first.
    behind: BTreeMap<u64, WatcherKey>,
    /// After a catch-up read, the watchers in `behind` are checked for whether they can continue.
    /// This is the position of the next watcher to check, or `None` if all have been checked.
    sweep_cursor: Option<u64>,
    timers: BTreeSet<(Mono, WatcherKey)>,
    history_time: Duration,
    /// The interval between progress notifications for a watcher that has requested them and has no
    /// events.
    progress_interval: Duration,
    /// The read barrier shared by the watchers created since the last call of `take_barrier`.
    next_barrier: Option<BarrierResult>,
    pub(super) pages: PageCache,
    revisions: Revisions,
    /// The last dispatched revision. Every idle watcher has received all of its events up to this
    /// revision, and no watcher receives later events yet.
    head: i64,
    backlog: Backlog,
    watchers: usize,
    /// The memory of all watchers and streams, in the buffer pool.
    charge: Charge,
    last_serial: u64,
    /// The work done in this event loop iteration, counted against [`STEPS_MAX`].
    pub(super) steps: usize,
}

impl Table {
    pub(super) fn new(history_time: Duration, progress_interval: Duration, pool: &Pool) -> Self {
        let charge = pool.account_of(SharedBufferKind::Watchers).charge(0);
        Self { history_time, progress_interval, charge, ..Self::default() }
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), WatchRefusal> {
        self.charge.account().check_lasting(bytes).map_err(|_| WatchRefusal::TooMany)?;
        self.charge.set(self.charge.bytes() + bytes);
        Ok(())
    }

    fn release(&mut self, bytes: usize) {
        self.charge.set(self.charge.bytes() - bytes);
    }

    fn progress_every(&self, progress_notify: bool) -> Duration {
        let default_interval = self.history_time / PROGRESS_PER_RETENTION;
        // A watcher that requested progress notifications must also be able to resume before
        // compaction, so its interval is never longer than the interval of other watchers.
        if progress_notify {
            self.progress_interval.min(default_interval)
        } else {
            default_interval
        }
    }

    pub(crate) fn streams(&self) -> usize {
        self.streams.len()
    }

    pub(super) fn watchers(&self) -> usize {
        self.watchers
    }

    pub(crate) fn watchers_behind(&self) -> usize {
        self.behind.len()
    }

    /// Records the applied revisions. Call this before any method that depends on the applied
    /// state.
    pub(super) fn observe(&mut self, revisions: Revisions) {
        self.revisions = revisions;
        if self.watchers == 0 {
            self.backlog = Backlog::None;
            self.move_head(revisions.current);
        }
    }

    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    pub(crate) fn open(&mut self) -> Result<StreamId, WatchRefusal> {
        self.reserve(STREAM_BYTES)?;
        let id = self.next_serial();
        self.streams.insert(id, Stream::default());
        Ok(id)
    }

    /// Closes a stream. Its watchers are removed over the following event loop iterations, because
    /// there may be very many.
    pub(crate) fn close(&mut self, id: StreamId) {
        self.waiting_streams.remove(&id);
        self.closed.push(id);
    }

    fn remove_closed(&mut self) {
        while let Some(&id) = self.closed.last()
            && self.steps < STEPS_MAX
        {
            self.steps += WATCHER_STEPS;
            let stream = self.streams.get(&id);
            if let Some((&watcher, _)) = stream.and_then(|stream| stream.watchers.first_key_value())
            {
                self.cancel((id, watcher));
            } else {
                if let Some(stream) = self.streams.remove(&id) {
                    assert_eq!(stream.idle, 0, "a removed stream has no watchers in the index");
                    self.release(STREAM_BYTES);
                }
                self.closed.pop();
            }
        }
    }

    pub(crate) fn create(
        &mut self,
        (stream_id, id): (StreamId, Option<WatchId>),
        request: &WatchRequest,
        now: Mono,
    ) -> Result<WatchId, WatchRefusal> {
        if request.range.key.len().max(request.range.range_end.len()) > KEY_BYTES_MAX {
            return Err(WatchRefusal::KeyTooLong);
        }
        let interval = Interval::of(&request.range);
        let serial = self.next_serial();
        if interval.is_empty() {
            return Err(WatchRefusal::EmptyRange);
        }
        if id.is_some_and(|id| self.watcher_mut((stream_id, id)).is_some()) {
            return Err(WatchRefusal::DuplicateId);
        }
        self.reserve(WATCHER_BYTES + interval.bytes())?;
        let progress_at = now + self.progress_every(request.progress_notify);
        let stream = self.streams.get_mut(&stream_id).expect("a stream stays until it is closed");
        let id = match id {
            Some(id) => id,
            None => loop {
                let candidate = stream.next_id;
                stream.next_id += 1;
                if !stream.watchers.contains_key(&candidate) {
                    break candidate;
                }
            },
        };
        self.watchers += 1;
        let start = request.start_revision.map(|start| start.max(1));
        let barrier = start.is_none().then(|| Rc::clone(self.next_barrier.get_or_insert_default()));
        self.timers.insert((progress_at, (stream_id, id)));
        // Check for compaction now. A cached page may still contain a compacted revision, but
        // whether a start revision is too old must not depend on the cache.
        let compact_revision = self.revisions.compacted;
        let is_compacted = start.is_some_and(|start| start < compact_revision);
        let watcher = Watcher {
            interval: Rc::new(interval),
            serial,
            state: State::Starting(barrier),
            next: start.unwrap_or(0),
            floor: start.unwrap_or(0),
            last_sent: 0,
            progress_notify: request.progress_notify,
            prev_kv: request.prev_kv,
            no_put: request.no_put,
            no_delete: request.no_delete,
            progress_at,
            has_had_events: false,
            wants_progress: false,
            needs_own_read: false,
            end: is_compacted
                .then(|| Box::new(WatchNotification::Compacted { id, compact_revision })),
        };
        stream.watchers.insert(id, watcher);
        stream.starting.insert(serial, id);
        stream.wake();
        Ok(id)
    }

    pub(crate) fn cancel(&mut self, key: WatcherKey) -> bool {
        self.set_state(key, State::Due);
        let Some(stream) = self.streams.get_mut(&key.0) else { return false };
        let Some(watcher) = stream.watchers.remove(&key.1) else { return false };
        stream.due.remove(&key.1);
        stream.floor = None;
        if stream.progress_wanted.is_some() || !stream.starting.is_empty() {
            // A progress request or a starting watcher may have been waiting for the cancelled
            // watcher.
            stream.wake();
        }
        let had_timer = self.timers.remove(&(watcher.progress_at, key));
        assert!(had_timer, "every watcher has a progress timer");
        self.watchers -= 1;
        self.release(WATCHER_BYTES + watcher.interval.bytes());
        true
    }

    pub(crate) fn request_progress(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // Keep the revision of the first pending request, so that later requests cannot postpone
        // its response indefinitely.
        let current = self.revisions.current;
        let (_, last) = stream.progress_wanted.get_or_insert((current, current));
        *last = current;
        stream.wake();
    }

    fn watcher_mut(&mut self, (stream, id): WatcherKey) -> Option<&mut Watcher> {
        self.streams.get_mut(&stream)?.watchers.get_mut(&id)
    }

    /// Changes a watcher's state, and moves the watcher to the index or queue for that state. All
    /// state transitions go through this method.
    fn set_state(&mut self, key: WatcherKey, state: State) {
        let Some(stream) = self.streams.get_mut(&key.0) else { return };
        let Some(watcher) = stream.watchers.get_mut(&key.1) else { return };
        match std::mem::replace(&mut watcher.state, state) {
            State::Starting(_) => drop(stream.starting.remove(&watcher.serial)),
            State::Due => drop(stream.due.remove(&key.1)),
            State::Behind(position) => drop(self.behind.remove(&position)),
            State::Idle => {
                self.idle.remove(&watcher.interval, watcher.serial);
                stream.idle -= 1;
                watcher.next = watcher.next.max(self.head + 1);
            }
        }
        match watcher.state {
            State::Starting(_) => drop(stream.starting.insert(watcher.serial, key.1)),
            State::Behind(position) => drop(self.behind.insert(position, key)),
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

    /// Takes the read barrier that new watchers are waiting for. The barrier's linearizable read
    /// must start after this call.
    pub(super) fn take_barrier(&mut self) -> Option<BarrierResult> {
        self.next_barrier.take()
    }

    pub(super) fn complete_barrier(
        &mut self,
        barrier: &BarrierResult,
        revision: Result<i64, String>,
    ) {
        assert!(barrier.get().is_none(), "a read barrier completes only once");
        barrier.get_or_init(|| revision);
        self.wake_waiting_streams();
    }

    fn wake_waiting_streams(&mut self) {
        while let Some(id) = self.waiting_streams.pop_first() {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.wake();
            }
        }
    }

    pub(super) fn wake_all(&mut self) {
        self.streams.values_mut().for_each(Stream::wake);
    }

    /// Dispatches new events, resumes lagging watchers and removes closed streams. Returns true if
    /// the budget of [`STEPS_MAX`] is exhausted, so that work may remain for the next event loop
    /// iteration.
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
            let progress_notify =
                self.watcher_mut(key).is_some_and(|watcher| watcher.progress_notify);
            let next = now + self.progress_every(progress_notify);
            self.timers.insert((next, key));
            let Some(watcher) = self.watcher_mut(key) else { continue };
            watcher.progress_at = next;
            watcher.wants_progress = !std::mem::take(&mut watcher.has_had_events);
            if watcher.wants_progress && matches!(watcher.state, State::Idle) {
                self.set_state(key, State::Due);
            }
        }
    }
}
