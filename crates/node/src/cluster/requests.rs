//! Executes administrative requests on the leader. Followers forward these requests to the leader.

pub(crate) mod codec;
pub(crate) mod layout;
mod policy;
mod script_kill;
mod transfers;
mod voters;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::{AdminReply, AdminRequest, Error};
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::{CommittedEntry, EntryBody, MemberChange, NodeId, Term};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use tokio::sync::oneshot;

use crate::cluster::health::Health;
use crate::cluster::membership::Membership;
use crate::cluster::requests::codec::{decode_outcome, encode_outcome, encode_request};
use crate::cluster::requests::transfers::Transfers;
use crate::cluster::requests::voters::{Action, demote, leave, promote};
use crate::cluster::status::status;
use crate::context::config::GROUP;
use crate::context::local::LocalNode;
use crate::context::outcome::{
    AdminResult, UNCONFIRMED, refused, request_timeout, respond, transfer_timeout,
};

/// A request to remove or demote the leader, which is deferred until leadership has been
/// transferred.
#[derive(Debug)]
struct DeferredRequest {
    request: AdminRequest,
    reply_to: oneshot::Sender<AdminResult>,
    since: Mono,
    /// When the leadership transfer was last attempted. Raft abandons a transfer after an election
    /// timeout, so this node retries it.
    tried_at: Option<Mono>,
}

/// An administrative request that was forwarded to another member, usually the leader, and awaits a
/// response.
#[derive(Debug)]
struct ForwardedRequest {
    reply_to: oneshot::Sender<AdminResult>,
    since: Mono,
    /// The leader's node ID, if the request removes the leader itself.
    removed_leader: Option<NodeId>,
}

/// The administrative requests that are pending on this node.
#[derive(Debug, Default)]
pub(crate) struct AdminRequests {
    forwarded: BTreeMap<u64, ForwardedRequest>,
    /// Forwarded requests that arrived before this new leader had applied an entry of its term.
    early: Vec<(AdminRequest, oneshot::Sender<AdminResult>, Mono)>,
    /// Callers whose request to remove the leader is applied but not confirmed yet, each with the
    /// term of the removal entry.
    unconfirmed_removals: Vec<(Term, oneshot::Sender<AdminResult>)>,
    last_request_id: u64,
    /// Requests to remove or demote this leader, which are forwarded once another node is the
    /// leader.
    deferred: Vec<DeferredRequest>,
    transfers: Transfers,
}

impl AdminRequests {
    /// Creates an empty set of pending requests. The IDs of forwarded requests start after `epoch`.
    pub(crate) fn new(epoch: u64) -> Self {
        Self { last_request_id: epoch, ..Self::default() }
    }

    pub(crate) fn fail_all(&mut self, error: &Error) {
        let forwarded =
            std::mem::take(&mut self.forwarded).into_values().map(|forwarded| forwarded.reply_to);
        let deferred = self.deferred.drain(..).map(|deferred| deferred.reply_to);
        let unconfirmed = self.unconfirmed_removals.drain(..).map(|(_, reply_to)| reply_to);
        let early = self.early.drain(..).map(|(_, reply_to, _)| reply_to);
        for reply_to in forwarded.chain(deferred).chain(unconfirmed).chain(early) {
            respond(reply_to, Err(error.clone()));
        }
        self.transfers.fail_all(error);
    }

    /// Delivers the response to the forwarded request `number` to the waiting caller.
    pub(crate) fn answered(&mut self, number: u64, answer: Bytes) {
        if let Some(forwarded) = self.forwarded.remove(&number) {
            respond(forwarded.reply_to, decode_outcome(answer));
        }
    }

    /// Executes an administrative request if this node is the leader, and otherwise forwards it to
    /// the leader.
    pub(crate) fn administer(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        // Read-only scripts run on the client's node, so try to kill them here first.
        if request == AdminRequest::KillScript && replica.kill_reading_scripts() {
            return respond(reply_to, Ok(AdminReply::Done));
        }
        if replica.is_elected() {
            return self.execute(local, replica, membership, health, request, reply_to);
        }
        let Some(leader) = replica.leader() else {
            let error = replica.no_leader();
            return respond(reply_to, Err(error));
        };
        if matches!(request, AdminRequest::SetPolicy(_))
            && let Err(why) = policy::check_format(replica)
        {
            return respond(reply_to, refused(why));
        }
        self.last_request_id += 1;
        let number = self.last_request_id;
        let frame = Frame::AdminAsk { number, request: encode_request(&request) };
        if replica.send_frame(leader, LinkKind::Control, &frame) {
            let removed_leader = match &request {
                AdminRequest::Leave { member, .. } => replica.members().find(member),
                _ => None,
            };
            let since = replica.now();
            let removed_leader = removed_leader.filter(|node| *node == leader);
            let forwarded = ForwardedRequest { reply_to, since, removed_leader };
            let previous = self.forwarded.insert(number, forwarded);
            assert!(previous.is_none(), "the IDs of forwarded requests are never reused");
        } else {
            let error = replica.no_leader();
            respond(reply_to, Err(error));
        }
    }

