//! Fences the old cluster after `quorate recover --take-over` has created a new cluster from its
//! data (`docs/design/membership.md`).
//!
//! Old members learn of the take-over in three ways. Each uses a handshake, and so is authenticated
//! by the cluster secret:
//!
//! - Every member of the new cluster periodically notifies the old members' addresses.
//! - The new cluster rejects connections from old members, and gives the take-over as the reason.
//! - A notified old member notifies its peers, which the new cluster may be unable to reach.
//!
//! A notified old member rejects clients and stops participating in Raft. It exits once the members
//! that may still be unaware can't form a majority.
//!
//! In a sharded cluster, only the root group runs this protocol. A shard member
//! [follows](crate::node::shards) the root group's member on its node: it waits equally long for
//! standbys at startup, and stops together with that member.

mod calls;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus::peers::{ClusterId, ConnectionPurpose, Hello};
use quorate_consensus::{Group, NodeId};
use quorate_env::Mono;
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::{FatalError, Replica};

use self::calls::Notifications;
use crate::cluster::membership::addresses::AddressBook;
use crate::cluster::registration::IdentityWriter;
use crate::context::local::LocalNode;
use crate::context::rejection::PeerRejection;

/// The interval between rounds of take-over notifications.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);
/// This long after a take-over, the old cluster is notified only once per [`SLOW_ROUNDS`] rounds.
/// Notifications never stop, because old members could be restored from disk snapshots that predate
/// the take-over.
const SLOW_DOWN_AFTER: Duration = Duration::from_hours(30 * 24);
const SLOW_ROUNDS: u64 = 60;
/// How long a starting voter waits to reach the [standbys](is_standby) before it campaigns. A
/// standby may have taken over as a new cluster, in which case the old cluster should not accept
/// any writes.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(2);

/// The message for clients and the log after this node's cluster was taken over. It must contain
/// "majority", which makes the Redis front-end reply with CLUSTERDOWN.
pub(crate) fn explain(by: ClusterId) -> String {
    format!(
        "this node's cluster was taken over by cluster {by}, and no longer serves requests, even \
         if it has a majority. Send clients to the new cluster"
    )
}

/// The error, with recovery advice, with which a node exits and refuses to restart after its
/// cluster was taken over.
pub(crate) fn way_out(by: ClusterId) -> String {
    format!(
        "this node's cluster was taken over by cluster {by}, so this node no longer serves \
         requests. Its data directory may contain writes that are missing from the new cluster: to \
         read them, run `quorate recover` on a copy. To reuse the host, move the directory away, \
         and start the node with the join setting pointing to the new cluster"
    )
}

/// True if this node's cluster has taken over from `cluster`.
pub(crate) fn is_old(replica: &Replica, cluster: ClusterId) -> bool {
    replica.old_clusters().iter().any(|old| old.cluster == cluster)
}

/// The rejection message for a peer from `cluster`, if the peer's cluster or this node's cluster
/// was taken over.
pub(crate) fn refusal(local: &LocalNode, replica: &Replica, cluster: ClusterId) -> Option<String> {
    let own = local.identity.cluster;
    match local.identity.taken_over_by {
        // A shard member avoids `PeerRejection::TakenOver`, which would make the peer persist the
        // take-over. The peer must learn of the take-over through its root group.
        None if local.of_root.is_taken_over => Some("its root group was taken over".to_owned()),
        Some(by) if cluster == own => Some(PeerRejection::TakenOver(by).into()),
        Some(by) => Some(format!("its cluster was taken over by cluster {by}")),
        None => is_old(replica, cluster).then(|| PeerRejection::TakenOver(own).into()),
    }
}

/// True if `node` is a standby: a member in another zone that is not meant to become a voter. A
/// starting voter does not wait for other learners, because commands fail during the wait, and an
/// application may start its only voter first.
fn is_standby(replica: &Replica, node: NodeId, member: &Member) -> bool {
    let members = replica.members();
    let zone = replica.members().zone(node);
    let may_vote = member.desired_role != DesiredRole::StaysLearner
        && members.policy().is_none_or(|policy| policy.may_vote_in(zone));
    let is_elsewhere = !zone.is_empty() && zone != members.zone(replica.node());
    is_elsewhere && !may_vote && !replica.configuration().is_voter(node)
}

/// The state of a starting voter's wait for standby members. States advance in declaration order,
/// and `Since` is skipped if all standbys are reachable.
#[derive(Clone, Copy, Debug, Default)]
enum StandbyWait {
    /// The log is being replayed, so the standby members are not known yet.
    #[default]
    Loading,
    /// The voter has been waiting for an unreachable standby since this time.
    Since(Mono),
    /// All standbys were reachable, or the wait has timed out.
    Over,
}

/// This node's state in a cluster take-over, as a member of either the old or the new cluster.
#[derive(Debug, Default)]
pub(crate) struct TakeOverState {
    calls: Notifications,
    rounds: u64,
    last_round_at: Option<Mono>,
    /// When this node learned that its cluster was taken over.
    notified_at: Option<Mono>,
    /// The members of the old cluster that have notified this node of the take-over.
    notified_by: BTreeSet<NodeId>,
    wait: StandbyWait,
}

