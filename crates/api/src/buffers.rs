//! Limits the memory for the requests and replies of all clients of a node
//! (`docs/design/overload.md`).
//!
//! Each connection has an [`Account`] in the node's [`Pool`], and records its buffers as
//! [`Charge`]s. The largest consumer pays first:
//!
//! 1. An account of at most [`UNREAD_BYTES_FREE`] is never counted, paused or refused.
//! 2. Any account may grow until three quarters of the pool are used. The last quarter is reserved
//!    for accounts within their *equal share*: the pool is divided equally among users, and each
//!    user's part among that user's accounts. Other accounts wait in order of arrival.
//! 3. One charge at a time may *overdraw* the pool. A request of any documented size can therefore
//!    finish, even if partly received requests fill the pool.
//! 4. If stalled clients hold memory that others need, [`Pool::supervise`] evicts the largest.
//! 5. A reply's size is known only once the reply exists, so replies can exceed the pool. As a last
//!    resort, [`Pool::check_reply`] rejects a read whose account is above its share.

mod account;
mod grant_order;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

pub use self::account::{Account, Charge};
use self::state::State;
use crate::Error;
use crate::limits::{
    BUFFER_POOL_BYTES_MAX, BUFFER_POOL_BYTES_MIN, UNREAD_BYTES_FREE, UNREAD_BYTES_MAX,
};

/// How often a pool under pressure looks for stalled clients.
pub const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// The pool's size is the memory limit for data divided by this. That is half of the memory which
/// the default limit leaves free.
const MEMORY_DIVISOR: u64 = 6;
/// A request up to this size reserves its memory in one step, so that partly received requests do
/// not wait for each other.
const FIRST_RESERVATION_BYTES: usize = 2 * 1024 * 1024;

/// The memory that all connections of a node share. A clone refers to the same pool.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Copies of the state's totals, which connections read without the lock.
    used: AtomicUsize,
    limit: AtomicUsize,
    /// Wakes the supervisor, which has no timer while memory is plentiful.
    pressure: Notify,
}

impl Default for Pool {
    fn default() -> Self {
        Self::with_limit(BUFFER_POOL_BYTES_MAX)
    }
}

impl Pool {
    /// Creates a pool of `limit` bytes.
    pub fn with_limit(limit: usize) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State::new(limit)),
            used: AtomicUsize::new(0),
            limit: AtomicUsize::new(limit),
            pressure: Notify::new(),
        }))
    }

    /// Resizes the pool for a node whose data may use `max_memory_bytes`.
    pub fn set_max_memory(&self, max_memory_bytes: u64) {
        let part = usize::try_from(max_memory_bytes / MEMORY_DIVISOR).unwrap_or(usize::MAX);
        self.update(|state| state.limit = part.clamp(BUFFER_POOL_BYTES_MIN, BUFFER_POOL_BYTES_MAX));
    }

    /// Returns the size of the pool in bytes.
    #[inline]
    pub fn limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    /// Returns the total size of all counted accounts.
    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    /// Returns whether accounts above their equal share have to wait.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.used() > unreserved(self.limit())
    }

    /// Returns the counted bytes of each user that has any.
    pub fn used_by_user(&self) -> BTreeMap<Bytes, usize> {
        self.update(|state| state.used_by_user())
    }

    /// Returns how many connections the pool has evicted.
    pub fn evictions(&self) -> u64 {
        self.update(|state| state.evictions)
    }

    /// Returns whether work that produces a large reply of unknown size should be postponed. The
    /// caller must ask again later.
    pub fn is_exhausted(&self) -> bool {
        self.used() > self.limit() && self.update(State::is_exhausted)
    }

    /// Decides whether a read's reply of `bytes` may be kept for a client that has not read `held`
    /// bytes yet. Never call this for a write, because the write has already taken effect.
    ///
    /// # Errors
    /// Returns `Overloaded` if the pool is far overdrawn and the client exceeds its equal share.
    #[inline]
    pub fn check_reply(&self, held: usize, bytes: usize) -> Result<(), Error> {
        if held + bytes <= UNREAD_BYTES_FREE {
            return Ok(());
        }
        self.check_large_reply(held, bytes)
    }

    fn check_large_reply(&self, held: usize, bytes: usize) -> Result<(), Error> {
        let used = self.used();
        // A reply that is too large on its own passes, so that its protocol reports the size.
        let fits = used == 0 || used + bytes <= self.ceiling();
        if fits || self.update(|state| state.tolerates_reply(held + bytes)) {
            return Ok(());
        }
        Err(Self::overloaded())
    }

    /// Returns the usage above which [`Pool::check_reply`] rejects reads.
    pub fn ceiling(&self) -> usize {
        (self.limit() + BUFFER_POOL_BYTES_MIN).max(UNREAD_BYTES_MAX)
    }

    /// Records that a client has given up waiting for its replies. For the next second, the newest
    /// requests for memory get part of the grants.
    pub fn record_departure(&self) {
        self.update(|state| {
            if state.is_under_pressure() {
                state.order.on_departure();
            }
        });
    }

    /// Records that a request has received memory only after its client had left.
    pub fn record_stale_request(&self) {
        self.update(|state| state.order.on_stale_request());
    }

    /// Returns the error for a request whose reply does not fit.
    pub fn overloaded() -> Error {
        let reason =
            "replies that clients have not read fill the memory which this node has for them";
        Error::Overloaded { reason: reason.into() }
    }

    /// Evicts stalled clients whenever other clients need their memory, and passes the user of
    /// each to `on_eviction`. Never returns.
    pub async fn supervise<F: Future<Output = ()>>(
        self,
        sleep: impl Fn(Duration) -> F,
        on_eviction: impl Fn(&Bytes),
    ) {
        loop {
            self.0.pressure.notified().await;
            loop {
                sleep(REVIEW_INTERVAL).await;
                let is_under_pressure = self.review();
                self.update(|state| state.evicted_users.clone()).iter().for_each(&on_eviction);
                if !is_under_pressure {
                    break;
                }
            }
        }
    }

    /// Performs one step of [`Pool::supervise`]. Returns whether the pool is still under pressure.
    pub fn review(&self) -> bool {
        self.update(State::review)
    }

    /// Runs `change` on the locked state, passes any freed memory to waiting charges, and wakes
    /// their tasks after releasing the lock.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);
        state.grant();
        self.0.used.store(state.used, Relaxed);
        self.0.limit.store(state.limit, Relaxed);
        let wakers = std::mem::take(&mut state.wakers);
        let starts_reviews = state.is_under_pressure() && !state.is_supervised;
        state.is_supervised |= starts_reviews;
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        if starts_reviews {
            self.0.pressure.notify_one();
        }
        result
    }
}

/// Returns the memory to reserve for a request of `announced` bytes, of which `received` have
/// arrived. The reservation doubles in steps, so a slow upload does not hold memory long before
/// using it.
#[inline]
pub fn reservation(announced: usize, received: usize) -> usize {
    if announced <= FIRST_RESERVATION_BYTES {
        return announced;
    }
    (received + 1).next_power_of_two().clamp(FIRST_RESERVATION_BYTES, announced)
}

/// Returns the part of a pool of `limit` bytes that any account may use.
#[inline]
fn unreserved(limit: usize) -> usize {
    limit - limit / 4
}
