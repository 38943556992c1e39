//! Detects a split brain: nodes that were meant to form one cluster have formed separate clusters.
//!
//! A data directory stays in the cluster that it bootstrapped, even if the settings change later.
//! If several nodes have bootstrapped separately, each could grant the same lock. A member
//! therefore reports any other cluster that it finds at its seed addresses. The sole member of a
//! cluster also rejects clients in these cases:
//!
//! - The node is configured to expect more initial members, and its cluster has never had another
//!   member. This applies even if the other nodes are unreachable, because the network may be
//!   partitioned.
//! - The node has found another cluster at a seed address, or has not probed its seeds yet.
//!
//! The first rule does not apply to a member that is alone after removals or a recovery, because an
//! operator chose that state. A sole member still accepts join requests, which is how a restored
//! cluster gains members.
//!
//! If the first node of a cluster loses its disk, it bootstraps a new cluster and has no seeds to
//! probe. The members of its old cluster still connect to it, and the node reports them. The node
//! rejects clients only if those members prove its secret or password, or use loopback addresses,
//! because a cluster with an outdated address must not be able to disable a node on another host.
//!
//! A cluster that has [taken over](crate::cluster::take_over) was chosen by an operator, so it
//! serves clients regardless of other clusters at its seeds. Members of the old cluster reject all
//! clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus::peers::{ClusterId, NodeInfo};
use quorate_env::clock::Mono;
use quorate_replica::Replica;

use crate::cluster::take_over;
use crate::context::config::JoinMode;
use crate::context::local::LocalNode;

/// The maximum number of nodes from other clusters to list in a message. One seed can resolve to
/// many addresses.
const LISTED_NODES_MAX: usize = 4;

/// How long a node from another cluster stays in the status after its last connection attempt. A
/// member redials an unreachable peer every few seconds.
const CALLER_RETENTION: Duration = Duration::from_secs(30);

const WAY_OUT: &str = "Choose one cluster to keep. Stop all nodes outside that cluster, empty \
    their data directories and start them again, so that they join it. To run this node as a \
    single-node cluster instead, start it without the bootstrap-expect, peers and join settings";

/// The reason why a member rejects all clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FencingReason {
    /// The node is the only member, but `bootstrap-expect` specifies this many initial members.
    ExpectsMembers(usize),
    /// The node is the only member, and has found another cluster at a seed address.
    OtherCluster,
    /// The node has bootstrapped alone, but a trusted node from another cluster has connected to
    /// it, expecting a member of that cluster at this address.
    Expected,
    /// The node is the only member, and has not probed its seed addresses yet.
    NotProbedYet,
    /// The cluster with this ID has taken over from the node's cluster.
    TakenOver(ClusterId),
}

/// Tracks other clusters that this node has detected, and decides whether the node may serve
/// clients.
#[derive(Debug, Default)]
pub(crate) struct SplitBrainGuard {
    /// The cluster ID and node name at each seed address that belongs to another cluster.
    foreign_seeds: BTreeMap<String, (ClusterId, String)>,
    /// Nodes from other clusters that have connected to this node, expecting one of their own
    /// members. Maps each address to the cluster ID, the node name and the time of the last
    /// handshake.
    callers: BTreeMap<String, ((ClusterId, String), Mono)>,
    /// True if the node started as the only member, and has not probed its seed addresses yet.
    needs_first_probe: bool,
    cause: Option<FencingReason>,
    is_cause_logged: bool,
    /// On a shard member: the reason why the root group's member on this node rejects clients.
    root_reason: Option<String>,
}

/// True if this node is the only member of its cluster. Also checks the leader, because during log
/// replay the member table can list only this node although another node is the leader.
fn is_sole_member(replica: &Replica) -> bool {
    let members = replica.members();
    let own = replica.node();
    members.iter().map(|(node, _)| node).eq([own]) && replica.leader().is_none_or(|it| it == own)
}

impl SplitBrainGuard {
    /// Records the response to a probe of the seed `addr`, and warns if the responder is in another
    /// cluster.
    pub(crate) fn record_probe(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        addr: &str,
        info: &NodeInfo,
    ) {
        let own = local.identity.cluster;
        if info.cluster.0 == 0 || info.cluster == own || take_over::is_old(replica, info.cluster) {
            self.foreign_seeds.remove(addr);
            return;
        }
        let other = (info.cluster, info.name.clone());
        if self.foreign_seeds.insert(addr.to_owned(), other.clone()) != Some(other) {
            tracing::warn!(
                addr, node = info.name, cluster = %info.cluster, own_cluster = %own,
                "a peer is in another cluster, and shares no data with this node. {WAY_OUT}"
            );
        }
    }

    /// Records an incoming handshake if the caller is in another cluster and this node is the only
    /// member of its own cluster.
    pub(crate) fn record_handshake(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        info: &NodeInfo,
    ) {
        let own = local.identity.cluster;
        let addr = &info.peer_addr;
        if info.cluster.0 == 0 || info.cluster == own || local.is_parent(info) {
            self.callers.remove(addr);
            return;
        }
        let is_new = !self.callers.contains_key(addr);
        if !is_sole_member(replica) || (is_new && self.callers.len() >= LISTED_NODES_MAX) {
            return;
        }
        self.callers.insert(addr.clone(), ((info.cluster, info.name.clone()), local.now()));
        assert!(self.callers.len() <= LISTED_NODES_MAX, "the map of callers is bounded");
        if is_new {
            tracing::warn!(
                addr, node = info.name, cluster = %info.cluster, own_cluster = %own,
                "another cluster has a member at this node's address, and shares no data with this \
                 node. If this node has lost its disk and bootstrapped a new cluster: stop it, \
                 empty its data directory, and start it with the setting join in place of bootstrap"
            );
        }
    }