impl TakeOverState {
    /// Returns the new cluster's ID if the handshake announces that this node's cluster was taken
    /// over, and records that the sender is aware of the take-over.
    pub(crate) fn on_handshake(&mut self, local: &LocalNode, hello: &Hello) -> Option<ClusterId> {
        let ConnectionPurpose::TakenOver { old, by } = hello.purpose else { return None };
        if old.0 == 0 || old != local.identity.cluster {
            return None;
        }
        if hello.info.cluster == old {
            self.notified_by.insert(hello.info.node);
        }
        Some(by)
    }

    /// Sends the take-over notifications that are due, and updates the startup wait for standbys.
    ///
    /// # Errors
    /// This node must exit: its cluster was taken over, and it has finished notifying its peers.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        addresses: &AddressBook,
        registration: &IdentityWriter,
    ) -> Result<(), FatalError> {
        if local.is_shard() {
            return Ok(());
        }
        self.update_standby_wait(local, replica);
        let Some(by) = local.identity.taken_over_by else {
            if !replica.old_clusters().is_empty() && self.begin_round(local) {
                self.notify_old_clusters(local, replica);
            }
            return Ok(());
        };
        if self.notified_at.is_none() {
            self.notified_at = Some(local.now());
            self.last_round_at = None;
        }
        if !self.begin_round(local) {
            return Ok(());
        }
        let own = local.identity.cluster;
        let members = addresses.others_in(replica, replica.members()).into_iter();
        let mut peers = BTreeSet::from_iter(members.map(|(.., addr)| addr));
        peers.extend(local.identity.peers.iter().cloned());
        let has_tried_all = peers.iter().all(|addr| self.calls.has_tried(own, addr));
        let may_not_know = |node| {
            node != replica.node()
                && !self.notified_by.contains(&node)
                && !self.calls.has_acknowledged(own, node)
        };
        let may_serve =
            replica.group().is_some() && replica.configuration().has_quorum(may_not_know);
        let is_saved =
            self.notified_at.is_some_and(|at| registration.may_end(local.now().since(at)));
        if has_tried_all && is_saved && !may_serve {
            return Err(FatalError(way_out(by)));
        }
        for addr in &peers {
            self.calls.notify(local, replica, addr, own, by);
        }
        Ok(())
    }

    /// Starts the next round of take-over notifications if it is due, and returns whether a round
    /// was started.
    fn begin_round(&mut self, local: &LocalNode) -> bool {
        let is_due = self.last_round_at.is_none_or(|at| local.now().since(at) >= NOTIFY_INTERVAL);
        if is_due {
            self.last_round_at = Some(local.now());
        }
        is_due
    }

    fn notify_old_clusters(&mut self, local: &LocalNode, replica: &Replica) {
        let now_ms = local.env.clock.wall_ms();
        for old in replica.old_clusters() {
            let age = Duration::from_millis(now_ms.saturating_sub(old.at_ms));
            if age > SLOW_DOWN_AFTER && !self.rounds.is_multiple_of(SLOW_ROUNDS) {
                continue;
            }
            for addr in old.addrs.iter().filter(|addr| replica.members().find(addr).is_none()) {
                self.calls.notify(local, replica, addr, old.cluster, local.identity.cluster);
            }
        }
        self.rounds += 1;
    }

    /// True after startup until all standby members are reachable or the wait for them has timed
    /// out.
    pub(crate) fn awaits_standby(&self, replica: &Replica) -> bool {
        match self.wait {
            StandbyWait::Loading => is_replaying(replica) || has_unreachable_standby(replica),
            StandbyWait::Since(_) => true,
            StandbyWait::Over => false,
        }
    }

    /// Allows this node to campaign once all standby members are reachable or [`STANDBY_TIMEOUT`]
    /// has elapsed.
    fn update_standby_wait(&mut self, local: &LocalNode, replica: &mut Replica) {
        let since = match self.wait {
            StandbyWait::Over => return,
            StandbyWait::Since(since) => since,
            StandbyWait::Loading if is_replaying(replica) => return,
            StandbyWait::Loading => local.now(),
        };
        if has_unreachable_standby(replica) && local.now().since(since) < STANDBY_TIMEOUT {
            self.wait = StandbyWait::Since(since);
        } else {
            self.wait = StandbyWait::Over;
            replica.await_learners(false);
        }
    }
}

fn is_replaying(replica: &Replica) -> bool {
    replica.group().map(Group::committed_at_start) > Some(replica.applied())
}

/// True if a standby member is unreachable. A standby that accepts this node's connection is still
/// in the same cluster, and so has not taken over.
fn has_unreachable_standby(replica: &Replica) -> bool {
    let mut members = replica.members().iter();
    members.any(|(node, member)| is_standby(replica, node, member) && !replica.is_reachable(node))
}
