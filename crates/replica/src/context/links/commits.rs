//! Tracks the followers that must be notified of a commit immediately. Other followers learn the
//! commit index from the next append or heartbeat, which saves one message per entry.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

/// How long a member's subscription to commit notifications lasts. The member renews the
/// subscription after half of this time.
const WATCHING_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct CommitNotifier {
    /// The members to notify when the given index commits, because a client there waits for it.
    pub(super) owed: BTreeMap<NodeId, Index>,
    /// The members subscribed to all commits, with the last renewal time and last index announced.
    watching: BTreeMap<NodeId, (Mono, Index)>,
    /// The leader with which this node last subscribed to all commits, and when.
    asked: Option<(NodeId, Mono)>,
    /// The last commit index that the leader has announced since this node subscribed.
    announced: Option<Index>,
}

impl CommitNotifier {
    pub(super) fn is_empty(&self) -> bool {
        self.owed.is_empty() && self.watching.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.owed.clear();
        self.watching.clear();
    }

    /// True while this node is subscribed to the leader's commit notifications.
    pub(crate) fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    pub(crate) fn announced(&self) -> Option<Index> {
        self.announced
    }

    pub(crate) fn record_announcement(&mut self, index: Index) {
        self.announced = self.announced.max(Some(index));
    }

    /// Starts or renews the subscription of `node` to all commits.
    pub(crate) fn add_watching(&mut self, node: NodeId, now: Mono) {
        self.watching.entry(node).or_default().0 = now;
    }

    pub(crate) fn on_tick(&mut self, now: Mono) {
        self.watching.retain(|_, (since, _)| now.since(*since) < WATCHING_TIME);
        self.asked.take_if(|(_, at)| now.since(*at) >= WATCHING_TIME);
    }

    /// Returns true, and records the time, if the subscription with `leader` must be sent or
    /// renewed.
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

    /// Returns the members to notify that `commit` is committed, and marks them as notified.
    pub(super) fn take_due(&mut self, commit: Index) -> Vec<NodeId> {
        let owed = self.owed.extract_if(.., |_, index| *index <= commit);
        let mut due: Vec<_> = owed.map(|(node, _)| node).collect();
        for (node, (_, told)) in &mut self.watching {
            if std::mem::replace(told, commit) < commit && !due.contains(node) {
                due.push(*node);
            }
        }
        due
    }
}
