//! Groups the observed prefixes into applications, and proposes a split for each application that
//! would benefit from one.
//!
//! A split can't be undone, and a watch sees only a sample of the traffic. When in doubt, the plan
//! therefore keeps keys together, and proposes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::limits::SHARDS_MAX;
use quorate_api::namespace::Namespaces;
use quorate_api::prefix::Prefix;
use quorate_api::shards::{Ownership, ShardId, ShardMap, Slots};

use super::labels::{KeyPrefix, PrefixTable, covers};
use super::summary::{ClientInfo, PrefixTraffic, Summary};

/// The number of groups in a plan.
pub(super) const GROUPS_MAX: usize = 32;
/// The most shards that a plan proposes for a cache.
const CACHE_SHARDS_MAX: usize = 4;
/// The requests per second that each side of a split must receive. Below this rate, even scripts
/// use a small part of one core, so another shard only adds fsyncs and threads.
const SHARD_RATE_MIN: u64 = 1000;

/// The conditions under which a split can raise throughput.
#[derive(Clone, Copy, Debug)]
pub(super) struct SplitThresholds {
    /// The requests that each resulting shard must have received during the watch.
    requests_min: u64,
    /// The number of shards for which the nodes have CPU cores.
    shards_max: usize,
}

impl SplitThresholds {
    /// Accepts every split, for an operator who separates applications for another reason.
    pub(super) const ANY: Self = Self { requests_min: 0, shards_max: usize::MAX };

    /// Returns the conditions for a watch that lasted for `duration`.
    pub(super) fn new(duration: Duration, shards_max: Option<usize>) -> Self {
        let requests_min = (duration.as_millis() * u128::from(SHARD_RATE_MIN)).div_ceil(1000);
        Self {
            requests_min: requests_min.try_into().unwrap_or(u64::MAX),
            shards_max: shards_max.unwrap_or(usize::MAX),
        }
    }

    /// Returns the number of shards that `requests` can keep busy.
    fn shards_for(self, requests: u64) -> usize {
        let shards = requests.checked_div(self.requests_min).unwrap_or(u64::MAX);
        shards.try_into().unwrap_or(usize::MAX)
    }
}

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

/// Returns the busiest groups of prefixes, in descending order. Each group's proposed command
/// assumes that the commands of the earlier groups have run.
pub(super) fn propose(
    summary: &mut Summary,
    labels: &PrefixTable,
    map: &ShardMap,
    benefit: SplitThresholds,
) -> Vec<Group> {
    join_searched(summary);
    join_families(summary, labels);
    // Repeat this step, because `join_families` adds rows for parent prefixes, which a request's
    // key pattern can also cover.
    join_searched(summary);
    let mut all = summary.groups();
    all.sort_by_key(|rows| Reverse(requests_of(rows)));
    let map = if map.count() == 0 { first_map() } else { map.clone() };
    let mut planner = Planner { shards: map.count().into(), map, all: &all, benefit };
    let mut groups = Vec::new();
    for rows in all.iter().take(GROUPS_MAX) {
        let mut clients = Vec::new();
        rows.iter().flat_map(|row| &row.clients).for_each(|client| client.add_to(&mut clients));
        let (prefixes, requests) = (outermost(rows), requests_of(rows));
        let mut shards = 1;
        let mut note = None;
        if rows.iter().all(|row| labels.is_cache(&row.label)) {
            match rows.iter().find_map(|row| row.prevents_spreading.as_ref()) {
                Some(why) => note = Some(format!("spreading this cache would break {why}")),
                None => shards = planner.shards_for_cache(&prefixes, requests),
            }
        }
        let (command, note) = match (planner.command(&prefixes, requests, shards), note) {
            (Ok(command), note) => (Some(command), note),
            (Err(why), None) => (None, Some(why)),
            (Err(why), Some(note)) => (None, Some(format!("{why}; {note}"))),
        };
        let writes = rows.iter().map(|row| row.writes).sum();
        groups.push(Group { prefixes, requests, writes, clients, command, note });
    }
    groups
}

