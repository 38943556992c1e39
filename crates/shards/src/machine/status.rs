//! What a machine tells about itself, and about the shards: also about those that it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::Status;
use quorate_api::placement::{LayoutStatus, MachineLoad, Wanted};
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::status::Role;
use quorate_node::Node;
use quorate_node::shards::Row;

use super::overview::ClusterOverview;
use super::{Machine, growth};
use crate::member::Member;

impl Machine {
    /// The status of the root, with those of the shards, and with the amounts of all members.
    pub fn status(&self) -> Status {
        let (overview, members) = (self.overview(), self.members());
        // The root may still replay its log, and know fewer shards than the machine has.
        let child = overview.layout.split.as_ref().map(|split| split.child);
        let own = members.iter().map(Member::shard).filter(|shard| Some(*shard) != child);
        let all = BTreeSet::from_iter(overview.shards().chain(own));
        let shards = all.into_iter().map(|shard| self.describe(&overview, shard)).collect();
        let layout = describe_layout(&overview, self.root());
        let mut status = Status { shards, layout, ..overview.root };
        for member in &members {
            add_amounts(&mut status, &member.status());
            add_counters(&mut status, &member.status());
        }
        add_counters(&mut status, &self.0.former.borrow());
        status.loading |= self.0.is_loading.get();
        status.max_memory_bytes = self.root().root_report().smallest_memory_bytes;
        self.0.ends.borrow().cover_shards(&mut status, &overview.table);
        status
    }

    fn describe(&self, overview: &ClusterOverview, shard: ShardId) -> ShardStatus {
        let (member, row) = (self.member(shard), overview.table.shards.get(&shard));
        let lacks_copy = match member {
            Some(_) => self.0.lack_copy.borrow().contains(&shard),
            None => row.is_some_and(|row| row.lacks_copy),
        };
        let (own, wanted) = (member.as_ref().map(Member::status), overview.own(shard));
        let mut moves =
            overview.layout.moves.iter().filter(|it| it.has_begun() && it.shard == shard);
        let is_coming = moves.any(|it| it.to.as_ref() == Some(&overview.root.id));
        let earlier = self.0.earlier_commands.borrow().get(&shard).copied().unwrap_or_default();
        let recent = |it: &Arc<Status>| {
            (it.writes.saturating_sub(earlier.0), it.reads.saturating_sub(earlier.1))
        };
        ShardStatus {
            shard,
            slots: overview.layout.map.slots(shard).cloned().unwrap_or_default(),
            is_moving: own.is_some() && (is_coming || wanted == Some(Wanted::Nothing)),
            recent_commands: own.as_ref().map(recent).unwrap_or_default(),
            member: own,
            known: self.known(overview, shard),
            wanted: wanted.unwrap_or_default(),
            lacks_copy,
        }
    }

    /// Starts [`ShardStatus::recent_commands`] from zero.
    pub(super) fn count_commands_anew(&self) {
        let all = self.members().into_iter().map(|member| (member.shard(), member.status()));
        self.0.earlier_commands.replace(all.map(|(at, it)| (at, (it.writes, it.reads))).collect());
    }

    /// See [`ShardStatus::known`]. A new member is behind until it has applied its own addition.
    pub(super) fn known(&self, overview: &ClusterOverview, shard: ShardId) -> Arc<Status> {
        let own = self.member(shard).filter(Member::serves).map(|member| member.status());
        let is_listed = |own: &Arc<Status>| own.members.iter().any(|it| it.node == own.node);
        let reported = || overview.table.shards.get(&shard).map(|row| Arc::clone(&row.status));
        own.clone().filter(is_listed).or_else(reported).or(own).unwrap_or_default()
    }

    /// What it reports about itself.
    pub(super) fn load(&self, root: &Status) -> MachineLoad {
        let members = Vec::from_iter(self.members().iter().map(Member::status));
        let root_bytes = root.engine_memory_bytes;
        MachineLoad {
            name: root.id.clone(),
            shards: self.directories() as u64,
            memory_bytes: root_bytes + members.iter().map(|it| it.engine_memory_bytes).sum::<u64>(),
            root_bytes,
            disk_bytes: members.iter().map(|it| it.disk_bytes()).sum(),
            arriving_bytes: members.iter().filter_map(|it| Some(it.snapshot_arriving?.0)).sum(),
            ..MachineLoad::default()
        }
    }

