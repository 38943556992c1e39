//! The pool's decisions: which charge may grow next, and which connection is evicted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use bytes::Bytes;

use super::account::{AccountUsage, ReleaseCondition, SharedBufferKind};
use super::grant_order::GrantScheduler;
use super::{OutputLimits, QUEUE_DIVISOR};
use crate::limits::UNREAD_BYTES_FREE;

/// A client that is sending a request counts as stalled after this many of the pool's periodic
/// reviews without progress. Together, these reviews last one second.
const STALL_REVIEWS: u32 = 10;
/// The stall threshold for a client that reads its replies. The node sees only what the socket
/// accepts, and the kernel buffers of both sides empty in bursts of up to 2 MB. A client that
/// steadily reads 500 KB per second therefore appears to pause for 3 to 5 seconds.
const READING_STALL_REVIEWS: u32 = 10 * STALL_REVIEWS;
/// The stall threshold for a client that also waits for memory. Such a client usually reads as soon
/// as it has sent the rest of its pipeline.
const WAITING_STALL_REVIEWS: u32 = 10 * STALL_REVIEWS;
/// Transferring fewer bytes per second does not count as progress. Otherwise a client could hold
/// any amount of memory by sending a trickle.
const PROGRESS_BYTES_MIN: usize = 16 * 1024;

/// A position in the queue for memory.
pub(super) type QueuePosition = u64;

/// An account that is above its free allowance, or waits for memory.
#[derive(Debug)]
struct AccountEntry {
    balance: Arc<AccountUsage>,
    user: Bytes,
    counted: usize,
    /// The part of `counted` that the pool covers. The rest is debt.
    covered: usize,
    /// The number of the account's charges that wait for memory.
    waiting: usize,
    /// The value of [`AccountUsage::transferred`] when the client last made progress.
    transferred: usize,
    reviews_without_progress: u32,
}

impl AccountEntry {
    fn debt(&self) -> usize {
        self.counted - self.covered
    }

    /// Returns after how many reviews without progress the client is stalled.
    fn stall_reviews(&self) -> u32 {
        if self.balance.awaits(ReleaseCondition::Reading) {
            READING_STALL_REVIEWS
        } else {
            STALL_REVIEWS
        }
    }

    fn has_stalled_for(&self, reviews: u32) -> bool {
        self.reviews_without_progress >= reviews && !self.balance.is_evicted.load(Relaxed)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct UserUsage {
    accounts: usize,
    bytes: usize,
    covered: usize,
}

#[derive(Debug)]
struct MemoryRequest {
    balance: Arc<AccountUsage>,
    more: usize,
    waker: Waker,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) limit: usize,
    /// The node's memory limit for data.
    pub(super) max_memory: usize,
    pub(super) output_limits: OutputLimits,
    pub(super) used: usize,
    /// The part of `used` that is not debt.
    covered: usize,
    entries: BTreeMap<u64, AccountEntry>,
    users: BTreeMap<Bytes, UserUsage>,
    queue: BTreeMap<QueuePosition, MemoryRequest>,
    pub(super) order: GrantScheduler,
    /// The queue position and the account ID of the charge that overdraws the pool.
    overdraft: Option<(QueuePosition, u64)>,
    /// The counter from which account IDs and queue positions are assigned.
    last_number: u64,
    /// A read was postponed or rejected since the last review.
    has_denied_read: bool,
    pub(super) is_supervised: bool,
    pub(super) evictions: u64,
    /// The user of each connection that the last review has evicted.
    pub(super) evicted_users: Vec<Bytes>,
    /// The tasks to wake once the lock is released.
    pub(super) wakers: Vec<Waker>,
}

impl State {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    pub(super) fn unread_messages_limit(&self) -> usize {
        let configured = self.output_limits.subscriber_bytes().unwrap_or(self.max_memory);
        configured.max(self.limit / QUEUE_DIVISOR)
    }

