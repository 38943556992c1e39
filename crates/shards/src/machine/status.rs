//! Builds the node's status, which also covers shards stored on other nodes, and the node's reports
//! to the root group's leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::Status;
use quorate_api::counters::add_counters;
use quorate_api::placement::{DesiredRole, LayoutStatus, ReportedLoad};
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::status::Role;
use quorate_node::Node;
use quorate_node::shards::ShardStatusRow;

use super::overview::ClusterOverview;
use super::{ShardHost, growth};
use crate::member::Member;

impl ShardHost {
    /// Returns the node's status: the root group's status, an entry for each shard, and metrics
    /// that are aggregated over all local members.
    pub fn status(&self) -> Status {
        let overview = self.overview();
        let members = self.members();
        // List the local shards as well as those in the shard map. While the root group's log is
        // being replayed, the map can be missing shards that this node already stores.
        let child = overview.layout.split.as_ref().map(|split| split.child);
        let own = members.iter().map(Member::shard).filter(|shard| Some(*shard) != child);
        let all = BTreeSet::from_iter(overview.shards().chain(own));
        let shards = all.into_iter().map(|shard| self.describe(&overview, shard)).collect();
        let layout = describe_layout(&overview, self.root());
        let mut status = Status { shards, layout, ..overview.root };
        for member in &members {
            add_gauges(&mut status, &member.status());
            add_counters(&mut status, &member.status());
        }
        add_counters(&mut status, &self.0.former_counters.borrow());
        status.loading |= self.0.is_loading.get();
        status.max_memory_bytes = self.root().root_report().smallest_memory_bytes;
        self.0.watermarks.borrow().merge_into_status(&mut status, &overview.table);
        status
    }

    fn describe(&self, overview: &ClusterOverview, shard: ShardId) -> ShardStatus {
        let member = self.member(shard);
        let row = overview.table.shards.get(&shard);
        let lacks_copy = match member {
            Some(_) => self.0.overdue_copies.borrow().contains(&shard),
            None => row.is_some_and(|row| row.lacks_copy),
        };
        let own = member.as_ref().map(Member::status);
        let wanted = overview.own_role(shard);
        let mut moves = overview
            .layout
            .moves
            .iter()
            .filter(|running| running.has_begun() && running.shard == shard);
        let is_incoming = moves.any(|running| running.to.as_ref() == Some(&overview.root.id));
        let (earlier_writes, earlier_reads) =
            self.0.command_baselines.borrow().get(&shard).copied().unwrap_or_default();
        let recent = |status: &Arc<Status>| {
            (
                status.writes.saturating_sub(earlier_writes),
                status.reads.saturating_sub(earlier_reads),
            )
        };
        let map = &overview.layout.map;
        let namespace = map.owner(shard).map(|owner| owner.namespace).unwrap_or_default();
        ShardStatus {
            shard,
            slots: map.slots(shard).cloned().unwrap_or_default(),
            namespace,
            prefixes: map.namespaces().prefixes_of(namespace),
            is_whole: !map.namespaces().is_spread(namespace),
            is_moving: own.is_some() && (is_incoming || wanted == Some(DesiredRole::Nothing)),
            recent_commands: own.as_ref().map(recent).unwrap_or_default(),
            client_node: self.client_node(&overview.root, shard).map(str::to_owned),
            member: own,
            known: self.best_known_status(overview, shard),
            wanted: wanted.unwrap_or_default(),
            lacks_copy,
        }
    }

    /// Resets [`ShardStatus::recent_commands`] to zero for every local shard member.
    pub(super) fn reset_recent_commands(&self) {
        let all = self.members().into_iter().map(|member| (member.shard(), member.status()));
        let counts = all.map(|(shard, status)| (shard, (status.writes, status.reads)));
        self.0.command_baselines.replace(counts.collect());
    }

    /// Returns the best available status of `shard`, for [`ShardStatus::known`]. Prefers the local
    /// member's status to the cluster-wide status table, unless the member is so new that it has
    /// not applied the entry that added it.
    pub(super) fn best_known_status(
        &self,
        overview: &ClusterOverview,
        shard: ShardId,
    ) -> Arc<Status> {
        let own = self.member(shard).filter(Member::serves).map(|member| member.status());
        let is_listed =
            |own: &Arc<Status>| own.members.iter().any(|member| member.node == own.node);
        let reported = || overview.table.shards.get(&shard).map(|row| Arc::clone(&row.status));
        own.clone().filter(is_listed).or_else(reported).or(own).unwrap_or_default()
    }

