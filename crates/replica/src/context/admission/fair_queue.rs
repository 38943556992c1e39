//! A fair queue that gives each of its *flows* (users or connections) an equal share of the served
//! cost.
//!
//! The queue keeps a virtual clock, which shows how much each flow would have received if all flows
//! were served simultaneously. The flow whose next request would then finish first is served next.
//! A small request of a new flow therefore goes first, but cannot starve a large request.

use std::collections::BTreeMap;

/// How far a flow's received service may be ahead of or behind the virtual clock. This bounds the
/// head start of a new flow.
const LEAD_MAX: u64 = 1024 * 1024;

struct FlowState<V> {
    /// The virtual time up to which the flow has been served.
    served_until: u64,
    /// The virtual time at which the flow's next request would finish.
    finish: u64,
    arrival: u64,
    value: V,
}

pub(super) struct FairQueue<K, V> {
    flows: BTreeMap<K, FlowState<V>>,
    by_finish: BTreeMap<(u64, u64), K>,
    /// The flows that have not been served yet.
    by_arrival: BTreeMap<u64, K>,
    clock: u64,
    arrivals: u64,
}

impl<K, V> Default for FairQueue<K, V> {
    fn default() -> Self {
        Self {
            flows: BTreeMap::new(),
            by_finish: BTreeMap::new(),
            by_arrival: BTreeMap::new(),
            clock: 0,
            arrivals: 0,
        }
    }
}

impl<K: Ord + Clone, V: Default> FairQueue<K, V> {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// Returns the value of the only flow, if there is exactly one flow.
    pub(super) fn single(&self) -> Option<&V> {
        self.flows.values().next().filter(|_| self.flows.len() == 1).map(|flow| &flow.value)
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        self.flows.contains_key(key)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.flows.get_mut(key).map(|flow| &mut flow.value)
    }

    /// Returns the value of the flow `key`. A new flow begins with a request of `cost`.
    pub(super) fn get_or_insert(&mut self, key: K, cost: u64) -> &mut V {
        let flow = self.flows.entry(key).or_insert_with_key(|key| {
            self.arrivals += 1;
            let (finish, arrival) = (self.clock + cost, self.arrivals);
            self.by_finish.insert((finish, arrival), key.clone());
            self.by_arrival.insert(arrival, key.clone());
            FlowState { served_until: self.clock, finish, arrival, value: V::default() }
        });
        &mut flow.value
    }

    /// Returns the key of the flow to serve next.
    pub(super) fn first(&self) -> Option<K> {
        self.by_finish.values().next().cloned()
    }

    /// Returns the most recent flow that has not been served yet.
    pub(super) fn newest(&self) -> Option<K> {
        self.by_arrival.values().next_back().cloned()
    }

    /// Records that the flow `key` was served requests that cost `served`, and that its next
    /// request costs `next_cost`.
    pub(super) fn charge(&mut self, key: &K, served: u64, next_cost: u64) {
        let flows = self.flows.len() as u64;
        let Some(flow) = self.flows.get_mut(key) else { return };
        self.clock = self.clock.max(flow.served_until.saturating_sub(LEAD_MAX));
        self.clock += served.div_ceil(flows);
        self.by_arrival.remove(&flow.arrival);
        self.by_finish.remove(&(flow.finish, flow.arrival));
        // Also limit how far the flow lags behind the virtual clock, or new flows would wait for
        // long while it catches up.
        flow.served_until = (flow.served_until + served).max(self.clock.saturating_sub(LEAD_MAX));
        flow.finish = flow.served_until + next_cost;
        self.by_finish.insert((flow.finish, flow.arrival), key.clone());
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Some(flow) = self.flows.remove(key) {
            self.by_finish.remove(&(flow.finish, flow.arrival));
            self.by_arrival.remove(&flow.arrival);
        }
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = V> {
        self.flows.into_values().map(|flow| flow.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_receive_equal_shares_whatever_the_size_of_their_requests() {
        let mut queue = FairQueue::<u64, u64>::default();
        for cost in [10_000, 70_000, 1_000_000] {
            queue.get_or_insert(cost, cost);
        }
        for _ in 0..10_000 {
            let cost = queue.first().unwrap();
            *queue.get_mut(&cost).unwrap() += cost;
            queue.charge(&cost, cost, cost);
        }
        let shares = Vec::from_iter(queue.into_values());
        assert!(shares.iter().all(|share| share.abs_diff(shares[0]) <= 1_000_000), "{shares:?}");
    }

    #[test]
    fn small_requests_overtake_large_requests_but_do_not_starve_them() {
        let mut queue = FairQueue::<u64, ()>::default();
        queue.get_or_insert(0, 100_000);
        let overtaking = (1..1000).take_while(|key| {
            queue.get_or_insert(*key, 1000);
            let first = queue.first().unwrap();
            queue.charge(&first, 1000, 0);
            queue.remove(&first);
            first == *key
        });
        assert!((100..=200).contains(&overtaking.count()));
    }
}
