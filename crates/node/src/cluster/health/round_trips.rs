//! Measures the round-trip time to each member with a ping once per second, on the connection that
//! carries Raft heartbeats. The result includes queueing delays on both nodes, which also affect
//! Raft messages.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::Histogram;
use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use super::gossip_interval::GossipInterval;

const PING_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct RttMonitor {
    pub(crate) by_member: BTreeMap<NodeId, Histogram>,
    next_ping: Mono,
}

impl RttMonitor {
    /// Pings the other members if the next measurement is due.
    pub(crate) fn on_tick(&mut self, replica: &Replica, gossip_interval: &GossipInterval) {
        let now = replica.now();
        if now < self.next_ping {
            return;
        }
        self.next_ping = now + PING_INTERVAL;
        let others = replica.members().iter().map(|(node, _)| node);
        let others = Vec::from_iter(others.filter(|node| *node != replica.node()));
        self.by_member.retain(|node, _| others.contains(node));
        let ping = Frame::Ping { sent_ns: u64::try_from(now.0.as_nanos()).unwrap_or(u64::MAX) };
        for node in others {
            self.by_member.entry(node).or_default();
            if gossip_interval.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &ping);
            }
        }
    }

    /// Records the round-trip time when the member `from` responds to the ping sent at `sent_ns`.
    pub(crate) fn answered(&self, from: NodeId, sent_ns: u64, now: Mono) {
        if let Some(histogram) = self.by_member.get(&from) {
            histogram.add(now.since(Mono(Duration::from_nanos(sent_ns))), 1);
        }
    }
}
