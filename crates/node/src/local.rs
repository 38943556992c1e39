//! What this node knows about itself.

use quorate_api::backup::History;
use quorate_consensus::peers::{NodeInfo, Sharding};
use quorate_consensus::{Group, NodeId};
use quorate_env::disk::DirLock;
use quorate_env::{Env, Mono};
use quorate_replica::format::mismatch;
use quorate_replica::{Replica, Stop};
use tokio::sync::watch;

use crate::config::{Config, JoinMode};
use crate::identity::Identity;
use crate::join_status::JoinStatus;

/// This node's surroundings, settings and identity.
pub(crate) struct LocalNode {
    pub(crate) env: Env,
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    /// Signals a new `identity`.
    pub(crate) assumed: watch::Sender<()>,
    pub(crate) join_status: JoinStatus,
    pub(crate) started_at: Mono,
    pub(crate) backup_age: quorate_api::backup::Age,
    /// In a shard: what the root on this machine has told.
    pub(crate) of_root: RootState,
    /// Held for as long as the node lives.
    pub(crate) _lock: Box<dyn DirLock>,
}

/// What the member of a shard keeps of its root's reports.
#[derive(Debug, Default)]
pub(crate) struct RootState {
    /// Only the root has a record of backups.
    pub(crate) backups: History,
    /// Only the root saves this, and tells its peers.
    pub(crate) is_taken_over: bool,
    /// This member began as the learner of a split whose shard is now in the root's map.
    pub(crate) has_split_finished: bool,
}

impl LocalNode {
    pub(crate) fn now(&self) -> Mono {
        self.env.clock.now()
    }

    /// As [`LocalNode::now`], including the time that the machine has slept.
    pub(crate) fn boottime(&self) -> Mono {
        self.env.clock.boottime()
    }

    /// How this node describes itself in handshakes.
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
            expect: self.expected(),
            pledge: self.identity.pledge,
            formats: self.config.formats,
            sharding: match self.identity.shards {
                0 => self.config.sharding,
                shards => Sharding::Root { shards },
            },
        }
    }

    /// True for the member of a shard.
    pub(crate) fn is_shard(&self) -> bool {
        self.identity.shard != 0
    }

    /// What is recorded of the scheduled backups.
    pub(crate) fn backup_history(&self, replica: &Replica) -> History {
        if self.is_shard() {
            return self.of_root.backups.clone();
        }
        let cluster = Some(self.identity.cluster).filter(|cluster| cluster.0 != 0);
        let cluster = cluster.map(|it| it.to_string()).unwrap_or_default();
        History::of(&cluster, replica.keyspace().backups().1)
    }

    /// How many initial members this node expects, itself included; 0 if it is not bootstrapping.
    pub(crate) fn expected(&self) -> u64 {
        match self.config.entrance {
            // A node that has lost its log is a member already.
            JoinMode::Expect(nodes) if self.identity.lost_node.0 == 0 => nodes as u64,
            _ => 0,
        }
    }

    /// Uses `identity` from now on.
    pub(crate) fn assume(&mut self, replica: &mut Replica, identity: Identity) {
        replica.belong_to(identity.cluster, identity.node);
        self.identity = identity;
        self.assumed.send_replace(());
    }

    /// Whether this node can go on: an entry or a snapshot may have raised the format.
    pub(crate) fn stop_unless_format_known(&self, replica: &Replica) -> Result<(), Stop> {
        mismatch(replica.format(), self.config.formats).map_or(Ok(()), |why| Err(Stop(why)))
    }
}
