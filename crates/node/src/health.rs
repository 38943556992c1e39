//! Monitors this node and the other members: clock skew, disk latency, reachability, split brain
//! and alarms.

pub(crate) mod alarms;
pub(crate) mod cross_slot_file;
pub(crate) mod disk;
pub(crate) mod failure_detector;
pub(crate) mod gossip;
pub(crate) mod gossip_interval;
pub(crate) mod isolation;
pub(crate) mod machines;
pub(crate) mod rejected_join;
pub(crate) mod round_trips;
pub(crate) mod split_brain;

use crate::archive::Archive;
use crate::health::alarms::Alarms;
use crate::health::cross_slot_file::CrossSlotFile;
use crate::health::disk::DiskWatch;
use crate::health::failure_detector::FailureDetector;
use crate::health::gossip::Gossip;
use crate::health::gossip_interval::GossipInterval;
use crate::health::isolation::Isolation;
use crate::health::rejected_join::RejectedJoin;
use crate::health::round_trips::RoundTrips;
use crate::health::split_brain::SplitBrain;
use crate::shards::reports::Reports;

/// The state of all health checks on this member.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) alarms: Alarms,
    pub(crate) archive: Archive,
    pub(crate) cross_slot_file: CrossSlotFile,
    pub(crate) gossip: Gossip,
    pub(crate) disk: DiskWatch,
    pub(crate) detector: FailureDetector,
    pub(crate) isolation: Isolation,
    pub(crate) rejected_join: RejectedJoin,
    pub(crate) round_trips: RoundTrips,
    pub(crate) split_brain: SplitBrain,
    pub(crate) gossip_interval: GossipInterval,
    pub(crate) reports: Reports,
}
