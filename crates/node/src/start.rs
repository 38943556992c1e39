//! How a node becomes a running member: by its identity, or by bootstrapping a cluster.

use quorate_consensus::NodeId;
use quorate_consensus::peers::ClusterId;
use quorate_env::Mono;
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::{Replica, Stop};

use crate::config::JoinMode;
use crate::local::LocalNode;
use crate::membership::addresses::AddressBook;
use crate::start_error::StartError;

/// Starts as the member in the identity, or bootstraps a cluster of one if the join mode says so.
pub(crate) fn enter(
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
        let format = local.config.formats.highest;
        bootstrap_cluster(
            local,
            replica,
            addresses,
            &[(NodeId(1), member)],
            cluster,
            NodeId(1),
            format,
        )?;
    }
    Ok(())
}

/// Begins as member `node` of a new cluster of these initial members.
pub(crate) fn bootstrap_cluster(
    local: &mut LocalNode,
    replica: &mut Replica,
    addresses: &mut AddressBook,
    initial_members: &[(NodeId, Member)],
    cluster: ClusterId,
    node: NodeId,
    format: u64,
) -> Result<(), StartError> {
    replica.bootstrap(initial_members, format).map_err(StartError::Snapshot)?;
    // Order matters: the identity may name a member only when the state is on the disk.
    let mut identity = local.identity.clone();
    identity.cluster = cluster;
    identity.node = node;
    identity.save(&*local.env.disk, &local.config.data_dir)?;
    local.assume(replica, identity);
    tracing::info!(cluster = %local.identity.cluster, "bootstrapped a cluster");
    start_group(local, replica, addresses, local.now()).map_err(|stop| StartError::Snapshot(stop.0))
}

/// Starts the group as the member in the identity. No other process has acted for it after `since`.
pub(crate) fn start_group(
    local: &LocalNode,
    replica: &mut Replica,
    addresses: &mut AddressBook,
    since: Mono,
) -> Result<(), Stop> {
    replica.join(local.identity.instance, since)?;
    addresses.link_members(replica);
    replica.wake();
    Ok(())
}
