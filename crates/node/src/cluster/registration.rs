//! Saves changes to the identity file while the node runs. A worker thread writes them in order.
//!
//! A new node ID only takes effect once it is durable, so a joining node does not respond to the
//! handshake until the file is saved. Nothing waits for peer addresses to be saved, because they
//! are only needed after log corruption.

use std::io;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, Hello, NodeShardingRole};
use quorate_env::{Lane, Mono, Tasks};
use quorate_replica::divergence::DivergenceVerdict;
use quorate_replica::{FatalError, Replica};
use tokio::sync::oneshot;

use crate::cluster::membership::addresses::AddressBook;
use crate::cluster::start::start_group;
use crate::context::directories::{self, BootstrapRole};
use crate::context::identity::Identity;
use crate::context::local::LocalNode;
use crate::context::mailbox::{JobResult, ResultSender};
use crate::context::rejection::PeerRejection;

/// The delay before retrying a failed save of the identity file, for example on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a removed node keeps running.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// How long a node tries to persist its removal or its cluster's takeover before it stops anyway,
/// for example on a full or slow disk.
const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Resolves when this node has become a member, or with the reason why it could not.
pub(crate) type JoinFuture = oneshot::Receiver<Result<(), String>>;

/// Tracks the pending writes of this node's identity file.
pub(crate) struct IdentityWriter {
    lane: Box<dyn Lane>,
    /// Handshakes that wait for this node to become a member.
    callers: Vec<oneshot::Sender<Result<(), String>>>,
    failed_at: Option<Mono>,
    /// Whether the identity file records a removal or takeover, which prevents the node from
    /// starting again.
    is_end_saved: bool,
    /// When this node was removed from the cluster.
    removed_at: Option<Mono>,
    /// Notifies the bootstrap task when saving this node's agreement to bootstrap a cluster has
    /// succeeded or failed.
    pledging: Option<oneshot::Sender<()>>,
    results: ResultSender,
}

impl IdentityWriter {
    pub(crate) fn new(tasks: &dyn Tasks, results: ResultSender) -> Self {
        Self {
            lane: tasks.lane("identity"),
            callers: Vec::new(),
            failed_at: None,
            is_end_saved: false,
            removed_at: None,
            pledging: None,
            results,
        }
    }

