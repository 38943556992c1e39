//! The handles through which a connection records its buffers in the pool.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::Pool;
use super::state::QueuePosition;
use crate::Error;
use crate::acl::DEFAULT_USER;
use crate::limits::UNREAD_BYTES_FREE;

/// The pool is updated only when an account's size crosses a multiple of this, so that small
/// changes take no lock.
const STEP_BYTES: usize = UNREAD_BYTES_FREE / 4;

/// A kind of buffer that belongs to no single connection, and has one account for the whole node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharedBufferKind {
    /// Pub/sub messages that subscribers have not read.
    UnreadMessages,
    /// Pub/sub messages that await dispatch to subscribers.
    QueuedMessages,
    /// Invalidations for client-side caches.
    Invalidations,
    /// Blocked commands.
    BlockedCommands,
    /// Pub/sub subscriptions, and the prefixes of `CLIENT TRACKING BCAST`.
    Subscriptions,
    /// Watchers of versioned keys, and their streams.
    Watchers,
    /// Elements that were popped for a client that has left, and wait to return to their keys.
    UndeliveredElements,
    /// Scripts and transactions that exceed their limits. This account only notes refusals.
    LargeRequests,
}

impl SharedBufferKind {
    /// All consumers, in the order of their declaration.
    pub(super) const ALL: [Self; 8] = [
        Self::UnreadMessages,
        Self::QueuedMessages,
        Self::Invalidations,
        Self::BlockedCommands,
        Self::Subscriptions,
        Self::Watchers,
        Self::UndeliveredElements,
        Self::LargeRequests,
    ];

    /// Returns the consumer's name in errors and alarms.
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnreadMessages => "unread pub/sub messages",
            Self::QueuedMessages => "pub/sub messages awaiting dispatch",
            Self::Invalidations => "invalidations",
            Self::BlockedCommands => "blocked commands",
            Self::Subscriptions => "subscriptions",
            Self::Watchers => "watchers",
            Self::UndeliveredElements => "undelivered elements",
            Self::LargeRequests => "the size of a script or transaction",
        }
    }
}

/// What must happen before an account's memory is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseCondition {
    /// The node must execute the client's requests, so the client is not stalled.
    Node = 0,
    /// The client must send the rest of a request.
    Sending,
    /// The client must read its replies.
    Reading,
}

/// The part of an account that the pool reads.
#[derive(Debug, Default)]
pub(super) struct AccountUsage {
    /// The account's key in the pool, assigned when the account is first counted.
    pub(super) id: AtomicU64,
    /// The sum of all charges.
    pub(super) bytes: AtomicUsize,
    /// The part of `bytes` that the pool covers.
    pub(super) covered: AtomicUsize,
    pub(super) has_debt: AtomicBool,
    /// The number of bytes that the client has sent or read.
    pub(super) transferred: AtomicUsize,
    awaited: AtomicU8,
    pub(super) is_evicted: AtomicBool,
    /// The account belongs to no connection, and cannot be evicted.
    pub(super) is_internal: bool,
    pub(super) consumer: Option<SharedBufferKind>,
    /// A client was refused or disconnected for lack of memory since the node last checked.
    pub(super) has_refused: AtomicBool,
    owner: Mutex<AccountOwner>,
}

#[derive(Debug, Default)]
pub(super) struct AccountOwner {
    pub(super) user: Bytes,
    pub(super) waker: Option<Waker>,
}

impl AccountUsage {
    pub(super) fn internal(consumer: Option<SharedBufferKind>) -> Self {
        Self { is_internal: true, consumer, ..Self::default() }
    }

    pub(super) fn awaits(&self, awaited: ReleaseCondition) -> bool {
        self.awaited.load(Relaxed) == awaited as u8
    }

    pub(super) fn owner(&self) -> MutexGuard<'_, AccountOwner> {
        self.owner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One connection's part of the [`Pool`]. A clone refers to the same account.
#[derive(Clone, Debug)]
pub struct Account {
    pool: Pool,
    balance: Arc<AccountUsage>,
}

/// Creates an account in a pool of its own.
impl Default for Account {
    fn default() -> Self {
        Pool::default().account()
    }
}

impl Pool {
    /// Opens an account for a connection of the user `default`. The connection must watch
    /// [`Account::poll_evicted`].
    pub fn account(&self) -> Account {
        self.open(AccountUsage::default(), Bytes::from_static(DEFAULT_USER))
    }

