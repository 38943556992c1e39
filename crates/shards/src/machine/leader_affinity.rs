//! Finds each shard's *client node*: the node that receives most of the shard's writes. If that
//! node leads the shard, the writes need no forwarding.
//!
//! Every replica counts the origins of the writes that it applies. A new leader therefore already
//! knows why it received the leadership, and the nodes exchange no messages about their clients.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::Status;
use quorate_api::shards::ShardId;
use quorate_env::Mono;

use super::ShardHost;
use super::overview::ClusterOverview;

const SAMPLE_EVERY: Duration = Duration::from_secs(2);
/// The write traffic that makes a node the shard's client node. A client node that already leads
/// the shard keeps the leadership.
const KEEP: Threshold = Threshold { percent: 75, writes: 10, samples: 3 };
/// The write traffic that justifies transferring the shard's leadership to the client node.
const TRANSFER: Threshold = Threshold { percent: 90, writes: 20, samples: 5 };
/// How long a node remains the client node after its last sample that met [`KEEP`].
const KEEP_FOR: Duration = Duration::from_secs(20);
/// The minimum interval between a shard's transfers to a client node. Even if balancing reverses
/// every transfer, the shard stays below the threshold of the alert `QuorateManyElections`.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(600);

// Nodes sample at different times, so `KEEP` must be easier to meet than `TRANSFER`. The target
// must already regard itself as the client node when it receives the leadership.
const _: () = assert!(KEEP.samples + 1 < TRANSFER.samples && KEEP.percent < TRANSFER.percent);

/// The share and number of a shard's writes that one node must receive in consecutive samples.
struct Threshold {
    percent: u64,
    writes: u64,
    samples: u64,
}

impl Threshold {
    fn is_met(&self, writes: u64, total: u64) -> bool {
        writes >= self.writes && writes * 100 >= total * self.percent
    }
}

/// The numbers of consecutive samples in which `node` has met [`KEEP`] and [`TRANSFER`].
#[derive(Default)]
struct SampleStreak {
    node: u64,
    keep: u64,
    transfer: u64,
}

/// Tracks the client node of one shard. Nodes are identified by their member numbers in the shard.
#[derive(Default)]
pub(super) struct AffinityTracker {
    sampled_at: Mono,
    /// The cumulative write count of each node at `sampled_at`.
    counts: BTreeMap<u64, u64>,
    streak: SampleStreak,
    client_node: Option<u64>,
    expires_at: Mono,
    last_leader: u64,
    next_transfer: Mono,
}

impl AffinityTracker {
    /// Records the shard's `leader`, and samples the cumulative write `counts` if a sample is due.
    fn observe(&mut self, leader: u64, counts: &BTreeMap<u64, u64>, now: Mono) {
        if now >= self.expires_at {
            self.client_node = None;
        }
        if leader != 0 && leader != self.last_leader {
            self.last_leader = leader;
            // Leadership has moved to the client node, so start the `TRANSFER_INTERVAL`. Every
            // replica does this, because any replica can become the leader later.
            if self.client_node == Some(leader) {
                self.next_transfer = now + TRANSFER_INTERVAL;
            }
        }
        if now.since(self.sampled_at) >= SAMPLE_EVERY {
            self.sample(counts, now);
        }
    }

    fn sample(&mut self, counts: &BTreeMap<u64, u64>, now: Mono) {
        let before = std::mem::replace(&mut self.counts, counts.clone());
        self.sampled_at = now;
        let recent = counts.iter().map(|(node, count)| {
            (count.saturating_sub(before.get(node).copied().unwrap_or(0)), *node)
        });
        let total: u64 = recent.clone().map(|(writes, _)| writes).sum();
        let (writes, node) = recent.max().unwrap_or_default();
        if !KEEP.is_met(writes, total) {
            self.streak = SampleStreak::default();
            return;
        }
        if node != self.streak.node {
            self.streak = SampleStreak { node, ..SampleStreak::default() };
        }
        let streak = &mut self.streak;
        streak.keep += 1;
        streak.transfer = if TRANSFER.is_met(writes, total) { streak.transfer + 1 } else { 0 };
        if streak.keep >= KEEP.samples || self.client_node == Some(node) {
            self.client_node = Some(node);
            self.expires_at = now + KEEP_FOR;
        }
    }

    fn is_transfer_due(&self, now: Mono) -> bool {
        self.streak.transfer >= TRANSFER.samples && now >= self.next_transfer
    }
}

