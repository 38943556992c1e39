//! A point-in-time view of the whole cluster, as this node knows it. Decisions about membership,
//! moves and splits are functions of this view.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_api::{Api as _, Error, MemberPolicy, Status};
use quorate_node::Node;
use quorate_node::planted::{self, PlantedBug};
use quorate_node::shards::{Layout, NO_SHARDS, StatusTable};

use super::ShardHost;
use super::placement::{Cluster, Eligibility, NodeModel, Shard};

/// The planner keeps a node's memory limit divided by this value free when it places shards,
/// because all shards on a node reject writes once the node reaches its limit.
const MEMORY_RESERVE_DIVISOR: u64 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterOverview {
    pub(super) root: Status,
    pub(super) layout: Arc<Layout>,
    pub(super) table: Arc<StatusTable>,
    /// The nodes that the member policy should replace, by node number, each with the reason. Only
    /// the root group's leader has this information.
    pub(super) failed: BTreeMap<u64, String>,
    /// The root group is in a joint configuration, so `root` shows one voter too many.
    pub(super) is_root_swapping: bool,
}

impl ShardHost {
    /// Returns this node's view of the cluster, which may be stale. The layout is empty until the
    /// local member of the root group has loaded its state.
    pub(super) fn overview(&self) -> ClusterOverview {
        ClusterOverview::of(self.root())
    }

    /// Returns this node's view of the cluster after a linearizable read of the root group.
    pub(super) async fn current_overview(&self) -> Result<ClusterOverview, Error> {
        self.root().catch_up().await?;
        self.layout().map(|_| self.overview()).ok_or_else(|| Error::not_applied(NO_SHARDS))
    }
}

/// Returns the size of a Raft group's data in bytes. The result is at least the payload size,
/// because the disk engine's files can be smaller than the data that they contain.
pub(super) fn data_size(group: &Status) -> u64 {
    group.data_bytes().max(group.engine_payload_bytes)
}

/// Returns true if the member `row` is a voter, or will be promoted once it has caught up.
pub(super) fn has_or_gets_vote(row: &MemberStatus) -> bool {
    row.voter || row.wish != Wish::StaysLearner
}

impl ClusterOverview {
    pub(super) fn of(root: &Node) -> Self {
        let layout = root.layout().unwrap_or_default();
        Self {
            root: root.status(),
            layout,
            table: root.table(),
            failed: root.failed_nodes(),
            is_root_swapping: root.is_swapping_voters(),
        }
    }

