//! Chooses which waiting request receives memory next: normally the oldest.
//!
//! A connection that waits for memory reads nothing, so it cannot see its client leave. In a retry
//! storm, arrival order would give memory only to requests whose clients are about to give up.
//! While clients give up, the oldest and the newest request therefore alternate. A grant to a
//! client that has already left does not count, so that such connections are closed quickly.

use std::collections::BTreeMap;

use super::state::QueuePosition;

/// For how many of the pool's periodic reviews the newest requests also get memory, after a client
/// has given up. Together, these reviews last one second.
const STORM_REVIEWS: u32 = 10;
/// The maximum number of grants to clients that have already left which may delay the next grant to
/// the newest request.
const STALE_REQUESTS_MAX: u32 = 15;

#[derive(Debug, Default)]
pub(super) struct GrantScheduler {
    storm_reviews_left: u32,
    /// The grants to the oldest request since the last grant to the newest request.
    oldest_grants: u32,
    /// How many grants have gone to clients that had already left, since the last grant to the
    /// newest request.
    stale_requests: u32,
}

impl GrantScheduler {
    fn is_newest_next(&self) -> bool {
        self.storm_reviews_left > 0 && self.oldest_grants > self.stale_requests
    }

    pub(super) fn next<'a, T>(
        &self,
        queue: &'a BTreeMap<QueuePosition, T>,
    ) -> Option<(&'a QueuePosition, &'a T)> {
        if self.is_newest_next() { queue.last_key_value() } else { queue.first_key_value() }
    }

    /// Records a grant to the request that [`GrantScheduler::next`] has returned.
    pub(super) fn on_grant(&mut self) {
        if self.is_newest_next() {
            self.oldest_grants = 0;
            self.stale_requests = 0;
        } else {
            self.oldest_grants = self.oldest_grants.saturating_add(1);
        }
    }

    pub(super) fn on_departure(&mut self) {
        self.storm_reviews_left = STORM_REVIEWS;
    }

    pub(super) fn on_stale_request(&mut self) {
        self.stale_requests = STALE_REQUESTS_MAX.min(self.stale_requests + 1);
    }

    /// Reviews stop when the memory pressure ends, so the retry storm must end then too.
    pub(super) fn on_review(&mut self, is_under_pressure: bool) {
        self.storm_reviews_left =
            if is_under_pressure { self.storm_reviews_left.saturating_sub(1) } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first `count` of 100 requests that get memory. The clients of the requests at
    /// queue positions below `left` have already left.
    fn grants(order: &mut GrantScheduler, count: usize, left: QueuePosition) -> Vec<QueuePosition> {
        let mut queue = BTreeMap::from_iter((0..100).map(|ticket| (ticket, ())));
        let grant = |_| {
            let ticket = *order.next(&queue).unwrap().0;
            queue.remove(&ticket);
            order.on_grant();
            if ticket < left {
                order.on_stale_request();
            }
            ticket
        };
        (0..count).map(grant).collect()
    }

    #[test]
    fn memory_grants_alternate_between_oldest_and_newest_request_after_a_client_leaves() {
        let mut order = GrantScheduler::default();
        order.on_departure();
        assert_eq!(grants(&mut order, 4, 0), [0, 99, 1, 98]);
        (0..STORM_REVIEWS).for_each(|_| order.on_review(true));
        assert_eq!(grants(&mut order, 4, 0), [0, 1, 2, 3]);
    }

    #[test]
    fn requests_of_disconnected_clients_go_first_but_do_not_starve_the_newest_request() {
        let mut order = GrantScheduler::default();
        order.on_departure();
        assert_eq!(grants(&mut order, 5, 3), [0, 1, 2, 3, 99]);
        assert_eq!(grants(&mut order, 17, 50)[15..], [15, 99]);
    }
}
