//! Measures the round trip to each member, once a second, on the link that carries the heartbeats.
//! It includes the time that both nodes take to get to the message, as Raft's own messages do.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::Histogram;
use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use super::gossip_interval::GossipInterval;

const PERIOD: Duration = Duration::from_secs(1);
/// The cluster format from which pings are sent. Members of earlier releases would log each ping as
/// a malformed frame.
const PING_FORMAT: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    pub(crate) by_member: BTreeMap<NodeId, Histogram>,
    next: Mono,
}

impl RoundTrips {
    /// On each tick.
    pub(crate) fn on_tick(&mut self, replica: &Replica, stretch: &GossipInterval) {
        let now = replica.now();
        if now < self.next || replica.format() < PING_FORMAT {
            return;
        }
        self.next = now + PERIOD;
        let others = replica.members().iter().map(|(node, _)| node);
        let others = Vec::from_iter(others.filter(|node| *node != replica.node()));
        self.by_member.retain(|node, _| others.contains(node));
        let ping = Frame::Ping { sent_ns: u64::try_from(now.0.as_nanos()).unwrap_or(u64::MAX) };
        for node in others {
            self.by_member.entry(node).or_default();
            if stretch.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &ping);
            }
        }
    }

    pub(crate) fn answered(&self, from: NodeId, sent_ns: u64, now: Mono) {
        if let Some(histogram) = self.by_member.get(&from) {
            histogram.add(now.since(Mono(Duration::from_nanos(sent_ns))), 1);
        }
    }
}
