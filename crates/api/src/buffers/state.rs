//! The pool's decisions: which charge may grow next, and which connection is evicted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use bytes::Bytes;

use super::account::Balance;
use super::grant_order::GrantOrder;
use super::unreserved;
use crate::limits::UNREAD_BYTES_FREE;

/// A client is stalled after this many reviews without progress, which take one second.
const STALL_REVIEWS: u32 = 10;
/// A smaller transfer is not progress. Otherwise one byte per second would keep any memory.
const PROGRESS_BYTES_MIN: usize = 16 * 1024;

/// A position in the queue for memory.
pub(super) type Ticket = u64;

/// An account that is above its free allowance, or waits for memory.
#[derive(Debug)]
struct Entry {
    balance: Arc<Balance>,
    user: Bytes,
    counted: usize,
    /// The number of the account's charges that wait for memory.
    waiting: usize,
    /// The value of [`Balance::transferred`] when the client last made progress.
    transferred: usize,
    reviews_without_progress: u32,
}

impl Entry {
    fn is_stalled(&self) -> bool {
        self.reviews_without_progress >= STALL_REVIEWS
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct UserTotal {
    accounts: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Request {
    balance: Arc<Balance>,
    more: usize,
    waker: Waker,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) limit: usize,
    pub(super) used: usize,
    entries: BTreeMap<u64, Entry>,
    users: BTreeMap<Bytes, UserTotal>,
    queue: BTreeMap<Ticket, Request>,
    pub(super) order: GrantOrder,
    /// The ticket and the account ID of the charge that overdraws the pool.
    overdraft: Option<(Ticket, u64)>,
    /// The source of account IDs and tickets.
    last_number: u64,
    /// The size of the largest account at the last review.
    largest: usize,
    /// The memory that only clients could free at the last review.
    awaiting_clients: usize,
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

    pub(super) fn used_by_user(&self) -> BTreeMap<Bytes, usize> {
        let users = self.users.iter().filter(|(user, total)| total.bytes > 0 && !user.is_empty());
        users.map(|(user, total)| (user.clone(), total.bytes)).collect()
    }

    /// Updates the totals after the size or the user of an account has changed.
    pub(super) fn recount(&mut self, balance: &Arc<Balance>) {
        self.update_entry(balance, |_| {});
    }

    fn update_entry(&mut self, balance: &Arc<Balance>, change: impl FnOnce(&mut Entry)) {
        if balance.id.load(Relaxed) == 0 {
            self.last_number += 1;
            balance.id.store(self.last_number, Relaxed);
        }
        let id = balance.id.load(Relaxed);
        let mut entry = self.remove_entry(id).unwrap_or_else(|| Entry {
            balance: Arc::clone(balance),
            user: Bytes::new(),
            counted: 0,
            waiting: 0,
            transferred: balance.transferred.load(Relaxed),
            reviews_without_progress: 0,
        });
        change(&mut entry);
        let bytes = balance.bytes.load(Relaxed);
        entry.counted = if bytes > UNREAD_BYTES_FREE { bytes } else { 0 };
        if entry.counted == 0 && entry.waiting == 0 {
            return;
        }
        entry.user = balance.owner().user.clone();
        let total = self.users.entry(entry.user.clone()).or_default();
        total.accounts += 1;
        total.bytes += entry.counted;
        self.used += entry.counted;
        self.entries.insert(id, entry);
    }

    fn remove_entry(&mut self, id: u64) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        self.used -= entry.counted;
        let total = self.users.get_mut(&entry.user).expect("each entry counts for its user");
        total.accounts -= 1;
        total.bytes -= entry.counted;
        if total.accounts == 0 {
            self.users.remove(&entry.user);
        }
        Some(entry)
    }

    /// Returns the usage without the overdraft or the excess of one oversized reply, which must not
    /// consume the reserve for small accounts.
    fn regular_usage(&self) -> usize {
        let overdrawn = self.overdraft.and_then(|(_, id)| self.entries.get(&id));
        let oversized = self.largest.saturating_sub(unreserved(self.limit));
        self.used.saturating_sub(oversized.max(overdrawn.map_or(0, |entry| entry.counted)))
    }

    /// Returns whether an account may take `more` bytes from the reserve.
    pub(super) fn is_within_share(&self, balance: &Balance, more: usize) -> bool {
        let Some(entry) = self.entries.get(&balance.id.load(Relaxed)) else { return true };
        let accounts = self.users.get(&entry.user).map_or(1, |total| total.accounts);
        let share = unreserved(self.limit) / self.users.len() / accounts;
        balance.bytes.load(Relaxed) + more <= share && self.regular_usage() + more <= self.limit
    }

    pub(super) fn is_exhausted(&mut self) -> bool {
        // Memory that is held by requests may be freed only after the postponed read.
        let is_exhausted =
            self.regular_usage() > self.limit && self.awaiting_clients > self.limit / 2;
        self.has_denied_read |= is_exhausted;
        is_exhausted
    }

    /// Returns whether a client may hold `bytes` of replies although the pool is far overdrawn.
    pub(super) fn tolerates_reply(&mut self, bytes: usize) -> bool {
        self.has_denied_read = true;
        bytes <= self.limit / 4 / (self.entries.len() + 1)
    }

    /// Adds `more` bytes to an account, or queues the request and returns its ticket.
    pub(super) fn request(
        &mut self,
        balance: &Arc<Balance>,
        more: usize,
        waker: &Waker,
    ) -> Option<Ticket> {
        self.update_entry(balance, |entry| entry.waiting += 1);
        let is_plentiful = self.queue.is_empty() && self.used + more <= unreserved(self.limit);
        if is_plentiful || self.is_within_share(balance, more) {
            self.fulfil(balance, more);
            return None;
        }
        self.last_number += 1;
        let request = Request { balance: Arc::clone(balance), more, waker: waker.clone() };
        self.queue.insert(self.last_number, request);
        Some(self.last_number)
    }

    fn fulfil(&mut self, balance: &Arc<Balance>, more: usize) {
        balance.bytes.fetch_add(more, Relaxed);
        self.update_entry(balance, |entry| {
            entry.waiting -= 1;
            entry.reviews_without_progress = 0;
        });
    }

    /// Fulfils the next requests, as far as they fit or the overdraft is available.
    pub(super) fn grant(&mut self) {
        while let Some((&ticket, next)) = self.order.next(&self.queue) {
            if self.used + next.more > unreserved(self.limit) {
                if self.overdraft.is_some() {
                    return;
                }
                self.overdraft = Some((ticket, next.balance.id.load(Relaxed)));
            }
            let request = self.queue.remove(&ticket).expect("the ticket is in the queue");
            self.order.on_grant();
            self.fulfil(&request.balance, request.more);
            self.wakers.push(request.waker);
        }
    }

    /// Returns `None` while a request is queued, and then whether the request overdraws the pool.
    pub(super) fn claim(&mut self, ticket: Ticket, waker: &Waker) -> Option<bool> {
        if let Some(request) = self.queue.get_mut(&ticket) {
            request.waker.clone_from(waker);
            return None;
        }
        Some(self.overdraft.is_some_and(|(holder, _)| holder == ticket))
    }

    /// Withdraws a request for `more` bytes, which may have been fulfilled but not claimed.
    pub(super) fn cancel(&mut self, ticket: Ticket, balance: &Arc<Balance>, more: usize) {
        if self.queue.remove(&ticket).is_some() {
            return self.fulfil(balance, 0);
        }
        balance.bytes.fetch_sub(more, Relaxed);
        self.recount(balance);
        self.end_overdraft(ticket, 0);
    }

    /// Ends the overdraft of a charge that has shrunk to `bytes`, unless the charge still needs it.
    pub(super) fn end_overdraft(&mut self, ticket: Ticket, bytes: usize) -> bool {
        let is_repaid = bytes <= UNREAD_BYTES_FREE || self.used <= unreserved(self.limit);
        self.overdraft.take_if(|(holder, _)| is_repaid && *holder == ticket).is_some()
    }

    pub(super) fn is_under_pressure(&self) -> bool {
        self.used > unreserved(self.limit) || !self.queue.is_empty() || self.has_denied_read
    }

    /// Finds stalled clients, and evicts some if others need memory. Returns whether further
    /// reviews are needed.
    pub(super) fn review(&mut self) -> bool {
        self.is_supervised = self.is_under_pressure();
        self.order.on_review(self.is_supervised);
        self.largest = 0;
        self.evicted_users.clear();
        self.awaiting_clients = 0;
        for entry in self.entries.values_mut() {
            let transferred = entry.balance.transferred.load(Relaxed);
            let has_progress = transferred.wrapping_sub(entry.transferred) >= PROGRESS_BYTES_MIN;
            let awaits_client = entry.balance.awaits_client.load(Relaxed);
            self.awaiting_clients += if awaits_client { entry.counted } else { 0 };
            if has_progress || !awaits_client || !self.is_supervised {
                entry.transferred = transferred;
                entry.reviews_without_progress = 0;
            } else {
                entry.reviews_without_progress = entry.reviews_without_progress.saturating_add(1);
            }
            self.largest = self.largest.max(entry.counted);
        }
        self.grant_from_reserve();
        // A client that waits for memory while it reads nothing must not cause its own eviction.
        let is_kept_waiting =
            |it: &Entry| it.waiting > 0 && !it.balance.awaits_client.load(Relaxed);
        let is_needed = std::mem::take(&mut self.has_denied_read)
            || self.regular_usage() > self.limit
            || self.entries.values().any(is_kept_waiting);
        self.evict(is_needed);
        self.is_supervised
    }

    /// Lets small accounts skip the queue if the reserve was full when their requests arrived.
    fn grant_from_reserve(&mut self) {
        for (ticket, request) in std::mem::take(&mut self.queue) {
            if self.is_within_share(&request.balance, request.more) {
                self.fulfil(&request.balance, request.more);
                self.wakers.push(request.waker);
            } else {
                self.queue.insert(ticket, request);
            }
        }
    }

    /// Evicts a stalled holder of the overdraft if others wait. If memory `is_needed`, also evicts
    /// the largest stalled connections of the largest users, until stalled clients hold at most a
    /// quarter of the pool. A client that merely pauses beside a bulk load stays connected.
    fn evict(&mut self, is_needed: bool) {
        let is_candidate = |it: &Entry| it.is_stalled() && !it.balance.is_evicted.load(Relaxed);
        let mut stalled = Vec::from_iter(self.entries.iter().filter(|(_, it)| is_candidate(it)));
        let total: usize = stalled.iter().map(|(_, entry)| entry.counted).sum();
        stalled.retain(|(_, entry)| !entry.balance.is_internal && entry.counted > 0);
        let mut remaining: usize = stalled.iter().map(|(_, entry)| entry.counted).sum();
        // An eviction also frees an unknown part of the internal accounts, so those accounts
        // justify only one eviction per review.
        let mut internal = total - remaining;
        let user_bytes = |entry: &Entry| self.users.get(&entry.user).map(|total| total.bytes);
        stalled.sort_by_key(|(_, entry)| (user_bytes(entry), entry.counted));
        for (id, entry) in stalled.into_iter().rev() {
            let blocks_queue =
                !self.queue.is_empty() && self.overdraft.is_some_and(|(_, holder)| holder == *id);
            let is_excess = remaining + std::mem::take(&mut internal) > self.limit / 4;
            if (is_needed && is_excess) || blocks_queue {
                remaining -= entry.counted;
                entry.balance.is_evicted.store(true, Relaxed);
                self.wakers.extend(entry.balance.owner().waker.take());
                self.evictions += 1;
                self.evicted_users.push(entry.user.clone());
            }
        }
    }
}
