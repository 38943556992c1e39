//! Proposes membership changes, and updates connections and waiting callers when a change is
//! applied.

pub(crate) mod addresses;
mod departure;
mod duplicates;
pub(crate) mod formats;
pub(crate) mod handshake;
pub(crate) mod healing;
pub(crate) mod joins;
mod policy;
pub(crate) mod splits;
pub(crate) mod stalls;
pub(crate) mod votes;
pub(crate) mod zone_spread;
pub(crate) mod zones;

use quorate_api::error::cause::Cause;
use quorate_api::{AdminReply, Error};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{
    CommittedEntry, ConfigurationChange, EntryBody, Index, MemberChange, NodeId, ProposeError, Term,
};
use quorate_env::Mono;
use quorate_replica::frames::Frame;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::{ClusterState, FatalError, Replica};
use tokio::sync::oneshot;

use crate::clients::pubsub::Hub;
use crate::cluster::events::EventLog;
use crate::cluster::health::gossip::Gossip;
use crate::cluster::membership::addresses::AddressBook;
use crate::cluster::membership::departure::VoterRemoval;
use crate::cluster::membership::duplicates::DuplicateDetector;
use crate::cluster::membership::formats::MemberFormats;
use crate::cluster::membership::healing::ManualTransfer;
use crate::cluster::membership::votes::promotion;
use crate::cluster::membership::zones::{ReportedZones, ZoneReporter};
use crate::cluster::registration::{IdentityWriter, LINGER};
use crate::context::local::LocalNode;
use crate::context::outcome::{AdminResult, UNCONFIRMED, request_timeout, respond};

/// A membership request that waits for the log entry at `index` to be applied.
#[derive(Debug)]
struct PendingChange {
    index: Index,
    term: Term,
    awaits: AwaitedEntry,
    reply_to: oneshot::Sender<AdminResult>,
    since: Mono,
}

/// The kind of log entry that a pending membership request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AwaitedEntry {
    /// The entry that contains the membership change itself.
    Change,
    /// The empty entry that the remaining voters commit to confirm a member's removal. See
    /// [`departure`].
    Confirmation,
}

/// This node's local, unreplicated information about the members, and its pending membership
/// changes.
#[derive(Default)]
pub(crate) struct Membership {
    pub(crate) addresses: AddressBook,
    pub(crate) formats: MemberFormats,
    pub(crate) processes: DuplicateDetector,
    pub(crate) manual_transfer: ManualTransfer,
    pub(crate) zone: ZoneReporter,
    pending: Vec<PendingChange>,
    pub(crate) departure: VoterRemoval,
}

impl Membership {
    pub(crate) fn new(pubsub: Hub) -> Self {
        Self { addresses: AddressBook::new(pubsub), ..Self::default() }
    }

    pub(crate) fn fail_all(&mut self, error: &Error) {
        let pending = self.pending.drain(..).chain(self.departure.pending_removals.drain(..));
        for pending in pending {
            respond(pending.reply_to, Err(error.clone()));
        }
    }

    /// The lowest log index that a pending membership request waits for.
    fn first_pending(&self) -> Option<Index> {
        self.pending.iter().map(|pending| pending.index).min()
    }

    /// Proposes a membership change, and sends the outcome to `reply_to` once it is known.
    pub(crate) fn propose_change(
        &mut self,
        replica: &mut Replica,
        change: &ConfigurationChange,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let since = replica.now();
        match replica.change_members(change) {
            Ok((index, term)) => {
                let awaits = AwaitedEntry::Change;
                self.await_change(replica, PendingChange { index, term, awaits, reply_to, since });
            }
            Err(ProposeError::NotLeader) => respond(reply_to, Err(replica.no_leader())),
            Err(ProposeError::Busy) => respond(reply_to, Err(Cause::ChangeInProgress.error())),
            Err(error) => respond(reply_to, Err(Error::not_applied(error.to_string()))),
        }
        replica.wake();
    }

    /// Registers a pending request, and asks the replica for a notification when its log entry is
    /// applied.
    fn await_change(&mut self, replica: &mut Replica, pending: PendingChange) {
        self.pending.push(pending);
        replica.await_entries(self.first_pending());
    }

    /// Resolves the pending membership requests up to the applied index. `entry` is the entry that
    /// was just applied, or `None` if a snapshot was installed.
    pub(crate) fn settle_changes(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        registration: &mut IdentityWriter,
        entry: Option<&CommittedEntry>,
    ) {
        if let Some(entry) = entry {
            self.settle_departure(local, replica, registration, entry);
        }
        let applied = replica.applied();
        while let Some(position) = self.pending.iter().position(|it| it.index <= applied) {
            let pending = self.pending.swap_remove(position);
            let own_entry =
                entry.filter(|entry| entry.index == pending.index && entry.term == pending.term);
            let body = own_entry.map(|entry| &entry.body);
            if pending.awaits == AwaitedEntry::Confirmation {
                let confirmed = body.map(|_| AdminReply::Done);
                respond(pending.reply_to, confirmed.ok_or_else(|| Error::unknown(UNCONFIRMED)));
                continue;
            }
            if body.is_some_and(removes_member) {
                self.departure.pending_removals.push(pending);
                continue;
            }
            let outcome = match body {
                Some(EntryBody::Change { .. }) => Ok(AdminReply::Done),
                Some(EntryBody::Empty | EntryBody::Normal(_)) => Err(Error::not_applied(
                    "another membership change was applied first; check the member list and retry",
                )),
                None if entry.is_some() => Err(Error::not_applied(
                    "the leader changed, and the membership change was discarded",
                )),
                None => Err(Error::unknown(
                    "this node fell behind; check whether the change took effect",
                )),
            };
            respond(pending.reply_to, outcome);
        }
        replica.await_entries(self.first_pending());
    }