    /// Handles an administrative request that the member `from` has forwarded, and sends back the
    /// outcome.
    pub(crate) fn admin_asked(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        (from, number): (NodeId, u64),
        request: AdminRequest,
    ) {
        let (reply_to, answer) = oneshot::channel();
        let is_leader = replica.is_elected();
        // The leader forwards SCRIPT KILL to every member, because any member can run read-only
        // scripts.
        if request == AdminRequest::KillScript && replica.kill_reading_scripts() {
            respond(reply_to, Ok(AdminReply::Done));
        } else if is_leader && !replica.is_leading() && request != AdminRequest::ClusterStatus {
            let since = replica.now();
            self.early.push((request, reply_to, since));
        } else if is_leader {
            self.execute(local, replica, membership, health, request, reply_to);
        } else {
            let error = replica.no_leader();
            respond(reply_to, Err(error));
        }
        let Some(peers) = membership.addresses.peers.clone() else { return };
        local.env.tasks.spawn(Box::pin(async move {
            let lost = Err(Error::unknown("the leader stopped"));
            let outcome = answer.await.unwrap_or(lost);
            let frame = Frame::AdminAnswer { number, answer: encode_outcome(&outcome) };
            let encode = |out: &mut Vec<u8>| frame.encode(GROUP, out);
            peers.send(from, LinkKind::Control, FrameKind::Node, encode);
        }));
    }

    fn execute(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let action = match request {
            AdminRequest::Leave { member, quorum_check } => leave(replica, &member, quorum_check),
            AdminRequest::Promote { member } => promote(replica, &member),
            AdminRequest::Demote { member, quorum_check } => demote(replica, &member, quorum_check),
            AdminRequest::Transfer { to } => {
                let manual = &mut membership.manual_transfer;
                let to = to.as_deref();
                return self.transfers.transfer(replica, &health.gossip, manual, to, reply_to);
            }
            AdminRequest::SetPolicy(policy) => policy::set_policy(replica, policy),
            AdminRequest::SetLayout(bytes) => layout::set_layout(replica, bytes),
            AdminRequest::CheckFirstSplit { is_forced } => {
                Action::Respond(layout::check_first_split(local, replica, health, is_forced))
            }
            AdminRequest::KillScript if replica.kill_script() => {
                Action::Respond(Ok(AdminReply::Done))
            }
            AdminRequest::KillScript => {
                return self.broadcast_script_kill(local, replica, reply_to);
            }
            AdminRequest::ClusterStatus => {
                // WAIT on a follower polls the leader's status until enough members have stored the
                // write. Flush the batched appends, so that batching does not delay WAIT.
                replica.send_all_bundles();
                let status = status(local, replica, membership, health);
                Action::Respond(Ok(AdminReply::Status(Box::new(status))))
            }
            AdminRequest::Join { .. }
            | AdminRequest::Balance { .. }
            | AdminRequest::Shards(_)
            | AdminRequest::Events { .. }
            | AdminRequest::ReadLog { .. }
            | AdminRequest::ListLog { .. }
            | AdminRequest::ListShardLog { .. }
            | AdminRequest::Wait { .. } => {
                Action::Respond(refused("this type of request can't be forwarded to the leader"))
            }
        };
        match action {
            Action::Respond(outcome) => respond(reply_to, outcome),
            Action::Propose(change) => membership.propose_change(replica, &change, reply_to),
            Action::TransferFirst(request) => {
                self.defer_until_transfer(local, replica, membership, health, request, reply_to);
            }
        }
    }

