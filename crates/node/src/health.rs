//! The health of this node and of the other members: clocks, disks and links.

pub(crate) mod disk;
pub(crate) mod failure_detector;
pub(crate) mod gossip;

use crate::health::disk::DiskWatch;
use crate::health::failure_detector::FailureDetector;
use crate::health::gossip::Gossip;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) gossip: Gossip,
    pub(crate) disk: DiskWatch,
    pub(crate) detector: FailureDetector,
}
