//! Finds the other nodes to which requests for a shard can be sent.

use std::collections::BTreeSet;

use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;

use super::ShardHost;

impl ShardHost {
    /// Returns the other nodes that may have a serving member of `shard`, in order of preference.
    /// Reachable nodes come first, and among them the shard's leader.
    pub fn candidates(&self, shard: ShardId) -> Vec<String> {
        let overview = self.overview();
        let known = self.best_known_status(&overview, shard);
        let split = overview.layout.split.as_ref().filter(|split| split.child == shard);
        let others = overview.root.members.iter().filter(|node| node.id != overview.root.id);
        let ranked = others.filter_map(|machine| {
            let row = known.members.iter().find(|row| row.id == machine.id);
            let wanted = match split {
                Some(split) if split.machines.contains(&machine.id) => DesiredRole::Voter,
                Some(_) => DesiredRole::Nothing,
                None => overview.wanted(machine, shard),
            };
            let (is_leader, is_voter) = row.map_or((false, false), |row| (row.leader, row.voter));
            // While the root group has no known leader, this node may have missed replica moves, so
            // every node is a candidate.
            let may_store_shard =
                row.is_some() || wanted != DesiredRole::Nothing || overview.root.leader == 0;
            let rank = (machine.silent_ms > 0, !is_leader, wanted, !is_voter, &machine.id);
            may_store_shard.then_some(rank)
        });
        BTreeSet::from_iter(ranked).into_iter().map(|(.., name)| name.clone()).collect()
    }
}
