//! Checks that a node leaves the shards and the root group in a safe order
//! (`docs/design/shards.md`).
//!
//! | property | guarantee |
//! | --- | --- |
//! | `removed last` | The root group never removes a node that votes in a shard. Removal stops the node, which could cost the shard its majority. |
//! | `stale root` | A shard without a placement never removes a node that remains in the root group. |
//! | `let go` | A node never deletes a replica that is still a voter. |
//! | `vote first` | A shard promotes a new voter before it demotes an old one, unless its placement now lists fewer nodes. |

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::Status;
use quorate_api::shards::ShardId;
use quorate_consensus::MembershipConfig;
use quorate_node::shards::Layout;

use super::violation::Violation;

/// Maps each member's name to its node ID and whether it is a voter.
type MembersByName = BTreeMap<String, (u64, bool)>;

/// The members of a group, as of the newest state that was seen.
#[derive(Debug, Default)]
struct GroupMembership {
    applied: u64,
    members: MembersByName,
    /// The names of former members, which appeared in an earlier state but not in this one.
    left: BTreeSet<String>,
    /// The smallest number of voters that any placement of this group has specified.
    placed: Option<usize>,
    /// The voters that a swap has replaced. During its joint configuration, both nodes have a vote.
    swapped: BTreeSet<u64>,
}

impl GroupMembership {
    /// Updates the table if `status` is newer, and then returns the previous members.
    fn see(&mut self, status: &Status) -> Option<MembersByName> {
        if status.applied <= self.applied {
            return None;
        }
        let members = status.members.iter().map(|it| (it.id.clone(), (it.node, it.voter)));
        let before = std::mem::replace(&mut self.members, members.collect());
        self.left.extend(before.keys().cloned());
        self.left.retain(|name| !self.members.contains_key(name));
        self.applied = status.applied;
        Some(before)
    }

    fn has(&self, row: (u64, bool)) -> bool {
        self.members.values().any(|it| *it == row)
    }

    /// Returns true if a voter was demoted before its replacement was promoted. A swap does both in
    /// one change, so it never reduces the number of voters.
    fn takes_vote_first(&self, before: &MembersByName) -> bool {
        let voters = |rows: &MembersByName| rows.values().filter(|(_, votes)| *votes).count();
        let is_demoted = |node| self.has((node, false)) && !self.swapped.contains(&node);
        before.values().any(|&(node, voted)| voted && is_demoted(node))
            && voters(&self.members) < voters(before)
            && Some(voters(&self.members)) < self.placed
    }
}

/// The observed membership of every Raft group.
#[derive(Debug, Default)]
pub struct RemovalChecker {
    root: GroupMembership,
    shards: BTreeMap<ShardId, GroupMembership>,
    /// The nodes that a shard without a placement has removed, with their IDs in the root group.
    removed: BTreeSet<(ShardId, String, u64)>,
}

impl RemovalChecker {
    /// Records the voters that `configuration` of `shard` replaces by as many new voters.
    pub fn see_swap(&mut self, shard: ShardId, configuration: &MembershipConfig) {
        let MembershipConfig { voters, voters_outgoing, .. } = configuration;
        if !voters_outgoing.is_empty() && voters.len() >= voters_outgoing.len() {
            let replaced = voters_outgoing.iter().filter(|node| !voters.contains(node));
            self.shards.entry(shard).or_default().swapped.extend(replaced.map(|node| node.0));
        }
    }

    /// Checks the statuses of the running members. `stopped` lists the group and node ID of each
    /// replica that its node has stopped.
    pub fn see(
        &mut self,
        layout: &Layout,
        statuses: &[(ShardId, Status)],
        stopped: &[(ShardId, u64)],
    ) -> Vec<Violation> {
        let mut found = Vec::new();
        for (_, status) in statuses.iter().filter(|(group, _)| *group == ShardId::ROOT) {
            self.root.see(status);
        }
        for (shard, status) in statuses.iter().filter(|(of, _)| layout.map.slots(*of).is_some()) {
            let table = self.shards.entry(*shard).or_default();
            let placed = shard.pick(&layout.placement).map(Vec::len);
            table.placed = table.placed.into_iter().chain(placed).min();
            let Some(before) = table.see(status) else { continue };
            if table.takes_vote_first(&before) {
                let evidence = format!("shard {shard} went from {before:?} to {:?}", table.members);
                found.push(Violation::new("vote first", evidence));
            }
            for name in before.into_keys().filter(|it| placed.is_none() && table.left.contains(it))
            {
                let in_root = self.root.members.get(&name).map(|(node, _)| *node);
                self.removed.extend(in_root.map(|node| (*shard, name, node)));
            }
        }
        for (shard, node) in stopped {
            if self.shards.get(shard).is_some_and(|table| table.has((*node, true))) {
                let evidence = format!("node {node} was deleted, and votes in shard {shard}");
                found.push(Violation::new("let go", evidence));
            }
        }
        found.extend(self.shards.iter().find_map(|(shard, GroupMembership { members, .. })| {
            let name = self.root.left.iter().find(|it| members.get(*it).is_some_and(|it| it.1))?;
            let evidence = format!("{name} was removed, and votes in shard {shard}: {members:?}");
            Some(Violation::new("removed last", evidence))
        }));
        found
    }

    /// Reports a node that a shard has removed but the root group has not. This is valid only at
    /// the end of a run, because all members that know of the removal from the root group may be
    /// down for a while.
    pub fn without_reason(&self) -> Option<Violation> {
        let stays = |node: u64| self.root.members.values().any(|it| it.0 == node);
        let (shard, name, _) = self.removed.iter().find(|(.., node)| stays(*node))?;
        let evidence = format!("shard {shard} has removed {name}, which is in the root");
        Some(Violation::new("stale root", evidence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(votes: [bool; 4]) -> MembersByName {
        (1..).zip(votes).map(|(node, votes)| (format!("n{node}"), (node, votes))).collect()
    }

    #[test]
    fn demoting_a_voter_before_its_replacement_votes_is_reported_but_a_swap_is_not() {
        let before = rows([true, true, true, false]);
        let after = |votes| GroupMembership {
            members: rows(votes),
            placed: Some(4),
            ..GroupMembership::default()
        };
        assert!(after([true, false, true, false]).takes_vote_first(&before));
        assert!(!after([true, false, true, true]).takes_vote_first(&before));
        let joint = rows([true; 4]);
        let swap = GroupMembership { swapped: [2].into(), ..after([true, false, true, true]) };
        assert!(!swap.takes_vote_first(&joint));
    }
}
