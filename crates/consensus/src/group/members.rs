//! Handles membership changes, and reports each member's replication progress as the leader sees
//! it.

use raft::ProgressState;

use super::{Group, GroupRole, NoCampaignReason, ProposeError};
use crate::configuration::{ConfigurationChange, MembershipConfig};
use crate::message::kind;
use crate::observer::FaultInjectionPoint;
use crate::{Index, NodeId, Term};

/// A member's replication progress and liveness, as the leader sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationProgress {
    /// The member's ID.
    pub node: NodeId,
    /// The last entry that the member has acknowledged as durable.
    pub matched: Index,
    /// The index after which the member needs log entries, as far as the leader knows. During a
    /// snapshot transfer, this is the snapshot's index.
    pub needs_after: Index,
    /// True if the member responded during the current or the previous election timeout.
    pub active: bool,
    /// True if the member is receiving a snapshot.
    pub snapshot: bool,
}

impl Group {
    /// The group's current membership.
    pub fn configuration(&self) -> MembershipConfig {
        self.raw.store().configuration().clone()
    }

    /// True when this node is the only voter.
    pub fn is_alone(&self) -> bool {
        let configuration = self.raw.store().configuration();
        configuration.voters == [self.node] && !configuration.is_joint()
    }

    /// Proposes a change of members. It takes effect when its entry is committed. If the committed
    /// entry at that index is [`super::EntryBody::Empty`], the change was refused.
    ///
    /// # Errors
    /// [`ProposeError`]; `Busy` also while another change is in progress.
    pub fn change(&mut self, change: &ConfigurationChange) -> Result<(Index, Term), ProposeError> {
        self.check_leading()?;
        if self.raw.raft.has_pending_conf() {
            return Err(ProposeError::Busy);
        }
        let place = (Index(self.raw.raft.raft_log.last_index() + 1), self.term());
        // Pass our encoding of the change as the context, which raft-rs keeps next to its protobuf
        // encoding. Only our encoding is written to the log and sent to other members.
        self.raw
            .propose_conf_change(change.encode().to_vec(), change.to_raft())
            .map_err(|_| ProposeError::Busy)?;
        self.show(FaultInjectionPoint::ChangesMembers);
        Ok(place)
    }

    /// True on a leader whose log may contain an unapplied membership change. A new leader assumes
    /// so until it has applied all entries that preceded its election.
    pub fn is_changing(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// Returns each member's replication progress. The list is empty unless this node is the
    /// leader.
    pub fn progress(&self) -> Vec<ReplicationProgress> {
        if self.role() != GroupRole::Leader {
            return Vec::new();
        }
        let own = self.node;
        let progress = self.raw.raft.prs().iter().map(|(id, progress)| ReplicationProgress {
            node: NodeId(*id),
            matched: Index(progress.matched),
            needs_after: needs_after(progress),
            active: *id == own.0 || progress.recent_active || self.answered.contains(&NodeId(*id)),
            snapshot: progress.state == ProgressState::Snapshot,
        });
        let mut all: Vec<_> = progress.collect();
        all.sort_unstable_by_key(|progress| progress.node);
        all
    }

    /// On the leader: true if `node` is a member that is not known to need a snapshot.
    pub fn is_in_log(&self, node: NodeId) -> bool {
        self.raw.raft.prs().get(node.0).is_some_and(|progress| {
            progress.state != ProgressState::Snapshot && self.reaches_back_to(needs_after(progress))
        })
    }

    /// True for a leader that was elected less than an election timeout ago. Members that have not
    /// responded to it yet must not be considered unreachable.
    pub fn leads_newly(&self) -> bool {
        self.role() == GroupRole::Leader && self.led_ticks < self.pace.election_ticks
    }

    /// Returns the members that have responded to this leader in the current election timeout.
    pub(super) fn answering(&self) -> Vec<NodeId> {
        if self.role() != GroupRole::Leader {
            return Vec::new();
        }
        let progress = self.raw.raft.prs().iter();
        progress.filter(|(_, it)| it.recent_active).map(|(id, _)| NodeId(*id)).collect()
    }

    /// Remembers `before`, the members that were active before a tick, if the tick cleared their
    /// `recent_active` flags, which raft-rs does once per election timeout. Otherwise all members
    /// would appear unreachable until the next heartbeat, and a membership change would be refused
    /// for lack of a majority.
    pub(super) fn keep_answered(&mut self, before: Vec<NodeId>) {
        let now = self.answering();
        if self.role() != GroupRole::Leader || before.iter().any(|node| !now.contains(node)) {
            self.answered = before;
        }
    }

    /// Records that `to` is being sent a snapshot at `index`, which may be newer than requested.
    pub fn snapshot_begun(&mut self, to: NodeId, index: Index) {
        let progress = self.raw.raft.mut_prs().get_mut(to.0);
        if let Some(progress) = progress.filter(|it| it.state == ProgressState::Snapshot) {
            progress.pending_snapshot = index.0;
        }
    }

    /// Reports the result of a transfer that [`super::GroupOutput::send_snapshot`] requested.
    pub fn snapshot_sent(&mut self, to: NodeId, arrived: bool) {
        let status =
            if arrived { raft::SnapshotStatus::Finish } else { raft::SnapshotStatus::Failure };
        self.raw.report_snapshot(to.0, status);
    }

    /// Reports a broken connection to `to`. raft-rs then probes `to` with one append at a time.
    pub fn unreachable(&mut self, to: NodeId) {
        self.raw.report_unreachable(to.0);
    }

    /// Records the last log entry that the member `from` reported in its handshake.
    pub fn reported(&mut self, from: NodeId, last: (Index, Term)) {
        self.guard.report(from, (last.1, last.0));
    }

    /// Sets whether this node may request votes, which it initially may not. The caller allows it
    /// once the node's wall clock is known to be close to the majority's clocks.
    pub fn set_may_lead(&mut self, may_lead: bool) {
        self.guard.may_lead = may_lead;
    }

    /// Sets whether a member that has just started postpones its first campaign if the group has
    /// learners. Has no effect once the member has known a leader.
    pub fn await_learners(&mut self, awaits: bool) {
        self.guard.awaits_learners = awaits;
    }

    /// Returns why this member requests no votes although its election timeout has expired.
    pub fn held_back(&self) -> Option<NoCampaignReason> {
        self.guard.held_back().filter(|_| self.role() == GroupRole::Candidate)
    }

    /// True while this member's voting is restricted because recovery truncated log entries that it
    /// may have acknowledged.
    pub fn is_in_doubt(&self) -> bool {
        self.guard.doubt().is_some()
    }

    /// True if `entry_kind` identifies a log entry as a membership change.
    pub fn is_change(entry_kind: u8) -> bool {
        entry_kind == kind::CHANGE
    }
}

/// Returns the index after which the leader will send entries to a member.
fn needs_after(progress: &raft::Progress) -> Index {
    Index(match progress.state {
        ProgressState::Replicate => progress.matched,
        ProgressState::Probe => progress.next_idx.saturating_sub(1),
        ProgressState::Snapshot => progress.pending_snapshot,
    })
}
