//! Makes clients fail over to a node that can serve them (`docs/design/clients.md`).
//!
//! Sentinel and Cluster clients look for another node when a connection breaks, but not after an
//! error reply. A node that cannot reach a leader therefore sends its outstanding
//! replies, and then closes the connection.

mod events;

use bytes::Bytes;
use quorate_api::{Args, CommandId as Id, Consistency, Spec, Topology};

use crate::registry::{ClientInfo, UnblockMode};
use crate::server::PerThreadServer;
use crate::session::Session;
use crate::words::is;

/// The subcommands of SENTINEL and CLUSTER that tell a client which node to use.
const DIRECTIONS: [&str; 9] = [
    "GET-MASTER-ADDR-BY-NAME",
    "MASTER",
    "MASTERS",
    "NODES",
    "REPLICAS",
    "SENTINELS",
    "SHARDS",
    "SLAVES",
    "SLOTS",
];

/// The effect of a network partition on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PartitionState {
    /// The node has a leader, or its group has no other node to fail over to.
    #[default]
    None,
    /// Commands fail, but the reachable members relay published messages.
    CutOff,
    /// Published messages may not arrive either.
    Isolated,
}

impl PartitionState {
    fn of(topology: &Topology) -> Self {
        match topology.own_group() {
            Some(group) if !group.followers.is_empty() && topology.is_cut_off => {
                if topology.is_isolated { Self::Isolated } else { Self::CutOff }
            }
            _ => Self::None,
        }
    }
}

impl PerThreadServer {
    /// Publishes Sentinel events for changes in this node's Raft group, or disconnects clients if
    /// the node is partitioned. Call this after each change, and repeatedly during a partition.
    pub fn topology_changed(&self) {
        let topology = self.api().topology();
        let partition = PartitionState::of(&topology);
        self.partition.set(partition);
        self.majority_epoch_ms.set(topology.majority_epoch_ms);
        self.publish_controls();
        if partition != PartitionState::None {
            let clients = self.shared.registry.all();
            clients.iter().for_each(|profile| disconnect_if_unaware(profile, partition));
        }
        if topology.is_cut_off {
            return;
        }
        let Some(group) = topology.own_group() else { return };
        let Some(before) = self.announced.replace(Some(group.clone())) else { return };
        for (event, text) in events::between(&self.master_name, &before, group) {
            // With `always-primary`, SENTINEL REPLICAS lists no replicas, so omit their events too.
            if text.starts_with("slave ") && self.api().status().is_always_primary {
                continue;
            }
            self.channels().announce(event, Bytes::from(text));
        }
    }

    /// If the node is partitioned, closes the connection so that the client fails over, unless the
    /// client accepts stale reads. Called when a command has failed.
    ///
    /// Pending replies are sent first, so that a client with no other address still learns the
    /// cause.
    pub(crate) fn disconnect_if_cut_off(&self, profile: &ClientInfo) {
        if self.partition.get() != PartitionState::None && !has_chosen_stale_reads(profile) {
            profile.dismiss();
        }
    }
}

/// Returns whether the client accepts stale reads, which a partitioned node can still serve.
fn has_chosen_stale_reads(profile: &ClientInfo) -> bool {
    matches!(profile.consistency.get(), Some(Consistency::Stale { .. }))
}

/// Closes a blocked or subscribed connection that `partition` affects. Such a client
/// would never receive an error that reveals the partition.
fn disconnect_if_unaware(profile: &ClientInfo, partition: PartitionState) {
    if has_chosen_stale_reads(profile) {
        return;
    }
    if profile.in_wait.get() {
        profile.unblocked.set(profile.unblocked.get().or(Some(UnblockMode::Close)));
        profile.wake();
    } else if !profile.subscriptions.get().is_zero() && partition == PartitionState::Isolated {
        profile.dismiss();
    }
}

impl Session {
    /// Returns whether a SENTINEL or CLUSTER command asks for a topology that this node cannot
    /// know. The connection must then close without a reply, because several clients give up after
    /// an error instead of asking the next node.
    pub(crate) fn must_ask_elsewhere(&self, spec: &Spec, args: Args<'_>) -> bool {
        let is_served = spec.id == Id::Sentinel || self.server.is_cluster_mode;
        if !is_served || !DIRECTIONS.iter().any(|name| is(args.at(1), name)) {
            return false;
        }
        let topology = self.server.api().topology();
        topology.is_cut_off || topology.own_group().is_none()
    }
}