    /// Returns the IDs in the shard map. A shard that a split is still creating is not included.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.layout.map.count()).map(ShardId)
    }

    pub(super) fn has_shard(&self, shard: ShardId) -> bool {
        self.layout.map.slots(shard).is_some()
    }

    pub(super) fn has_placement(&self) -> bool {
        !self.layout.placement.is_empty()
    }

    pub(super) fn is_being_split(&self, shard: ShardId) -> bool {
        self.layout.split.as_ref().is_some_and(|split| split.parent == shard)
    }

    /// Looks up a node in the root group's member list by name, client address or peer address.
    pub(super) fn machine(&self, name_or_addr: &str) -> Option<&MemberStatus> {
        self.root.members.iter().find(|node| {
            [&node.id, &node.addr, &node.peer_addr].iter().any(|name| *name == name_or_addr)
        })
    }

    /// Returns true if the member policy prefers leaders in the zone of the node `name`.
    pub(super) fn is_in_lead_zone(&self, name: &str) -> bool {
        let zone = self.root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
        self.machine(name).is_some_and(|node| Some(&node.zone) == zone)
    }

    /// Returns the role that the node `machine` should have in `shard`: voter, learner or none.
    pub(super) fn wanted(&self, machine: &MemberStatus, shard: ShardId) -> DesiredRole {
        match shard.pick(&self.layout.placement) {
            None if self.votes_without_placement(machine) => DesiredRole::Voter,
            Some(names) if names.contains(&machine.id) => DesiredRole::Voter,
            Some(_) if usize::from(shard.0) > MACHINE_SHARDS_MAX => DesiredRole::Nothing,
            Some(_) if !self.stores_all_shards(machine) => DesiredRole::Nothing,
            None | Some(_) => DesiredRole::Learner,
        }
    }

    /// Returns the role that this node should have in `shard`, or `None` if the root group's member
    /// list does not contain this node.
    pub(super) fn own_role(&self, shard: ShardId) -> Option<DesiredRole> {
        self.machine(&self.root.id).map(|own| self.wanted(own, shard))
    }

    /// Returns the names of the nodes that should vote in `shard`.
    pub(super) fn voters(&self, shard: ShardId) -> Vec<String> {
        shard.pick(&self.layout.placement).cloned().unwrap_or_else(|| {
            let voters = self.root.members.iter().filter(|node| self.votes_without_placement(node));
            voters.map(|node| node.id.clone()).collect()
        })
    }

    /// Returns true if a queued move will bring `shard` to the node `name`. That node then keeps
    /// any replica that it already has, to avoid copying the data again.
    pub(super) fn has_queued_move_to(&self, shard: ShardId, name: &str) -> bool {
        let mut waiting = self.layout.moves.iter().filter(|queued| !queued.has_begun());
        waiting.any(|queued| queued.shard == shard && queued.to.as_deref() == Some(name))
    }

    /// Returns true if the node `machine` should vote in the shards while they mirror the root
    /// group's voters (before the first rebalance). When a node is replaced, the shards switch to
    /// the new node first, because the old process exits as soon as the root group switches.
    fn votes_without_placement(&self, machine: &MemberStatus) -> bool {
        let root = &self.root.members;
        let replaces = root.iter().any(|old| old.voter && machine.wish == Wish::Replaces(old.node));
        (machine.voter || replaces) && self.successor(machine).is_none()
    }

    fn successor(&self, machine: &MemberStatus) -> Option<&MemberStatus> {
        self.root.members.iter().find(|node| node.wish == Wish::Replaces(machine.node))
    }

    /// Returns true if the node should store every shard as a learner: it is a read replica, or a
    /// standby outside the voting zones. A new node whose zone is not known yet is not a standby.
    fn stores_all_shards(&self, machine: &MemberStatus) -> bool {
        let is_outside = |policy: &MemberPolicy| !policy.may_vote_in(&machine.zone);
        let is_standby =
            !machine.zone.is_empty() && self.root.policy.as_ref().is_some_and(is_outside);
        (!has_or_gets_vote(machine) || is_standby) && !self.layout.leaving.contains(&machine.node)
    }

    /// Returns the reason why the node `machine` counts as failed, if the shards' reports confirm
    /// the failure. Confirmation is required because the root group's leader may be the only node
    /// that cannot reach `machine`.
    fn failure(&self, machine: &MemberStatus) -> Option<&String> {
        let reason = self.failed.get(&machine.node)?;
        let mut led = self.table.shards.values().filter(|row| row.status.leader != 0);
        let is_confirmed = planted::is(PlantedBug::HealsOnOwnWord)
            || self.table.stalled_nodes().contains(machine.id.as_str())
            || !led.any(|row| row.member(&machine.id).is_some_and(|member| member.alive));
        is_confirmed.then_some(reason)
    }

    /// Returns true if `group` has keys that are listed as evictable (`quorate cache add`), and
    /// that the eviction policy can evict.
    pub(super) fn is_cache(&self, group: &Status) -> bool {
        self.root.eviction.policy.evicts() && group.can_evict_caches == Some(true)
    }

    fn host(&self, machine: &MemberStatus, policy: &MemberPolicy) -> NodeModel {
        let name = &machine.id;
        let load = self.table.loads.get(&machine.id);
        let successor = self.successor(machine).map(|node| node.id.clone());
        let eligibility = if self.layout.leaving.contains(&machine.node) {
            Eligibility::Leaving(format!("{name} is to be removed"))
        } else if !has_or_gets_vote(machine) {
            Eligibility::Leaving(format!("{name} is a learner"))
        } else if let Some(successor) = &successor {
            Eligibility::Ineligible(format!("{successor} replaces {name}"))
        } else if let Some(reason) = self.failure(machine) {
            Eligibility::Ineligible(reason.clone())
        } else if !policy.may_vote_in(&machine.zone) {
            Eligibility::Ineligible(format!("{name} is not in {}", policy.vote_in.join(" or ")))
        } else if machine.silent_ms > 0 || load.is_none() {
            Eligibility::Unavailable
        } else {
            Eligibility::Eligible
        };
        let is_unreported = machine.silent_ms == 0 && load.is_none();
        let load = load.cloned().unwrap_or_default();
        // Ignore the memory limit if the eviction policy can evict any key. Such a cache is
        // normally full, and the existing shards evict keys to free memory for a new shard.
        let eviction = self.root.eviction.policy;
        let has_cache_list = self.root.can_evict_caches.is_some();
        let can_evict = eviction.evicts() && !eviction.is_volatile() && !has_cache_list;
        let limit = if can_evict { u64::MAX } else { load.max_memory_bytes };
        let memory_bytes = limit - limit / MEMORY_RESERVE_DIVISOR;
        let root_bytes = if self.is_cache(&self.root) { 0 } else { load.root_bytes };
        NodeModel {
            zone: machine.zone.clone(),
            eligibility,
            is_unreported,
            successor,
            memory_bytes: memory_bytes.saturating_sub(root_bytes),
            disk_bytes: load.free_disk_bytes.saturating_add(load.disk_bytes),
        }
    }

    /// Builds the placement planner's model of the cluster.
    pub(super) fn cluster(&self) -> Cluster {
        let policy = self.root.policy.clone().unwrap_or_default();
        let hosts =
            self.root.members.iter().map(|node| (node.id.clone(), self.host(node, &policy)));
        let hosts = hosts.collect();
        let voters = policy.voters;
        let mut cluster = Cluster { hosts, voters, lead_in: policy.lead_in, ..Cluster::default() };
        for id in self.shards() {
            let row = self.table.shards.get(&id);
            let status = row.map(|row| &*row.status);
            let shard = Shard {
                bytes: status.map_or(0, data_size),
                kept_bytes: row.filter(|row| self.is_cache(&row.status)).map(|row| row.kept_bytes),
                voters: self.voters(id),
                replicas: status
                    .iter()
                    .flat_map(|status| &status.members)
                    .map(|member| member.id.clone())
                    .collect(),
                is_pinned: status.is_none() || self.is_being_split(id),
            };
            for name in &shard.voters {
                if !cluster.hosts.contains_key(name) {
                    let eligibility = Eligibility::Leaving(format!("{name} is no longer a member"));
                    cluster
                        .hosts
                        .insert(name.clone(), NodeModel { eligibility, ..NodeModel::default() });
                }
            }
            cluster.shards.insert(id, shard);
        }
        cluster
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::eviction::EvictionOrder::Lru;
    use quorate_api::eviction::EvictionPolicy;
    use quorate_api::placement::ReportedLoad;
    use quorate_node::shards::ShardStatusRow;

    use super::*;
    use crate::machine::votes::tests::overview;

    #[test]
    fn split_and_repair_require_free_memory_only_for_keys_that_cannot_be_evicted() {
        for (policy, can_evict_caches, kept_bytes, fits) in [
            (EvictionPolicy::AllKeys(Lru), None, 0, true),
            (EvictionPolicy::AllKeys(Lru), Some(true), 400, true),
            (EvictionPolicy::AllKeys(Lru), Some(true), 950, false),
            (EvictionPolicy::AllKeys(Lru), Some(false), 0, false),
            (EvictionPolicy::Volatile(Lru), Some(true), 0, true),
            (EvictionPolicy::Volatile(Lru), Some(false), 0, false),
            (EvictionPolicy::NoEviction, Some(true), 0, false),
        ] {
            let mut view = overview("A B C", "a b lost");
            view.root.eviction.policy = policy;
            view.root.can_evict_caches = can_evict_caches.and(Some(false));
            let table = Arc::make_mut(&mut view.table);
            let load = ReportedLoad {
                max_memory_bytes: 1000,
                free_disk_bytes: u64::MAX,
                ..ReportedLoad::default()
            };
            table.loads.extend(view.root.members.iter().map(|it| (it.id.clone(), load.clone())));
            let full = Status { engine_payload_bytes: 1000, can_evict_caches, ..Status::default() };
            let row =
                ShardStatusRow { status: full.into(), kept_bytes, ..ShardStatusRow::default() };
            table.shards.insert(ShardId::FIRST, row);
            let mut cluster = view.cluster();
            let can_split = cluster.machines_for_child(&cluster.shards[&ShardId::FIRST]).is_ok();
            cluster.repair();
            let has_healed = cluster.placement().concat().iter().any(|name| name == "c");
            assert_eq!((can_split, has_healed), (fits, fits), "{policy:?}, {can_evict_caches:?}");
        }
    }
}
