//! Tracks the followers that must be notified of a commit immediately. Other followers learn the
//! commit index from the next append or heartbeat, which saves one message per entry.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

/// For how long a member is told each commit after it has asked for that. It asks again after half
/// of this time.
const WATCHING_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// Members with a client that waits for the entry at this index.
    owed: BTreeMap<NodeId, Index>,
    /// Members with clients that wait for any change: since when, and the last commit told.
    watching: BTreeMap<NodeId, (Mono, Index)>,
    /// Which leader this node has last asked for all commits, and when.
    asked: Option<(NodeId, Mono)>,
    /// The last commit index that the leader has announced since this node began to ask.
    announced: Option<Index>,
}

impl Commits {
    pub(super) fn is_empty(&self) -> bool {
        self.owed.is_empty() && self.watching.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.owed.clear();
        self.watching.clear();
    }

    pub(super) fn owe(&mut self, node: NodeId, index: Index) {
        self.owed.insert(node, index);
    }

    pub(super) fn is_owed(&self, node: NodeId) -> bool {
        self.owed.contains_key(&node)
    }

    /// True while clients of this node wait for any change.
    pub(crate) fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    pub(crate) fn announced(&self) -> Option<Index> {
        self.announced
    }

    pub(crate) fn record_announcement(&mut self, index: Index) {
        self.announced = self.announced.max(Some(index));
    }

    /// `node` has asked for all commits.
    pub(crate) fn add_watching(&mut self, node: NodeId, now: Mono) {
        self.watching.entry(node).or_default().0 = now;
    }

    pub(crate) fn on_tick(&mut self, now: Mono) {
        self.watching.retain(|_, (since, _)| now.since(*since) < WATCHING_TIME);
        self.asked.take_if(|(_, at)| now.since(*at) >= WATCHING_TIME);
    }

    /// True if it is time to ask `leader` for all commits.
    pub(crate) fn asks_again(&mut self, leader: NodeId, now: Mono) -> bool {
        let holds =
            |(asked, at): (NodeId, Mono)| asked == leader && now.since(at) < WATCHING_TIME / 2;
        let is_due = !self.asked.is_some_and(holds);
        if self.asked.is_none_or(|(asked, _)| asked != leader) {
            self.announced = None;
        }
        if is_due {
            self.asked = Some((leader, now));
        }
        is_due
    }

    /// Takes the members that must be told of a commit now. `reach` gives the commit index that a
    /// member would have once it is told.
    pub(super) fn take_due(&mut self, reach: impl Fn(NodeId) -> Index) -> Vec<NodeId> {
        let owed = self.owed.extract_if(.., |node, index| *index <= reach(*node));
        let mut due: Vec<_> = owed.map(|(node, _)| node).collect();
        for (node, (_, told)) in &mut self.watching {
            if std::mem::replace(told, reach(*node)) < *told && !due.contains(node) {
                due.push(*node);
            }
        }
        due
    }
}
