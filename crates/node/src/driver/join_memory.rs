//! Refuses a joining node that would lower the cluster's memory limit
//! (`docs/design/administration.md`).
//!
//! The lowest limit of all members applies to the whole cluster. Checking it once, at admission,
//! covers learners and spares as well as their later promotion and the shards that they receive.

use std::cell::RefCell;

use quorate_api::{Error, size};
use quorate_consensus::peers::{ConnectionPurpose, Hello, NodeInfo, NodeShardingRole, dial};

use crate::cluster::membership::has_placement;
use crate::driver::Driver;

/// A joining node's memory limit may be below the cluster's limit by that limit divided by this
/// number. Hosts of the same type report slightly different memory sizes, so their default limits
/// differ.
const TOLERANCE_DIVISOR: u64 = 100;
/// A cluster counts as nearly empty while its data size is at most the joining node's memory limit
/// divided by this number.
const NEARLY_EMPTY_DIVISOR: u64 = 16;

/// The inputs that determine whether a node has enough memory to join.
#[derive(Clone, Copy, Debug)]
struct JoinMemoryInputs {
    /// The memory limit that the joining node will have as a member.
    node_limit: u64,
    /// The lowest memory limit of the current members. `u64::MAX` if all members use the disk
    /// engine.
    cluster_limit: u64,
    leader_limit: u64,
    /// The cluster-wide limit that was set with `quorate config set max-memory`, if any.
    configured_limit: Option<u64>,
    /// The size of the data on the fullest member.
    data_bytes: u64,
    /// True if the joining node will become a voter, and false for a permanent learner or a spare.
    will_vote: bool,
    /// True if the joining node has the name of a member whose memory limit the leader does not
    /// know.
    rebuilds_unknown_member: bool,
}

impl JoinMemoryInputs {
    /// Collects the inputs of the memory check. Returns `None` unless this is the root group, and
    /// the joining node is new and has a memory limit.
    fn of(driver: &Driver, info: &NodeInfo) -> Option<Self> {
        let Driver { local, replica, health, .. } = driver;
        let members = replica.members();
        let is_new = info.cluster.0 == 0
            && !matches!(info.sharding, NodeShardingRole::Split { .. })
            && members.by_name(&info.name).is_none_or(|(_, it)| it.instance != info.instance);
        let has_limit = info.max_memory_bytes != u64::MAX;
        if !is_new || !has_limit || local.is_shard() {
            return None;
        }
        let machines = &health.gossip.machines;
        let loads = members.iter().filter_map(|(node, _)| machines.load(node, replica.boottime()));
        let cluster_limit = health.gossip.smallest_memory(replica.own_memory_limit());
        // A backup that is larger than one node's memory is restored with the disk engine, and then
        // distributed. The planner only assigns a node the shards that fit into its memory.
        let shards_bytes = if cluster_limit == u64::MAX && has_placement(replica) && !info.learner {
            None
        } else {
            loads.chain(replica.machine_load()).map(|load| load.others_bytes).max()
        };
        let voters = replica.configuration().voters.len();
        let has_vacancy = members.policy().is_none_or(|policy| voters < policy.voters);
        Some(Self {
            node_limit: info.max_memory_bytes,
            cluster_limit,
            leader_limit: replica.own_memory_limit(),
            configured_limit: machines.settings.memory_limit(),
            data_bytes: replica.keyspace().used_bytes().saturating_add(shards_bytes.unwrap_or(0)),
            will_vote: !info.learner && (has_vacancy || info.replaces.0 != 0),
            rebuilds_unknown_member: members
                .by_name(&info.name)
                .is_some_and(|(node, _)| !health.gossip.has_reported(node)),
        })
    }

    fn is_allowed(self) -> bool {
        // All members use the disk engine, so any node with the memory engine lowers the limit.
        // Only require that the data fits.
        if self.cluster_limit == u64::MAX {
            return self.data_bytes <= self.node_limit;
        }
        // Allow nodes with different default memory limits to form a new, nearly empty cluster.
        let is_forming = self.will_vote
            && self.configured_limit.is_none()
            && self.data_bytes <= self.node_limit / NEARLY_EMPTY_DIVISOR;
        // A member that has lost its disk may have had the lowest limit all along.
        let is_rebuilding = self.rebuilds_unknown_member
            && self.configured_limit.is_none()
            && self.data_bytes <= self.node_limit / 2;
        is_forming || is_rebuilding || is_at_least(self.node_limit, self.required_limit())
    }

    /// The memory limit that a joining node must have. The configured cluster-wide limit applies
    /// even while a member is temporarily below it, but the joining node never needs more memory
    /// than the leader.
    fn required_limit(self) -> u64 {
        self.cluster_limit.max(self.configured_limit.unwrap_or(0).min(self.leader_limit))
    }