    /// Records a failed probe of the seed `addr`. A sole member remembers any cluster that it found
    /// there earlier, because that cluster may still be serving clients behind a network partition.
    pub(crate) fn record_failed_probe(&mut self, replica: &Replica, addr: &str) {
        if !is_sole_member(replica) {
            self.foreign_seeds.remove(addr);
        }
    }

    /// Completes a round of probes of the current seed addresses `addrs`, and discards the results
    /// for all other addresses.
    pub(crate) fn finish_probe_round(&mut self, addrs: &[String]) {
        self.foreign_seeds.retain(|addr, _| addrs.contains(addr));
        self.needs_first_probe = false;
    }

    /// True if the seeds must be probed again: either another cluster was found there, or this node
    /// is the only member and the result decides whether it serves clients.
    pub(crate) fn needs_probe(&self, replica: &Replica) -> bool {
        !self.foreign_seeds.is_empty() || is_sole_member(replica)
    }

    /// Describes the detected nodes of other clusters for the status output. `None` if there are
    /// none.
    pub(crate) fn other_clusters(&self) -> Option<String> {
        let describe = |(addr, (cluster, name)): (&String, &(ClusterId, String))| {
            format!("{name} at {addr} is in cluster {cluster}")
        };
        let callers = self.callers.iter().map(|(addr, (caller, _))| (addr, caller));
        let all: BTreeMap<_, _> = callers.chain(&self.foreign_seeds).collect();
        let named: Vec<_> = all.into_iter().take(LISTED_NODES_MAX).map(describe).collect();
        (!named.is_empty()).then(|| named.join(", "))
    }

    fn cause(&self, local: &LocalNode, replica: &Replica) -> Option<FencingReason> {
        if let Some(by) = local.identity.taken_over_by {
            return Some(FencingReason::TakenOver(by));
        }
        let is_trusted = |addr: &String| {
            local.config.secret.is_required()
                || addr.parse().is_ok_and(|addr: SocketAddr| addr.ip().is_loopback())
                || addr.starts_with("localhost:")
        };
        let is_expected = self.callers.keys().any(is_trusted) && !local.is_shard();
        match local.config.entrance {
            _ if !is_sole_member(replica) || !replica.old_clusters().is_empty() => None,
            JoinMode::Expect(nodes @ 2..) if !replica.members().has_leavers() => {
                Some(FencingReason::ExpectsMembers(nodes))
            }
            JoinMode::Bootstrap if is_expected => Some(FencingReason::Expected),
            _ if !self.foreign_seeds.is_empty() => Some(FencingReason::OtherCluster),
            _ if self.needs_first_probe => Some(FencingReason::NotProbedYet),
            _ => None,
        }
    }

    /// Makes a shard member reject clients while the root group's member on the same node rejects
    /// them. `reason` is `None` while the root group's member serves clients.
    pub(crate) fn follow_root(&mut self, replica: &mut Replica, reason: Option<&str>) {
        if self.root_reason.as_deref() != reason {
            self.root_reason = reason.map(str::to_owned);
            self.update_client_access(replica);
        }
    }

    fn update_client_access(&self, replica: &mut Replica) {
        replica.close_to_clients(self.cause.map(explain).or_else(|| self.root_reason.clone()));
    }

    /// Runs the first split-brain check. Must be called before the node accepts its first client.
    pub(crate) fn begin(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.needs_first_probe = is_sole_member(replica) && !local.config.all_seeds().is_empty();
        self.update_replica(local, replica);
    }

    /// Decides whether the replica may serve clients. Called on each tick and after each probe
    /// result.
    pub(crate) fn update_replica(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.callers.retain(|_, (_, called)| local.now().since(*called) < CALLER_RETENTION);
        let cause = self.cause(local, replica);
        if cause != self.cause {
            if std::mem::take(&mut self.is_cause_logged) && cause.is_none() {
                tracing::info!("this node serves clients again");
            }
            self.cause = cause;
            self.update_client_access(replica);
        }
    }

    /// Logs once why this node rejects clients, if the reason concerns the whole cluster.
    pub(crate) fn log_cause(&mut self) {
        if let Some(
            cause @ (FencingReason::ExpectsMembers(_)
            | FencingReason::OtherCluster
            | FencingReason::Expected),
        ) = self.cause
            && !std::mem::replace(&mut self.is_cause_logged, true)
        {
            tracing::warn!("not ready: {}", explain(cause));
        }
    }
}

/// The error message for rejected clients. If the message contains "majority", the Redis front-end
/// replies with CLUSTERDOWN, which tells clients that an immediate retry is useless.
fn explain(cause: FencingReason) -> String {
    match cause {
        FencingReason::ExpectsMembers(nodes) => format!(
            "this node is alone in its cluster, and so is not a majority of the {nodes} nodes that \
             it expects: its data directory contains a separate single-node cluster. {WAY_OUT}"
        ),
        FencingReason::OtherCluster => format!(
            "this node is alone in its cluster and a peer is in another cluster, so this node is \
             not a majority of the intended cluster. {WAY_OUT}"
        ),
        FencingReason::Expected => {
            "this node is alone in its cluster, but another cluster has a member at \
            this address, so this node is not a majority. To keep this node's data, as after a \
            restore, stop the members of the other cluster, or set bootstrap to false \
            (QUORATE_BOOTSTRAP=false). If the node has lost its disk instead, stop it, empty its \
            data directory, and start it with the setting join in place of bootstrap"
                .to_owned()
        }
        FencingReason::NotProbedYet => {
            "this node is alone in its cluster, and is still checking whether \
            its peers are in another cluster"
                .to_owned()
        }
        FencingReason::TakenOver(by) => take_over::explain(by),
    }
}
