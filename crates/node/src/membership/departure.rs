//! Departures: when a voter that leaves is not needed any more.
//!
//! A change of members takes effect when it is applied. But the commit index is written without a
//! sync. A member that restarts without it needs the old voters, including the one that has left
//! and may be destroyed. So the leader appends an empty entry after it has applied the change. When
//! that entry is committed, a majority of the remaining voters has the change's commit index on
//! disk. Only then does the caller get its answer, and the removed member may stop.

use quorate_api::Error;
use quorate_consensus::{Body, Committed, Configuration, Index, Term};
use quorate_replica::Replica;

use super::{Awaits, PendingChange};
use crate::local::LocalNode;
use crate::membership::Membership;
use crate::outcome::{UNCONFIRMED, give, patience};
use crate::registration::Registration;

/// The last change that took a vote away.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    /// Its index, until a majority of the remaining voters durably knows of it.
    unknown: Option<Index>,
    /// The term in which this node, as leader, has appended the confirming entry.
    confirmed_in: Option<Term>,
    /// The term of the last entry that was applied.
    term: Term,
    /// Callers whose removals are applied but not confirmed.
    pub(super) askers: Vec<PendingChange>,
}

impl Departure {
    pub(crate) fn is_known(&self) -> bool {
        self.unknown.is_none()
    }
}

/// True when somebody had a vote before and has none after.
fn takes_a_vote(before: &Configuration, after: &Configuration) -> bool {
    let mut members = before.members();
    members.retain(|node| before.is_voter(*node) && !after.is_voter(*node));
    !members.is_empty()
}

impl Membership {
    /// Notes an applied change of members as unconfirmed, if it took a vote away.
    pub(crate) fn note_departure(&mut self, replica: &Replica, before: &Configuration) {
        if takes_a_vote(before, replica.configuration()) {
            let departure = &mut self.departure;
            (departure.unknown, departure.confirmed_in) = (Some(replica.applied()), None);
        }
    }

    /// Call this after loading a state that ends in `term` from the disk or a snapshot. A removal
    /// in that state is committed, but is treated as unconfirmed because it may be.
    pub(crate) fn doubt_departures(&mut self, replica: &Replica, term: Term) {
        if replica.members().has_leavers() {
            let departure = &mut self.departure;
            departure.term = term;
            (departure.unknown, departure.confirmed_in) = (Some(replica.applied()), None);
        }
    }

    /// The leader appends the confirming entry, unless another change is under way. Members
    /// recognize it as an empty entry that is not the first of its term.
    pub(crate) fn confirm_departures(&mut self, replica: &mut Replica) {
        let (leading, term, now) = (replica.is_leading(), replica.term(), replica.now());
        let is_joint = replica.configuration().is_joint();
        let departure = &mut self.departure;
        let (lost, mut askers): (Vec<_>, Vec<_>) = std::mem::take(&mut departure.askers)
            .into_iter()
            .partition(|it| it.term != term || now.since(it.since) > patience(replica.pace()));
        for asker in lost {
            give(asker.asker, Err(Error::unknown(UNCONFIRMED)));
        }
        let unknown = departure.unknown.is_some() && departure.confirmed_in != Some(term);
        let wanted = unknown || replica.wants_confirmation();
        let is_calm = replica.group().is_some_and(|group| !is_joint && !group.is_changing());
        if leading
            && is_calm
            && (wanted || !askers.is_empty())
            && let Ok((index, term)) = replica.confirm_removals()
        {
            departure.confirmed_in = Some(term);
            for asker in askers.drain(..) {
                let awaits = Awaits::Confirmation;
                self.await_change(replica, PendingChange { index, term, awaits, ..asker });
            }
            replica.wake();
        }
        self.departure.askers = askers;
    }

    /// Checks whether `entry`, which was just applied, confirms a change.
    pub(crate) fn settle_departure(
        &mut self,
        local: &mut LocalNode,
        replica: &Replica,
        registration: &mut Registration,
        entry: &Committed,
    ) {
        let departure = &mut self.departure;
        let is_first = std::mem::replace(&mut departure.term, entry.term) != entry.term;
        if is_first || entry.body != Body::Empty || departure.unknown.take().is_none() {
            return;
        }
        self.send_removal_notices(replica, Vec::new());
        self.addresses.link_members(replica);
        if self.is_gone(replica, replica.node()) {
            registration.was_removed(local);
        }
    }
}
