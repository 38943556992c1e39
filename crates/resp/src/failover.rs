//! Makes clients fail over to a node that can serve them (`docs/design/clients.md`).
//!
//! Sentinel and Cluster clients look for another node when a connection breaks, but not after an
//! error reply. A node that is partitioned from the majority therefore sends its outstanding
//! replies, and then closes the connection.

mod events;

use bytes::Bytes;
use quorate_api::{Args, CommandId as Id, Consistency, Spec};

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

impl PerThreadServer {
    /// Publishes Sentinel events for changes in this node's Raft group, or disconnects clients if
    /// the node is partitioned. Call this after each change, and repeatedly during a partition.
    pub fn topology_changed(&self) {
        let topology = self.api().topology();
        // If the group has no other node to fail over to, clients keep their connections.
        let has_others = topology.own_group().is_some_and(|group| !group.followers.is_empty());
        self.lets_go.set(topology.is_cut_off && has_others);
        self.publish_controls();
        if self.lets_go.get() {
            self.shared.registry.all().iter().for_each(|profile| let_go_if_unaware(profile));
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
    /// client accepts stale reads.
    ///
    /// Pending replies are sent first, so that a client with no other address still learns the
    /// cause. Called when a command has failed, or when a published message reaches only this node.
    pub(crate) fn let_go_if_cut_off(&self, profile: &ClientInfo) {
        if self.lets_go.get() && !has_chosen_stale_reads(profile) {
            profile.dismiss();
        }
    }
}

/// Returns whether the client accepts stale reads, which a partitioned node can still serve.
fn has_chosen_stale_reads(profile: &ClientInfo) -> bool {
    matches!(profile.consistency.get(), Some(Consistency::Stale { .. }))
}

/// Closes a blocked, subscribed or publishing connection of a partitioned node. Such a client would
/// never receive an error that reveals the partition.
fn let_go_if_unaware(profile: &ClientInfo) {
    if has_chosen_stale_reads(profile) {
        return;
    }
    let publishes = |spec: &Spec| matches!(spec.id, Id::Publish | Id::Spublish);
    let has_published = profile.queued.get().is_none()
        && profile.command.get().is_some_and(publishes)
        && !profile.published_for_worker.get();
    if profile.in_wait.get() {
        profile.unblocked.set(profile.unblocked.get().or(Some(UnblockMode::Close)));
        profile.wake();
    } else if !profile.subscriptions.get().is_zero() || has_published {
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
