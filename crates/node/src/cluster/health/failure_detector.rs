//! Tracks which members are unreachable and for how long, and emits events with advice for
//! operators.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::{EventKind, duration};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::cluster::events::EventLog;
use crate::context::local::LocalNode;

/// How long a member must be unreachable before this node emits an event. A normal restart is
/// shorter.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// An ongoing period during which a member is unreachable.
#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Mono,
    /// True once this node has emitted a `MemberSilent` event for the outage.
    is_reported: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector(BTreeMap<NodeId, Outage>);

impl FailureDetector {
    /// How long `node` has been unreachable. Zero if it is reachable.
    pub(crate) fn of(&self, node: NodeId, now: Mono) -> Duration {
        self.0.get(&node).map_or(Duration::ZERO, |outage| now.since(outage.since))
    }

    /// True if `node` could not be reached at the last tick.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Updates the reachability of the other members on each tick. Returns true if any member has
    /// become unreachable or reachable again.
    pub(crate) fn check_members(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        events: &mut EventLog,
    ) -> bool {
        let mut has_changed = false;
        let now = replica.now();
        let own = replica.node();
        let members: Vec<_> =
            replica.members().iter().map(|(node, it)| (node, it.name.clone())).collect();
        self.0.retain(|node, _| members.iter().any(|(member, _)| member == node));
        for (node, name) in members.into_iter().filter(|(node, _)| *node != own) {
            let is_reachable = replica.is_reachable(node);
            has_changed |= is_reachable == self.is_down(node);
            if is_reachable {
                if self.0.remove(&node).is_some_and(|outage| outage.is_reported) {
                    let text = format!("{name} can be reached again");
                    events.tell(local, EventKind::MemberBack, Index(0), &name, text);
                }
                continue;
            }
            let outage = self.0.entry(node).or_insert(Outage { since: now, is_reported: false });
            if outage.is_reported || now.since(outage.since) < REPORT_AFTER {
                continue;
            }
            outage.is_reported = true;
            let seconds = REPORT_AFTER.as_secs();
            let advice = advice(replica, node, &name);
            let text = format!("{name} can't be reached for {seconds} s; {advice}");
            events.tell(local, EventKind::MemberSilent, Index(0), &name, text);
        }
        has_changed
    }
}

fn advice(replica: &Replica, node: NodeId, name: &str) -> String {
    match replica.members().policy() {
        Some(policy) if replica.configuration().is_voter(node) => format!(
            "after {} of silence, a spare takes its vote. If there is none, start a new node that \
             joins",
            duration::show(policy.replace_after)
        ),
        Some(_) => "it has no vote".to_owned(),
        None => format!(
            "check the node and the network. If it is permanently lost, start a new node that \
             neither bootstraps nor joins by itself, and run: `quorate member replace {name} \
             HOST:PORT`. If it has only lost its disk, start it as before, and leave the address \
             out"
        ),
    }
}
