//! Defines key tracking for client-side caching: a node notifies a connection when a key that the
//! connection has read changes.
//!
//! ```text
//!   front-end --- Tracker::read(keys) ---> the node's table <--- the stream of changes
//!       ^                                        |
//!       +------------- Invalidations <-----------+
//! ```
//!
//! Keys are registered when a read is submitted, so no change can be missed between the read and
//! the registration. If a key changes while the read is in progress, the invalidation is sent after
//! the reply. Otherwise the client would cache a value that is no longer tracked.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use crate::Error;
use crate::buffers::{Charge, Pool, SharedBufferKind};

/// The default maximum number of tracked keys per node (`tracking-table-max-keys`).
pub const TRACKED_KEYS_DEFAULT: usize = 1_000_000;
/// The memory limit for a node's tracked keys.
pub const TRACKED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of prefixes that one connection can track.
pub const TRACKED_PREFIXES_MAX: usize = 1024;
/// The node's limit for queued invalidations is divided by this constant to get the limit for one
/// connection, so that a few slow clients do not cause other clients' caches to be flushed.
const CONNECTION_DIVISOR: usize = 8;

/// A message that tells a client which entries to drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// Invalidates these keys in all databases.
    Keys(Keys),
    /// Invalidates the whole cache.
    All,
}

/// The key names in an invalidation. All notified connections share one allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    names: Rc<[Bytes]>,
    weight: usize,
}

impl Keys {
    /// Returns the key names.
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
    /// Returns the memory accounted for the invalidation while it is queued.
    #[must_use]
    pub fn weight(&self) -> usize {
        const OWN_BYTES: usize = 64;
        OWN_BYTES + if let Self::Keys(keys) = self { keys.weight } else { 0 }
    }
}

/// The size of the invalidations that can always be queued for one connection, even if the node is
/// over its total limit.
const FREE_BYTES: usize = 4 * 1024;

/// The queue of invalidations for one connection. On overflow, [`Invalidation::All`] replaces the
/// queued items, so a slow client loses its whole cache instead of missing an invalidation.
#[derive(Debug)]
pub struct Invalidations {
    state: RefCell<State>,
    charge: RefCell<Charge>,
}

#[derive(Debug, Default)]
struct State {
    /// The queued invalidations, each with the number of reads that had begun before it.
    waiting: VecDeque<(u64, Invalidation)>,
    bytes: usize,
    reads_begun: u64,
    reads_ended: u64,
    /// If fewer reads than this have ended at the next [`Invalidations::limit_delay`], that call
    /// invalidates the entire cache.
    reads_due: u64,
    /// True if the queue begins with `All` and its early copy has not been sent yet. That copy is
    /// sent without waiting for the outstanding reads.
    is_urgent: bool,
    waker: Option<Waker>,
}

impl Invalidations {
    /// Creates an empty queue whose size counts in `pool`.
    #[must_use]
    pub fn new(pool: &Pool) -> Self {
        let charge = RefCell::new(pool.account_of(SharedBufferKind::Invalidations).charge(0));
        Self { state: RefCell::default(), charge }
    }

    /// Call this when a read whose reply may be cached is submitted.
    pub fn begin_read(&self) {
        self.state.borrow_mut().reads_begun += 1;
    }

    /// Call this when the oldest outstanding read receives its reply.
    pub fn end_read(&self) {
        self.state.borrow_mut().reads_ended += 1;
    }

    /// Queues an invalidation, to be sent after the replies to all reads that have begun.
    pub fn push(&self, mut invalidation: Invalidation) {
        let state = &mut *self.state.borrow_mut();
        let mut charge = self.charge.borrow_mut();
        if invalidation == Invalidation::All || !has_space(&charge, invalidation.weight()) {
            invalidation = Invalidation::All;
            (state.waiting, state.bytes, state.is_urgent) = (VecDeque::new(), 0, true);
        }
        state.bytes += invalidation.weight();
        charge.set(state.bytes);
        state.waiting.push_back((state.reads_begun, invalidation));
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// Removes and returns the next invalidation that can be sent. Without a leader, reads can take
    /// seconds, so `All` is returned immediately and again after the outstanding reads have
    /// completed.
    pub fn take(&self) -> Option<Invalidation> {
        let state = &mut *self.state.borrow_mut();
        let is_urgent = std::mem::take(&mut state.is_urgent);
        let ended = state.reads_ended;
        let Some((_, next)) = state.waiting.pop_front_if(|(begun, _)| *begun <= ended) else {
            return is_urgent.then_some(Invalidation::All);
        };
        state.bytes -= next.weight();
        self.charge.borrow_mut().set(state.bytes);
        if state.waiting.is_empty() {
            state.waiting.shrink_to(FREE_BYTES / size_of::<(u64, Invalidation)>());
        }
        Some(next)
    }

    /// Invalidates the entire cache if reads have delayed the invalidation of a key since the
    /// previous call. Call this periodically, because a read can wait for seconds, for example for
    /// an unavailable shard.
    pub fn limit_delay(&self) {
        let mut state = self.state.borrow_mut();
        let Some(&(reads_begun, Invalidation::Keys(_))) = state.waiting.back() else { return };
        if state.reads_ended >= state.reads_due {
            state.reads_due = reads_begun;
            return;
        }
        drop(state);
        self.push(Invalidation::All);
    }

    /// Wakes `waker` when the next invalidation is queued.
    pub fn wake(&self, waker: &Waker) {
        let kept = &mut self.state.borrow_mut().waker;
        if !kept.as_ref().is_some_and(|kept| kept.will_wake(waker)) {
            *kept = Some(waker.clone());
        }
    }
}

/// Returns whether the queue whose size is `charge` may grow by `added` bytes.
fn has_space(charge: &Charge, added: usize) -> bool {
    let (account, own) = (charge.account(), charge.bytes() + added);
    let limit = account.pool().queue_limit();
    own <= FREE_BYTES
        || (own <= limit / CONNECTION_DIVISOR
            && account.bytes() + added <= limit
            && account.check_reply(added).is_ok())
}

/// Tracks keys on the node for one connection's client-side cache. Dropping the tracker stops
/// tracking.
///
/// Must: queue an invalidation for each change to a key that was read or that matches a tracked
/// prefix; queue [`Invalidation::All`] whenever a change may have been missed.
pub trait Tracker {
    /// Registers the `keys` that the session's next submission reads. Call
    /// [`Invalidations::begin_read`] first.
    fn read(&mut self, keys: &[&[u8]]);
    /// Adds tracked prefixes. From now on, the connection receives invalidations for exactly the
    /// keys that match one of its prefixes.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if the node's memory limit for prefixes would be exceeded. In that
    /// case, no prefix is added.
    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error>;
    /// Sets whether the connection receives invalidations for its own writes. Enabled by default.
    fn hear_own_writes(&mut self, hears: bool);
}

/// Statistics about a node's tracking table for client-side caching.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingStats {
    /// The number of distinct tracked keys.
    pub keys: usize,
    /// The number of tracked (key, connection) pairs.
    pub items: usize,
    /// The number of distinct tracked prefixes.
    pub prefixes: usize,
}

#[cfg(test)]
mod tests;