    /// Returns the size of an account, without the unread messages that only a raised
    /// `client-output-buffer-limit` permits. Those would otherwise fill the pool for all clients.
    fn bytes_in_pool(&self, balance: &AccountUsage) -> usize {
        let bytes = balance.bytes.load(Relaxed);
        if balance.consumer != Some(SharedBufferKind::UnreadMessages) {
            return bytes;
        }
        bytes - bytes.min(self.unread_messages_limit()).saturating_sub(self.limit / QUEUE_DIVISOR)
    }

    pub(super) fn used_by_user(&self) -> BTreeMap<Bytes, usize> {
        let users = self.users.iter().filter(|(user, total)| total.bytes > 0 && !user.is_empty());
        users.map(|(user, total)| (user.clone(), total.bytes)).collect()
    }

    /// Updates the totals after the size or the user of an account has changed.
    pub(super) fn recount(&mut self, balance: &Arc<AccountUsage>) {
        self.update_entry(balance, |_| {});
    }

    fn update_entry(
        &mut self,
        balance: &Arc<AccountUsage>,
        change: impl FnOnce(&mut AccountEntry),
    ) {
        if balance.id.load(Relaxed) == 0 {
            self.last_number += 1;
            balance.id.store(self.last_number, Relaxed);
        }
        let id = balance.id.load(Relaxed);
        let mut entry = self.remove_entry(id).unwrap_or_else(|| AccountEntry {
            balance: Arc::clone(balance),
            user: Bytes::new(),
            counted: 0,
            covered: 0,
            waiting: 0,
            transferred: balance.transferred.load(Relaxed),
            reviews_without_progress: 0,
        });
        change(&mut entry);
        let bytes = self.bytes_in_pool(balance);
        entry.counted = if bytes > UNREAD_BYTES_FREE { bytes } else { 0 };
        entry.user = balance.owner().user.clone();
        if entry.counted <= entry.covered || self.can_cover(&entry.user, entry.counted, 0) {
            entry.covered = entry.counted;
        }
        balance.covered.store(entry.covered, Relaxed);
        balance.has_debt.store(entry.debt() > 0, Relaxed);
        if entry.counted == 0 && entry.waiting == 0 {
            return;
        }
        let total = self.users.entry(entry.user.clone()).or_default();
        total.accounts += 1;
        total.bytes += entry.counted;
        total.covered += entry.covered;
        self.used += entry.counted;
        self.covered += entry.covered;
        self.entries.insert(id, entry);
    }

    fn remove_entry(&mut self, id: u64) -> Option<AccountEntry> {
        let entry = self.entries.remove(&id)?;
        self.used -= entry.counted;
        self.covered -= entry.covered;
        let total = self.users.get_mut(&entry.user).expect("each entry counts for its user");
        total.accounts -= 1;
        total.bytes -= entry.counted;
        total.covered -= entry.covered;
        if total.accounts == 0 {
            self.users.remove(&entry.user);
        }
        Some(entry)
    }

    /// Returns whether the pool can cover `size` bytes for an account of `user`, in place of the
    /// `own` bytes that the totals include for that account.
    ///
    /// This is the dynamic threshold of shared-memory switches. The account must leave its own size
    /// free for smaller accounts, up to a quarter of the pool. The user must leave a quarter of its
    /// total free, so that opening many connections does not displace other users.
    fn can_cover(&self, user: &Bytes, size: usize, own: usize) -> bool {
        let of_user = self.users.get(user).map_or(0, |total| total.covered).saturating_sub(own);
        let kept_free = size.min(self.limit / 4) + (of_user + size) / 4;
        self.covered - own + size + kept_free <= self.limit
    }

    /// Returns whether the pool would cover an account that grows by `more` bytes.
    fn fits(&self, balance: &AccountUsage, more: usize) -> bool {
        let size = self.bytes_in_pool(balance) + more;
        self.can_cover(&balance.owner().user, size, balance.covered.load(Relaxed))
    }

    /// Returns the debt of the account that holds the overdraft.
    fn overdrawn(&self) -> usize {
        self.overdraft.and_then(|(_, id)| self.entries.get(&id)).map_or(0, AccountEntry::debt)
    }

