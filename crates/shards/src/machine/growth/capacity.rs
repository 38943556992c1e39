//! Whether the machines have room for splits: pure functions of sizes and limits.

use quorate_api::alarm::raising_memory;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_api::size;

use crate::machine::overview::{ClusterOverview, size_of};
use crate::machine::placement::{Cluster, LACKS_MEMORY, Shard, UNHEARD};

/// The machines that may get the child of a split, and what they have.
#[derive(Clone, Debug, Default)]
pub(super) struct Capacity {
    cluster: Cluster,
    /// The parent of the first split.
    root: Shard,
    has_placement: bool,
}

impl Capacity {
    pub(super) fn of(overview: &ClusterOverview) -> Self {
        let (mut cluster, voters) = (overview.cluster(), overview.voters(ShardId::ROOT));
        if !overview.has_placement() {
            // Every machine gets every shard, and the votes follow the root's.
            let known =
                cluster.hosts.iter().filter(|(name, _)| overview.table.loads.contains_key(*name));
            let least = known.map(|(_, host)| host.memory_bytes).min().unwrap_or_default();
            cluster.hosts.retain(|name, _| voters.contains(name));
            for host in cluster.hosts.values_mut() {
                host.memory_bytes = least;
            }
        }
        // This member may have the disk engine, which does not know what the data take in memory.
        let in_memory = overview.table.loads.values().filter(|it| it.max_memory_bytes < u64::MAX);
        let bytes = in_memory.map(|it| it.root_bytes).fold(size_of(&overview.root), u64::max);
        let root = Shard { bytes, voters, ..Shard::default() };
        Self { cluster, root, has_placement: overview.has_placement() }
    }

    /// The same if no key could be evicted to make room.
    pub(super) fn without_eviction(overview: &ClusterOverview) -> Self {
        let mut overview = overview.clone();
        overview.root.eviction = <_>::default();
        Self::of(&overview)
    }

    /// Why the machine `name` should get no vote, now or later.
    pub(super) fn fault(&self, name: &str) -> Option<String> {
        match self.cluster.hosts.get(name) {
            Some(_) => self.cluster.fault(name).map(str::to_owned),
            None => Some(format!("{name} does not vote any more")),
        }
    }

    /// The voters of the next child of `parent`, or why there are none, with the way out.
    pub(super) fn machines_for_child(&self, parent: ShardId) -> Result<Vec<String>, String> {
        if self.cluster.shards.len() >= SHARDS_MAX {
            return Err(format!("a cluster has at most {SHARDS_MAX} shards"));
        }
        let shard = self.cluster.shards.get(&parent).unwrap_or(&self.root);
        self.cluster.machines_for_child(shard).map_err(|lacks| {
            let way_out = match (parent, self.has_placement) {
                _ if lacks.contains(UNHEARD) => "Retry in a moment",
                _ if lacks.contains("does not answer") && !lacks.contains(" has ") => {
                    "Bring it back, or replace it"
                }
                (ShardId::ROOT, _) if lacks.contains(LACKS_MEMORY) => &format!(
                    "Until then every member has all keys, so more machines don't help. Raise the \
                     memory limit for the time of the growth, with {}. If the machines lack that \
                     memory, replace them by larger ones, or by nodes with the disk engine",
                    raising_memory(2 * shard.bytes, 0)
                ),
                (ShardId::ROOT, _) => {
                    "Until then every member has all keys, so more machines don't help: make room, \
                     or replace the members by larger ones"
                }
                (_, false) => "Make room, or run `quorate shard balance` and let new machines join",
                (_, true) => "Make room, or let new machines join",
            };
            let (bytes, count) = (size::rounded(shard.bytes), shard.voters.len());
            let machines = if count == 1 { "1 machine" } else { &format!("{count} machines") };
            format!(
                "a split of {} needs room for a copy of it, {bytes}, on {machines}, but {lacks}. \
                 {way_out}",
                parent.name()
            )
        })
    }

    /// Checks each split up to so many `shards`, as if it halved the data exactly.
    pub(super) fn check_growth(&mut self, shards: u16) -> Result<(), String> {
        let had = u16::try_from(self.cluster.shards.len()).unwrap_or(u16::MAX);
        for count in had..shards {
            let largest = self.cluster.shards.iter().max_by_key(|(_, shard)| shard.bytes);
            let parent = largest.map_or(ShardId::ROOT, |(id, _)| *id);
            let voters = self.machines_for_child(parent).map_err(|why| {
                if count == had { why } else { format!("only {count} shards are possible: {why}") }
            })?;
            let bytes = if let Some(shard) = self.cluster.shards.get_mut(&parent) {
                shard.bytes /= 2;
                shard.bytes
            } else {
                for host in self.cluster.hosts.values_mut() {
                    host.memory_bytes = host.memory_bytes.saturating_add(self.root.bytes);
                }
                self.root.bytes
            };
            let child = Shard { bytes, voters, ..Shard::default() };
            self.cluster.shards.insert(ShardId(count + 1), child);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::placement::Host;

    const GIB: u64 = 1 << 30;

    /// One shard of `bytes` on the first three of so many machines, which have 10 GiB.
    fn capacity(machines: usize, bytes: u64) -> Capacity {
        let names = Vec::from_iter((1..=machines).map(|number| format!("n{number}")));
        let host = Host { memory_bytes: 10 * GIB, disk_bytes: 1000 * GIB, ..Host::default() };
        let hosts = names.iter().map(|name| (name.clone(), host.clone())).collect();
        let shard = Shard { bytes, voters: names[..3].to_vec(), ..Shard::default() };
        let shards = [(ShardId::FIRST, shard)].into();
        let cluster = Cluster { hosts, shards, voters: 3, lead_in: None };
        Capacity { cluster, has_placement: true, ..Capacity::default() }
    }

    #[test]
    fn a_growth_is_refused_beforehand_if_any_of_its_splits_would_be() {
        assert_eq!(capacity(3, 5 * GIB).check_growth(64), Ok(()));
        let why = capacity(3, GIB).check_growth(65).unwrap_err();
        assert!(why.starts_with("only 64 shards") && why.contains("as many shards as"), "{why}");
        assert_eq!(capacity(6, GIB).check_growth(128), Ok(()));
    }

    #[test]
    fn a_shard_with_more_than_half_of_the_memory_needs_as_many_new_machines_as_it_has() {
        let why = capacity(5, 6 * GIB).check_growth(2).unwrap_err();
        assert!(
            why.contains("n1 has too little memory") && why.ends_with("machines join"),
            "{why}"
        );
        assert_eq!(
            capacity(6, 6 * GIB).machines_for_child(ShardId::FIRST).unwrap(),
            ["n4", "n5", "n6"]
        );
        assert_eq!(capacity(6, 6 * GIB).check_growth(16), Ok(()));
    }
}
