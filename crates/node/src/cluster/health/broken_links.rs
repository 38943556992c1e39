//! Transfers leadership to a voter that reaches more members than the leader does.
//!
//! Raft keeps its leader while that leader reaches a majority. A member whose link to the leader is
//! broken would therefore fail its commands until the link heals, although another voter reaches
//! all members. Each transfer lowers the number of members that the leader misses, so leadership
//! does not move back and forth.

use std::time::Duration;

use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::disk_state::DiskState;

use crate::cluster::health::gossip::Gossip;
use crate::cluster::membership::votes::has_caught_up;

/// How long another voter must have reached more members. The members notice a crash or a restart
/// at slightly different times, which must not cause a transfer.
const TRANSFER_AFTER: Duration = Duration::from_secs(10);

/// The leader's timer for a transfer because of broken links.
#[derive(Debug, Default)]
pub(crate) struct LinkMonitor {
    /// Since when an eligible voter has reached more members than this leader.
    worse_since: Option<Mono>,
}

impl LinkMonitor {
    pub(crate) fn on_tick(&mut self, replica: &mut Replica, gossip: &Gossip) {
        let Some(target) = gossip.successor_that(replica, |node| {
            gossip.machines.compare_links(replica, node).is_gt()
                && gossip.disk(node).state() == DiskState::Healthy
        }) else {
            self.worse_since = None;
            return;
        };
        let now = replica.now();
        if now.since(*self.worse_since.get_or_insert(now)) >= TRANSFER_AFTER
            && has_caught_up(replica, target)
        {
            let member = replica.name_of(target);
            tracing::warn!(member, "transferring leadership to a voter that reaches more members");
            self.worse_since = None;
            replica.transfer(target);
        }
    }
}
