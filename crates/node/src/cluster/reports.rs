//! Distributes the status of all nodes and shards (`docs/design/shards.md`). Each node reports its
//! load and its shards to the root group's leader, which responds with a table for the whole
//! cluster. The table is never persisted.

pub(crate) mod codec;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Status;
use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::growth::SplitProgress;
use quorate_api::placement::ReportedLoad;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role};
use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

/// Once a shard's last report is this old, a report from any member replaces it, even if the old
/// report came from the leader.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// A shard for which no report has arrived for this long is considered to have no leader.
const LEADERLESS_AFTER: Duration = Duration::from_secs(5);

/// The status of a shard, as reported by one of its members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardStatusRow {
    /// The reporting member's status. Only some of the fields are sent to other nodes.
    pub status: Arc<Status>,
    /// The voters that are eligible for a leadership transfer. Only the shard's leader reports
    /// this.
    pub successors: Vec<String>,
    /// The members that respond but make no replication progress. Only the shard's leader reports
    /// this, and only while a majority is healthy.
    pub stalled: Vec<String>,
    /// Whether the shard is several seconds late in copying a change to users, functions or
    /// settings from the root group. Only the shard's leader reports this.
    pub lacks_copy: bool,
    /// Whether the shard is in an unfinished split, or still stores keys that a split has assigned
    /// to the other shard.
    pub is_in_split: bool,
    /// The root group's log index that the shard leader's node had applied before the leader
    /// confirmed the shard's voters with a linearizable read. 0 if the voters are unconfirmed.
    pub confirmed: u64,
    /// The progress of the shard's archive, if archiving is enabled.
    pub archive: ArchiveProgress,
    /// The estimated size of the keys that must not be evicted, or 0 before the first sample. Valid
    /// only if the shard has evictable keys under the prefixes that are configured as caches.
    pub kept_bytes: u64,
}

/// The archive progress of one group, as shared with all nodes. Times are Unix milliseconds, and 0
/// means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// The timestamp of the last applied entry.
    pub stamp_ms: u64,
    /// The timestamp of the last archived entry.
    pub archived_ms: u64,
    /// The start of the newest time range that is available for point-in-time recovery.
    pub from_ms: u64,
    /// The archive watermark: the index of an archived entry, and a time up to which no client
    /// write has followed that entry.
    pub end: RecoveryPoint,
}

impl ArchiveProgress {
    /// Copies the restorable range from `other`, unless this row's reporter knows the range itself.
    /// The watermark is not copied, because it is valid only for its reporter's backup location.
    fn complete_from(&mut self, other: &Self) {
        // Only a member that archives the group reports a timestamp.
        if self.stamp_ms == 0 && other.from_ms >= self.from_ms.max(1) {
            self.from_ms = other.from_ms;
            self.archived_ms = self.archived_ms.max(other.archived_ms);
        }
    }
}

impl ShardStatusRow {
    /// Returns the status of this shard's member on the node `name`.
    pub fn member(&self, name: &str) -> Option<&MemberStatus> {
        self.status.members.iter().find(|member| member.id == name)
    }

    /// Ranks reports about one shard by authority: first by term, then a leader's report, then a
    /// report from a member that knows the leader.
    fn rank(&self) -> (u64, bool, bool) {
        (self.status.term, self.status.role == Role::Leader, self.status.leader != 0)
    }
}

/// The status of all nodes and shards, as collected by the root group's leader. A single node's
/// report uses the same type, with only that node's data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatusTable {
    /// The load of each node, by node name.
    pub loads: BTreeMap<String, ReportedLoad>,
    /// The reported status of each shard.
    pub shards: BTreeMap<ShardId, ShardStatusRow>,
    /// Asks each shard's leader to [confirm](ShardStatusRow::confirmed) its voters after its node
    /// has applied this log index of the root group. 0 if no confirmation is requested.
    pub asked: u64,
    /// The reason why a required shard move is blocked, if any.
    pub obstacle: Option<String>,
    /// The reason why the current split is waiting, or why the next split cannot be planned.
    pub split_obstacle: Option<String>,
    /// The progress of the latest split, as reported by the leader of the group being split.
    pub progress: Option<SplitProgress>,
    /// The time up to which the watermark file in the backup location shows the archives of all
    /// groups to be complete.
    pub ends_ms: u64,
}

impl StatusTable {
    /// The names of the nodes that have a stalled member in any shard.
    pub fn stalled_nodes(&self) -> BTreeSet<&str> {
        self.shards.values().flat_map(|row| &row.stalled).map(String::as_str).collect()
    }
}

/// A root group member's copy of the cluster status table. A new leader continues from the last
/// table that it received.
#[derive(Debug, Default)]
pub(crate) struct StatusCollector {
    pub(crate) table: Arc<StatusTable>,
    /// When each shard's current report arrived. Only the root group's leader maintains this.
    received_at: BTreeMap<ShardId, Mono>,
}

impl StatusCollector {
    /// Merges a status report from the node `from` and responds with the full table.
    pub(crate) fn on_report(&mut self, replica: &Replica, from: NodeId, report: Bytes) {
        match StatusTable::decode(report) {
            Ok(report) => {
                self.merge(report, replica.now());
                replica.send_frame(from, LinkKind::Bulk, &self.frame());
            }
            Err(error) => tracing::warn!(from = from.0, %error, "malformed report of a machine"),
        }
    }

