//! Take-overs: a cluster that `quorate recover --take-over` has made stops the one that it came
//! from (`docs/decisions/0068`).
//!
//! The word travels three ways, each in a handshake, and so under the cluster's secret:
//!
//! - every member of the new cluster keeps calling the old addresses;
//! - it refuses a caller from the old cluster with the reason;
//! - an old member that knows tells its peers, which the new cluster may not reach.
//!
//! An old member that knows serves no client and takes no part in Raft. It ends when those who may
//! not know are no majority.
//!
//! With shards, all this is the root's business. The member of a shard [follows](crate::shards) the
//! root on its machine: it waits for a standby as long, and then stops with it.

mod calls;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus::peers::{ClusterId, Hello, Purpose};
use quorate_consensus::{Group, NodeId};
use quorate_env::Mono;
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::{Replica, Stop};

use self::calls::Calls;
use crate::local::LocalNode;
use crate::membership::addresses::AddressBook;
use crate::registration::Registration;

/// The time from one round of calls to the next.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// After this time an old cluster is called only in one of [`SLOW_ROUNDS`] rounds. The calls never
/// end, because its disks may come back from snapshots that know nothing.
const CALLED_OFTEN_FOR: Duration = Duration::from_hours(30 * 24);
const SLOW_ROUNDS: u64 = 60;
/// How long a voter that starts waits for the [standbys](is_standby) before it asks for votes. One
/// of them may have taken over, and then the old cluster should not accept a single write.
const LEARNER_WAIT: Duration = Duration::from_secs(2);

/// The beginning of the answer to a member of a cluster that was taken over. The id follows.
const TAKEN_OVER: &str = "your cluster was taken over by cluster ";

/// The cluster that has taken over, if that is the `reason` of a refusal.
pub(crate) fn parse_refusal(reason: &str) -> Option<ClusterId> {
    u64::from_str_radix(reason.strip_prefix(TAKEN_OVER)?, 16).ok().map(ClusterId)
}

/// For clients and the log. The word "majority" makes the Redis front-end answer CLUSTERDOWN.
pub(crate) fn explain(by: ClusterId) -> String {
    format!(
        "this node's cluster was taken over by cluster {by}, and serves no more, even with a \
         majority. Send clients to the new cluster"
    )
}

/// Why the node ends, and never starts again.
pub(crate) fn way_out(by: ClusterId) -> String {
    format!(
        "this node's cluster was taken over by cluster {by}, so it serves no more. Its data \
         directory may have writes that the new cluster lacks: to read them, run `quorate recover` \
         on a copy. To use the machine again, move the directory away, and start the node with the \
         setting join for the new cluster"
    )
}

/// True when this node's cluster has taken the place of `cluster`.
pub(crate) fn is_old(replica: &Replica, cluster: ClusterId) -> bool {
    replica.old_clusters().iter().any(|old| old.cluster == cluster)
}

/// The answer to a caller from `cluster`, if that or this node's cluster was taken over.
pub(crate) fn refusal(local: &LocalNode, replica: &Replica, cluster: ClusterId) -> Option<String> {
    let own = local.identity.cluster;
    match local.identity.taken_over_by {
        // Not the words that the caller would save: its own root has to hear them.
        None if local.of_root.is_taken_over => Some("its root was taken over".to_owned()),
        Some(by) if cluster == own => Some(format!("{TAKEN_OVER}{by}")),
        Some(by) => Some(format!("its cluster was taken over by cluster {by}")),
        None => is_old(replica, cluster).then(|| format!("{TAKEN_OVER}{own}")),
    }
}

/// True for a member in another zone that is not meant to vote. Other learners are not awaited,
/// because commands fail during the wait: a program may start its only voter first.
fn is_standby(replica: &Replica, node: NodeId, member: &Member) -> bool {
    let (members, zone) = (replica.members(), replica.members().zone(node));
    let may_vote = member.desired_role != DesiredRole::StaysLearner
        && members.policy().is_none_or(|policy| policy.may_vote_in(zone));
    let is_elsewhere = !zone.is_empty() && zone != members.zone(replica.node());
    is_elsewhere && !may_vote && !replica.configuration().is_voter(node)
}

/// The wait of a voter for its learners.
#[derive(Clone, Copy, Debug, Default)]
enum Wait {
    /// Until the log is replayed, it is not known who they are.
    #[default]
    Loading,
    Since(Mono),
    Over,
}