    /// What it reports about its shards.
    pub(super) fn rows(&self, overview: &ClusterOverview) -> BTreeMap<ShardId, Row> {
        let row = |member: &Member| {
            let (shard, report) = (member.shard(), member.report());
            let (status, successors) = (Arc::clone(&report.status), report.successors.clone());
            let lacks_copy = self.0.lack_copy.borrow().contains(&shard);
            let confirmed = match self.0.confirmed.borrow().get(&shard) {
                Some((index, voters))
                    if status.role == Role::Leader && report.voters.as_ref() == Some(voters) =>
                {
                    *index
                }
                _ => 0,
            };
            let archive = self.0.ends.borrow().row(shard, &status);
            let is_in_split = growth::is_in_split(report.split.as_ref());
            let stalled = report.stalled.clone();
            (
                shard,
                Row { status, successors, stalled, lacks_copy, is_in_split, confirmed, archive },
            )
        };
        let members = self.members();
        members.iter().filter(|it| it.serves() && overview.has_shard(it.shard())).map(row).collect()
    }
}

pub(super) fn describe_layout(overview: &ClusterOverview, node: &Node) -> Option<LayoutStatus> {
    let ClusterOverview { root, layout, table, .. } = overview;
    let leaving = root.members.iter().filter(|it| layout.leaving.contains(&it.node));
    (layout.version != 0).then(|| LayoutStatus {
        version: layout.version,
        wanted_shards: layout.wanted_shards,
        map: Arc::clone(&layout.map),
        split: layout.split.clone(),
        progress: growth::progress(overview, node),
        split_obstacle: table.split_obstacle.clone(),
        placement: layout.placement.clone(),
        moves: layout.moves.clone(),
        leaving: leaving.map(|it| it.id.clone()).collect(),
        obstacle: table.obstacle.clone(),
        loads: table.loads.values().cloned().collect(),
    })
}

fn add_amounts(sum: &mut Status, of: &Status) {
    let pairs = [
        (&mut sum.engine_records, of.engine_records),
        (&mut sum.engine_payload_bytes, of.engine_payload_bytes),
        (&mut sum.engine_memory_bytes, of.engine_memory_bytes),
        (&mut sum.engine_waiting_bytes, of.engine_waiting_bytes),
        (&mut sum.engine_held_bytes, of.engine_held_bytes),
        (&mut sum.engine_waiting, of.engine_waiting),
        (&mut sum.engine_disk_bytes, of.engine_disk_bytes),
        (&mut sum.log_bytes, of.log_bytes),
        (&mut sum.log_segments, of.log_segments),
        (&mut sum.snapshot_bytes, of.snapshot_bytes),
    ];
    pairs.into_iter().for_each(|(sum, more)| *sum += more);
    // Most scripts are in every shard.
    sum.scripts = sum.scripts.max(of.scripts);
    // All have the same disk, and an idle root does not notice that it is slow.
    sum.fsync_p99_us = sum.fsync_p99_us.max(of.fsync_p99_us);
    sum.disk_slow = sum.disk_slow.take().or_else(|| of.disk_slow.clone());
}

/// These count since the start of the process, so they must not fall when a member leaves.
pub(super) fn add_counters(sum: &mut Status, of: &Status) {
    let pairs = [
        (&mut sum.engine_waited_reads, of.engine_waited_reads),
        (&mut sum.engine_flushes, of.engine_flushes),
        (&mut sum.fsyncs, of.fsyncs),
        (&mut sum.snapshots_made, of.snapshots_made),
        (&mut sum.snapshots_sent, of.snapshots_sent),
        (&mut sum.snapshots_installed, of.snapshots_installed),
        (&mut sum.cold_reads, of.cold_reads),
        (&mut sum.script_reruns, of.script_reruns),
        (&mut sum.writes, of.writes),
        (&mut sum.reads, of.reads),
        (&mut sum.forwarded, of.forwarded),
        (&mut sum.expired_keys, of.expired_keys),
        (&mut sum.evicted_keys, of.evicted_keys),
        (&mut sum.keyspace_hits, of.keyspace_hits),
        (&mut sum.keyspace_misses, of.keyspace_misses),
        (&mut sum.lazily_freed, of.lazily_freed),
    ];
    pairs.into_iter().for_each(|(sum, more)| *sum += more);
}
