//! Which other machines may have a member of a shard.

use std::collections::BTreeSet;

use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;

use super::Machine;

impl Machine {
    /// The other machines that may have a member of `shard` which serves, the best first: those
    /// that answer, and of these its leader.
    pub fn candidates(&self, shard: ShardId) -> Vec<String> {
        let overview = self.overview();
        let known = self.known(&overview, shard);
        let split = overview.layout.split.as_ref().filter(|split| split.child == shard);
        let others = overview.root.members.iter().filter(|it| it.id != overview.root.id);
        let ranked = others.filter_map(|machine| {
            let row = known.members.iter().find(|row| row.id == machine.id);
            let wanted = match split {
                Some(split) if split.machines.contains(&machine.id) => Wanted::Voter,
                Some(_) => Wanted::Nothing,
                None => overview.wanted(machine, shard),
            };
            let (leads, votes) = row.map_or((false, false), |row| (row.leader, row.voter));
            // A root without a leader may have missed moves.
            let may_have = row.is_some() || wanted != Wanted::Nothing || overview.root.leader == 0;
            may_have.then_some((machine.silent_ms > 0, !leads, wanted, !votes, &machine.id))
        });
        BTreeSet::from_iter(ranked).into_iter().map(|(.., name)| name.clone()).collect()
    }
}
