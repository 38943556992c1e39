//! Checks whether the nodes have enough memory and disk space for splits. All checks are pure
//! functions of shard sizes and node limits.
//!
//! The checks assume that a split by slots halves the data. A shard's size comes from its leader. A
//! leader with the disk engine reports the size on disk, so a node with the memory engine can need
//! more memory than the checks assume.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::alarm::raising_memory;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_api::size;
use quorate_node::shards::Layout;

use super::target;
use crate::machine::overview::{ClusterOverview, data_size};
use crate::machine::placement::{Cluster, RejectReason, Shard};

pub(super) const DESPITE_EVICTION: &str = "even if all cache keys are evicted";

/// The nodes that could store the shard that a split creates, with their limits and current shards.
#[derive(Clone, Debug, Default)]
pub(super) struct CapacityModel {
    cluster: Cluster,
    /// The size and voters of the root group, whose data the first split copies.
    root: Shard,
    has_placement: bool,
}

/// Returns true if the operator has listed evictable key prefixes (`quorate cache add`), and the
/// eviction policy evicts keys.
pub(super) fn evicts_listed_keys(overview: &ClusterOverview) -> bool {
    overview.root.eviction.policy.evicts() && overview.root.can_evict_caches.is_some()
}

impl CapacityModel {
    pub(super) fn of(overview: &ClusterOverview) -> Self {
        let mut cluster = overview.cluster();
        let voters = overview.voters(ShardId::ROOT);
        if !overview.has_placement() {
            // Before the first rebalance, every node stores every shard, so the smallest memory
            // limit applies. The root group's voters are also the voters of every shard.
            let known =
                cluster.hosts.iter().filter(|(name, _)| overview.table.loads.contains_key(*name));
            let smallest_limit = known.map(|(_, host)| host.memory_bytes).min().unwrap_or_default();
            cluster.hosts.retain(|name, _| voters.contains(name));
            for host in cluster.hosts.values_mut() {
                host.memory_bytes = smallest_limit;
            }
        }
        // This node may use the disk engine, which cannot tell how large the data is in memory, so
        // also consider the sizes reported by nodes that have a memory limit.
        let in_memory =
            overview.table.loads.values().filter(|load| load.max_memory_bytes < u64::MAX);
        let bytes = in_memory.map(|load| load.root_bytes).fold(data_size(&overview.root), u64::max);
        // The root group reports no estimate of its non-evictable data, so start with 0. The
        // request for the first split samples that size.
        let kept_bytes = overview.is_cache(&overview.root).then_some(0);
        let root = Shard { bytes, kept_bytes, voters, ..Shard::default() };
        Self { cluster, root, has_placement: overview.has_placement() }
    }

    /// Computes the nodes' capacity under the assumption that no keys can be evicted to free
    /// memory.
    pub(super) fn without_eviction(overview: &ClusterOverview) -> Self {
        let mut overview = overview.clone();
        overview.root.eviction = <_>::default();
        Self::of(&overview)
    }

    /// Computes the nodes' capacity after eviction has reduced each group to its entry in `sizes`.
    pub(super) fn with_sizes(overview: &ClusterOverview, sizes: &BTreeMap<ShardId, u64>) -> Self {
        let reduced = |group, bytes: u64| sizes.get(&group).map_or(bytes, |kept| bytes.min(*kept));
        let mut overview = overview.clone();
        for load in Arc::make_mut(&mut overview.table).loads.values_mut() {
            load.root_bytes = reduced(ShardId::ROOT, load.root_bytes);
        }
        let mut capacity = Self::without_eviction(&overview);
        capacity.root.bytes = reduced(ShardId::ROOT, capacity.root.bytes);
        for (id, shard) in &mut capacity.cluster.shards {
            shard.bytes = reduced(*id, shard.bytes);
        }
        capacity
    }

    /// Returns the reason why the node `name` must not vote in a new shard. A node that is only
    /// temporarily unreachable is not excluded.
    pub(super) fn exclusion_reason(&self, name: &str) -> Option<String> {
        match self.cluster.hosts.get(name) {
            Some(_) => self.cluster.exclusion_reason(name).map(str::to_owned),
            None => Some(format!("{name} is no longer a voter")),
        }
    }

    /// Chooses the voters of the shard that a split of `parent` would create. If too few nodes
    /// qualify, returns a message with the cause and a remedy.
    pub(super) fn machines_for_child(&self, parent: ShardId) -> Result<Vec<String>, String> {
        if self.cluster.shards.len() >= SHARDS_MAX {
            return Err(format!("a cluster can have at most {SHARDS_MAX} shards"));
        }
        let shard = self.cluster.shards.get(&parent).unwrap_or(&self.root);
        self.cluster.machines_for_child(shard).map_err(|lacks| {
            let shortages = RejectReason::all_in(&lacks);
            let way_out = match (parent, self.has_placement) {
                _ if shortages.contains(&RejectReason::NotReported) => "Retry in a moment",
                _ if shortages == [RejectReason::Unreachable] => {
                    "Bring the node back online, or replace it"
                }
                (ShardId::ROOT, _) if shortages.contains(&RejectReason::Memory) => &format!(
                    "Before the first split, every member stores all keys, so adding nodes does \
                     not help. Raise the memory limit while the cluster grows, with {}. If the \
                     hosts do not have that much memory, replace them with larger hosts, or with \
                     nodes that use the disk engine",
                    raising_memory(2 * shard.bytes, 0)
                ),
                (ShardId::ROOT, _) => {
                    "Before the first split, every member stores all keys, so adding nodes does \
                     not help: free up space, or replace the members with larger nodes"
                }
                (_, false) => "Free up space, or run `quorate shard balance` and add nodes",
                (_, true) => "Free up space, or add nodes",
            };
            let bytes = size::rounded(shard.bytes);
            let count = shard.voters.len();
            let machines = if count == 1 { "1 node" } else { &format!("{count} nodes") };
            let why = format!(
                "splitting {} requires space for a copy of its data ({bytes}) on {machines}, but \
                 {lacks}. {way_out}",
                parent.name()
            );
            if shard.kept_bytes.is_some() && shortages.contains(&RejectReason::Memory) {
                format!("{DESPITE_EVICTION}, {why}")
            } else {
                why
            }
        })
    }

