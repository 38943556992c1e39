//! Client-side caching: a node tells a connection which of the keys that it has read have changed.
//!
//! ```text
//!   front-end --- Tracker::read(keys) ---> the node's table <--- the stream of changes
//!       ^                                        |
//!       +------------- Invalidations <-----------+
//! ```
//!
//! Keys are entered when a read is submitted, so no change can slip in between the read and the
//! entry. A change may then be noticed while the read is under way. Its invalidation waits for the
//! reply, because the client would otherwise keep a value that nobody tracks any more.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use crate::Error;

/// Keys that a node tracks, unless `tracking-table-max-keys` is set.
pub const TRACKED_KEYS_DEFAULT: usize = 1_000_000;
/// Bytes of memory for these keys.
pub const TRACKED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Prefixes that one connection tracks.
pub const TRACKED_PREFIXES_MAX: usize = 1024;
/// Bytes of memory for the prefixes of all connections of a node.
pub const TRACKED_PREFIX_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of invalidations that may wait for one connection.
const INVALIDATION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same for all connections of a node.
pub const INVALIDATIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What a client must drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// These keys, in all databases.
    Keys(Keys),
    /// Everything.
    All,
}

/// Names of keys. All connections that are told of them share their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    names: Rc<[Bytes]>,
    weight: usize,
}

impl Keys {
    /// The names.
    #[must_use]
    pub fn names(&self) -> &[Bytes] {
        &self.names
    }
}

impl FromIterator<Bytes> for Invalidation {
    fn from_iter<I: IntoIterator<Item = Bytes>>(names: I) -> Self {
        let names: Rc<[Bytes]> = names.into_iter().collect();
        let weight = names.iter().map(|name| name.len() + size_of::<Bytes>()).sum();
        Self::Keys(Keys { names, weight })
    }
}

impl Invalidation {
    /// The memory that it takes while it waits.
    #[must_use]
    pub fn weight(&self) -> usize {
        const OWN_BYTES: usize = 64;
        OWN_BYTES + if let Self::Keys(keys) = self { keys.weight } else { 0 }
    }
}

/// Bytes that may always wait for one connection, even if the node is over its total limit.
const FREE_BYTES: usize = 4 * 1024;

/// The invalidations that wait for one connection. If they become too many, [`Invalidation::All`]
/// takes their place, so a slow client loses its cache and never a message.
#[derive(Debug)]
pub struct Invalidations {
    state: RefCell<State>,
    /// The bytes that wait for all connections.
    total: Rc<Cell<usize>>,
}

#[derive(Debug, Default)]
struct State {
    /// The queued invalidations, each with the number of reads that had begun before it.
    waiting: VecDeque<(u64, Invalidation)>,
    bytes: usize,
    reads_begun: u64,
    reads_ended: u64,
    /// The queue begins with `All`, and the early copy that overtakes the reads is not yet sent.
    is_urgent: bool,
    waker: Option<Waker>,
}

impl Invalidations {
    /// An empty queue, whose bytes count in `total`.
    #[must_use]
    pub fn new(total: Rc<Cell<usize>>) -> Self {
        Self { state: RefCell::default(), total }
    }

    /// Call this when a read whose reply may be cached is submitted.
    pub fn begin_read(&self) {
        self.state.borrow_mut().reads_begun += 1;
    }

    /// Call this when the oldest read that has begun gets its reply.
    pub fn end_read(&self) {
        self.state.borrow_mut().reads_ended += 1;
    }

    /// Queues an invalidation, to be sent after the replies to all reads that have begun.
    pub fn push(&self, mut invalidation: Invalidation) {
        let state = &mut *self.state.borrow_mut();
        let others = self.total.get() - state.bytes;
        let bytes = state.bytes + invalidation.weight();
        let is_crowded = bytes > FREE_BYTES && others + bytes > INVALIDATIONS_BYTES_MAX;
        if invalidation == Invalidation::All || bytes > INVALIDATION_BYTES_MAX || is_crowded {
            invalidation = Invalidation::All;
            (state.waiting, state.bytes, state.is_urgent) = (VecDeque::new(), 0, true);
        }
        state.bytes += invalidation.weight();
        self.total.set(others + state.bytes);
        state.waiting.push_back((state.reads_begun, invalidation));
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// The next invalidation that may be sent. Without a leader, reads may wait for seconds, so
    /// `All` is sent at once, and again after those reads.
    pub fn take(&self) -> Option<Invalidation> {
        let state = &mut *self.state.borrow_mut();
        let is_urgent = std::mem::take(&mut state.is_urgent);
        let ended = state.reads_ended;
        let Some((_, next)) = state.waiting.pop_front_if(|(begun, _)| *begun <= ended) else {
            return is_urgent.then_some(Invalidation::All);
        };
        state.bytes -= next.weight();
        self.total.set(self.total.get() - next.weight());
        if state.waiting.is_empty() {
            state.waiting.shrink_to(FREE_BYTES / size_of::<(u64, Invalidation)>());
        }
        Some(next)
    }

    /// Wakes `waker` when the next invalidation is queued.
    pub fn wake(&self, waker: &Waker) {
        let kept = &mut self.state.borrow_mut().waker;
        if !kept.as_ref().is_some_and(|kept| kept.will_wake(waker)) {
            *kept = Some(waker.clone());
        }
    }
}

impl Drop for Invalidations {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.state.get_mut().bytes);
    }
}

/// The node's side of a connection that has a cache. Dropping it ends the tracking.
///
/// Must: add an invalidation for each change of a key that was read, or that has one of the
/// prefixes; add [`Invalidation::All`] whenever a change may have been missed.
pub trait Tracker {
    /// The next submission of the session reads `keys`. Call [`Invalidations::begin_read`] first.
    fn read(&mut self, keys: &[&[u8]]);
    /// From now on the connection hears of all keys with one of its prefixes, and of no others.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when the node has no memory for them. None was added then.
    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error>;
    /// Chooses whether the connection hears of its own writes. At first it does.
    fn hear_own_writes(&mut self, hears: bool);
}

/// What a node's table of tracked keys holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingFigures {
    /// Different keys.
    pub keys: usize,
    /// Pairs of a key and a connection.
    pub items: usize,
    /// Different prefixes.
    pub prefixes: usize,
}

#[cfg(test)]
mod tests;