    /// Emits events, notifies removed members and updates connections after a membership change is
    /// applied.
    pub(crate) fn members_changed(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        registration: &IdentityWriter,
        events: &mut EventLog,
        before: &ClusterState,
    ) -> Result<(), FatalError> {
        // During a shard split, this learner applies the parent group's membership changes. Events
        // and removal notices for those changes are left to the parent's own members.
        if before.members.is_forking(replica.node()) {
            self.addresses.link_members(replica);
            registration.remember_peers(local, replica);
            return local.stop_unless_format_known(replica);
        }
        registration.follow_layout(local, replica);
        self.note_departure(replica, before);
        if before.members.policy() != replica.members().policy() {
            // A new policy overrides an operator's earlier choice of leader.
            self.manual_transfer = ManualTransfer::default();
        }
        events.tell_of_change(local, replica, before);
        self.send_removal_notices(replica, self.addresses.others_in(replica, &before.members));
        self.addresses.link_members(replica);
        registration.remember_peers(local, replica);
        self.confirm_departures(replica);
        local.stop_unless_format_known(replica)
    }

    /// Emits events and updates connections after a snapshot has replaced the member table.
    pub(crate) fn snapshot_changed_members(
        &mut self,
        local: &mut LocalNode,
        replica: &Replica,
        registration: &IdentityWriter,
        events: &mut EventLog,
        before: &ClusterState,
        term: Term,
    ) {
        // A new member has no previous member table to compare with, so it emits no membership
        // events.
        if !before.members.is_empty() && !before.members.is_forking(replica.node()) {
            events.tell_of_change(local, replica, before);
        }
        registration.follow_layout(local, replica);
        self.doubt_departures(replica, term);
        self.addresses.link_members(replica);
        registration.remember_peers(local, replica);
    }

    /// True if the removal of `node` is complete. A removed voter still votes in the joint
    /// configuration. It must keep running, and peers must accept its messages, until the remaining
    /// voters have persisted the end of the joint configuration.
    pub(crate) fn is_gone(&self, replica: &Replica, node: NodeId) -> bool {
        replica.members().has_left(node)
            && !replica.configuration().is_voter(node)
            && self.departure.is_confirmed()
    }

    /// Notifies removed members of their removal, because Raft stops replicating to them. `before`
    /// lists the other members before the change, as (node ID, data directory ID, address).
    pub(crate) fn send_removal_notices(
        &mut self,
        replica: &Replica,
        before: Vec<(NodeId, u64, String)>,
    ) {
        let now = replica.now();
        for member in before {
            if !self.addresses.is_departing(member.0) && replica.members().has_left(member.0) {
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

    /// Times out pending requests, confirms removals and disconnects removed members.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.confirm_departures(replica);
        let now = replica.now();
        let before = self.addresses.departing.len();
        let mut departing = std::mem::take(&mut self.addresses.departing);
        departing
            .retain(|((node, ..), at)| !self.is_gone(replica, *node) || now.since(*at) < LINGER);
        self.addresses.departing = departing;
        if self.addresses.departing.len() < before {
            self.addresses.link_members(replica);
        }
        let (timed_out, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|pending| now.since(pending.since) > request_timeout(local.config.pace));
        self.pending = waiting;
        for pending in timed_out {
            respond(
                pending.reply_to,
                Err(Error::unknown("no majority confirmed the change in time")),
            );
        }
    }

    /// Proposes the next automatic membership change, such as a promotion or an address update, if
    /// one is due.
    pub(crate) fn next_change(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip: &Gossip,
        zones: &mut ReportedZones,
    ) {
        let configuration = replica.configuration();
        let change = if configuration.is_joint() {
            // Leave the joint configuration explicitly. After a leader change, raft-rs may never do
            // so automatically.
            Some(ConfigurationChange {
                steps: Vec::new(),
                context: ConfChangeMetadata::None.encode(),
            })
        } else {
            promotion(replica, gossip)
                .or_else(|| self.addresses.new_address(local, replica))
                .or_else(|| self.formats.next_format(local, replica))
                .or_else(|| zones.next_change(replica))
                .or_else(|| splits::remove_leftover_learner(replica))
        };
        let Some(change) = change else { return };
        if let Err(error) = replica.change_members(&change) {
            tracing::debug!(%error, "change of members has to wait");
        }
    }
}

/// True if the log entry is a membership change that removes a member.
fn removes_member(body: &EntryBody) -> bool {
    let EntryBody::Change { change, .. } = body else { return false };
    change.steps.iter().any(|step| matches!(step, MemberChange::Remove(_)))
}

/// Returns true if the root group's layout assigns shards to specific nodes, rather than every
/// shard to every node.
pub(crate) fn has_placement(replica: &Replica) -> bool {
    replica.layout().is_some_and(|layout| !layout.placement.is_empty())
}
