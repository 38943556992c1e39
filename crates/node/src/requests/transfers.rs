//! Leadership transfers that an operator has asked for.

use quorate_api::{AdminReply, Error};
use quorate_consensus::{NodeId, Term};
use quorate_env::Mono;
use quorate_replica::Replica;
use tokio::sync::oneshot;

use crate::health::gossip::Gossip;
use crate::membership::healing::Healing;
use crate::outcome::{Outcome, give, handover_time, refused};

/// A caller waits for another leader.
#[derive(Debug)]
struct Transfer {
    to: NodeId,
    /// True if the caller named `to`. Otherwise any other leader satisfies the request.
    is_named: bool,
    /// The term that is to end.
    of: Term,
    asker: oneshot::Sender<Outcome>,
    since: Mono,
    /// When the transfer was last tried. Raft gives up after an election timeout, so it is
    /// repeated.
    tried_at: Option<Mono>,
}

impl Transfer {
    /// The reply to the caller after leadership has moved from this node to `leader`.
    fn outcome(&self, replica: &Replica, leader: NodeId) -> Outcome {
        if leader == self.to || !self.is_named {
            return Ok(AdminReply::Done);
        }
        let (leader, target) = (replica.name_of(leader), replica.name_of(self.to));
        Err(Error::not_applied(format!(
            "{leader} was elected instead of {target}; retry the transfer"
        )))
    }
}

/// The transfers under way.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    waiting: Vec<Transfer>,
}

impl Transfers {
    pub(crate) fn fail_all(&mut self, error: &Error) {
        self.waiting.drain(..).for_each(|transfer| give(transfer.asker, Err(error.clone())));
    }

    /// Hands over to `to`, or to the best successor.
    pub(crate) fn transfer(
        &mut self,
        replica: &mut Replica,
        gossip: &Gossip,
        healing: &mut Healing,
        to: Option<&str>,
        asker: oneshot::Sender<Outcome>,
    ) {
        let target = match to {
            None => gossip.best_successor(replica),
            Some(name) => match replica.members().find(name) {
                None => {
                    return give(
                        asker,
                        refused(format!("no member has the name or address {name:?}")),
                    );
                }
                Some(node) if node == replica.node() => {
                    healing.announce_choice(replica);
                    return give(asker, Ok(AdminReply::Done));
                }
                Some(node) if !replica.configuration().is_voter(node) => {
                    return give(asker, refused(format!("{name:?} has no vote (yet)")));
                }
                node => node,
            },
        };
        let Some(target) = target else {
            return give(
                asker,
                Err(Error::not_applied("no other voter is reachable and caught up")),
            );
        };
        healing.announce_choice(replica);
        let (of, since) = (replica.term(), replica.now());
        let transfer =
            Transfer { to: target, is_named: to.is_some(), of, asker, since, tried_at: None };
        self.waiting.push(transfer);
        self.settle_transfers(replica, gossip);
        replica.wake();
    }

    pub(crate) fn settle_transfers(&mut self, replica: &mut Replica, gossip: &Gossip) {
        let (now, term, leader) = (replica.now(), replica.term(), replica.leader());
        let attempt = replica.election_timeout() * 2;
        for mut waits in std::mem::take(&mut self.waiting) {
            // The target can lose the election that the transfer starts. If this node is elected
            // again, the transfer is retried below.
            if term > waits.of
                && let Some(leader) = leader
                && leader != replica.node()
            {
                let outcome = waits.outcome(replica, leader);
                give(waits.asker, outcome);
                continue;
            }
            if now.since(waits.since) > handover_time(replica.pace()) {
                let why = gossip.why_it_does_not_lead(replica, waits.to);
                let text = format!("the transfer did not happen{why}; the old leader goes on");
                give(waits.asker, Err(Error::not_applied(text)));
                continue;
            }
            // A new member can't lead until it has checked its clock. Asking it now would only
            // delay writes.
            let may_lead = !gossip.is_lagging(waits.to);
            if may_lead
                && waits.tried_at.is_none_or(|at| now.since(at) > attempt)
                && replica.is_elected()
            {
                replica.transfer(waits.to);
                waits.tried_at = Some(now);
            }
            self.waiting.push(waits);
        }
    }
}
