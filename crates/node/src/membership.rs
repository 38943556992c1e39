//! Changes of members: proposes them, and acts on them when they are applied.

pub(crate) mod addresses;
mod departure;
mod duplicates;
pub(crate) mod formats;
pub(crate) mod handshake;
pub(crate) mod healing;
pub(crate) mod joins;
mod policy;
pub(crate) mod splits;
mod stalls;
pub(crate) mod votes;
mod zones;

use quorate_api::{AdminReply, Error};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Body, Change, Committed, Index, MemberChange, NodeId, ProposeError, Term};
use quorate_env::Mono;
use quorate_replica::frames::Frame;
use quorate_replica::members::Note;
use quorate_replica::{ClusterState, Replica, Stop};
use tokio::sync::oneshot;

use crate::events::Events;
use crate::health::Health;
use crate::health::gossip::Gossip;
use crate::local::LocalNode;
use crate::membership::addresses::AddressBook;
use crate::membership::departure::Departure;
use crate::membership::duplicates::DuplicateDetector;
use crate::membership::formats::MemberFormats;
use crate::membership::healing::Healing;
use crate::membership::stalls::Stalls;
use crate::membership::votes::promotion;
use crate::membership::zones::Zones;
use crate::outcome::{Outcome, UNCONFIRMED, give, patience};
use crate::pubsub::Hub;
use crate::registration::{LINGER, Registration};

/// A proposed change, or the later entry that confirms it.
#[derive(Debug)]
struct PendingChange {
    index: Index,
    term: Term,
    awaits: Awaits,
    asker: oneshot::Sender<Outcome>,
    since: Mono,
}

/// The entry that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaits {
    /// The change.
    Change,
    /// An empty entry that the remaining members commit after a removal. See [`departure`].
    Confirmation,
}

/// What this node knows about the members besides the replicated table, and the changes under way.
#[derive(Default)]
pub(crate) struct Membership {
    pub(crate) addresses: AddressBook,
    pub(crate) formats: MemberFormats,
    pub(crate) processes: DuplicateDetector,
    pub(crate) healing: Healing,
    pub(crate) stalls: Stalls,
    pub(crate) zones: Zones,
    pending: Vec<PendingChange>,
    departure: Departure,
}

impl Membership {
    pub(crate) fn new(channels: Hub) -> Self {
        Self { addresses: AddressBook::new(channels), ..Self::default() }
    }

    pub(crate) fn fail_all(&mut self, error: &Error) {
        let pending = self.pending.drain(..).chain(self.departure.askers.drain(..));
        pending.for_each(|pending| give(pending.asker, Err(error.clone())));
    }

    /// The first entry that somebody waits for.
    fn first_pending(&self) -> Option<Index> {
        self.pending.iter().map(|pending| pending.index).min()
    }

    pub(crate) fn propose_change(
        &mut self,
        replica: &mut Replica,
        change: &Change,
        asker: oneshot::Sender<Outcome>,
    ) {
        if !replica.is_leading() {
            return give(asker, Err(replica.no_leader()));
        }
        let since = replica.now();
        match replica.change_members(change) {
            Ok((index, term)) => {
                let awaits = Awaits::Change;
                self.await_change(replica, PendingChange { index, term, awaits, asker, since });
            }
            Err(ProposeError::Busy) => give(asker, Err(Error::not_applied(crate::shards::BUSY))),
            Err(error) => give(asker, Err(Error::not_applied(error.to_string()))),
        }
        replica.wake();
    }

    /// Asks the replica to hand the entry back when it is applied.
    fn await_change(&mut self, replica: &mut Replica, pending: PendingChange) {
        self.pending.push(pending);
        replica.await_entries(self.first_pending());
    }

    /// Answers the callers whose changes are at or below the applied index. `entry` was just
    /// applied.
    pub(crate) fn settle_changes(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        registration: &mut Registration,
        entry: Option<&Committed>,
    ) {
        if let Some(entry) = entry {
            self.settle_departure(local, replica, registration, entry);
        }
        let applied = replica.applied();
        while let Some(at) = self.pending.iter().position(|one| one.index <= applied) {
            let pending = self.pending.swap_remove(at);
            let here =
                entry.filter(|entry| entry.index == pending.index && entry.term == pending.term);
            let body = here.map(|entry| &entry.body);
            if pending.awaits == Awaits::Confirmation {
                let confirmed = body.map(|_| AdminReply::Done);
                give(pending.asker, confirmed.ok_or_else(|| Error::unknown(UNCONFIRMED)));
                continue;
            }
            if body.is_some_and(removes) {
                self.departure.askers.push(pending);
                continue;
            }
            give(
                pending.asker,
                match body {
                    Some(Body::Change { .. }) => Ok(AdminReply::Done),
                    Some(Body::Empty | Body::Normal(_)) => Err(Error::not_applied(
                        "another change of members came first; check the members and retry",
                    )),
                    None if entry.is_some() => {
                        Err(Error::not_applied("another node took the lead"))
                    }
                    None => Err(Error::unknown(
                        "this node fell behind; check whether the change took effect",
                    )),
                },
            );
        }
        replica.await_entries(self.first_pending());
    }

