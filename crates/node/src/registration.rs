//! Saves this node's identity while the node runs: on a lane, in order.
//!
//! An identity counts only when it is durable. A node that was given a number answers nobody until
//! the file has it. Nobody waits for the peers' addresses to be saved: they are needed only if the
//! log is damaged.

use std::io;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, Hello, Sharding};
use quorate_env::{Lane, Mono, Tasks};
use quorate_replica::divergence::Verdict;
use quorate_replica::{Replica, Stop};
use tokio::sync::oneshot;

use crate::identity::Identity;
use crate::local::LocalNode;
use crate::mailbox::{Finished, ResultSender};
use crate::membership::addresses::AddressBook;
use crate::outcome::NOT_THAT_NODE;
use crate::shards::directories::{self, Role};
use crate::start::start_group;

/// How long to wait after a failed save (a full disk) before the next attempt.
const RETRY: Duration = Duration::from_secs(5);

/// How long a removed node keeps running.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// How long a node tries to save that it has ended, if the disk is full or slow.
const END_SAVE_MAX: Duration = Duration::from_secs(15);

/// Resolves when this node has become a member, or with the reason why it could not.
pub(crate) type Registered = oneshot::Receiver<Result<(), String>>;

/// Saves that are under way.
pub(crate) struct Registration {
    lane: Box<dyn Lane>,
    /// Handshakes that wait for this node to become a member.
    callers: Vec<oneshot::Sender<Result<(), String>>>,
    failed_at: Option<Mono>,
    /// The file says that this node never starts again.
    is_end_saved: bool,
    /// When this node was removed from the cluster.
    removed_at: Option<Mono>,
    /// Waits for a pledge that is being saved.
    pledging: Option<oneshot::Sender<()>>,
    results: ResultSender,
}

impl Registration {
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

