//! Administrative requests: a follower forwards them, and the leader carries them out.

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
use quorate_consensus::{Body, Committed, MemberChange, NodeId, Term};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use tokio::sync::oneshot;

use crate::config::GROUP;
use crate::health::Health;
use crate::local::LocalNode;
use crate::membership::Membership;
use crate::outcome::{Outcome, UNCONFIRMED, give, handover_time, patience, refused};
use crate::requests::codec::{decode_outcome, encode_outcome, encode_request};
use crate::requests::transfers::Transfers;
use crate::requests::voters::{Action, demote, leave, promote};
use crate::status::status;

/// A request that costs the leader its vote.
#[derive(Debug)]
struct DeferredRequest {
    request: AdminRequest,
    asker: oneshot::Sender<Outcome>,
    since: Mono,
    /// When the handover was last tried. Raft gives up after an election timeout, so it is
    /// repeated.
    tried_at: Option<Mono>,
}

/// A request that was sent to the leader.
#[derive(Debug)]
struct ForwardedRequest {
    asker: oneshot::Sender<Outcome>,
    since: Mono,
    /// The leader, if the request is to remove it.
    leaver: Option<NodeId>,
}

/// The requests that wait on this node.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    asked: BTreeMap<u64, ForwardedRequest>,
    /// Forwarded requests that arrived before this new leader had applied an entry of its term.
    early: Vec<(AdminRequest, oneshot::Sender<Outcome>, Mono)>,
    /// Callers who asked a leader to leave, and the term in which it was removed.
    unconfirmed_removals: Vec<(Term, oneshot::Sender<Outcome>)>,
    next_ask: u64,
    /// Requests that take this node's vote away. The next leader carries them out.
    for_successor: Vec<DeferredRequest>,
    transfers: Transfers,
}

impl Requests {
    /// Forwarded requests get numbers above `epoch`.
    pub(crate) fn new(epoch: u64) -> Self {
        Self { next_ask: epoch, ..Self::default() }
    }

    pub(crate) fn fail_all(&mut self, error: &Error) {
        let asked = std::mem::take(&mut self.asked).into_values().map(|asked| asked.asker);
        let deferred = self.for_successor.drain(..).map(|deferred| deferred.asker);
        let unconfirmed = self.unconfirmed_removals.drain(..).map(|(_, asker)| asker);
        let early = self.early.drain(..).map(|(_, asker, _)| asker);
        for asker in asked.chain(deferred).chain(unconfirmed).chain(early) {
            give(asker, Err(error.clone()));
        }
        self.transfers.fail_all(error);
    }

    /// The leader has answered request `number`.
    pub(crate) fn answered(&mut self, number: u64, answer: Bytes) {
        if let Some(asked) = self.asked.remove(&number) {
            give(asked.asker, decode_outcome(answer));
        }
    }

    /// Takes a request that the leader must carry out; a follower passes it on.
    pub(crate) fn administer(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        asker: oneshot::Sender<Outcome>,
    ) {
        // Read-only scripts run on the client's node, so try to kill them here first.
        if request == AdminRequest::KillScript && replica.kill_reading_scripts() {
            return give(asker, Ok(AdminReply::Done));
        }
        if replica.is_elected() {
            return self.carry_out_admin(local, replica, membership, health, request, asker);
        }
        let Some(leader) = replica.leader() else {
            let error = replica.no_leader();
            return give(asker, Err(error));
        };
        if matches!(request, AdminRequest::SetPolicy(_))
            && let Err(why) = policy::check_format(replica)
        {
            return give(asker, refused(why));
        }
        self.next_ask += 1;
        let number = self.next_ask;
        let frame = Frame::AdminAsk { number, request: encode_request(&request) };
        if replica.send_frame(leader, LinkKind::Control, &frame) {
            let leaver = match &request {
                AdminRequest::Leave { member, .. } => replica.members().find(member),
                _ => None,
            };
            let (since, leaver) = (replica.now(), leaver.filter(|leaver| *leaver == leader));
            self.asked.insert(number, ForwardedRequest { asker, since, leaver });
        } else {
            let error = replica.no_leader();
            give(asker, Err(error));
        }
    }

