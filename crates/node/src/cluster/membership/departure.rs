//! Determines when a removed voter can safely stop.
//!
//! A membership change takes effect when it is applied, but the commit index is written without
//! fsync. A member that loses its commit index in a crash needs a quorum of the old voters again,
//! although the removed voter may already be destroyed. The leader therefore appends an empty
//! confirmation entry after applying the change. Once that entry is committed, a majority of the
//! remaining voters has persisted a commit index that includes the change. Only then does the
//! caller receive a response, and the removed member may stop.

use quorate_api::Error;
use quorate_consensus::{CommittedEntry, EntryBody, Index, MembershipConfig, NodeId, Term};
use quorate_replica::members::DesiredRole;
use quorate_replica::{ClusterState, Replica};

use super::{AwaitedEntry, PendingChange};
use crate::cluster::membership::Membership;
use crate::cluster::registration::IdentityWriter;
use crate::context::local::LocalNode;
use crate::context::outcome::{UNCONFIRMED, request_timeout, respond};

/// Tracks the confirmation of the latest membership change that removed or demoted a voter.
#[derive(Debug, Default)]
pub(crate) struct VoterRemoval {
    /// The log index of the membership change. `None` once a majority of the remaining voters has
    /// persisted that the change is committed.
    unconfirmed_index: Option<Index>,
    /// The term in which this node, as leader, appended the empty entry that confirms the
    /// membership change.
    confirmation_term: Option<Term>,
    /// The term of the last entry that was applied.
    term: Term,
    /// Removal requests whose membership change is applied, but whose confirmation entry is not
    /// appended yet.
    pub(super) pending_removals: Vec<PendingChange>,
    replacement: Option<Replacement>,
}

/// A replacement whose old voter has left the member table, but is not [gone](Membership::is_gone)
/// yet. Until then, the cluster may not survive the failure of another voter.
#[derive(Clone, Copy, Debug)]
struct Replacement {
    old: NodeId,
    new: NodeId,
}

impl VoterRemoval {
    pub(crate) fn is_confirmed(&self) -> bool {
        self.unconfirmed_index.is_none()
    }

    /// Returns the removed voter whose replacement by `node` is not confirmed yet.
    pub(crate) fn replaced_by(&self, node: NodeId) -> Option<NodeId> {
        self.replacement.filter(|it| it.new == node).map(|it| it.old)
    }
}

/// True if a voter in `before` is not a voter in `after`.
fn removes_voter(before: &MembershipConfig, after: &MembershipConfig) -> bool {
    let mut members = before.members();
    members.retain(|node| before.is_voter(*node) && !after.is_voter(*node));
    !members.is_empty()
}

impl Membership {
    /// Marks the membership change that was just applied as unconfirmed, if it removed or demoted a
    /// voter.
    pub(crate) fn note_departure(&mut self, replica: &Replica, before: &ClusterState) {
        let departure = &mut self.departure;
        for (new, member) in before.members.iter() {
            if let DesiredRole::Replaces(old) = member.desired_role
                && before.configuration.is_voter(old)
                && before.members.get(old).is_some()
                && replica.members().has_left(old)
            {
                departure.replacement = Some(Replacement { old, new });
            }
        }
        if removes_voter(&before.configuration, replica.configuration()) {
            departure.unconfirmed_index = Some(replica.applied());
            departure.confirmation_term = None;
        }
    }

    /// Treats past member removals as unconfirmed after state is loaded from disk or from a
    /// snapshot, because that state does not show whether they were confirmed. `term` is the term
    /// of its last entry.
    pub(crate) fn doubt_departures(&mut self, replica: &Replica, term: Term) {
        if replica.members().has_leavers() {
            let departure = &mut self.departure;
            departure.term = term;
            departure.replacement = None;
            departure.unconfirmed_index = Some(replica.applied());
            departure.confirmation_term = None;
        }
    }

    /// On the leader, appends the entry that confirms a voter's removal, unless another membership
    /// change is in progress. Members treat any empty entry that is not the first of its term as a
    /// confirmation.
    pub(crate) fn confirm_departures(&mut self, replica: &mut Replica) {
        let term = replica.term();
        let now = replica.now();
        let departure = &mut self.departure;
        let (expired, mut pending_removals): (Vec<_>, Vec<_>) =
            std::mem::take(&mut departure.pending_removals).into_iter().partition(|it| {
                it.term != term || now.since(it.since) > request_timeout(replica.pace())
            });
        for pending in expired {
            respond(pending.reply_to, Err(Error::unknown(UNCONFIRMED)));
        }
        let is_unconfirmed =
            departure.unconfirmed_index.is_some() && departure.confirmation_term != Some(term);
        let needs_confirmation = is_unconfirmed || replica.wants_confirmation();
        if (needs_confirmation || !pending_removals.is_empty())
            && replica.may_change_members()
            && let Ok((index, term)) = replica.confirm_removals()
        {
            departure.confirmation_term = Some(term);
            for pending in pending_removals.drain(..) {
                assert_eq!(
                    pending.awaits,
                    AwaitedEntry::Change,
                    "a removal is confirmed only once"
                );
                let awaits = AwaitedEntry::Confirmation;
                self.await_change(replica, PendingChange { index, term, awaits, ..pending });
            }
            replica.wake();
        }
        assert!(
            self.departure.pending_removals.is_empty(),
            "overwriting the list would drop a caller"
        );
        self.departure.pending_removals = pending_removals;
    }

    /// Completes a voter's removal if `entry`, which was just applied, is the confirmation entry.
    pub(crate) fn settle_departure(
        &mut self,
        local: &mut LocalNode,
        replica: &Replica,
        registration: &mut IdentityWriter,
        entry: &CommittedEntry,
    ) {
        let departure = &mut self.departure;
        let is_first = std::mem::replace(&mut departure.term, entry.term) != entry.term;
        if is_first
            || entry.body != EntryBody::Empty
            || departure.unconfirmed_index.take().is_none()
        {
            return;
        }
        departure.replacement.take_if(|it| !replica.configuration().is_voter(it.old));
        self.send_removal_notices(replica, Vec::new());
        self.addresses.link_members(replica);
        if self.is_gone(replica, replica.node()) {
            registration.was_removed(local);
        }
    }
}
