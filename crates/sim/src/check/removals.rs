//! The order in which a machine leaves the root and the shards (`docs/decisions/0070`).
//!
//! | property | promise |
//! | --- | --- |
//! | `removed last` | the root removes no machine that votes in a shard: its process ends with that, which may cost the shard its majority |
//! | `stale root` | a shard removes no machine that stays in the root: it could never start again |

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::Status;
use quorate_api::shards::ShardId;

use super::violation::Violation;

/// The members of a group, as of the newest state that was seen.
#[derive(Debug, Default)]
struct Table {
    applied: u64,
    /// Whether each has a vote, by name.
    members: BTreeMap<String, bool>,
    /// The names that earlier tables had, and this one has not.
    left: BTreeSet<String>,
}

impl Table {
    fn see(&mut self, status: &Status) {
        if status.applied <= self.applied {
            return;
        }
        let members = status.members.iter().map(|it| (it.id.clone(), it.voter)).collect();
        self.left.extend(std::mem::replace(&mut self.members, members).into_keys());
        self.left.retain(|name| !self.members.contains_key(name));
        self.applied = status.applied;
    }
}

/// The tables of all groups.
#[derive(Debug, Default)]
pub struct Removals {
    root: Table,
    shards: BTreeMap<ShardId, Table>,
}

impl Removals {
    /// Takes the statuses of the members that run, with their groups.
    pub fn see(&mut self, statuses: &[(ShardId, Status)]) -> Option<Violation> {
        for (group, status) in statuses {
            match *group {
                ShardId::ROOT => self.root.see(status),
                shard => self.shards.entry(shard).or_default().see(status),
            }
        }
        self.shards.iter().find_map(|(shard, Table { members, .. })| {
            let name = self.root.left.iter().find(|name| members.get(*name) == Some(&true))?;
            let evidence = format!("{name} was removed, and votes in shard {shard}: {members:?}");
            Some(Violation::new("removed last", evidence))
        })
    }

    /// A machine that a shard has removed, and the root has not. This counts only at the end: all
    /// that know of its removal from the root may be down for a while.
    pub fn without_reason(&self) -> Option<Violation> {
        self.shards.iter().find_map(|(shard, table)| {
            let name = table.left.iter().find(|name| self.root.members.contains_key(*name))?;
            let evidence = format!("shard {shard} has removed {name}, which is in the root");
            Some(Violation::new("stale root", evidence))
        })
    }
}
