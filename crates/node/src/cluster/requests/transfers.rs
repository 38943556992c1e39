//! Executes the leadership transfers that operators request.

use quorate_api::{AdminReply, Error};
use quorate_consensus::{NodeId, Term};
use quorate_env::Mono;
use quorate_replica::Replica;
use tokio::sync::oneshot;

use crate::cluster::health::gossip::Gossip;
use crate::cluster::membership::healing::ManualTransfer;
use crate::context::outcome::{AdminResult, refused, respond, transfer_timeout};

/// A requested leadership transfer whose caller is waiting for the result.
#[derive(Debug)]
struct Transfer {
    to: NodeId,
    /// True if the caller specified the transfer target. Otherwise any new leader satisfies the
    /// request.
    has_explicit_target: bool,
    /// The Raft term in which the transfer was requested.
    start_term: Term,
    reply_to: oneshot::Sender<AdminResult>,
    since: Mono,
    /// When the leadership transfer was last attempted. Raft abandons a transfer after an election
    /// timeout, so this node retries it.
    tried_at: Option<Mono>,
}

impl Transfer {
    /// The reply to the caller after leadership has moved from this node to `leader`.
    fn outcome(&self, replica: &Replica, leader: NodeId) -> AdminResult {
        if leader == self.to || !self.has_explicit_target {
            return Ok(AdminReply::Done);
        }
        let leader = replica.name_of(leader);
        let target = replica.name_of(self.to);
        Err(Error::not_applied(format!(
            "{leader} was elected instead of {target}; retry the transfer"
        )))
    }
}

/// The requested leadership transfers that are in progress.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    waiting: Vec<Transfer>,
}

impl Transfers {
    pub(crate) fn fail_all(&mut self, error: &Error) {
        for transfer in self.waiting.drain(..) {
            respond(transfer.reply_to, Err(error.clone()));
        }
    }

    /// Starts a leadership transfer to the member `to`, or to the most suitable voter if `to` is
    /// `None`.
    pub(crate) fn transfer(
        &mut self,
        replica: &mut Replica,
        gossip: &Gossip,
        manual: &mut ManualTransfer,
        to: Option<&str>,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let target = match to {
            None if replica.group().is_some_and(quorate_consensus::Group::is_alone) => {
                let why = "the leader is the only voter; add or promote another voter first";
                // Earlier releases report this error as retryable too, because a learner may be
                // promoted soon.
                return respond(reply_to, Err(Error::not_applied(why)));
            }
            None => gossip.best_successor(replica),
            Some(name) => match replica.members().find(name) {
                None => {
                    return respond(
                        reply_to,
                        refused(format!("no member has the name or address {name:?}")),
                    );
                }
                Some(node) if node == replica.node() => {
                    manual.announce(replica);
                    return respond(reply_to, Ok(AdminReply::Done));
                }
                Some(node) if !replica.configuration().is_voter(node) => {
                    return respond(
                        reply_to,
                        refused(format!(
                            "{name:?} is not a voter (yet), so it can't become the leader"
                        )),
                    );
                }
                node => node,
            },
        };
        let Some(target) = target else {
            return respond(
                reply_to,
                Err(Error::not_applied("no other voter is reachable and caught up")),
            );
        };
        assert_ne!(target, replica.node(), "the leader can't be its own transfer target");
        manual.announce(replica);
        let start_term = replica.term();
        let since = replica.now();
        let transfer = Transfer {
            to: target,
            has_explicit_target: to.is_some(),
            start_term,
            reply_to,
            since,
            tried_at: None,
        };
        self.waiting.push(transfer);
        self.settle_transfers(replica, gossip);
        replica.wake();
    }

    /// Responds to the callers whose transfers have finished or timed out, and retries the other
    /// transfers.
    pub(crate) fn settle_transfers(&mut self, replica: &mut Replica, gossip: &Gossip) {
        let now = replica.now();
        let term = replica.term();
        let leader = replica.leader();
        let retry_interval = replica.election_timeout() * 2;
        for mut pending in std::mem::take(&mut self.waiting) {
            // The target can lose the election that the transfer starts. If this node is elected
            // again, the transfer is retried below.
            if term > pending.start_term
                && let Some(leader) = leader
                && leader != replica.node()
            {
                let outcome = pending.outcome(replica, leader);
                respond(pending.reply_to, outcome);
                continue;
            }
            if now.since(pending.since) > transfer_timeout(replica.pace()) {
                let why = gossip.explain_ineligibility(replica, pending.to);
                let text =
                    format!("the leadership transfer timed out{why}; the leader is unchanged");
                respond(pending.reply_to, Err(Error::not_applied(text)));
                continue;
            }
            // A new member can't become leader until it has verified its clock. Starting the
            // transfer earlier would only delay writes.
            let may_lead = !gossip.has_untrusted_clock(pending.to);
            if may_lead
                && pending.tried_at.is_none_or(|at| now.since(at) > retry_interval)
                && replica.transfer(pending.to)
            {
                pending.tried_at = Some(now);
            }
            self.waiting.push(pending);
        }
    }
}