    /// Opens an account for replies that the connections of `user` have not collected yet. The name
    /// is empty if the replies belong to many users.
    pub fn internal_account(&self, user: Bytes) -> Account {
        let awaited = AtomicU8::new(ReleaseCondition::Reading as u8);
        self.open(AccountUsage { awaited, ..AccountUsage::internal(None) }, user)
    }

    /// Returns the node's account for `consumer`.
    pub fn account_of(&self, consumer: SharedBufferKind) -> Account {
        let balance = self.0.consumers.get(consumer as usize).expect("each consumer has one");
        Account { pool: self.clone(), balance: Arc::clone(balance) }
    }

    fn open(&self, balance: AccountUsage, user: Bytes) -> Account {
        let owner = Mutex::new(AccountOwner { user, waker: None });
        Account { pool: self.clone(), balance: Arc::new(AccountUsage { owner, ..balance }) }
    }
}

impl Account {
    /// Returns the pool to which the account belongs.
    #[inline]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Returns the sum of the account's charges.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.balance.bytes.load(Relaxed)
    }

    /// Attributes the account to `user`.
    pub fn set_user(&self, user: &Bytes) {
        let mut owner = self.balance.owner();
        if owner.user == user {
            return;
        }
        owner.user = user.clone();
        drop(owner);
        if self.bytes() > UNREAD_BYTES_FREE {
            self.pool.update(|state| state.recount(&self.balance));
        }
    }

    /// Counts `bytes` until the returned charge is dropped, regardless of the pool's limit.
    pub fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0, waiting: None, overdraft: None };
        charge.set(bytes);
        charge
    }

    /// Returns whether the connection should start no further request until some of its own
    /// requests have completed or its client has read some replies.
    #[inline]
    pub fn must_pause(&self) -> bool {
        self.balance.has_debt.load(Relaxed)
    }

    /// Returns whether a reply of `bytes` may be added now. If not, the caller must drop the reply,
    /// and repeat the read later.
    #[inline]
    pub fn has_space_for(&self, bytes: usize) -> bool {
        !self.pool.is_over_limit() || self.stays_below(self.pool.limit(), bytes)
    }

    /// Decides whether `bytes` that cannot wait may be added. Never call this for the reply to a
    /// write, because the write has already taken effect.
    ///
    /// # Errors
    /// Returns `Overloaded` if the pool is above its ceiling, and the account would not be covered.
    #[inline]
    pub fn check_reply(&self, bytes: usize) -> Result<(), Error> {
        if !self.pool.is_over_limit() || self.stays_below(self.pool.ceiling(), bytes) {
            return Ok(());
        }
        Err(Pool::overloaded())
    }

    /// Decides whether `bytes` may be added that a client can hold indefinitely, such as a
    /// subscription. The pool [notes](Self::note_refusal) the error.
    ///
    /// # Errors
    /// Returns `Overloaded` if the bytes would exceed the pool's ceiling, and would not be covered.
    #[inline]
    pub fn check_lasting(&self, bytes: usize) -> Result<(), Error> {
        let pool = &self.pool;
        if pool.used() + bytes <= pool.limit()
            || pool.ceiling().checked_sub(bytes).is_some_and(|load| self.stays_below(load, bytes))
        {
            return Ok(());
        }
        self.note_refusal();
        let what = self.balance.consumer.map_or("buffers", SharedBufferKind::name);
        let reason = format!(
            "this node's buffer pool has no memory for more {what}; raise max-memory, or use \
             another node"
        );
        Err(Error::Overloaded { reason: reason.into() })
    }

    /// Records that a client was refused or disconnected at the limit of this [`SharedBufferKind`].
    /// Clients often swallow such an error, so the node raises an alarm for
    /// [`Pool::take_refusals`].
    pub fn note_refusal(&self) {
        self.balance.has_refused.store(true, Relaxed);
    }

    fn stays_below(&self, load_max: usize, more: usize) -> bool {
        self.bytes() + more <= UNREAD_BYTES_FREE
            || self.pool.update(|state| state.admit_reply(&self.balance, more, load_max))
    }

    /// Records what must happen before the account's memory is freed.
    #[inline]
    pub fn set_awaited(&self, awaited: ReleaseCondition) {
        self.balance.awaited.store(awaited as u8, Relaxed);
    }

    /// Records that the client has sent or read `bytes`, and so is not stalled.
    #[inline]
    pub fn record_transfer(&self, bytes: usize) {
        self.balance.transferred.fetch_add(bytes, Relaxed);
    }

    /// Returns whether the connection must close, because other clients need its memory.
    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.balance.is_evicted.load(Relaxed)
    }

    /// Resolves when [`Account::is_evicted`] becomes true. Only the latest caller is woken.
    pub fn poll_evicted(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut owner = self.balance.owner();
        if !owner.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            owner.waker = Some(cx.waker().clone());
        }
        if self.is_evicted() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Bytes that count against an [`Account`] until the charge is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Account,
    bytes: usize,
    /// The charge's position in the queue for memory, and the number of bytes that it asked for.
    waiting: Option<(QueuePosition, usize)>,
    /// Set if this charge has been allowed to overdraw the pool.
    overdraft: Option<QueuePosition>,
}