    /// Simulates the splits up to the target of `layout`, and checks the capacity for each split.
    /// Assumes that a split by slots divides the data exactly in half, and that a new namespace
    /// takes all data of its parent, which is the worst case for the splits that follow.
    pub(super) fn check_growth(&mut self, layout: &Layout) -> Result<(), String> {
        let Layout { map, wanted_prefixes, .. } = layout;
        let mut own = target::shards_of(map, wanted_prefixes);
        let origin = wanted_prefixes
            .first()
            .map(|prefix| map.namespaces().of_key(prefix.db(), prefix.bytes()).first_shard());
        let initial_count = u16::try_from(self.cluster.shards.len()).unwrap_or(u16::MAX);
        for count in initial_count..layout.wanted_shards {
            let candidates = self.cluster.shards.iter().filter(|(id, _)| own.contains(id));
            let largest = candidates.max_by_key(|(_, shard)| shard.bytes).map(|(id, _)| *id);
            let parent = match largest.or(origin) {
                Some(shard) if count > 0 => shard,
                _ => ShardId::ROOT,
            };
            let voters = self.machines_for_child(parent).map_err(|why| {
                if count == initial_count {
                    why
                } else {
                    format!("only {count} shards are possible: {why}")
                }
            })?;
            let bytes = if let Some(shard) = self.cluster.shards.get_mut(&parent) {
                if own.is_empty() {
                    std::mem::take(&mut shard.bytes)
                } else {
                    shard.bytes /= 2;
                    shard.kept_bytes = shard.kept_bytes.map(|kept| kept / 2);
                    shard.bytes
                }
            } else {
                for host in self.cluster.hosts.values_mut() {
                    host.memory_bytes = host.memory_bytes.saturating_add(self.root.bytes);
                }
                self.root.bytes
            };
            let kept_bytes = self.cluster.shards.get(&parent).unwrap_or(&self.root).kept_bytes;
            let child = Shard { bytes, kept_bytes, voters, ..Shard::default() };
            let replaced = self.cluster.shards.insert(ShardId(count + 1), child);
            assert!(replaced.is_none(), "shard IDs must be consecutive");
            if count > 0 || wanted_prefixes.is_empty() {
                own.push(ShardId(count + 1));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::prefix::Prefix;
    use quorate_api::shards::ShardMap;

    use super::*;
    use crate::machine::placement::NodeModel;

    const GIB: u64 = 1 << 30;

    /// Builds a cluster of `machines` nodes with 10 GiB of memory each. The first three nodes store
    /// one shard of size `bytes`.
    fn capacity(machines: usize, bytes: u64) -> CapacityModel {
        let names = Vec::from_iter((1..=machines).map(|number| format!("n{number}")));
        let host =
            NodeModel { memory_bytes: 10 * GIB, disk_bytes: 1000 * GIB, ..NodeModel::default() };
        let hosts = names.iter().map(|name| (name.clone(), host.clone())).collect();
        let shard = Shard { bytes, voters: names[..3].to_vec(), ..Shard::default() };
        let shards = [(ShardId::FIRST, shard)].into();
        let cluster = Cluster { hosts, shards, voters: 3, lead_in: None };
        CapacityModel { cluster, has_placement: true, ..CapacityModel::default() }
    }

    fn goal(wanted_shards: u16) -> Layout {
        Layout { map: ShardMap::even(1).into(), wanted_shards, ..Layout::default() }
    }

    #[test]
    fn a_split_by_prefix_is_not_assumed_to_halve_its_parent() {
        let wanted_prefixes = vec![Prefix::new(3, "").unwrap()];
        let mut forecast = capacity(3, 4 * GIB);
        assert_eq!(forecast.check_growth(&Layout { wanted_prefixes, ..goal(3) }), Ok(()));
        let sizes = forecast.cluster.shards.values().map(|shard| shard.bytes / GIB);
        assert_eq!(Vec::from_iter(sizes), [0, 2, 2]);
    }

    #[test]
    fn growth_is_rejected_in_advance_if_any_of_its_splits_would_be_rejected() {
        assert_eq!(capacity(3, 5 * GIB).check_growth(&goal(64)), Ok(()));
        let why = capacity(3, GIB).check_growth(&goal(65)).unwrap_err();
        assert!(why.starts_with("only 64 shards") && why.contains("shards per node"), "{why}");
        assert_eq!(capacity(6, GIB).check_growth(&goal(128)), Ok(()));
    }

    #[test]
    fn splitting_a_shard_above_half_the_memory_needs_one_new_node_per_voter() {
        let why = capacity(5, 6 * GIB).check_growth(&goal(2)).unwrap_err();
        assert!(why.contains("n1 has too little memory") && why.ends_with("add nodes"), "{why}");
        assert_eq!(
            capacity(6, 6 * GIB).machines_for_child(ShardId::FIRST).unwrap(),
            ["n4", "n5", "n6"]
        );
        assert_eq!(capacity(6, 6 * GIB).check_growth(&goal(16)), Ok(()));
    }
}
