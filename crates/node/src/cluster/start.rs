//! Starts a node's Raft group, either from its saved identity or by bootstrapping a new cluster.

use quorate_consensus::NodeId;
use quorate_consensus::peers::ClusterId;
use quorate_env::Mono;
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::presentation::{PRESENTATION_FORMAT, TopologySettings};
use quorate_replica::shards::GroupShardingRole;
use quorate_replica::{FatalError, Replica};

use crate::cluster::membership::addresses::AddressBook;
use crate::context::config::JoinMode;
use crate::context::directories::{self, BootstrapRole};
use crate::context::local::LocalNode;
use crate::context::start_error::StartError;

/// The state with which every initial member bootstraps a new cluster.
pub(crate) struct InitialState<'a> {
    pub(crate) cluster: ClusterId,
    pub(crate) members: &'a [(NodeId, Member)],
    pub(crate) format: u64,
    pub(crate) shards: Option<GroupShardingRole>,
    pub(crate) presentation: Option<TopologySettings>,
}

impl<'a> InitialState<'a> {
    /// Creates the initial state of a cluster with the number of shards configured on `local`.
    pub(crate) fn of(
        local: &LocalNode,
        cluster: ClusterId,
        members: &'a [(NodeId, Member)],
        format: u64,
    ) -> Self {
        let shards = local.config.sharding.shards();
        let shards = (shards != 0).then(|| GroupShardingRole::of_root(shards, members, format));
        // Multiple initial members must create identical states even if their settings differ. In
        // that case, the first leader stores the advertised topology settings later.
        let presentation = (members.len() == 1 && format >= PRESENTATION_FORMAT)
            .then(|| crate::context::presentation::initial(&local.config));
        Self { cluster, members, format, shards, presentation }
    }
}

/// Starts the Raft group if the identity contains a node ID. Otherwise bootstraps a single-node
/// cluster if the join mode requests it.
pub(crate) fn start_or_bootstrap(
    local: &mut LocalNode,
    replica: &mut Replica,
    addresses: &mut AddressBook,
) -> Result<(), StartError> {
    if local.identity.node.0 != 0 {
        return start_group(local, replica, addresses, local.started_at)
            .map_err(|stop| StartError::Snapshot(stop.0));
    }
    let is_new = local.identity.cluster.0 == 0 && local.identity.pledge.0 == 0;
    if is_new && local.config.entrance == JoinMode::Bootstrap {
        let member = Member {
            name: local.identity.name.clone(),
            instance: local.identity.instance,
            peer_addr: local.config.peer_addr.clone(),
            client_addr: local.config.client_addr.clone(),
            desired_role: DesiredRole::Vote,
        };
        let cluster = ClusterId(local.env.rng.next_u64() | 1);
        let members = [(NodeId(1), member)];
        let first = InitialState::of(local, cluster, &members, local.config.formats.highest);
        bootstrap_cluster(local, replica, addresses, first, NodeId(1))?;
    }
    Ok(())
}

/// Bootstraps a new cluster with the state `first`, and starts this member with the ID `node`.
pub(crate) fn bootstrap_cluster(
    local: &mut LocalNode,
    replica: &mut Replica,
    addresses: &mut AddressBook,
    first: InitialState<'_>,
    node: NodeId,
) -> Result<(), StartError> {
    replica
        .bootstrap(first.members, first.format, first.shards, first.presentation)
        .map_err(StartError::Snapshot)?;
    // Order matters: save the node ID in the identity file only after the initial state is durable.
    let mut identity = local.identity.clone();
    identity.cluster = first.cluster;
    identity.node = node;
    identity.shards = local.config.sharding.shards();
    directories::save(&*local.env.disk, &local.config.data_dir, &identity, BootstrapRole::Initial)?;
    local.set_identity(replica, identity);
    tracing::info!(cluster = %local.identity.cluster, "bootstrapped a cluster");
    start_group(local, replica, addresses, local.now()).map_err(|stop| StartError::Snapshot(stop.0))
}

/// Starts the Raft group with the node ID in the identity. `since` is a time after which no other
/// process can have acted as this member.
pub(crate) fn start_group(
    local: &LocalNode,
    replica: &mut Replica,
    addresses: &mut AddressBook,
    since: Mono,
) -> Result<(), FatalError> {
    replica.join(local.identity.instance, since)?;
    addresses.link_members(replica);
    replica.wake();
    Ok(())
}
