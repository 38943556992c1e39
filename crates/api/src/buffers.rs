//! Limits the memory for the requests and replies of all clients of a node
//! (`docs/design/overload.md`).
//!
//! Each connection has an [`Account`] in the node's [`Pool`], and records its buffers as
//! [`Charge`]s. An account of at most [`UNREAD_BYTES_FREE`] is not counted. For a larger account:
//!
//! 1. **The pool covers an account only if at least the account's size stays free.** The covered
//!    memory therefore never exceeds the pool, and what a large account leaves free is enough for
//!    a smaller account. Memory that is not covered is *debt*. Debt does not reduce the free
//!    memory, and a connection with debt [pauses](Account::must_pause).
//! 2. **A request waits until it is covered, and the oldest waiting request gets the *overdraft*:**
//!    the permission to finish on debt. Its holder needs no further permission, so every request
//!    finishes, in order of arrival at the latest.
//! 3. **A read waits while the pool is over its limit, unless its reply is covered.** A reply never
//!    needs the overdraft. A read that cannot be repeated fails instead, but only above the
//!    [ceiling](Pool::ceiling).
//! 4. **If stalled clients hold memory that others wait for,** [`Pool::supervise`] evicts the
//!    largest of them.

mod account;
mod grant_order;
mod output_limits;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use self::account::AccountUsage;
pub use self::account::{Account, Charge, ReleaseCondition, SharedBufferKind};
pub use self::output_limits::OutputLimits;
use self::state::State;
use crate::Error;
#[cfg(doc)]
use crate::limits::UNREAD_BYTES_FREE;
use crate::limits::{
    BUFFER_POOL_BYTES_MAX, BUFFER_POOL_BYTES_MIN, COMMAND_BYTES_MAX, UNREAD_BYTES_MAX,
};

/// How often a pool under pressure looks for stalled clients.
pub const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// The pool's size is the memory limit for data divided by this constant. The default limit is
/// three quarters of the host's memory, so the pool gets half of the remaining quarter.
const MEMORY_DIVISOR: usize = 6;
/// One queue of messages may use the pool's size divided by this.
const QUEUE_DIVISOR: usize = 2;
/// A request up to this size reserves its memory in one step, so that partly received requests do
/// not wait for each other.
const FIRST_RESERVATION_BYTES: usize = 2 * 1024 * 1024;

/// The memory that all connections of a node share. A clone refers to the same pool.
#[derive(Clone, Debug)]
pub struct Pool(Arc<PoolInner>);

#[derive(Debug)]
struct PoolInner {
    state: Mutex<State>,
    /// Copies of the state's totals, which connections read without the lock.
    used: AtomicUsize,
    limit: AtomicUsize,
    is_over_limit: AtomicBool,
    unread_messages_limit: AtomicUsize,
    /// The part of the memory limit for data that the data does not use.
    spare: AtomicUsize,
    /// The account of each [`SharedBufferKind`].
    consumers: [Arc<AccountUsage>; SharedBufferKind::ALL.len()],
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
        let state = State::new(limit);
        Self(Arc::new(PoolInner {
            used: AtomicUsize::new(0),
            limit: AtomicUsize::new(limit),
            is_over_limit: AtomicBool::new(false),
            unread_messages_limit: AtomicUsize::new(state.unread_messages_limit()),
            spare: AtomicUsize::new(0),
            consumers: SharedBufferKind::ALL.map(|it| Arc::new(AccountUsage::internal(Some(it)))),
            pressure: Notify::new(),
            state: Mutex::new(state),
        }))
    }

    /// Resizes the pool for a node whose data may use `max_memory_bytes`.
    pub fn set_max_memory(&self, max_memory_bytes: u64) {
        let bytes = usize::try_from(max_memory_bytes).unwrap_or(usize::MAX);
        self.update(|state| {
            state.max_memory = bytes;
            state.limit =
                (bytes / MEMORY_DIVISOR).clamp(BUFFER_POOL_BYTES_MIN, BUFFER_POOL_BYTES_MAX);
        });
    }

    /// Returns the setting `client-output-buffer-limit`.
    pub fn output_limits(&self) -> OutputLimits {
        self.update(|state| state.output_limits)
    }

    /// Sets `client-output-buffer-limit`, which can raise [`Pool::unread_messages_limit`].
    pub fn set_output_limits(&self, limits: OutputLimits) {
        self.update(|state| state.output_limits = limits);
    }

    /// Records the part of the memory limit for data that the data does not use. Unused memory
    /// enlarges the [margin](Pool::margin).
    pub fn set_spare_memory(&self, bytes: u64) {
        self.0.spare.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    }

    /// Returns the size of the pool in bytes.
    #[inline]
    pub fn limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    /// Returns how many bytes one node-wide queue of messages or invalidations may hold.
    #[inline]
    pub fn queue_limit(&self) -> usize {
        self.limit() / QUEUE_DIVISOR
    }

    /// Returns how many bytes of pub/sub messages the node keeps for slow subscribers. This is the
    /// [queue limit](Pool::queue_limit), unless the [`OutputLimits`] permit more.
    #[inline]
    pub fn unread_messages_limit(&self) -> usize {
        self.0.unread_messages_limit.load(Relaxed)
    }

    /// Returns the total size of all counted accounts.
    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    /// Returns whether the accounts exceed the pool, not counting the overdraft.
    #[inline]
    pub fn is_over_limit(&self) -> bool {
        self.0.is_over_limit.load(Relaxed)
    }

    /// Returns the counted bytes of each user that has any.
    pub fn used_by_user(&self) -> BTreeMap<Bytes, usize> {
        self.update(|state| state.used_by_user())
    }

    /// Returns how many connections the pool has evicted.
    pub fn evictions(&self) -> u64 {
        self.update(|state| state.evictions)
    }

    /// Returns the consumers that have [noted a refusal](Account::note_refusal) since the last
    /// call.
    pub fn take_refusals(&self) -> Vec<SharedBufferKind> {
        let refusing = self.0.consumers.iter().filter(|it| it.has_refused.swap(false, Relaxed));
        refusing.filter_map(|it| it.consumer).collect()
    }

    /// Returns whether a read with a large reply of unknown size must wait. The caller must ask
    /// again later.
    pub fn is_exhausted(&self) -> bool {
        self.is_over_limit() && self.update(|state| state.postpone_read(&self.0.consumers))
    }

    /// Returns how far the overdraft may exceed the pool. Replies may exceed the pool by as much
    /// again, so the two together use at most two thirds of the [spare](Pool::set_spare_memory)
    /// memory.
    pub fn margin(&self) -> usize {
        let limit = self.limit();
        let borrowed = (self.0.spare.load(Relaxed) / 3).min(UNREAD_BYTES_MAX.saturating_sub(limit));
        borrowed.max(limit / 4).max(COMMAND_BYTES_MAX)
    }

    /// Returns the maximum size of a transaction, which a connection buffers until it is complete.
    pub fn transaction_bytes_max(&self) -> usize {
        (self.limit() / 2).max(COMMAND_BYTES_MAX)
    }

    /// Returns the usage, without the overdraft, above which [`Account::check_reply`] fails.
    pub fn ceiling(&self) -> usize {
        self.limit() + self.margin()
    }

    /// Records that a client has given up waiting for its replies. For the next second, the pool
    /// grants memory alternately to the oldest and the newest waiting request.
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
        self.0.unread_messages_limit.store(state.unread_messages_limit(), Relaxed);
        self.0.is_over_limit.store(state.load() > state.limit, Relaxed);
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
