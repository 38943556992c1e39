//! Records each member's configured zone in the replicated member table. A member reports its zone
//! to the leader only while the table differs from its configuration, so a cluster without zones
//! sends no such messages.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::name::check_name;
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::members::policy::POLICY_FORMAT;

use crate::context::local::LocalNode;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct ZoneReporter {
    next_report: Mono,
}

impl ZoneReporter {
    /// Returns this member's report for the leader, if one is due.
    pub(crate) fn due_report(&mut self, local: &LocalNode, replica: &Replica) -> Option<Frame> {
        let zone = &local.config.zone;
        if replica.members().zone(replica.node()) == zone || replica.now() < self.next_report {
            return None;
        }
        self.next_report = replica.now() + REPORT_INTERVAL;
        Some(Frame::Zone { zone: zone.clone() })
    }
}

/// The zones that members have reported to the leader, and that are not proposed yet.
#[derive(Debug, Default)]
pub(crate) struct ReportedZones(BTreeMap<NodeId, String>);

impl ReportedZones {
    pub(crate) fn insert(&mut self, from: NodeId, zone: String) {
        if zone.is_empty() || check_name(&zone).is_ok() {
            self.0.insert(from, zone);
        }
    }

    /// Returns the change that updates one member's zone in the member table. If the proposal
    /// fails, the member reports its zone again.
    pub(super) fn next_change(&mut self, replica: &Replica) -> Option<ConfigurationChange> {
        if self.0.is_empty() || replica.is_changing_members() {
            return None;
        }
        while let Some((node, zone)) = self.0.pop_first() {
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
