//! Holds this node's environment, configuration and identity, which all components use.

use quorate_api::backup::History;
use quorate_consensus::peers::{NodeInfo, NodeShardingRole};
use quorate_consensus::{Group, NodeId};
use quorate_env::disk::DirLock;
use quorate_env::{Env, Mono};
use quorate_replica::format::mismatch;
use quorate_replica::{FatalError, Replica};
use tokio::sync::watch;

use crate::context::config::{Config, JoinMode};
use crate::context::identity::Identity;
use crate::context::join_status::JoinStatus;

/// This node's environment (clock, disk and network), configuration and identity.
pub(crate) struct LocalNode {
    pub(crate) env: Env,
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    /// Notifies subscribers when the node joins a cluster or its cluster becomes sharded.
    pub(crate) identity_changed: watch::Sender<()>,
    pub(crate) join_status: JoinStatus,
    /// True if the node needs a permit to bootstrap a cluster, and has not found it yet.
    pub(crate) lacks_permit: bool,
    pub(crate) started_at: Mono,
    pub(crate) backup_age: quorate_api::backup::BackupAge,
    /// The state copied from the root group's member on this node. Only used by shard members.
    pub(crate) of_root: RootGroupInfo,
    /// The lock on the data directory, held until the node is dropped.
    pub(crate) _lock: Box<dyn DirLock>,
}

/// The state that a shard member copies from the root group's member on the same node.
#[derive(Debug, Default)]
pub(crate) struct RootGroupInfo {
    /// This member's copy of the backup history that the root group stores for this shard.
    pub(crate) backups: History,
    /// Whether a standby has taken over from this cluster. Only the root group's member persists
    /// this and notifies its peers.
    pub(crate) is_taken_over: bool,
    /// Whether the split that created this member has finished, so that the new shard is in the
    /// shard map.
    pub(crate) has_split_finished: bool,
}

impl LocalNode {
    pub(crate) fn now(&self) -> Mono {
        self.env.clock.now()
    }

    /// Returns the monotonic time, including any time for which the host was suspended.
    pub(crate) fn boottime(&self) -> Mono {
        self.env.clock.boottime()
    }

    /// Returns the description of this node that is sent in peer handshakes.
    pub(crate) fn info(&self, replica: &Replica) -> NodeInfo {
        NodeInfo {
            cluster: self.identity.cluster,
            node: self.identity.node,
            name: self.identity.name.clone(),
            instance: self.identity.instance,
            run: replica.epoch(),
            peer_addr: self.config.peer_addr.clone(),
            client_addr: self.config.client_addr.clone(),
            last: replica.group().map(Group::last).unwrap_or_default(),
            max_memory_bytes: replica.own_memory_limit(),
            lost_node: self.identity.lost_node,
            in_doubt: replica.group().is_some_and(Group::is_in_doubt),
            learner: self.config.learner,
            replaces: NodeId(0),
            // Without a bootstrap permit, advertise that this node is not bootstrapping. Otherwise,
            // the other nodes would irrevocably agree to form a cluster that may never start.
            expect: if self.lacks_permit { 0 } else { self.expected() },
            pledge: self.identity.pledge,
            formats: self.config.formats,
            sharding: match self.identity.shards {
                0 => self.config.sharding,
                shards => NodeShardingRole::Root { shards },
            },
        }
    }

    /// Returns true if this member belongs to a shard rather than to the root group.
    pub(crate) fn is_shard(&self) -> bool {
        self.identity.shard != 0
    }

    /// Returns the recorded history of scheduled backups for this group.
    pub(crate) fn backup_history(&self, replica: &Replica) -> History {
        if self.is_shard() {
            return self.of_root.backups.clone();
        }
        let cluster = self.identity.cluster;
        let cluster = if cluster.0 == 0 { String::new() } else { cluster.to_string() };
        History::of(&cluster, replica.keyspace().backups().1)
    }

    /// How many initial members this node expects, itself included; 0 if it is not bootstrapping.
    pub(crate) fn expected(&self) -> u64 {
        match self.config.entrance {
            // A node that has lost its log already belongs to a cluster, and must not bootstrap
            // another.
            JoinMode::Expect(nodes) if self.identity.lost_node.0 == 0 => nodes as u64,
            _ => 0,
        }
    }

    /// Switches the node and its replica to `identity`, and notifies subscribers.
    pub(crate) fn set_identity(&mut self, replica: &mut Replica, identity: Identity) {
        replica.belong_to(identity.cluster, identity.node);
        self.identity = identity;
        self.identity_changed.send_replace(());
    }

    /// Returns `FatalError` if this node does not support the cluster format, which a log entry or
    /// a snapshot may have raised.
    pub(crate) fn stop_unless_format_known(&self, replica: &Replica) -> Result<(), FatalError> {
        mismatch(replica.format(), self.config.formats).map_or(Ok(()), |why| Err(FatalError(why)))
    }
}
