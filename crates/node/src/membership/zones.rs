//! Gets the zones of the members into the table. A member tells the leader for as long as the table
//! differs from its settings, so a cluster without zones sends nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::name::check_name;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use quorate_replica::members::Note;
use quorate_replica::members::policy::POLICY_FORMAT;

use crate::local::LocalNode;

const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Zones {
    /// On the leader: what members have told, until it is proposed.
    told: BTreeMap<NodeId, String>,
    next: Mono,
}

impl Zones {
    /// `from` says that it is in `zone`.
    pub(crate) fn told(&mut self, replica: &Replica, from: NodeId, zone: String) {
        let is_valid = zone.is_empty() || check_name(&zone).is_ok();
        if is_valid && replica.is_leading() && replica.members().get(from).is_some() {
            self.told.insert(from, zone);
        }
    }

    pub(super) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        let (own, zone) = (replica.node(), &local.config.zone);
        if replica.members().zone(own) == zone.as_str() || replica.now() < self.next {
            return;
        }
        // A new member does not know the format yet. Earlier releases ignore the frame.
        let may_tell = replica.format() >= POLICY_FORMAT || !replica.has_state();
        let Some(leader) = replica.leader().filter(|_| may_tell) else { return };
        self.next = replica.now() + PAUSE;
        if leader == own {
            self.told(replica, own, zone.clone());
        } else {
            replica.send_frame(leader, LinkKind::Control, &Frame::Zone { zone: zone.clone() });
        }
    }

    /// The change that corrects the zone of a member. If it fails, the member tells it again.
    pub(super) fn next_change(&mut self, replica: &Replica) -> Option<Change> {
        if self.told.is_empty() || replica.is_changing_members() {
            return None;
        }
        while let Some((node, zone)) = self.told.pop_first() {
            if replica.members().zone(node) != zone && replica.format() >= POLICY_FORMAT {
                // This node has a vote already, so only the note has an effect.
                let steps = vec![MemberChange::Promote(replica.node())];
                return Some(Change { steps, context: Note::Zone(node, zone).encode() });
            }
        }
        None
    }
}