/// Creates an empty charge in a pool of its own.
impl Default for Charge {
    fn default() -> Self {
        Account::default().charge(0)
    }
}

impl Charge {
    /// Returns the charged account.
    #[inline]
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Returns the size of the charge.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the charge overdraws the pool. Its owner must then finish its current
    /// request and shrink the charge before starting another, so that others get their turn.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Returns how many bytes this charge may still grow before its uncovered part exceeds the
    /// pool's [margin](Pool::margin). The charge must be its account's only charge.
    pub fn margin_left(&self) -> usize {
        let debt = self.bytes.saturating_sub(self.account.balance.covered.load(Relaxed));
        self.account.pool.margin().saturating_sub(debt)
    }

    /// Changes the charge to `bytes`, regardless of the pool's limit. Use this for memory that is
    /// already allocated, or has been freed.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.change(bytes);
        }
    }

    fn change(&mut self, bytes: usize) {
        let Account { pool, balance } = &self.account;
        let previous = std::mem::replace(&mut self.bytes, bytes);
        // The sum wraps too, so this subtracts if the charge shrinks.
        let difference = bytes.wrapping_sub(previous);
        let before = balance.bytes.fetch_add(difference, Relaxed);
        if balance.is_internal && bytes < previous {
            self.account.record_transfer(previous - bytes);
        }
        let steps = |total: usize| total.max(UNREAD_BYTES_FREE).div_ceil(STEP_BYTES);
        if steps(before) == steps(before.wrapping_add(difference)) && !self.is_overdrawn() {
            return;
        }
        pool.update(|state| {
            state.recount(balance);
            if bytes < previous {
                self.overdraft.take_if(|ticket| state.end_overdraft(*ticket, bytes));
            }
        });
    }

    /// Raises the charge to at least `bytes` as soon as the pool allows that. After `Pending`, call
    /// this method again or call [`Charge::stop_waiting`].
    ///
    /// The caller must limit `bytes` to about one request or to the [margin](Self::margin_left),
    /// and should ask for a whole [`reservation`](super::reservation) at once. A task must not wait
    /// on one charge while only that task can release another.
    pub fn poll_grow(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        loop {
            let Account { pool, balance } = &self.account;
            if let Some((ticket, more)) = self.waiting {
                let Some(overdraws) = pool.update(|state| state.claim(ticket, cx.waker())) else {
                    return Poll::Pending;
                };
                self.waiting = None;
                self.bytes += more;
                self.overdraft = overdraws.then_some(ticket);
            }
            let more = bytes.saturating_sub(self.bytes);
            if more == 0 || self.is_overdrawn() || self.account.bytes() + more <= UNREAD_BYTES_FREE
            {
                self.set(self.bytes + more);
                return Poll::Ready(());
            }
            match pool.update(|state| state.request(balance, more, cx.waker())) {
                Some(ticket) => self.waiting = Some((ticket, more)),
                None => self.bytes += more,
            }
        }
    }

    /// Waits for [`Charge::poll_grow`]. If the future is dropped, drop the charge too.
    pub async fn grow(&mut self, bytes: usize) {
        poll_fn(|cx| self.poll_grow(cx, bytes)).await;
    }

    /// Returns whether the charge is queued for memory.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Leaves the queue for memory, and returns any memory that was granted in the meantime.
    #[inline]
    pub fn stop_waiting(&mut self) {
        if let Some((ticket, more)) = self.waiting.take() {
            let Account { pool, balance } = &self.account;
            pool.update(|state| state.cancel(ticket, balance, more));
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.stop_waiting();
        self.set(0);
    }
}
