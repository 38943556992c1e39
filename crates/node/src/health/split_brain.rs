//! Splits: nodes that were meant to be one cluster, and are several.
//!
//! A data directory that has bootstrapped a cluster stays in it, whatever the settings say later.
//! If that has happened on several machines, each would grant the same lock. So a member reports
//! other clusters at its seeds. And it serves no client while it is the only member, and
//!
//! - it expects more initial members, and has never had another member. It need not meet the others
//!   for this: they may be cut off.
//! - or it has met another cluster at a seed, or has not looked there yet.
//!
//! A member that was left alone by removals or by a recovery serves, because its operator has
//! decided so. It still adds nodes that ask, which is how a restored cluster gets its members.
//!
//! A first node that has lost its disk bootstraps again, and has no seeds. But the members of its
//! old cluster call it, and it reports them. It serves all the same: a cluster with an outdated
//! address must not be able to close a node that has nothing to do with it.
//!
//! A cluster that has [taken over](crate::take_over) is the one that its operator has chosen. It
//! serves whatever is at its seeds, and a member of the old cluster serves nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::peers::{ClusterId, NodeInfo};
use quorate_env::clock::Mono;
use quorate_replica::Replica;

use crate::config::JoinMode;
use crate::local::LocalNode;
use crate::take_over;

/// The most nodes of other clusters that a message names. One seed may resolve to many addresses.
const NAMED_MAX: usize = 4;

/// How long a caller is reported. A member that misses another one calls every few seconds.
const CALLER_KEPT: Duration = Duration::from_secs(30);

const WAY_OUT: &str = "Keep the nodes of one cluster. Stop all others, empty their data \
    directories and start them again: they join it. If this node is meant to be alone, start it \
    without the settings bootstrap-expect, peers and join";

/// Why a member serves no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// It was told to expect this many initial members.
    Expects(usize),
    OtherCluster,
    NotLookedYet,
    /// This cluster has taken the place of the node's own.
    TakenOver(ClusterId),
}

/// What this node has found at its seeds.
#[derive(Debug, Default)]
pub(crate) struct SplitBrain {
    /// The cluster and the name of the nodes that are in other clusters, by address.
    others: BTreeMap<String, (ClusterId, String)>,
    /// The nodes of other clusters that have called this node as one of their members, by address,
    /// and when they last did.
    callers: BTreeMap<String, ((ClusterId, String), Mono)>,
    /// The node was started alone, and has not looked at its seeds since.
    must_look: bool,
    cause: Option<Cause>,
    is_cause_logged: bool,
    /// In a shard: why the root on this machine serves no client.
    of_root: Option<String>,
}

/// True when this node is the only member of its cluster. While it replays its log, its table may
/// say so although another node leads.
fn is_alone(replica: &Replica) -> bool {
    let (members, own) = (replica.members(), replica.node());
    members.iter().map(|(node, _)| node).eq([own]) && replica.leader().is_none_or(|it| it == own)
}

impl SplitBrain {
    /// The node that `info` describes has answered at the seed `addr`.
    pub(crate) fn answered(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        addr: &str,
        info: &NodeInfo,
    ) {
        let own = local.identity.cluster;
        if info.cluster.0 == 0 || info.cluster == own || take_over::is_old(replica, info.cluster) {
            self.others.remove(addr);
            return;
        }
        let other = (info.cluster, info.name.clone());
        if self.others.insert(addr.to_owned(), other.clone()) != Some(other) {
            tracing::warn!(
                addr, node = info.name, cluster = %info.cluster, own_cluster = %own,
                "a peer is in another cluster, and shares no data with this node. {WAY_OUT}"
            );
        }
    }

    /// Records a handshake from the node that `info` describes, if it is in another cluster and
    /// this node is alone.
    pub(crate) fn was_called(&mut self, local: &LocalNode, replica: &Replica, info: &NodeInfo) {
        let (own, addr) = (local.identity.cluster, &info.peer_addr);
        if info.cluster.0 == 0 || info.cluster == own || local.is_parent(info) {
            self.callers.remove(addr);
            return;
        }
        let is_new = !self.callers.contains_key(addr);
        if !is_alone(replica) || (is_new && self.callers.len() >= NAMED_MAX) {
            return;
        }
        self.callers.insert(addr.clone(), ((info.cluster, info.name.clone()), local.now()));
        if is_new {
            tracing::warn!(
                addr, node = info.name, cluster = %info.cluster, own_cluster = %own,
                "another cluster has a member at this node's address, and shares no data with this \
                 node. If this node has lost its disk and bootstrapped a new cluster: stop it, \
                 empty its data directory, and start it with the setting join in place of bootstrap"
            );
        }
    }

