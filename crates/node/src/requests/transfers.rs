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
    /// The term that is to end.
    of: Term,
    asker: oneshot::Sender<Outcome>,
    since: Mono,
    /// When the transfer was last tried. Raft gives up after an election timeout, so it is
    /// repeated.
    tried_at: Option<Mono>,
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
        let transfer = Transfer { to: target, of, asker, since, tried_at: None };
        self.waiting.push(transfer);
        self.settle_transfers(replica, gossip);
        replica.wake();
    }

    pub(crate) fn settle_transfers(&mut self, replica: &mut Replica, gossip: &Gossip) {
        let (now, term, leader) = (replica.now(), replica.term(), replica.leader());
        let attempt = replica.election_timeout() * 2;
        for mut waits in std::mem::take(&mut self.waiting) {
            if term > waits.of && leader.is_some() {
                give(waits.asker, Ok(AdminReply::Done));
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
