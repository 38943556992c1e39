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
use quorate_node::shards::Layout;

use super::violation::Violation;

/// The number of each member and whether it has a vote, by name.
type Rows = BTreeMap<String, (u64, bool)>;

/// The members of a group, as of the newest state that was seen.
#[derive(Debug, Default)]
struct Table {
    applied: u64,
    members: Rows,
    /// The names that earlier tables had, and this one has not.
    left: BTreeSet<String>,
    /// The fewest voters that a placement has wanted.
    placed: Option<usize>,
}

impl Table {
    /// Returns the members before, if `status` is newer.
    fn see(&mut self, status: &Status) -> Option<Rows> {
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

    /// A swap promotes and demotes in one entry, and so never reduces the number of voters.
    fn takes_vote_first(&self, before: &Rows) -> bool {
        let voters = |rows: &Rows| rows.values().filter(|(_, votes)| *votes).count();
        before.values().any(|&(node, voted)| voted && self.has((node, false)))
            && voters(&self.members) < voters(before)
            && Some(voters(&self.members)) < self.placed
    }
}

/// The tables of all groups.
#[derive(Debug, Default)]
pub struct Removals {
    root: Table,
    shards: BTreeMap<ShardId, Table>,
    /// The machines that a shard has removed without a placement, with their numbers in the root.
    removed: BTreeSet<(ShardId, String, u64)>,
}

impl Removals {
    /// Takes the statuses of the members that run, and the numbers of those that their machines
    /// have `stopped`, with their groups.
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
        found.extend(self.shards.iter().find_map(|(shard, Table { members, .. })| {
            let name = self.root.left.iter().find(|it| members.get(*it).is_some_and(|it| it.1))?;
            let evidence = format!("{name} was removed, and votes in shard {shard}: {members:?}");
            Some(Violation::new("removed last", evidence))
        }));
        found
    }

    /// A machine that a shard has removed, and the root has not. This counts only at the end: all
    /// that know of its removal from the root may be down for a while.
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

    fn rows(votes: [bool; 4]) -> Rows {
        (1..).zip(votes).map(|(node, votes)| (format!("n{node}"), (node, votes))).collect()
    }

    #[test]
    fn a_demotion_is_reported_but_a_swap_is_not_while_the_placement_lists_more_nodes() {
        let before = rows([true, true, true, false]);
        let after = |votes| Table { members: rows(votes), placed: Some(4), ..Table::default() };
        assert!(after([true, false, true, false]).takes_vote_first(&before));
        assert!(!after([true, false, true, true]).takes_vote_first(&before));
    }
}