    /// Whether this node is about to become a member.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.callers.is_empty()
    }

    /// A member of the cluster gives this waiting node its number.
    pub(crate) fn become_member(
        &mut self,
        local: &LocalNode,
        hello: &Hello,
    ) -> Result<Registered, String> {
        if hello.to_instance != local.identity.instance || hello.to.0 == 0 {
            return Err(NOT_THAT_NODE.to_owned());
        }
        self.check_pledge(local, hello.info.cluster)?;
        if hello.to <= local.identity.lost_node {
            return Err("this node has lost its log and can't be that member any more".to_owned());
        }
        let shards = hello.info.sharding.shards();
        directories::check_number(shards, local.config.sharding)?;
        let under_way = !self.callers.is_empty();
        let (caller, registered) = oneshot::channel();
        self.callers.push(caller);
        if !under_way {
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

    /// Notes the others' addresses.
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

    /// Makes this process a machine, once its root has planned the first split. The split makes the
    /// directory of its shard.
    pub(crate) fn follow_layout(&self, local: &mut LocalNode, replica: &Replica) {
        let is_new = replica.layout().is_some() && !local.identity.has_shards();
        if is_new && local.identity.node.0 != 0 && local.config.sharding != Sharding::Unsupported {
            local.identity.shards = 1;
            self.save(local, local.identity.clone());
            local.assumed.send_replace(());
        }
    }

    fn save(&self, local: &LocalNode, identity: Identity) {
        let (disk, dir) = (local.env.disk.clone(), local.config.data_dir.clone());
        // The others may have bootstrapped without waiting for this node.
        let is_initial = local.identity.cluster.0 == 0 && local.identity.pledge.0 != 0;
        let role = if is_initial { Role::Initial } else { Role::Other };
        self.results.run(&*self.lane, move || {
            let saved = directories::save(&*disk, &dir, &identity, role);
            Finished::IdentitySaved(Box::new(identity), saved)
        });
    }

    /// Saves or removes the verdict on this node's state, after all earlier saves.
    pub(crate) fn note_verdict(&self, local: &LocalNode, verdict: Option<Verdict>) {
        let (disk, dir) = (local.env.disk.clone(), local.config.data_dir.clone());
        self.results.run(&*self.lane, move || {
            Finished::VerdictNoted(match verdict {
                Some(verdict) => verdict.note(&*disk, &dir),
                None => Verdict::forget(&*disk, &dir),
            })
        });
    }

    /// Takes the result of a save.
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
        let begun = saved
            .map_err(|error| {
                format!(
                    "this node can't write its identity: \
            {error}"
                )
            })
            .and_then(|()| {
                tracing::info!(
                    cluster = %identity.cluster, node = identity.node.0,
                    "added to the cluster"
                );
                // The node may have heard of its end during the save.
                let Identity { removed, taken_over_by, .. } = local.identity;
                local.assume(replica, Identity { removed, taken_over_by, ..identity });
                start_group(local, replica, addresses, local.now()).map_err(|stop| stop.0)
            });
        for caller in std::mem::take(&mut self.callers) {
            // The caller may have timed out.
            drop(caller.send(begun.clone()));
        }
    }

    /// On each tick: repeats a save that has failed.
    pub(crate) fn on_tick(&mut self, local: &LocalNode) {
        let due = |at: Mono| local.now().since(at) > RETRY;
        if self.failed_at.is_some_and(due) {
            self.failed_at = None;
            self.save(local, local.identity.clone());
        }
    }

    /// Checks that this node has not pledged to a cluster other than `cluster`.
    fn check_pledge(&self, local: &LocalNode, cluster: ClusterId) -> Result<(), String> {
        if self.pledging.is_some() {
            return Err("this node is about to bootstrap a cluster; retry".to_owned());
        }
        if local.identity.pledge.0 != 0 && local.identity.pledge != cluster {
            return Err(format!(
                "this node has agreed to bootstrap cluster {} together with others; to add it \
                 elsewhere, empty its data directory",
                local.identity.pledge
            ));
        }
        Ok(())
    }

    /// Saves the pledge. Resolves when the save has succeeded or failed.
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

    /// Takes the result of saving a pledge.
    fn pledged(&mut self, local: &mut LocalNode, identity: &Identity, saved: io::Result<()>) {
        match saved {
            Ok(()) => local.identity.pledge = identity.pledge,
            Err(error) => tracing::warn!(%error, "this node can't save its agreement to bootstrap \
                a cluster"),
        }
        if let Some(saving) = self.pledging.take() {
            // The waiting task reads the result from the identity. It may have gone.
            saving.send(()).unwrap_or_default();
        }
    }

    /// Saves the removal. After a restart there may be no member left to tell this node.
    pub(crate) fn was_removed(&mut self, local: &mut LocalNode) {
        self.removed_at.get_or_insert(local.env.clock.now());
        if !local.identity.removed {
            local.identity.removed = true;
            self.save(local, local.identity.clone());
        }
    }

    /// A removed node keeps running for a moment, so that the others learn that the entry is
    /// committed.
    pub(crate) fn leave_when_removed(&self, local: &LocalNode) -> Result<(), Stop> {
        if self.removed_at.is_some_and(|at| self.may_end(local.now().since(at))) {
            return Err(Stop("this node was removed from the cluster".to_owned()));
        }
        Ok(())
    }

    /// Saves that the cluster `by` has taken the place of this node's.
    pub(crate) fn was_taken_over(&self, local: &mut LocalNode, by: ClusterId) {
        local.identity.taken_over_by = Some(by);
        self.save(local, local.identity.clone());
    }

    /// True when a node that has known of its end for `since` need not wait for the save any more.
    pub(crate) fn may_end(&self, since: Duration) -> bool {
        since > END_SAVE_MAX || (since > LINGER && self.is_end_saved)
    }

    /// A member says that this node was removed.
    pub(crate) fn told_of_removal(&mut self, local: &mut LocalNode, from: NodeId) {
        tracing::info!(from = from.0, "notified of this node's removal");
        self.was_removed(local);
    }
}
