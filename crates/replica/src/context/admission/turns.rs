//! Decides which waiting writer or search is admitted next: first fairly among users, then among
//! that user's connections, and then in rotation among the concurrent requests of that connection.
//!
//! While a user's clients time out and leave, the user's newest request is usually admitted first.
//! In arrival order, every request would start just before its client gives up.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_env::Mono;

use super::fair_queue::FairQueue;

/// How long a user's newest requests have priority after one of its waiting clients has left.
const NEWEST_FIRST_TIME: Duration = Duration::from_secs(1);
/// While the newest requests have priority, one in this many of the user's admissions still follows
/// the fair order, so that nobody starves.
const FAIR_TURN_INTERVAL: u32 = 4;

/// Identifies the user and the connection in whose admission queue a session waits.
#[derive(Clone, Debug)]
pub(crate) struct UserConnectionKey {
    pub(crate) user: Bytes,
    /// A hash of the client's address. HTTP and library requests all have the value 0.
    pub(crate) connection: u64,
}

struct UserQueue<T> {
    /// The waiters of each connection, each with the cost of its next request.
    connections: FairQueue<u64, VecDeque<(u64, T)>>,
    newest_first_until: Mono,
    turns: u32,
}

impl<T> Default for UserQueue<T> {
    fn default() -> Self {
        Self { connections: FairQueue::default(), newest_first_until: Mono::default(), turns: 0 }
    }
}

/// A fair queue of waiters of the type `T`, such as sessions with writes.
pub(crate) struct AdmissionQueue<T>(FairQueue<Bytes, UserQueue<T>>);

impl<T> Default for AdmissionQueue<T> {
    fn default() -> Self {
        Self(FairQueue::default())
    }
}

impl<T> AdmissionQueue<T> {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_single_session(&self) -> bool {
        let sessions = self.0.single().and_then(|user| user.connections.single());
        sessions.is_some_and(|sessions| sessions.len() == 1)
    }

    pub(crate) fn has_user(&self, user: &Bytes) -> bool {
        self.0.contains(user)
    }

    /// Queues a waiter whose next request has `cost`.
    pub(crate) fn push(&mut self, flow: UserConnectionKey, cost: u64, waiter: T) {
        let user = self.0.get_or_insert(flow.user, cost);
        user.connections.get_or_insert(flow.connection, cost).push_back((cost, waiter));
    }

    /// Removes the waiter that is admitted next. [`AdmissionQueue::end`] must precede the next
    /// call.
    pub(crate) fn begin(&mut self, now: Mono) -> Option<(UserConnectionKey, T)> {
        let name = self.0.first()?;
        let user = self.0.get_mut(&name)?;
        user.turns = user.turns.wrapping_add(1);
        let prefers_newest =
            now < user.newest_first_until && !user.turns.is_multiple_of(FAIR_TURN_INTERVAL);
        let newest = user.connections.newest().filter(|_| prefers_newest);
        let connection = newest.or_else(|| user.connections.first())?;
        let sessions = user.connections.get_mut(&connection)?;
        let next = if prefers_newest { sessions.pop_back() } else { sessions.pop_front() };
        let (_, waiter) = next.expect("a connection without sessions leaves the queue");
        Some((UserConnectionKey { user: name, connection }, waiter))
    }

    /// Charges the user and connection `flow` for admitted requests that cost `served`. If the
    /// waiter has more requests, `again` is the cost of its next request and the waiter to requeue.
    pub(crate) fn end(&mut self, flow: &UserConnectionKey, served: u64, again: Option<(u64, T)>) {
        let Some(user) = self.0.get_mut(&flow.user) else { return };
        let Some(sessions) = user.connections.get_mut(&flow.connection) else { return };
        sessions.extend(again);
        let next_cost = sessions.front().map_or(served, |(cost, _)| *cost);
        user.connections.charge(&flow.connection, served, next_cost);
        self.0.charge(&flow.user, served, next_cost);
        self.remove_if_empty(flow);
    }

    /// Removes a waiter whose client has left.
    pub(crate) fn withdraw(
        &mut self,
        flow: &UserConnectionKey,
        is_waiter: impl Fn(&T) -> bool,
        now: Mono,
    ) {
        let Some(user) = self.0.get_mut(&flow.user) else { return };
        user.newest_first_until = now + NEWEST_FIRST_TIME;
        if let Some(sessions) = user.connections.get_mut(&flow.connection)
            && let Some(at) = sessions.iter().position(|(_, other)| is_waiter(other))
        {
            sessions.remove(at);
        }
        self.remove_if_empty(flow);
    }

    fn remove_if_empty(&mut self, flow: &UserConnectionKey) {
        let Some(user) = self.0.get_mut(&flow.user) else { return };
        if user.connections.get_mut(&flow.connection).is_some_and(|sessions| sessions.is_empty()) {
            user.connections.remove(&flow.connection);
        }
        if user.connections.is_empty() {
            self.0.remove(&flow.user);
        }
    }

    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = T> + use<T> {
        let users = std::mem::take(&mut self.0).into_values();
        users.flat_map(|user| user.connections.into_values()).flatten().map(|(_, it)| it)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::session::SharedSession;

    fn flow(user: &'static str, connection: u64) -> UserConnectionKey {
        UserConnectionKey { user: user.into(), connection }
    }

    /// Returns the connections that get the next `count` turns.
    fn serve(
        turns: &mut AdmissionQueue<SharedSession>,
        count: usize,
        is_endless: bool,
    ) -> Vec<u64> {
        let turn = |_| {
            let (flow, waiter) = turns.begin(Mono::default()).unwrap();
            turns.end(&flow, 1000, is_endless.then_some((1000, waiter)));
            flow.connection
        };
        (0..count).map(turn).collect()
    }

    #[test]
    fn more_connections_or_concurrent_requests_do_not_give_a_client_more_turns() {
        let mut turns = AdmissionQueue::default();
        (0..50).for_each(|_| turns.push(flow("noisy", 1), 1000, SharedSession::default()));
        turns.push(flow("noisy", 2), 1000, SharedSession::default());
        turns.push(flow("shop", 3), 1000, SharedSession::default());
        let served = serve(&mut turns, 400, true);
        let count = |connection| served.iter().filter(|it| **it == connection).count();
        assert_eq!([1, 2, 3].map(count), [100, 100, 200]);
    }

    #[test]
    fn after_a_request_is_withdrawn_three_of_four_admissions_go_to_the_newest_request() {
        let mut turns = AdmissionQueue::default();
        let impatient = SharedSession::default();
        turns.push(flow("u", 0), 1000, impatient.clone());
        assert!(turns.has_single_session());
        (1..=8).for_each(|number| turns.push(flow("u", number), 1000, SharedSession::default()));
        assert!(!turns.has_single_session());
        turns.withdraw(&flow("u", 0), |other| other.is_same(&impatient), Mono::default());
        assert_eq!(serve(&mut turns, 8, false), [8, 7, 6, 1, 5, 4, 3, 2]);
        assert!(turns.is_empty());
    }
}