    /// Acts on a change of members that was just applied.
    pub(crate) fn members_changed(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        registration: &Registration,
        events: &mut Events,
        before: &ClusterState,
    ) -> Result<(), Stop> {
        // The members of a parent are not this learner's to report, or to tell of their removal.
        if before.members.is_forking(replica.node()) {
            self.addresses.link_members(replica);
            registration.remember_peers(local, replica);
            return local.stop_unless_format_known(replica);
        }
        registration.follow_layout(local, replica);
        self.note_departure(replica, &before.configuration);
        if before.members.policy() != replica.members().policy() {
            self.healing.policy_changed();
        }
        events.tell_of_change(local, replica, before);
        self.send_removal_notices(replica, self.addresses.others_in(replica, &before.members));
        self.addresses.link_members(replica);
        registration.remember_peers(local, replica);
        self.confirm_departures(replica);
        local.stop_unless_format_known(replica)
    }

    /// Acts on the table of members from a snapshot that was just installed.
    pub(crate) fn snapshot_changed_members(
        &mut self,
        local: &mut LocalNode,
        replica: &Replica,
        registration: &Registration,
        events: &mut Events,
        before: &ClusterState,
        term: Term,
    ) {
        // A new member has no earlier table, so it reports no changes.
        if !before.members.is_empty() && !before.members.is_forking(replica.node()) {
            events.tell_of_change(local, replica, before);
        }
        registration.follow_layout(local, replica);
        self.doubt_departures(replica, term);
        self.addresses.link_members(replica);
        registration.remember_peers(local, replica);
    }

    /// True when `node` has left for good. In a joint configuration it still has a vote, so it must
    /// keep running, and be listened to, until the others durably know that the joint configuration
    /// has ended.
    pub(crate) fn is_gone(&self, replica: &Replica, node: NodeId) -> bool {
        replica.members().has_left(node)
            && !replica.configuration().is_voter(node)
            && self.departure.is_known()
    }

    /// Raft stops sending to a removed member, so the member needs a notice.
    pub(crate) fn send_removal_notices(
        &mut self,
        replica: &Replica,
        before: Vec<(NodeId, u64, String)>,
    ) {
        let now = replica.now();
        for member in before {
            let known = self.addresses.departing.iter().any(|((node, ..), _)| *node == member.0);
            if !known && replica.members().has_left(member.0) {
                self.addresses.departing.push((member, now));
            }
        }
        let mut departing = std::mem::take(&mut self.addresses.departing);
        for ((node, ..), since) in &mut departing {
            if self.is_gone(replica, *node) {
                replica.send_frame(*node, LinkKind::Control, &Frame::Removed);
                *since = now;
            }
        }
        self.addresses.departing = departing;
    }

    /// On each tick: promotions, joint configurations to leave, changed addresses, the policy,
    /// deadlines.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        health: &Health,
        events: &mut Events,
    ) {
        let gossip = &health.gossip;
        self.confirm_departures(replica);
        self.zones.on_tick(local, replica);
        if local.is_shard() || replica.members().policy().is_some() {
            self.stalls.observe(replica, gossip);
        }
        self.healing.observe(replica, health, &self.stalls);
        let now = replica.now();
        let before = self.addresses.departing.len();
        let mut departing = std::mem::take(&mut self.addresses.departing);
        departing
            .retain(|((node, ..), at)| !self.is_gone(replica, *node) || now.since(*at) < LINGER);
        self.addresses.departing = departing;
        if self.addresses.departing.len() < before {
            self.addresses.link_members(replica);
        }
        let (late, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|pending| now.since(pending.since) > patience(local.config.pace));
        self.pending = waiting;
        for pending in late {
            give(pending.asker, Err(Error::unknown("no majority confirmed the change in time")));
        }
        let own = replica.node();
        let leads = replica.is_elected();
        if leads && !replica.configuration().is_voter(own) {
            // This node was elected before it knew that it had lost its vote. Raft would let it go
            // on leading, so hand over.
            gossip.hand_over(replica);
        } else if replica.is_leading() {
            self.next_change(local, replica, gossip);
            self.healing.step(local, replica, events);
        }
    }

    /// Proposes the next change that is due without a request, if there is one.
    fn next_change(&mut self, local: &LocalNode, replica: &mut Replica, gossip: &Gossip) {
        let configuration = replica.configuration();
        let change = if configuration.is_joint() {
            // After a change of leaders, raft-rs may never leave the joint configuration by itself.
            Some(Change { steps: Vec::new(), context: Note::None.encode() })
        } else {
            promotion(replica, gossip)
                .or_else(|| self.addresses.new_address(local, replica))
                .or_else(|| self.formats.next_format(local, replica))
                .or_else(|| self.zones.next_change(replica))
                .or_else(|| splits::left_over(replica))
        };
        let Some(change) = change else { return };
        if let Err(error) = replica.change_members(&change) {
            tracing::debug!(%error, "change of members has to wait");
        }
    }
}

/// True when this change removes a member.
fn removes(body: &Body) -> bool {
    let Body::Change { change, .. } = body else { return false };
    change.steps.iter().any(|step| matches!(step, MemberChange::Remove(_)))
}
