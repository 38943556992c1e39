//! Groups the observed prefixes into applications, and proposes a command for each application.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::limits::SHARDS_MAX;
use quorate_api::namespace::Namespaces;
use quorate_api::prefix::Prefix;
use quorate_api::shards::{Ownership, ShardId, ShardMap, Slots};

use super::labels::{Label, Labels, covers};
use super::summary::{ClientInfo, Row, Summary};

/// The number of groups in a plan.
pub(super) const GROUPS_MAX: usize = 32;
/// The number of shards that a plan proposes for a cache.
const CACHE_SHARDS: usize = 4;

/// Prefixes that belong in one namespace.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) prefixes: Vec<Prefix>,
    pub(super) requests: u64,
    pub(super) writes: u64,
    pub(super) clients: Vec<ClientInfo>,
    pub(super) command: Option<String>,
    /// Why the group has no command, or why a cache is not spread.
    pub(super) note: Option<String>,
}

/// Returns the busiest groups, in descending order. Each command assumes the earlier commands.
pub(super) fn propose(summary: &mut Summary, labels: &Labels, map: &ShardMap) -> Vec<Group> {
    join_searched(summary);
    join_families(summary, labels);
    // The new rows of parents can also lie under a pattern.
    join_searched(summary);
    let requests = |rows: &[&Row]| rows.iter().map(|row| row.requests).sum::<u64>();
    let mut all = summary.groups();
    all.sort_by_key(|rows| Reverse(requests(rows)));
    let map = if map.count() == 0 { first_map() } else { map.clone() };
    let mut planner = Planner { shards: map.count().into(), map, all: &all };
    let mut groups = Vec::new();
    for rows in all.iter().take(GROUPS_MAX) {
        let mut clients = Vec::new();
        rows.iter().flat_map(|row| &row.clients).for_each(|client| client.add_to(&mut clients));
        let prefixes = outermost(rows);
        let mut shards = 1;
        let mut note = None;
        if rows.iter().all(|row| labels.is_cache(&row.label)) {
            match rows.iter().find_map(|row| row.prevents_spreading.as_ref()) {
                Some(why) => note = Some(format!("spreading this cache would break {why}")),
                None => shards = CACHE_SHARDS,
            }
        }
        let (command, note) = match planner.command(&prefixes, shards) {
            Ok(command) => (Some(command), note),
            Err(why) => (None, note.or(Some(why))),
        };
        let writes = rows.iter().map(|row| row.writes).sum();
        groups.push(Group { prefixes, requests: requests(rows), writes, clients, command, note });
    }
    groups
}

/// Returns the map of an unsharded cluster after its fork into shard 1.
fn first_map() -> ShardMap {
    let namespaces = Arc::new(Namespaces::whole());
    let first = Ownership {
        shard: ShardId::FIRST,
        slots: Slots::all(),
        namespaces,
        ..Ownership::default()
    };
    ShardMap::of_owners(vec![first]).expect("one shard owns all keys")
}

fn join_searched(summary: &mut Summary) {
    let searched = summary.rows.iter().filter(|row| row.is_searched);
    for label in Vec::from_iter(searched.map(|row| row.label.clone())) {
        let covered = summary.rows.iter().filter(|row| covers(&label, &row.label));
        let groups = BTreeSet::from_iter(covered.map(|row| row.group));
        summary.join(&groups);
    }
}

/// Joins prefixes such as `rq:job:` and `rq:worker:` with their parent, because they are usually
/// record types of one application. They stay separate only if they look like BullMQ's queues: each
/// has its own scripts, no two were used together, and the parent has no keys of its own.
fn join_families(summary: &mut Summary, labels: &Labels) {
    let mut families = BTreeMap::<Label, BTreeSet<Label>>::new();
    for row in &summary.rows {
        let mut child = row.label.clone();
        while let Some(parent) = labels.parent(&child) {
            families.entry(parent.clone()).or_default().insert(child);
            child = parent;
        }
    }
    // Order matters: a longer parent gets its row before it is examined as a child.
    for (parent, children) in families.iter().rev() {
        let rows = Vec::from_iter(summary.rows.iter().filter(|row| children.contains(&row.label)));
        let mut groups = BTreeSet::from_iter(rows.iter().map(|row| row.group));
        let are_queues = groups.len() == rows.len()
            && rows.iter().all(|row| row.has_scripts)
            && summary.rows.iter().all(|row| row.label != *parent);
        let stay_separate = parent.1.is_empty() || are_queues;
        if summary.has_overflowed || !stay_separate {
            groups.insert(summary.row(parent).group);
            summary.join(&groups);
        }
    }
}

/// Returns the labels of the sorted `rows` that lie under no other of these labels.
fn outermost(rows: &[&Row]) -> Vec<Prefix> {
    let mut labels = Vec::from_iter(rows.iter().map(|row| &row.label));
    labels.dedup_by(|inner, outer| covers(outer, inner));
    labels.into_iter().filter_map(|(db, bytes)| Prefix::new(*db, bytes.clone()).ok()).collect()
}

struct Planner<'a> {
    /// The namespaces after the commands so far.
    map: ShardMap,
    /// The number of shards after the commands so far.
    shards: usize,
    all: &'a [Vec<&'a Row>],
}

impl Planner<'_> {
    /// Returns the command that gives `prefixes` their own `shards`, or the reason against it.
    fn command(&mut self, prefixes: &[Prefix], shards: usize) -> Result<String, String> {
        let existing = self.map.namespaces().find(prefixes);
        if existing.is_some_and(|it| shards == 1 || self.map.namespaces().is_spread(it)) {
            return Err("these keys already have their own namespace".to_owned());
        }
        if shards == 1 && prefixes.iter().any(|prefix| prefix.matches(0, b"")) {
            return Err("these keys have no prefix, or are used with keys that have none: to \
                        separate an application, give it a prefix or another database"
                .to_owned());
        }
        let command = match shards {
            1 => Prefix::command("shard split", prefixes)?,
            _ => Prefix::command(&format!("shard grow {shards}"), prefixes)?,
        };
        let total = self.shards + shards - usize::from(existing.is_some());
        if total > SHARDS_MAX {
            return Err(format!("a cluster can have at most {SHARDS_MAX} shards"));
        }
        if existing.is_none() {
            self.map = self.after_split(prefixes, shards)?;
        }
        self.shards = total;
        Ok(command)
    }

    /// Plans the split, and checks the other groups, whose prefixes can lie under `prefixes`.
    fn after_split(&self, prefixes: &[Prefix], shards: usize) -> Result<ShardMap, String> {
        let split = self.map.plan_namespace(prefixes)?;
        let after = self.map.after(&split).ok_or("the shard map does not permit this split")?;
        for rows in self.all {
            let moves = |row: &&Row| after.shard_of_key(row.label.0, &row.label.1) == split.child;
            let is_separated = !rows.iter().all(moves);
            let needs_one_shard = rows.iter().any(|row| row.prevents_spreading.is_some());
            if rows.iter().any(moves) && (is_separated || (shards > 1 && needs_one_shard)) {
                let other = Prefix::describe_all(&outermost(rows));
                return Err(format!("a split would separate keys that are used together: {other}"));
            }
        }
        Ok(after)
    }
}