    /// Takes a request that a member has forwarded.
    pub(crate) fn admin_asked(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        (from, number): (NodeId, u64),
        request: AdminRequest,
    ) {
        let (asker, answer) = oneshot::channel();
        let leads = replica.is_elected();
        // The leader passes SCRIPT KILL to every member, because read-only scripts can run on any.
        if request == AdminRequest::KillScript && replica.kill_reading_scripts() {
            give(asker, Ok(AdminReply::Done));
        } else if leads && !replica.is_leading() && request != AdminRequest::ClusterStatus {
            let since = replica.now();
            self.early.push((request, asker, since));
        } else if leads {
            self.carry_out_admin(local, replica, membership, health, request, asker);
        } else {
            let error = replica.no_leader();
            give(asker, Err(error));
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

    fn carry_out_admin(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        asker: oneshot::Sender<Outcome>,
    ) {
        let action = match request {
            AdminRequest::Leave { member, caution } => leave(replica, &member, caution),
            AdminRequest::Promote { member } => promote(replica, &member),
            AdminRequest::Demote { member, caution } => demote(replica, &member, caution),
            AdminRequest::Transfer { to } => {
                let (healing, to) = (&mut membership.healing, to.as_deref());
                return self.transfers.transfer(replica, &health.gossip, healing, to, asker);
            }
            AdminRequest::SetPolicy(policy) => policy::set_policy(replica, policy),
            AdminRequest::SetLayout(bytes) => layout::set_layout(replica, bytes),
            AdminRequest::CheckFirstSplit { is_forced } => {
                Action::Answer(layout::check_first_split(local, replica, health, is_forced))
            }
            AdminRequest::KillScript if replica.kill_script() => {
                Action::Answer(Ok(AdminReply::Done))
            }
            AdminRequest::KillScript => return self.kill_elsewhere(local, replica, asker),
            AdminRequest::ClusterStatus => {
                // WAIT on a follower polls the status until enough members have its write, so send
                // the appends that are held back.
                replica.send_all_bundles();
                let status = status(local, replica, &membership.addresses, health);
                Action::Answer(Ok(AdminReply::Status(Box::new(status))))
            }
            AdminRequest::Join { .. }
            | AdminRequest::Balance { .. }
            | AdminRequest::Shards(_)
            | AdminRequest::Events { .. }
            | AdminRequest::ReadLog { .. }
            | AdminRequest::ListLog { .. }
            | AdminRequest::ListShardLog { .. }
            | AdminRequest::Wait { .. } => Action::Answer(refused("not a request for the leader")),
        };
        match action {
            Action::Answer(outcome) => give(asker, outcome),
            Action::Propose(change) => membership.propose_change(replica, &change, asker),
            Action::HandOverFirst(request) => {
                self.hand_over_first(local, replica, membership, health, request, asker);
            }
        }
    }

    /// Defers a request that takes the leader's own vote away, and hands over. The successor
    /// carries the request out, so nobody has to wait for an election.
    fn hand_over_first(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
        request: AdminRequest,
        asker: oneshot::Sender<Outcome>,
    ) {
        let since = replica.now();
        self.for_successor.push(DeferredRequest { request, asker, since, tried_at: None });
        self.settle_for_successor(local, replica, membership, health);
    }

    /// On each tick: goes on with the requests that wait, and fails those that are overdue.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        self.transfers.settle_transfers(replica, &health.gossip);
        self.settle_for_successor(local, replica, membership, health);
        self.settle_early(local, replica, membership, health);
        let now = replica.now();
        let late = |asked: &ForwardedRequest| now.since(asked.since) > patience(local.config.pace);
        let overdue: Vec<_> =
            self.asked.iter().filter(|(_, asked)| late(asked)).map(|(number, _)| *number).collect();
        for number in overdue {
            if let Some(asked) = self.asked.remove(&number) {
                give(asked.asker, Err(Error::unknown("the leader did not answer in time")));
            }
        }
    }

    /// Forwards the deferred requests when another node leads. Until then it repeats the handover:
    /// a new member needs a moment to check its clock before it can lead.
    fn settle_for_successor(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        let (now, own) = (replica.now(), replica.node());
        let attempt = replica.election_timeout() * 2;
        let elsewhere = replica.leader().is_some_and(|leader| leader != own);
        for mut deferred in std::mem::take(&mut self.for_successor) {
            if elsewhere {
                self.administer(
                    local,
                    replica,
                    membership,
                    health,
                    deferred.request,
                    deferred.asker,
                );
                continue;
            }
            if now.since(deferred.since) > handover_time(local.config.pace) {
                let why = match deferred.tried_at {
                    None => "no other voter is reachable and caught up to take the lead",
                    Some(_) => "nobody else took the lead; look at the other members and retry",
                };
                give(deferred.asker, Err(Error::not_applied(why)));
                continue;
            }
            if deferred.tried_at.is_none_or(|at| now.since(at) > attempt)
                && health.gossip.best_successor(replica).is_some()
            {
                health.gossip.hand_over(replica);
                deferred.tried_at = Some(now);
            }
            self.for_successor.push(deferred);
        }
    }

    /// A new leader can't change anything until an entry of its term is committed. The old leader
    /// forwards requests at once, so they wait here instead of being refused.
    fn settle_early(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        membership: &mut Membership,
        health: &Health,
    ) {
        let (now, leading) = (replica.now(), replica.is_leading());
        let elected = replica.leader() == Some(replica.node());
        for (request, asker, since) in std::mem::take(&mut self.early) {
            if leading {
                self.carry_out_admin(local, replica, membership, health, request, asker);
            } else if elected && now.since(since) <= handover_time(local.config.pace) {
                self.early.push((request, asker, since));
            } else {
                let error = replica.no_leader();
                give(asker, Err(error));
            }
        }
    }

    /// A leader that is asked to leave may stop before it can answer. So this node answers the
    /// caller from the log, when it applies the entry that confirms the removal. `entry` was just
    /// applied.
    pub(crate) fn confirm_removals(&mut self, entry: &Committed) {
        let (asked, unconfirmed_removals) = (&mut self.asked, &mut self.unconfirmed_removals);
        match &entry.body {
            Body::Change { change, .. } if !asked.is_empty() => {
                let is_gone = |asked: &ForwardedRequest| {
                    let leaves = |leaver| change.steps.contains(&MemberChange::Remove(leaver));
                    asked.leaver.is_some_and(leaves)
                };
                let gone: Vec<_> =
                    asked.iter().filter(|(_, one)| is_gone(one)).map(|(at, _)| *at).collect();
                let askers = gone.iter().filter_map(|number| asked.remove(number));
                unconfirmed_removals.extend(askers.map(|asked| (entry.term, asked.asker)));
            }
            Body::Empty => {
                for (term, asker) in unconfirmed_removals.drain(..) {
                    let is_confirmed = term == entry.term;
                    let confirmed = is_confirmed.then_some(AdminReply::Done);
                    give(asker, confirmed.ok_or_else(|| Error::unknown(UNCONFIRMED)));
                }
            }
            Body::Change { .. } | Body::Normal(_) => {}
        }
    }
}