    /// Defers a request to remove or demote this leader, and starts a leadership transfer. The next
    /// leader executes the request, so clients don't have to wait for an election timeout.
    fn defer_until_transfer(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let since = replica.now();
        self.deferred.push(DeferredRequest { request, reply_to, since, tried_at: None });
        self.process_deferred(local, replica, membership, health);
    }

    /// Retries the pending administrative requests, and fails any that have timed out.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        self.transfers.settle_transfers(replica, &health.gossip);
        self.process_deferred(local, replica, membership, health);
        self.process_early(local, replica, membership, health);
        let now = replica.now();
        let has_timed_out = |forwarded: &ForwardedRequest| {
            now.since(forwarded.since) > request_timeout(local.config.pace)
        };
        let overdue: Vec<_> = self
            .forwarded
            .iter()
            .filter(|(_, forwarded)| has_timed_out(forwarded))
            .map(|(number, _)| *number)
            .collect();
        for number in overdue {
            if let Some(forwarded) = self.forwarded.remove(&number) {
                respond(
                    forwarded.reply_to,
                    Err(Error::unknown("the leader did not respond in time")),
                );
            }
        }
    }

    /// Forwards the deferred requests once another node is the leader. Until then, retries the
    /// leadership transfer, because a new member must verify its clock before it can become leader.
    fn process_deferred(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        let now = replica.now();
        let own = replica.node();
        let retry_interval = replica.election_timeout() * 2;
        let has_other_leader = replica.leader().is_some_and(|leader| leader != own);
        for mut deferred in std::mem::take(&mut self.deferred) {
            if has_other_leader {
                let DeferredRequest { request, reply_to, .. } = deferred;
                self.administer(local, replica, membership, health, request, reply_to);
                continue;
            }
            if now.since(deferred.since) > transfer_timeout(local.config.pace) {
                let why = match deferred.tried_at {
                    None => {
                        "leadership can't be transferred, because no other voter is reachable and \
                         caught up"
                    }
                    Some(_) => "leadership transfer timed out; check the other members and retry",
                };
                respond(deferred.reply_to, Err(Error::not_applied(why)));
                continue;
            }
            if deferred.tried_at.is_none_or(|at| now.since(at) > retry_interval)
                && health.gossip.best_successor(replica).is_some()
            {
                health.gossip.hand_over(replica);
                deferred.tried_at = Some(now);
            }
            self.deferred.push(deferred);
        }
    }

    /// Executes the requests that arrived just after this node's election, once it has applied an
    /// entry of its term. The previous leader forwards requests immediately, so they are queued
    /// instead of rejected.
    fn process_early(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        let now = replica.now();
        let leading = replica.is_leading();
        let elected = replica.is_elected();
        for (request, reply_to, since) in std::mem::take(&mut self.early) {
            if leading {
                self.execute(local, replica, membership, health, request, reply_to);
            } else if elected && now.since(since) <= transfer_timeout(local.config.pace) {
                self.early.push((request, reply_to, since));
            } else {
                let error = replica.no_leader();
                respond(reply_to, Err(error));
            }
        }
    }

    /// Completes forwarded requests to remove the leader, given the `entry` that was just applied.
    /// The removed leader may stop before responding, so this node responds to the caller itself
    /// when it applies the entry that confirms the removal.
    pub(crate) fn confirm_removals(&mut self, entry: &CommittedEntry) {
        let forwarded = &mut self.forwarded;
        let unconfirmed_removals = &mut self.unconfirmed_removals;
        match &entry.body {
            EntryBody::Change { change, .. } if !forwarded.is_empty() => {
                let is_applied = |request: &ForwardedRequest| {
                    let is_removed = |node| change.steps.contains(&MemberChange::Remove(node));
                    request.removed_leader.is_some_and(is_removed)
                };
                let applied = forwarded.iter().filter(|(_, request)| is_applied(request));
                let numbers: Vec<_> = applied.map(|(number, _)| *number).collect();
                let requests = numbers.iter().filter_map(|number| forwarded.remove(number));
                unconfirmed_removals.extend(requests.map(|request| (entry.term, request.reply_to)));
            }
            EntryBody::Empty => {
                for (term, reply_to) in unconfirmed_removals.drain(..) {
                    let is_confirmed = term == entry.term;
                    let confirmed = is_confirmed.then_some(AdminReply::Done);
                    respond(reply_to, confirmed.ok_or_else(|| Error::unknown(UNCONFIRMED)));
                }
            }
            EntryBody::Change { .. } | EntryBody::Normal(_) => {}
        }
    }
}
