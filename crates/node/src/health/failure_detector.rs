//! The failure detector: which members can't be reached, since when, and what an operator can do
//! about it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::{EventKind, duration};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::events::Events;
use crate::local::LocalNode;

/// A member that is unreachable this long is reported. A restart takes less time.
const POINTED_OUT_AFTER: Duration = Duration::from_secs(10);

/// Since when a member is silent.
#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Mono,
    pointed_out: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector(BTreeMap<NodeId, Outage>);

impl FailureDetector {
    /// How long `node` has been silent.
    pub(crate) fn of(&self, node: NodeId, now: Mono) -> Duration {
        self.0.get(&node).map_or(Duration::ZERO, |silent| now.since(silent.since))
    }

    /// True if `node` could not be reached at the last tick.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// On each tick: notes which members are unreachable, and for how long. Returns true if a
    /// member has become unreachable, or reachable again.
    pub(crate) fn check_members(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        events: &mut Events,
    ) -> bool {
        let mut has_changed = false;
        let (now, own) = (replica.now(), replica.node());
        let members: Vec<_> =
            replica.members().iter().map(|(node, it)| (node, it.name.clone())).collect();
        self.0.retain(|node, _| members.iter().any(|(member, _)| member == node));
        for (node, name) in members.into_iter().filter(|(node, _)| *node != own) {
            let is_reachable = replica.is_reachable(node);
            has_changed |= is_reachable == self.is_down(node);
            if is_reachable {
                if self.0.remove(&node).is_some_and(|silent| silent.pointed_out) {
                    let text = format!("{name} can be reached again");
                    events.tell(local, EventKind::MemberBack, Index(0), &name, text);
                }
                continue;
            }
            let silent = self.0.entry(node).or_insert(Outage { since: now, pointed_out: false });
            if silent.pointed_out || now.since(silent.since) < POINTED_OUT_AFTER {
                continue;
            }
            silent.pointed_out = true;
            let (seconds, advice) = (POINTED_OUT_AFTER.as_secs(), advice(replica, node, &name));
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
            "if it is gone for good, start a new node that neither bootstraps nor joins by itself, \
             and run: `quorate member replace {name} HOST:PORT`. If it has only lost its disk, \
             start it as before, and leave the address out"
        ),
    }
}