    /// Returns the usage without the overdraft. A read must not wait for the overdraft, whose
    /// holder may be a request in the same pipeline.
    pub(super) fn load(&self) -> usize {
        self.used - self.overdrawn()
    }

    /// Returns whether the pool is over its limit, and notes that a read is waiting if so. The debt
    /// of the node's `consumers` does not count, because no eviction would end that wait.
    pub(super) fn postpone_read(&mut self, consumers: &[Arc<AccountUsage>]) -> bool {
        let entries = consumers.iter().filter_map(|it| self.entries.get(&it.id.load(Relaxed)));
        let unevictable: usize = entries.map(AccountEntry::debt).sum();
        let is_over_limit = self.load().saturating_sub(unevictable) > self.limit;
        self.has_denied_read |= is_over_limit;
        is_over_limit
    }

    /// Returns whether a reply of `bytes` would be covered, or the load is at most `load_max`.
    pub(super) fn admit_reply(
        &mut self,
        balance: &AccountUsage,
        bytes: usize,
        load_max: usize,
    ) -> bool {
        let is_admitted = self.load() <= load_max || self.fits(balance, bytes);
        self.has_denied_read |= !is_admitted;
        is_admitted
    }

    /// Adds `more` bytes to an account, or queues the request and returns its queue position.
    pub(super) fn request(
        &mut self,
        balance: &Arc<AccountUsage>,
        more: usize,
        waker: &Waker,
    ) -> Option<QueuePosition> {
        self.update_entry(balance, |entry| entry.waiting += 1);
        if self.fits(balance, more) {
            self.fulfil(balance, more);
            return None;
        }
        self.last_number += 1;
        let request = MemoryRequest { balance: Arc::clone(balance), more, waker: waker.clone() };
        self.queue.insert(self.last_number, request);
        Some(self.last_number)
    }

    fn fulfil(&mut self, balance: &Arc<AccountUsage>, more: usize) {
        balance.bytes.fetch_add(more, Relaxed);
        self.update_entry(balance, |entry| {
            entry.waiting -= 1;
            entry.reviews_without_progress = 0;
        });
    }

    /// Fulfils the next requests, as far as they fit or the overdraft is available.
    pub(super) fn grant(&mut self) {
        while let Some((&ticket, next)) = self.order.next(&self.queue) {
            if !self.fits(&next.balance, next.more) {
                if self.overdraft.is_some() {
                    return;
                }
                self.overdraft = Some((ticket, next.balance.id.load(Relaxed)));
            }
            self.order.on_grant();
            self.dequeue(ticket);
        }
    }

    /// Fulfils the requests that fit behind an older request that does not.
    fn grant_out_of_order(&mut self) {
        for ticket in Vec::from_iter(self.queue.keys().copied()) {
            if self.queue.get(&ticket).is_some_and(|it| self.fits(&it.balance, it.more)) {
                self.dequeue(ticket);
            }
        }
    }

    fn dequeue(&mut self, ticket: QueuePosition) {
        let request = self.queue.remove(&ticket).expect("the ticket was just found in the queue");
        self.fulfil(&request.balance, request.more);
        self.wakers.push(request.waker);
    }

    /// Returns `None` while the request at the queue position `ticket` still waits for memory. Once
    /// the memory is granted, returns whether the request overdraws the pool.
    pub(super) fn claim(&mut self, ticket: QueuePosition, waker: &Waker) -> Option<bool> {
        if let Some(request) = self.queue.get_mut(&ticket) {
            request.waker.clone_from(waker);
            return None;
        }
        Some(self.overdraft.is_some_and(|(holder, _)| holder == ticket))
    }

    /// Withdraws a request for `more` bytes, which may have been fulfilled but not claimed.
    pub(super) fn cancel(
        &mut self,
        ticket: QueuePosition,
        balance: &Arc<AccountUsage>,
        more: usize,
    ) {
        if self.queue.remove(&ticket).is_some() {
            return self.fulfil(balance, 0);
        }
        balance.bytes.fetch_sub(more, Relaxed);
        self.recount(balance);
        self.end_overdraft(ticket, 0);
    }

