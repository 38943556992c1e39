//! Monitors this node and the other members: clock skew, disk latency, reachability, split brain
//! and alarms.

pub(crate) mod alarms;
pub(crate) mod broken_links;
pub(crate) mod catching_up;
pub(crate) mod cross_slot_file;
pub(crate) mod disk;
pub(crate) mod failure_detector;
pub(crate) mod gossip;
pub(crate) mod gossip_interval;
pub(crate) mod isolation;
pub(crate) mod machines;
pub(crate) mod majority_clock;
pub(crate) mod rejected_join;
pub(crate) mod round_trips;
pub(crate) mod split_brain;

use crate::cluster::archive::ArchiveCoordinator;
use crate::cluster::health::alarms::Alarms;
use crate::cluster::health::cross_slot_file::CrossSlotHistoryFile;
use crate::cluster::health::disk::DiskMonitor;
use crate::cluster::health::failure_detector::FailureDetector;
use crate::cluster::health::gossip::Gossip;
use crate::cluster::health::gossip_interval::GossipInterval;
use crate::cluster::health::isolation::PartitionDetector;
use crate::cluster::health::rejected_join::RejectedJoin;
use crate::cluster::health::round_trips::RttMonitor;
use crate::cluster::health::split_brain::SplitBrainGuard;
use crate::cluster::reports::StatusCollector;

/// The state of all health checks on this member.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) alarms: Alarms,
    pub(crate) archive: ArchiveCoordinator,
    pub(crate) cross_slot_file: CrossSlotHistoryFile,
    pub(crate) gossip: Gossip,
    pub(crate) disk: DiskMonitor,
    pub(crate) detector: FailureDetector,
    pub(crate) isolation: PartitionDetector,
    pub(crate) rejected_join: RejectedJoin,
    pub(crate) round_trips: RttMonitor,
    pub(crate) split_brain: SplitBrainGuard,
    pub(crate) gossip_interval: GossipInterval,
    pub(crate) reports: StatusCollector,
}