fn requests_of(rows: &[&PrefixTraffic]) -> u64 {
    rows.iter().map(|row| row.requests).sum()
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

/// Puts prefixes such as `rq:job:` and `rq:worker:` into one group with their parent `rq:`, because
/// they belong to one application. That also holds for BullMQ's queues, although only the rare
/// requests of a BullMQ flow use several queues together.
fn join_families(summary: &mut Summary, labels: &PrefixTable) {
    let mut families = BTreeMap::<KeyPrefix, BTreeSet<KeyPrefix>>::new();
    for row in &summary.rows {
        let mut child = row.label.clone();
        while let Some(parent) = labels.parent(&child) {
            families.entry(parent.clone()).or_default().insert(child);
            child = parent;
        }
    }
    // Order matters: process longer prefixes first, so that a parent prefix has its row in the
    // summary before it is examined as the child of a shorter prefix.
    for (parent, children) in families.iter().rev() {
        let rows = summary.rows.iter().filter(|row| children.contains(&row.label));
        let mut groups = BTreeSet::from_iter(rows.map(|row| row.group));
        if summary.has_overflowed || !parent.1.is_empty() {
            groups.insert(summary.row(parent).group);
            summary.join(&groups);
        }
    }
}

/// Returns the prefixes of the sorted `rows`, except those that start with the prefix of another
/// row.
fn outermost(rows: &[&PrefixTraffic]) -> Vec<Prefix> {
    let mut labels = Vec::from_iter(rows.iter().map(|row| &row.label));
    labels.dedup_by(|inner, outer| covers(outer, inner));
    labels.into_iter().filter_map(|(db, bytes)| Prefix::new(*db, bytes.clone()).ok()).collect()
}

struct Planner<'a> {
    /// The shard map that results from the commands that were proposed so far.
    map: ShardMap,
    /// The number of shards that results from the commands that were proposed so far.
    shards: usize,
    all: &'a [Vec<&'a PrefixTraffic>],
    benefit: SplitThresholds,
}

impl Planner<'_> {
    /// Returns the number of shards that a cache's traffic and the remaining cores justify.
    fn shards_for_cache(&self, prefixes: &[Prefix], requests: u64) -> usize {
        let own = usize::from(self.map.namespaces().find(prefixes).is_some());
        let available = self.benefit.shards_max.saturating_sub(self.shards - own);
        self.benefit.shards_for(requests).min(available).clamp(1, CACHE_SHARDS_MAX)
    }

    /// Returns the command that gives `prefixes` their own `shards`, or the reason against it.
    fn command(
        &mut self,
        prefixes: &[Prefix],
        requests: u64,
        shards: usize,
    ) -> Result<String, String> {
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
        let after = existing.is_none().then(|| self.after_split(prefixes, shards)).transpose()?;
        if shards == 1 {
            self.check_load(prefixes, requests)?;
        }
        if total > self.benefit.shards_max {
            return Err("another shard would not help, because the nodes would have more shards \
                        than CPU cores"
                .to_owned());
        }
        if let Some(after) = after {
            self.map = after;
        }
        self.shards = total;
        Ok(command)
    }

    /// Checks that moving `prefixes` to one new shard divides a significant load.
    fn check_load(&self, prefixes: &[Prefix], requests: u64) -> Result<(), String> {
        if self.benefit.shards_for(requests) == 0 {
            return Err(format!("a shard would not help below {SHARD_RATE_MIN} requests/s"));
        }
        let parent = prefixes.first().map(|it| self.map.shard_of_key(it.db(), it.bytes()));
        let is_in_parent = |row: &&&PrefixTraffic| {
            Some(self.map.shard_of_key(row.label.0, &row.label.1)) == parent
        };
        let total: u64 =
            self.all.iter().flatten().filter(is_in_parent).map(|row| row.requests).sum();
        if self.benefit.shards_for(total.saturating_sub(requests)) == 0 {
            return Err(format!(
                "a shard would not help, because the keys that stay behind receive fewer than \
                 {SHARD_RATE_MIN} requests/s"
            ));
        }
        Ok(())
    }

    /// Returns the shard map after splitting off `prefixes`. Fails if the split would separate the
    /// keys of any group, because another group's prefixes can start with one of `prefixes`.
    fn after_split(&self, prefixes: &[Prefix], shards: usize) -> Result<ShardMap, String> {
        let split = self.map.plan_namespace(prefixes)?;
        let after = self.map.after(&split).ok_or("the shard map does not permit this split")?;
        for rows in self.all {
            let moves =
                |row: &&PrefixTraffic| after.shard_of_key(row.label.0, &row.label.1) == split.child;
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