    /// Ends the overdraft of a charge that has shrunk to `bytes`, unless the charge still needs it.
    pub(super) fn end_overdraft(&mut self, ticket: QueuePosition, bytes: usize) -> bool {
        let is_repaid = bytes <= UNREAD_BYTES_FREE || self.overdrawn() == 0;
        self.overdraft.take_if(|(holder, _)| is_repaid && *holder == ticket).is_some()
    }

    pub(super) fn is_under_pressure(&self) -> bool {
        let has_debt = self.used > self.covered;
        has_debt || self.used > self.limit / 2 || !self.queue.is_empty() || self.has_denied_read
    }

    /// Finds stalled clients, and evicts some if others need memory. Returns whether further
    /// reviews are needed.
    pub(super) fn review(&mut self) -> bool {
        self.is_supervised = self.is_under_pressure();
        self.order.on_review(self.is_supervised);
        self.evicted_users.clear();
        for entry in self.entries.values_mut() {
            let transferred = entry.balance.transferred.load(Relaxed);
            let bytes_min = PROGRESS_BYTES_MIN * (entry.stall_reviews() / STALL_REVIEWS) as usize;
            let has_progress = transferred.wrapping_sub(entry.transferred) >= bytes_min;
            if has_progress || entry.balance.awaits(ReleaseCondition::Node) || !self.is_supervised {
                entry.transferred = transferred;
                entry.reviews_without_progress = 0;
            } else {
                entry.reviews_without_progress = entry.reviews_without_progress.saturating_add(1);
            }
        }
        self.grant_out_of_order();
        self.evict();
        self.has_denied_read = false;
        self.is_supervised
    }

    /// Evicts a stalled holder of the overdraft if requests wait. If memory is needed, also evicts
    /// the largest stalled connections of the largest users, until stalled clients hold at most a
    /// quarter of the pool. A client that merely pauses beside a bulk load stays connected.
    fn evict(&mut self) {
        let is_needed = self.has_denied_read || !self.queue.is_empty() || self.load() > self.limit;
        let blocker = self.overdraft.filter(|_| !self.queue.is_empty()).map(|(_, holder)| holder);
        let is_stalled = |(id, entry): &(&u64, &AccountEntry)| {
            if entry.waiting == 0 || blocker == Some(**id) {
                return entry.has_stalled_for(entry.stall_reviews());
            }
            // This client is itself waiting for memory. Waiting requests eventually get the
            // overdraft, so evict the client only if a read has been denied memory.
            self.has_denied_read && entry.has_stalled_for(WAITING_STALL_REVIEWS)
        };
        let mut stalled = Vec::from_iter(self.entries.iter().filter(is_stalled));
        let total: usize = stalled.iter().map(|(_, entry)| entry.counted).sum();
        stalled.retain(|(_, entry)| !entry.balance.is_internal && entry.counted > 0);
        let mut remaining: usize = stalled.iter().map(|(_, entry)| entry.counted).sum();
        // An eviction also frees an unknown part of the internal accounts, so those accounts
        // justify only one eviction per review.
        let mut internal = total - remaining;
        let user_bytes =
            |entry: &AccountEntry| self.users.get(&entry.user).map(|total| total.bytes);
        stalled.sort_by_key(|(_, entry)| (user_bytes(entry), entry.counted));
        for (id, entry) in stalled.into_iter().rev() {
            let is_excess = remaining + std::mem::take(&mut internal) > self.limit / 4;
            if (is_needed && is_excess) || blocker == Some(*id) {
                remaining -= entry.counted;
                entry.balance.is_evicted.store(true, Relaxed);
                self.wakers.extend(entry.balance.owner().waker.take());
                self.evictions += 1;
                self.evicted_users.push(entry.user.clone());
            }
        }
    }
}