impl ShardHost {
    /// Updates the client node of each local shard.
    pub(super) fn track_client_nodes(&self, overview: &ClusterOverview) {
        // With direct routing, clients send their writes to the current leaders, so affinity would
        // make any distribution of leaders permanent.
        let is_enabled = !self.root().routes_directly();
        let now = self.0.env.clock.now();
        let mut before = self.0.affinities.take();
        for member in self.members() {
            let report = member.report();
            // A node without a replica prefers to forward writes to the leader, where they count as
            // the leader's own. The counts are therefore valid only if every node has a replica.
            let is_on_all_nodes = report.status.members.len() >= overview.root.members.len();
            if is_enabled && report.serves && is_on_all_nodes {
                let mut affinity = before.remove(&member.shard()).unwrap_or_default();
                affinity.observe(report.status.leader, &report.write_origins, now);
                self.0.affinities.borrow_mut().insert(member.shard(), affinity);
            }
        }
    }

    /// Returns the name of the client node of `shard`, unless the member policy prefers leaders in
    /// another zone. `root` is the status of the root group.
    pub(super) fn client_node<'a>(&self, root: &'a Status, shard: ShardId) -> Option<&'a str> {
        let number = self.0.affinities.borrow().get(&shard)?.client_node?;
        let status = self.member(shard)?.status();
        let member = status.members.iter().find(|member| member.node == number)?;
        let node = root.members.iter().find(|node| node.id == member.id)?;
        let zone = root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
        zone.is_none_or(|zone| *zone == node.zone).then_some(node.id.as_str())
    }

    /// Returns a shard that this node must now transfer to the shard's client node, and that node.
    /// The transfer remains due until it succeeds.
    pub(super) fn next_transfer_to_clients<'a>(
        &self,
        root: &'a Status,
        shards: &[super::leader_balance::Shard<'a>],
    ) -> Option<(ShardId, &'a str)> {
        let now = self.0.env.clock.now();
        for led in shards.iter().filter(|shard| shard.leader == root.id) {
            let Some(to) = self.client_node(root, led.shard) else { continue };
            let affinities = self.0.affinities.borrow();
            let Some(affinity) = affinities.get(&led.shard) else { continue };
            if affinity.is_transfer_due(now) && led.successors.contains(&to) {
                tracing::info!(shard = led.shard.0, to, "moving leadership to the clients' node");
                return Some((led.shard, to));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets nodes 1 and 2 receive `rates` writes per second for an even number of `seconds`.
    /// Returns the client node, and whether a transfer is due.
    fn run(
        affinity: &mut AffinityTracker,
        leader: u64,
        rates: [u64; 2],
        seconds: u64,
    ) -> (Option<u64>, bool) {
        let mut counts = affinity.counts.clone();
        let start = affinity.sampled_at;
        for second in 1..=seconds {
            for (node, rate) in (1..).zip(rates) {
                *counts.entry(node).or_default() += rate;
            }
            affinity.observe(leader, &counts, start + Duration::from_secs(second));
        }
        (affinity.client_node, affinity.is_transfer_due(affinity.sampled_at))
    }

    #[test]
    fn a_leadership_transfer_needs_a_sustained_90_percent_of_writes_from_one_node() {
        for (rates, seconds, expected) in [
            ([10, 90], 10, (Some(2), true)),
            ([10, 90], 8, (Some(2), false)),
            ([11, 89], 60, (Some(2), false)),
            ([0, 9], 60, (Some(2), false)),
            ([0, 1000], 4, (None, false)),
            ([26, 74], 60, (None, false)),
            ([0, 4], 60, (None, false)),
        ] {
            let outcome = run(&mut AffinityTracker::default(), 1, rates, seconds);
            assert_eq!(outcome, expected, "{rates:?} for {seconds} s");
        }
    }

    #[test]
    fn affinity_to_the_node_with_the_most_writes_survives_a_short_pause_in_writes() {
        let affinity = &mut AffinityTracker::default();
        run(affinity, 2, [0, 100], 10);
        assert_eq!(run(affinity, 2, [0, 0], 16).0, Some(2));
        run(affinity, 2, [0, 100], 2);
        assert_eq!(run(affinity, 2, [50, 50], 18).0, Some(2));
        assert_eq!(run(affinity, 2, [50, 50], 2).0, None);
    }

    #[test]
    fn a_replica_that_has_seen_a_transfer_waits_ten_minutes_before_the_next() {
        let affinity = &mut AffinityTracker::default();
        assert_eq!(run(affinity, 1, [0, 100], 10), (Some(2), true));
        assert_eq!(run(affinity, 2, [100, 0], 600), (Some(1), false));
        assert_eq!(run(affinity, 2, [100, 0], 2), (Some(1), true));
    }
}