    /// Notes that nobody answered at the seed `addr`. A node that is alone remembers what it found
    /// there before, because the other cluster may only be cut off and still be serving.
    pub(crate) fn was_silent(&mut self, replica: &Replica, addr: &str) {
        if !is_alone(replica) {
            self.others.remove(addr);
        }
    }

    /// The node has looked at all of `addrs`, which are its seeds at present.
    pub(crate) fn looked_at(&mut self, addrs: &[String]) {
        self.others.retain(|addr, _| addrs.contains(addr));
        self.must_look = false;
    }

    /// True while the seeds must be probed: to keep the known other clusters up to date, or because
    /// this node is alone and the result decides whether it serves clients.
    pub(crate) fn needs_a_look(&self, replica: &Replica) -> bool {
        !self.others.is_empty() || is_alone(replica)
    }

    /// The nodes of other clusters, as a sentence.
    pub(crate) fn other_clusters(&self) -> Option<String> {
        let describe = |(addr, (cluster, name)): (&String, &(ClusterId, String))| {
            format!("{name} at {addr} is in cluster {cluster}")
        };
        let callers = self.callers.iter().map(|(addr, (caller, _))| (addr, caller));
        let all: BTreeMap<_, _> = callers.chain(&self.others).collect();
        let named: Vec<_> = all.into_iter().take(NAMED_MAX).map(describe).collect();
        (!named.is_empty()).then(|| named.join(", "))
    }

    fn cause(&self, local: &LocalNode, replica: &Replica) -> Option<Cause> {
        if let Some(by) = local.identity.taken_over_by {
            return Some(Cause::TakenOver(by));
        }
        match local.config.entrance {
            _ if !is_alone(replica) || !replica.old_clusters().is_empty() => None,
            JoinMode::Expect(nodes @ 2..) if !replica.members().has_leavers() => {
                Some(Cause::Expects(nodes))
            }
            _ if !self.others.is_empty() => Some(Cause::OtherCluster),
            _ if self.must_look => Some(Cause::NotLookedYet),
            _ => None,
        }
    }

    /// The member of a shard serves no client while its root serves none.
    pub(crate) fn follow_root(&mut self, replica: &mut Replica, reason: Option<&str>) {
        if self.of_root.as_deref() != reason {
            self.of_root = reason.map(str::to_owned);
            self.close(replica);
        }
    }

    fn close(&self, replica: &mut Replica) {
        replica.close_to_clients(self.cause.map(explain).or_else(|| self.of_root.clone()));
    }

    /// Must be called before the first client is let in.
    pub(crate) fn begin(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.must_look = is_alone(replica) && !local.config.all_seeds().is_empty();
        self.update_replica(local, replica);
    }

    /// Decides whether the replica serves clients: on each tick, and after each finding.
    pub(crate) fn update_replica(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.callers.retain(|_, (_, called)| local.now().since(*called) < CALLER_KEPT);
        let cause = self.cause(local, replica);
        if cause != self.cause {
            if std::mem::take(&mut self.is_cause_logged) && cause.is_none() {
                tracing::info!("this node serves clients again");
            }
            self.cause = cause;
            self.close(replica);
        }
        // Log only as the leader: any other node's table of members may be out of date.
        if let Some(cause @ (Cause::Expects(_) | Cause::OtherCluster)) = cause
            && replica.is_leading()
            && !std::mem::replace(&mut self.is_cause_logged, true)
        {
            tracing::warn!("not ready: {}", explain(cause));
        }
    }
}

/// The word "majority" makes the Redis front-end answer CLUSTERDOWN: an immediate retry is useless.
fn explain(cause: Cause) -> String {
    match cause {
        Cause::Expects(nodes) => format!(
            "this node is alone, which is no majority of the {nodes} nodes that it expects: its \
             data directory has a cluster of its own. {WAY_OUT}"
        ),
        Cause::OtherCluster => format!(
            "this node is alone and a peer is in another cluster, so it is no majority of the \
             nodes that were meant to be one. {WAY_OUT}"
        ),
        Cause::NotLookedYet => {
            "this node is alone, and is looking whether its peers are in another cluster".to_owned()
        }
        Cause::TakenOver(by) => take_over::explain(by),
    }
}