    /// Returns this node's resource usage, for the report to the root group's leader.
    pub(super) fn load(&self, root: &Status) -> ReportedLoad {
        let members = Vec::from_iter(self.members().iter().map(Member::status));
        let root_bytes = root.engine_memory_bytes;
        ReportedLoad {
            name: root.id.clone(),
            shards: self.directory_count() as u64,
            memory_bytes: root_bytes
                + members.iter().map(|status| status.engine_memory_bytes).sum::<u64>(),
            root_bytes,
            disk_bytes: members.iter().map(|status| status.disk_bytes()).sum(),
            arriving_bytes: members
                .iter()
                .filter_map(|status| Some(status.snapshot_arriving?.0))
                .sum(),
            ..ReportedLoad::default()
        }
    }

    /// Returns the status of each serving local member, for the report to the root group's leader.
    pub(super) fn rows(&self, overview: &ClusterOverview) -> BTreeMap<ShardId, ShardStatusRow> {
        let row = |member: &Member| {
            let shard = member.shard();
            let report = member.report();
            let status = Arc::clone(&report.status);
            // A leader on the node that receives most of the shard's writes reports no successors,
            // so that no node plans to move this leadership.
            let has_clients = self.client_node(&overview.root, shard) == Some(status.id.as_str());
            let successors = if has_clients { Vec::new() } else { report.successors.clone() };
            let lacks_copy = self.0.overdue_copies.borrow().contains(&shard);
            let confirmed = match self.0.confirmed.borrow().get(&shard) {
                Some((index, voters))
                    if status.role == Role::Leader && report.voters.as_ref() == Some(voters) =>
                {
                    *index
                }
                _ => 0,
            };
            let archive = self.0.watermarks.borrow().row(shard, &status);
            let is_in_split = growth::is_in_split(report.split.as_ref());
            let stalled = report.stalled.clone();
            let row = ShardStatusRow {
                status,
                successors,
                stalled,
                lacks_copy,
                is_in_split,
                confirmed,
                archive,
                kept_bytes: self.kept_size(overview, shard),
            };
            (shard, row)
        };
        let members = self.members();
        members
            .iter()
            .filter(|member| member.serves() && overview.has_shard(member.shard()))
            .map(row)
            .collect()
    }
}

pub(super) fn describe_layout(overview: &ClusterOverview, node: &Node) -> Option<LayoutStatus> {
    let ClusterOverview { root, layout, table, .. } = overview;
    let leaving = root.members.iter().filter(|node| layout.leaving.contains(&node.node));
    (layout.version != 0).then(|| LayoutStatus {
        version: layout.version,
        wanted_shards: layout.wanted_shards,
        wanted_prefixes: layout.wanted_prefixes.clone(),
        map: Arc::clone(&layout.map),
        split: layout.split.clone(),
        progress: growth::progress(overview, node),
        split_obstacle: table.split_obstacle.clone(),
        placement: layout.placement.clone(),
        moves: layout.moves.clone(),
        leaving: leaving.map(|node| node.id.clone()).collect(),
        obstacle: table.obstacle.clone(),
        loads: table.loads.values().cloned().collect(),
        quotas: layout.quotas.clone(),
    })
}

/// Merges the gauges of one shard member, such as memory and disk usage, into the node's totals.
fn add_gauges(sum: &mut Status, member: &Status) {
    let pairs = [
        (&mut sum.engine_records, member.engine_records),
        (&mut sum.engine_payload_bytes, member.engine_payload_bytes),
        (&mut sum.engine_memory_bytes, member.engine_memory_bytes),
        (&mut sum.engine_waiting_bytes, member.engine_waiting_bytes),
        (&mut sum.engine_held_bytes, member.engine_held_bytes),
        (&mut sum.engine_waiting, member.engine_waiting),
        (&mut sum.engine_disk_bytes, member.engine_disk_bytes),
        (&mut sum.lua_memory_bytes, member.lua_memory_bytes),
        (&mut sum.log_bytes, member.log_bytes),
        (&mut sum.log_segments, member.log_segments),
        (&mut sum.snapshot_bytes, member.snapshot_bytes),
    ];
    for (total, value) in pairs {
        *total += value;
    }
    // Most scripts are cached in every shard, so a sum would count them several times.
    sum.scripts = sum.scripts.max(member.scripts);
    // All members share one disk. Report the worst latency, because an idle root group would not
    // notice a slow disk.
    sum.fsync_p99_us = sum.fsync_p99_us.max(member.fsync_p99_us);
    sum.disk_slow = sum.disk_slow.take().or_else(|| member.disk_slow.clone());
}
