//! Handles membership changes, and reports each member's replication progress as the leader sees
//! it.

use raft::ProgressState;

use super::{Group, GroupRole, HeldBack, ProposeError};
use crate::configuration::{Change, Configuration};
use crate::message::kind;
use crate::observer::Moment;
use crate::{Index, NodeId, Term};

/// What the leader knows about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member.
    pub node: NodeId,
    /// The last entry that it has acknowledged as durable.
    pub matched: Index,
    /// It needs the entries after this one: as far as is known, and once it has the snapshot that
    /// is on its way.
    pub needs_after: Index,
    /// It answered within this election timeout or the one before.
    pub active: bool,
    /// It is receiving a snapshot.
    pub snapshot: bool,
}

impl Group {
    /// The present members.
    pub fn configuration(&self) -> Configuration {
        self.raw.store().configuration().clone()
    }

    /// True when this node is the only voter.
    pub fn is_alone(&self) -> bool {
        let configuration = self.raw.store().configuration();
        configuration.voters == [self.node] && !configuration.is_joint()
    }

    /// Proposes a change of members. It takes effect when its entry is committed. If the committed
    /// entry at that index is [`super::Body::Empty`], the change was refused.
    ///
    /// # Errors
    /// [`ProposeError`]; `Busy` also while another change is under way.
    pub fn change(&mut self, change: &Change) -> Result<(Index, Term), ProposeError> {
        self.check_leading()?;
        if self.raw.raft.has_pending_conf() {
            return Err(ProposeError::Busy);
        }
        let place = (Index(self.raw.raft.raft_log.last_index() + 1), self.term());
        // raft-rs keeps the context beside its own bytes. The log and the messages carry ours.
        self.raw
            .propose_conf_change(change.encode().to_vec(), change.to_raft())
            .map_err(|_| ProposeError::Busy)?;
        self.show(Moment::ChangesMembers);
        Ok(place)
    }

    /// True while the log has a change of members that is not applied, or a second step of a change
    /// will follow by itself.
    pub fn is_changing(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// What the leader knows about the members; empty on other nodes.
    pub fn progress(&self) -> Vec<Progress> {
        if self.role() != GroupRole::Leader {
            return Vec::new();
        }
        let own = self.node;
        let progress = self.raw.raft.prs().iter().map(|(id, progress)| Progress {
            node: NodeId(*id),
            matched: Index(progress.matched),
            needs_after: Index(match progress.state {
                ProgressState::Replicate => progress.matched,
                ProgressState::Probe => progress.next_idx.saturating_sub(1),
                ProgressState::Snapshot => progress.pending_snapshot,
            }),
            active: *id == own.0 || progress.recent_active || self.answered.contains(&NodeId(*id)),
            snapshot: progress.state == ProgressState::Snapshot,
        });
        let mut all: Vec<_> = progress.collect();
        all.sort_unstable_by_key(|progress| progress.node);
        all
    }

    /// True for a leader that was elected less than an election timeout ago: members that have not
    /// answered yet are not silent.
    pub fn leads_newly(&self) -> bool {
        self.role() == GroupRole::Leader && self.led_ticks < self.pace.election_ticks
    }

    /// The members that have answered within this election timeout.
    pub(super) fn answering(&self) -> Vec<NodeId> {
        if self.role() != GroupRole::Leader {
            return Vec::new();
        }
        let progress = self.raw.raft.prs().iter();
        progress.filter(|(_, it)| it.recent_active).map(|(id, _)| NodeId(*id)).collect()
    }

    /// Restores the list of members that answer. raft-rs clears it once in every election timeout.
    /// Until the next heartbeat no member would seem to be there, and a change of members would be
    /// refused because there is no majority.
    pub(super) fn keep_answered(&mut self, before: Vec<NodeId>) {
        let now = self.answering();
        if self.role() != GroupRole::Leader || before.iter().any(|node| !now.contains(node)) {
            self.answered = before;
        }
    }

    /// `to` gets the state at `index`, which may be later than the one that was asked for.
    pub fn snapshot_begun(&mut self, to: NodeId, index: Index) {
        let progress = self.raw.raft.mut_prs().get_mut(to.0);
        if let Some(progress) = progress.filter(|it| it.state == ProgressState::Snapshot) {
            progress.pending_snapshot = index.0;
        }
    }

    /// The result of a transfer that [`super::Output::send_snapshot`] asked for.
    pub fn snapshot_sent(&mut self, to: NodeId, arrived: bool) {
        let status =
            if arrived { raft::SnapshotStatus::Finish } else { raft::SnapshotStatus::Failure };
        self.raw.report_snapshot(to.0, status);
    }

    /// The connection to `to` has broken: raft sends only one message until it gets an answer.
    pub fn unreachable(&mut self, to: NodeId) {
        self.raw.report_unreachable(to.0);
    }

    /// The last entry of another member, as reported in the handshake.
    pub fn reported(&mut self, from: NodeId, last: (Index, Term)) {
        self.guard.report(from, (last.1, last.0));
    }

    /// Whether this node may ask for votes; at first it may not. Its owner allows it when the
    /// node's wall clock is known to be near that of the majority.
    pub fn set_may_lead(&mut self, may_lead: bool) {
        self.guard.may_lead = may_lead;
    }

    /// While this is set, a member that has just started begins no campaign if there are learners.
    /// It has no effect once a leader was known.
    pub fn await_learners(&mut self, awaits: bool) {
        self.guard.awaits_learners = awaits;
    }

    /// Why this member asks for no votes, although its election timeout has passed.
    pub fn held_back(&self) -> Option<HeldBack> {
        self.guard.held_back().filter(|_| self.role() == GroupRole::Candidate)
    }

    /// True while the log was cut in doubt and this limits the node's votes.
    pub fn is_in_doubt(&self) -> bool {
        self.guard.doubt().is_some()
    }

    /// True for the kind of log entry that changes members.
    pub fn is_change(entry_kind: u8) -> bool {
        entry_kind == kind::CHANGE
    }
}