    /// Returns true while this node is saving the identity that makes it a member.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.callers.is_empty()
    }

    /// Accepts the node ID that a cluster member assigns to this joining node in `hello`, and
    /// starts to save the new identity.
    pub(crate) fn become_member(
        &mut self,
        local: &LocalNode,
        hello: &Hello,
    ) -> Result<JoinFuture, String> {
        if hello.to_instance != local.identity.instance || hello.to.0 == 0 {
            return Err(PeerRejection::NotAMember.into());
        }
        self.check_pledge(local, hello.info.cluster)?;
        if hello.to <= local.identity.lost_node {
            return Err(
                "this node has lost its log, so it can't rejoin as the same member".to_owned()
            );
        }
        let shards = hello.info.sharding.shards();
        directories::check_number(shards, local.config.sharding)?;
        let is_saving = !self.callers.is_empty();
        let (caller, registered) = oneshot::channel();
        self.callers.push(caller);
        if !is_saving {
            let mut identity = local.identity.clone();
            identity.cluster = local.cluster_when_added(&hello.info);
            identity.node = hello.to;
            identity.shards = shards;
            identity.lost_node = NodeId(0);
            identity.peers = vec![hello.info.peer_addr.clone()];
            self.save(local, identity);
        }
        Ok(registered)
    }

    /// Saves the other members' peer addresses in the identity file, if they have changed.
    pub(crate) fn remember_peers(&self, local: &mut LocalNode, replica: &Replica) {
        let own = local.identity.node;
        let others = replica.members().iter().filter(|(node, _)| *node != own);
        let addrs = others.map(|(_, member)| member.peer_addr.clone());
        let peers: Vec<_> = addrs.filter(|addr| !addr.is_empty()).collect();
        if peers != local.identity.peers {
            local.identity.peers = peers;
            self.save(local, local.identity.clone());
        }
    }

    /// Marks this node's identity as sharded once the root group has planned the first split. The
    /// split itself creates the new shard's directory.
    pub(crate) fn follow_layout(&self, local: &mut LocalNode, replica: &Replica) {
        let is_new = replica.layout().is_some() && !local.identity.has_shards();
        if is_new
            && local.identity.node.0 != 0
            && local.config.sharding != NodeShardingRole::Unsupported
        {
            local.identity.shards = 1;
            self.save(local, local.identity.clone());
            local.identity_changed.send_replace(());
        }
    }

    fn save(&self, local: &LocalNode, identity: Identity) {
        let disk = local.env.disk.clone();
        let dir = local.config.data_dir.clone();
        // A node that agreed to bootstrap is an initial member, even if the other nodes have
        // bootstrapped first and are now adding it.
        let is_initial = local.identity.cluster.0 == 0 && local.identity.pledge.0 != 0;
        let role = if is_initial { BootstrapRole::Initial } else { BootstrapRole::Other };
        self.results.run(&*self.lane, move || {
            let saved = directories::save(&*disk, &dir, &identity, role);
            JobResult::IdentitySaved(Box::new(identity), saved)
        });
    }

    /// Saves or clears the verdict that this node's state has diverged, after all earlier writes of
    /// the identity file.
    pub(crate) fn save_verdict(&self, local: &LocalNode, verdict: Option<DivergenceVerdict>) {
        let disk = local.env.disk.clone();
        let dir = local.config.data_dir.clone();
        self.results.run(&*self.lane, move || {
            JobResult::VerdictSaved(match verdict {
                Some(verdict) => verdict.note(&*disk, &dir),
                None => DivergenceVerdict::forget(&*disk, &dir),
            })
        });
    }

    /// Handles the result of writing the identity file.
    pub(crate) fn identity_saved(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        addresses: &mut AddressBook,
        identity: Identity,
        saved: io::Result<()>,
    ) {
        if identity.pledge != local.identity.pledge {
            return self.pledged(local, &identity, saved);
        }
        if local.identity.node.0 == 0 && identity.node.0 != 0 {
            return self.registered(local, replica, addresses, identity, saved);
        }
        self.failed_at = None;
        match saved {
            Ok(()) => self.is_end_saved |= identity.has_ended(),
            Err(error) => {
                tracing::warn!(%error, "the identity file could not be saved; retrying");
                self.failed_at = Some(local.now());
            }
        }
    }

    fn registered(
        &mut self,
        local: &mut LocalNode,
        replica: &mut Replica,
        addresses: &mut AddressBook,
        identity: Identity,
        saved: io::Result<()>,
    ) {
        let result = saved
            .map_err(|error| format!("this node can't write its identity file: {error}"))
            .and_then(|()| {
                tracing::info!(
                    cluster = %identity.cluster, node = identity.node.0,
                    "added to the cluster"
                );
                // Preserve a removal or takeover that the node learned of during the save.
                let Identity { removed, taken_over_by, .. } = local.identity;
                local.set_identity(replica, Identity { removed, taken_over_by, ..identity });
                start_group(local, replica, addresses, local.now()).map_err(|stop| stop.0)
            });
        for caller in std::mem::take(&mut self.callers) {
            // The caller may have timed out.
            drop(caller.send(result.clone()));
        }
    }

    /// Retries a failed save of the identity file once the retry delay has elapsed.
    pub(crate) fn on_tick(&mut self, local: &LocalNode) {
        let due = |at: Mono| local.now().since(at) > RETRY_DELAY;
        if self.failed_at.is_some_and(due) {
            self.failed_at = None;
            self.save(local, local.identity.clone());
        }
    }

    /// Checks that this node has not agreed to bootstrap a cluster other than `cluster`.
    fn check_pledge(&self, local: &LocalNode, cluster: ClusterId) -> Result<(), String> {
        if self.pledging.is_some() {
            return Err("this node is about to bootstrap a cluster; retry".to_owned());
        }
        if local.identity.pledge.0 != 0 && local.identity.pledge != cluster {
            return Err(format!(
                "this node has agreed to bootstrap cluster {} with other nodes; to add it to a \
                 different cluster, empty its data directory",
                local.identity.pledge
            ));
        }
        Ok(())
    }

    /// Saves this node's pledge: its irrevocable agreement to bootstrap `cluster`. The receiver
    /// resolves when the save has succeeded or failed.
    pub(crate) fn pledge(
        &mut self,
        local: &LocalNode,
        cluster: ClusterId,
    ) -> oneshot::Receiver<()> {
        let (saved, on_disk) = oneshot::channel();
        if self.is_under_way() {
            return on_disk;
        }
        tracing::info!(%cluster, "all nodes are there; agreeing to bootstrap a cluster");
        self.pledging = Some(saved);
        self.save(local, Identity { pledge: cluster, ..local.identity.clone() });
        on_disk
    }

    /// Handles the result of saving this node's agreement to bootstrap a cluster.
    fn pledged(&mut self, local: &mut LocalNode, identity: &Identity, saved: io::Result<()>) {
        match saved {
            Ok(()) => local.identity.pledge = identity.pledge,
            Err(error) => tracing::warn!(%error, "this node can't save its agreement to bootstrap \
                a cluster"),
        }
        if let Some(saving) = self.pledging.take() {
            // The bootstrap task reads the result from the identity. Ignore a failed send, because
            // the task may have stopped waiting.
            saving.send(()).unwrap_or_default();
        }
    }

    /// Persists this node's removal from the cluster, because after a restart no member may be left
    /// to notify the node.
    pub(crate) fn was_removed(&mut self, local: &mut LocalNode) {
        self.removed_at.get_or_insert(local.env.clock.now());
        if !local.identity.removed {
            local.identity.removed = true;
            local.identity_changed.send_replace(());
            self.save(local, local.identity.clone());
        }
    }

    /// Returns `FatalError` shortly after this node's removal. The delay lets the other members
    /// learn that the removal is committed.
    pub(crate) fn stop_if_removed(&self, local: &LocalNode) -> Result<(), FatalError> {
        if self.removed_at.is_some_and(|at| self.may_end(local.now().since(at))) {
            return Err(FatalError("this node was removed from the cluster".to_owned()));
        }
        Ok(())
    }

    /// Persists that the cluster `by` has taken over from this node's cluster.
    pub(crate) fn was_taken_over(&self, local: &mut LocalNode, by: ClusterId) {
        local.identity.taken_over_by = Some(by);
        self.save(local, local.identity.clone());
    }

    /// Returns true if a node may stop, `elapsed` after learning of its removal or a takeover.
    /// Either the change is saved and the grace period is over, or the save has timed out.
    pub(crate) fn may_end(&self, elapsed: Duration) -> bool {
        elapsed > FINAL_SAVE_TIMEOUT || (elapsed > LINGER && self.is_end_saved)
    }

    /// Handles a notice from the member `from` that this node was removed from the cluster.
    pub(crate) fn on_removal_notice(&mut self, local: &mut LocalNode, from: NodeId) {
        tracing::info!(from = from.0, "notified of this node's removal");
        self.was_removed(local);
    }
}