    /// Builds the rejection message. It omits the changing data size, because the joining node logs
    /// the message again whenever the text changes.
    fn explain(self, name: &str) -> String {
        let own = size::show(self.node_limit);
        let needed = size::show(self.required_limit());
        if self.cluster_limit == u64::MAX {
            return format!(
                "the data does not fit into the max-memory of {name}, {own}; give {name} more \
                 memory, or start it with the disk engine and an empty directory"
            );
        }
        format!(
            "{name} would lower the cluster's max-memory from {needed} to {own}, which can evict \
             keys or refuse writes. Start {name} with a max-memory of {needed} on a host with \
             enough memory, or lower the limit first with `quorate config set max-memory {own}`"
        )
    }
}

/// Compares two sizes with the tolerance of [`TOLERANCE_DIVISOR`].
fn is_at_least(limit: u64, required: u64) -> bool {
    limit >= required - required / TOLERANCE_DIVISOR
}

/// Checks that this member may adopt the gossiped cluster-wide memory `limit`. As for a joining
/// node, `limit` must not be below the lowest limit of the other members that have processed the
/// update. Those members may have overridden the value since, and the data may have outgrown it.
pub(crate) fn check_adoption(driver: &Driver, limit: u64) -> Result<(), String> {
    let Driver { replica, health, .. } = driver;
    let uses_disk_engine = replica.own_memory_limit() == u64::MAX;
    let is_alone = replica.members().iter().map(|(node, _)| node).eq([replica.node()]);
    if uses_disk_engine || is_alone {
        return Ok(());
    }
    match health.gossip.smallest_memory_of_others() {
        None => Err("no other member has reported a current max-memory yet".to_owned()),
        Some(others) if others == u64::MAX || is_at_least(limit, others) => Ok(()),
        Some(others) => {
            let others = size::show(others);
            Err(format!(
                "this node would lower the cluster's max-memory from {others} to {}; run `quorate \
                 config set max-memory {others}`",
                size::show(limit)
            ))
        }
    }
}

/// On the leader: returns the reason if the node that `info` describes has too little memory.
///
/// # Errors
/// The joining node is unreachable. The join request can be retried.
pub(crate) async fn refusal(
    driver: &RefCell<Driver>,
    info: &NodeInfo,
) -> Result<Option<String>, Error> {
    let Some(mut join) = JoinMemoryInputs::of(&driver.borrow(), info) else { return Ok(None) };
    if let Some(limit) = join.configured_limit
        && limit != join.node_limit
        // `check_adoption` keeps a node from lowering its limit below that of the cluster.
        && (join.cluster_limit == u64::MAX || is_at_least(limit, join.cluster_limit))
        && limit <= ask_capacity(driver, &info.peer_addr).await?
    {
        join.node_limit = limit;
    }
    Ok((!join.is_allowed()).then(|| join.explain(&info.name)))
}

/// Asks the node at `addr` for the highest cluster-wide memory limit that it can adopt.
async fn ask_capacity(driver: &RefCell<Driver>, addr: &str) -> Result<u64, Error> {
    let (env, secret, own) = {
        let Driver { local, replica, .. } = &*driver.borrow();
        (local.env.clone(), local.config.secret.clone(), local.info(replica))
    };
    match dial(&env, &secret, addr, Hello::to_anyone(own, ConnectionPurpose::MemoryCapacity)).await
    {
        Ok(dialled) => Ok(dialled.welcome.info.max_memory_bytes),
        Err(error) => Err(Error::not_applied(format!(
            "the leader can't reach the new node at {addr}: {error}; check its advertised address"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_may_lower_max_memory_only_for_a_rebuild_or_a_nearly_empty_cluster() {
        let forming = JoinMemoryInputs {
            node_limit: 800,
            cluster_limit: 6400,
            leader_limit: 6400,
            configured_limit: None,
            data_bytes: 50,
            will_vote: true,
            rebuilds_unknown_member: false,
        };
        let rebuilding = JoinMemoryInputs { rebuilds_unknown_member: true, ..forming };
        for (join, is_allowed) in [
            (forming, true),
            (JoinMemoryInputs { data_bytes: 400, ..rebuilding }, true),
            (JoinMemoryInputs { data_bytes: 401, ..rebuilding }, false),
            (JoinMemoryInputs { data_bytes: 51, ..forming }, false),
            (JoinMemoryInputs { will_vote: false, ..forming }, false),
            (JoinMemoryInputs { configured_limit: Some(6400), ..forming }, false),
            (
                JoinMemoryInputs { configured_limit: Some(6400), cluster_limit: 800, ..forming },
                false,
            ),
            (JoinMemoryInputs { node_limit: 6336, data_bytes: 6500, ..forming }, true),
            (JoinMemoryInputs { node_limit: 6335, data_bytes: 6500, ..forming }, false),
            (JoinMemoryInputs { cluster_limit: u64::MAX, data_bytes: 800, ..forming }, true),
            (JoinMemoryInputs { cluster_limit: u64::MAX, data_bytes: 801, ..forming }, false),
        ] {
            assert_eq!(join.is_allowed(), is_allowed, "{join:?}");
        }
    }
}
