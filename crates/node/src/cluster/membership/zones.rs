//! Records each member's configured zone in the replicated member table. A member reports its zone
//! to the leader only while the table differs from its configuration, so a cluster without zones
//! sends no such messages.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::name::check_name;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::members::policy::POLICY_FORMAT;

use crate::context::local::LocalNode;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Zones {
    /// On the leader: the zones that members have reported and that are not proposed yet.
    reported: BTreeMap<NodeId, String>,
    next_report: Mono,
}

impl Zones {
    /// On the leader, queues an update of the member table after the member `from` has reported its
    /// `zone`.
    pub(crate) fn told(&mut self, replica: &Replica, from: NodeId, zone: String) {
        let is_valid = zone.is_empty() || check_name(&zone).is_ok();
        if is_valid && replica.is_leading() && replica.members().get(from).is_some() {
            self.reported.insert(from, zone);
        }
    }

    pub(super) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        let own = replica.node();
        let zone = &local.config.zone;
        if replica.members().zone(own) == zone.as_str() || replica.now() < self.next_report {
            return;
        }
        let Some(leader) = replica.leader() else { return };
        self.next_report = replica.now() + REPORT_INTERVAL;
        if leader == own {
            self.told(replica, own, zone.clone());
        } else {
            replica.send_frame(leader, LinkKind::Control, &Frame::Zone { zone: zone.clone() });
        }
    }

    /// Returns the change that updates one member's zone in the member table. If the proposal
    /// fails, the member reports its zone again.
    pub(super) fn next_change(&mut self, replica: &Replica) -> Option<ConfigurationChange> {
        if self.reported.is_empty() || replica.is_changing_members() {
            return None;
        }
        while let Some((node, zone)) = self.reported.pop_first() {
            if replica.members().zone(node) != zone && replica.format() >= POLICY_FORMAT {
                // Promoting the leader, which is already a voter, is a no-op. The change only
                // replicates the zone.
                let steps = vec![MemberChange::Promote(replica.node())];
                return Some(ConfigurationChange {
                    steps,
                    context: ConfChangeMetadata::Zone(node, zone).encode(),
                });
            }
        }
        None
    }
}