    /// Replaces the local status table with the received table, if `from` is the root group's
    /// leader.
    pub(crate) fn on_table(&mut self, replica: &Replica, from: NodeId, table: Bytes) {
        match StatusTable::decode(table) {
            Ok(table) if replica.leader() == Some(from) => {
                *self = Self { table: Arc::new(table), received_at: BTreeMap::new() };
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(from = from.0, %error, "malformed table of the shards"),
        }
    }

    pub(crate) fn frame(&self) -> Frame {
        Frame::Table { table: self.table.encode() }
    }

    pub(crate) fn merge(&mut self, report: StatusTable, now: Mono) {
        let table = Arc::make_mut(&mut self.table);
        table.loads.extend(report.loads);
        let position = |of: &Option<SplitProgress>| of.as_ref().map(|it| (it.number, it.step));
        if position(&report.progress) >= position(&table.progress) {
            table.progress = report.progress;
        }
        for (shard, mut row) in report.shards {
            let is_fresh = now.since(*self.received_at.entry(shard).or_insert(now)) < STALE_AFTER;
            let outranks =
                |old: &ShardStatusRow| old.status.id != row.status.id && old.rank() > row.rank();
            // A leader without backup settings does not know what the other members have archived.
            if let Some(old) = table.shards.get_mut(&shard) {
                if is_fresh && outranks(old) {
                    old.archive.complete_from(&row.archive);
                    continue;
                }
                row.archive.complete_from(&old.archive);
            }
            table.shards.insert(shard, row);
            self.received_at.insert(shard, now);
        }
    }

    /// Removes nodes that have left the cluster from the table, and marks shards without a recent
    /// report as leaderless.
    pub(crate) fn expire(&mut self, now: Mono, is_member: impl Fn(&str) -> bool) {
        let table = Arc::make_mut(&mut self.table);
        table.loads.retain(|name, _| is_member(name));
        for (shard, row) in &mut table.shards {
            let age = now.since(*self.received_at.entry(*shard).or_insert(now));
            if age >= LEADERLESS_AFTER && row.status.leader != 0 {
                let status = Arc::make_mut(&mut row.status);
                status.leader = 0;
                status.role = Role::Follower;
                for member in &mut status.members {
                    member.leader = false;
                    member.alive = false;
                }
                row.successors.clear();
                row.stalled.clear();
            }
        }
        assert_eq!(self.received_at.len(), table.shards.len(), "each shard has one arrival time");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_supplies_the_restorable_range_if_the_leader_does_not_archive() {
        let mut reports = StatusCollector::default();
        let end = RecoveryPoint { index: 5, at_ms: 8 };
        let known = ArchiveProgress { stamp_ms: 9, archived_ms: 8, from_ms: 7, end };
        let range = ArchiveProgress { archived_ms: 8, from_ms: 7, ..ArchiveProgress::default() };
        let without_backup = ArchiveProgress { from_ms: 0, ..known };
        for (id, role, archive, expected) in [
            ("a", Role::Leader, ArchiveProgress::default(), ArchiveProgress::default()),
            ("b", Role::Follower, known, range),
            ("c", Role::Follower, ArchiveProgress::default(), range),
            ("a", Role::Leader, ArchiveProgress::default(), range),
            ("a", Role::Leader, without_backup, without_backup),
            ("b", Role::Follower, known, without_backup),
        ] {
            let status = Status { id: id.to_owned(), role, ..Status::default() };
            let row =
                ShardStatusRow { status: status.into(), archive, ..ShardStatusRow::default() };
            let shards = [(ShardId(1), row)].into();
            reports.merge(StatusTable { shards, ..StatusTable::default() }, Mono::default());
            assert_eq!(reports.table.shards[&ShardId(1)].archive, expected, "{id}");
        }
    }

    #[test]
    fn a_shards_status_comes_from_its_newest_leader_until_that_report_is_stale() {
        let mut reports = StatusCollector::default();
        for (second, id, term, role, expected) in [
            (0, "a", 1, Role::Follower, "a"),
            (0, "b", 1, Role::Leader, "b"),
            (1, "a", 1, Role::Follower, "b"),
            (1, "c", 2, Role::Leader, "c"),
            (2, "b", 1, Role::Leader, "c"),
            (4, "a", 2, Role::Follower, "a"),
        ] {
            let status = Status { id: id.to_owned(), term, role, leader: 7, ..Status::default() };
            let shards = [(
                ShardId(1),
                ShardStatusRow { status: status.into(), ..ShardStatusRow::default() },
            )]
            .into();
            reports.merge(
                StatusTable { shards, ..StatusTable::default() },
                Mono(Duration::from_secs(second)),
            );
            assert_eq!(reports.table.shards[&ShardId(1)].status.id, expected, "{second} {id}");
        }
        for (second, leader) in [(8, 7), (9, 0)] {
            reports.expire(Mono(Duration::from_secs(second)), |_| true);
            assert_eq!(reports.table.shards[&ShardId(1)].status.leader, leader);
        }
    }
}