/// This node's part in a take-over, on either side.
#[derive(Debug, Default)]
pub(crate) struct TakeOver {
    calls: Calls,
    rounds: u64,
    called_at: Option<Mono>,
    /// When this node has learned that its cluster was taken over.
    told_at: Option<Mono>,
    /// The members that have told this node.
    told_by: BTreeSet<NodeId>,
    wait: Wait,
}

impl TakeOver {
    /// Takes a handshake. Returns the cluster that has taken over, if the caller says that of this
    /// node's.
    pub(crate) fn hear(&mut self, local: &LocalNode, hello: &Hello) -> Option<ClusterId> {
        let Purpose::TakenOver { old, by } = hello.purpose else { return None };
        if old.0 == 0 || old != local.identity.cluster {
            return None;
        }
        if hello.info.cluster == old {
            self.told_by.insert(hello.info.node);
        }
        Some(by)
    }

    /// On each tick.
    ///
    /// # Errors
    /// This node's cluster was taken over, and the node has done its part.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        addresses: &AddressBook,
        registration: &Registration,
    ) -> Result<(), Stop> {
        if local.is_shard() {
            return Ok(());
        }
        self.await_learners(local, replica);
        let Some(by) = local.identity.taken_over_by else {
            if !replica.old_clusters().is_empty() && self.begin_round(local) {
                self.call_old_clusters(local, replica);
            }
            return Ok(());
        };
        if self.told_at.is_none() {
            (self.told_at, self.called_at) = (Some(local.now()), None);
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
            node != replica.node() && !self.told_by.contains(&node) && !self.calls.knows(own, node)
        };
        let may_serve =
            replica.group().is_some() && replica.configuration().has_quorum(may_not_know);
        let is_saved = self.told_at.is_some_and(|at| registration.may_end(local.now().since(at)));
        if has_tried_all && is_saved && !may_serve {
            return Err(Stop(way_out(by)));
        }
        peers.iter().for_each(|addr| self.calls.tell(local, replica, addr, own, by));
        Ok(())
    }

    /// True when the next round of calls is due.
    fn begin_round(&mut self, local: &LocalNode) -> bool {
        let is_due = self.called_at.is_none_or(|at| local.now().since(at) >= CALL_EVERY);
        if is_due {
            self.called_at = Some(local.now());
        }
        is_due
    }

    fn call_old_clusters(&mut self, local: &LocalNode, replica: &Replica) {
        let now_ms = local.env.clock.wall_ms();
        for old in replica.old_clusters() {
            let age = Duration::from_millis(now_ms.saturating_sub(old.at_ms));
            if age > CALLED_OFTEN_FOR && !self.rounds.is_multiple_of(SLOW_ROUNDS) {
                continue;
            }
            for addr in old.addrs.iter().filter(|addr| replica.members().find(addr).is_none()) {
                self.calls.tell(local, replica, addr, old.cluster, local.identity.cluster);
            }
        }
        self.rounds += 1;
    }

    /// True until the wait that began with the start is over, or nobody is missing.
    pub(crate) fn awaits_standby(&self, replica: &Replica) -> bool {
        match self.wait {
            Wait::Loading => is_replaying(replica) || misses_standby(replica),
            Wait::Since(_) => true,
            Wait::Over => false,
        }
    }

    /// Ends that wait, see [`LEARNER_WAIT`].
    fn await_learners(&mut self, local: &LocalNode, replica: &mut Replica) {
        let since = match self.wait {
            Wait::Over => return,
            Wait::Since(since) => since,
            Wait::Loading if is_replaying(replica) => return,
            Wait::Loading => local.now(),
        };
        if misses_standby(replica) && local.now().since(since) < LEARNER_WAIT {
            self.wait = Wait::Since(since);
        } else {
            self.wait = Wait::Over;
            replica.await_learners(false);
        }
    }
}

fn is_replaying(replica: &Replica) -> bool {
    replica.group().map(Group::committed_at_start) > Some(replica.applied())
}

/// A learner that accepts this node's link is still in its cluster.
fn misses_standby(replica: &Replica) -> bool {
    let mut members = replica.members().iter();
    members.any(|(node, member)| is_standby(replica, node, member) && !replica.is_reachable(node))
}
