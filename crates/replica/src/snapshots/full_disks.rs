//! Decides what the members' full disks mean for the leader's writes: whether writes that grow the
//! data are rejected, with which error, and whether they first wait for another leader.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::error::cause::Cause;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::local::ReplicaContext;

/// The minimum interval between two waits for a leadership transfer. A node starts such transfers
/// no more often, so another wait would be in vain.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);

/// What a replica knows about the members' full disks.
#[derive(Debug, Default)]
pub(crate) struct FullDisks {
    /// The members that report a full disk. Some of them may still store entries.
    pub(crate) members: BTreeSet<NodeId>,
    /// The commit index, and since when this leader's later entries have waited for a commit.
    uncommitted_since: Option<(Index, Mono)>,
    /// When this leader's writes began to wait for a leadership transfer.
    handover_since: Option<Mono>,
}

impl ReplicaContext {
    /// On each tick: records for how long the commit index has not advanced.
    pub(crate) fn watch_commits(&mut self) {
        let (now, is_leading) = (self.now(), self.is_leading());
        let waiting = self.group().filter(|group| is_leading && group.last().0 > group.commit());
        let since = self.disk_share.full_disks.uncommitted_since;
        self.disk_share.full_disks.uncommitted_since = waiting.map(|group| match since {
            Some((commit, since)) if commit == group.commit() => (commit, since),
            _ => (group.commit(), now),
        });
    }

    /// True when this leader or a majority has no space for writes that grow the data.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_short_of_space() || self.is_majority_without_space()
    }

    /// True when too many voters have full disks for a proposal to find a majority.
    fn is_majority_without_space(&self) -> bool {
        let (configuration, disks) = (self.machine.configuration(), &self.disk_share.full_disks);
        let is_full = |node| node != self.node && disks.members.contains(&node);
        if disks.members.is_empty() || !configuration.voters.iter().any(|node| is_full(*node)) {
            return false;
        }
        !configuration.has_quorum(|node| !is_full(node)) || self.is_elected_without_space()
    }

    /// True when this node has won an election, but cannot commit, because every reachable majority
    /// includes a voter with a full disk.
    ///
    /// A voter with a nearly full disk can still replace an unreachable voter, so an established
    /// leader first waits until commits have stopped. It keeps waiting if a majority is full
    /// anyway, because deletions commit whenever those voters have compacted their logs.
    pub(crate) fn is_elected_without_space(&self) -> bool {
        let (configuration, disks) = (self.machine.configuration(), &self.disk_share.full_disks);
        if disks.members.is_empty() || !self.is_elected() {
            return false;
        }
        let is_stopped = |(_, since)| self.now().since(since) > self.election_timeout();
        let awaits_missing_voter = disks.uncommitted_since.is_some_and(is_stopped)
            && configuration.has_quorum(|node| !disks.members.contains(&node));
        (!self.is_leading() || awaits_missing_voter)
            && !configuration.has_quorum(|node| node == self.node || self.can_store(node))
    }

    /// True if the other member `node` is reachable and reports no full disk.
    fn can_store(&self, node: NodeId) -> bool {
        self.is_reachable(node) && !self.disk_share.full_disks.members.contains(&node)
    }

    /// Returns whether a leader that would reject writes for lack of space should keep them for the
    /// next leader instead. If the other voters have space, the node transfers leadership within a
    /// few ticks. The wait lasts at most one election timeout, because the transfer may fail.
    #[cold]
    pub(crate) fn awaits_handover(&mut self) -> bool {
        let can_succeed = |node| node != self.node && self.can_store(node);
        if !self.machine.configuration().has_quorum(can_succeed) {
            return false;
        }
        let (now, timeout) = (self.now(), self.election_timeout());
        let since = &mut self.disk_share.full_disks.handover_since;
        since.take_if(|since| now.since(*since) > timeout + HANDOVER_INTERVAL);
        now.since(*since.get_or_insert(now)) < timeout
    }

    /// Returns whose disks made the leader reject a write.
    #[cold]
    pub(crate) fn disk_full_cause(&self) -> Cause {
        let members = &self.disk_share.full_disks.members;
        let is_followers_fault = match self.other_leader() {
            Some(leader) => !members.is_empty() && !members.contains(&leader),
            None => self.is_majority_without_space() && !self.is_short_of_space(),
        };
        if is_followers_fault { Cause::FollowerDisksFull } else { Cause::DiskFull }
    }
}
