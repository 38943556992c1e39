//! Detects groups that no member backs up or archives.
//!
//! Only a node's own settings can name a backup location, so moves and replacements can leave a
//! group without a member that has one. Every node is a member of the root group, and reports its
//! archive location there. Each node compares these reports with the members of every shard.
//!
//! If the node that created the last backup is reachable but has no backup settings, the operator
//! has disabled backups, and no alarm is raised. A member that restarts after that node was
//! replaced under the same name mistakes the new node for the old one, and raises no alarm either.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::backup::History;
use quorate_api::shards::{ShardId, name_groups};
use quorate_consensus::NodeId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::divergence::FRESH;

use super::{FORMAT, REPORT_INTERVAL};
use crate::cluster::health::gossip_interval::GossipInterval;
use crate::cluster::membership::stalls::StallDetector;
use crate::cluster::reports::{ShardStatusRow, StatusTable};
use crate::context::local::LocalNode;

/// The location that a node reports if it makes scheduled backups but has no archive.
pub(super) const NO_ARCHIVE: u64 = 0;
/// How long backups or archiving must be unconfigured before this is reported, so that a node
/// restart raises no alarm.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// A cluster whose last scheduled backup is older than this no longer expects backups.
const EXPECTED_FOR: Duration = Duration::from_hours(30 * 24);

/// A backup or archiving duty that no reachable member is configured and able to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CoverageGap {
    Backups,
    Archive,
    ArchiveOfShard(ShardId),
    /// The root group commits writes that none of its archiving members stores.
    StalledArchivers,
}

/// Tracks which nodes have backup settings, to detect groups that no node backs up or archives.
#[derive(Debug, Default)]
pub(crate) struct CoverageTracker {
    /// For each member with a backup schedule: the time of its last report, and the hash of its
    /// archive location.
    locations: BTreeMap<NodeId, (Mono, u64)>,
    /// When each current lapse in backup or archive coverage was first detected.
    seen_since: BTreeMap<CoverageGap, Mono>,
    /// The lapses in backup or archive coverage that have lasted long enough to be reported.
    lapses: Vec<CoverageGap>,
    /// The names of the nodes that are members of shards that are not being archived.
    holders: Vec<String>,
    /// The time of the last backup, and the Raft ID that its creator had when this node learned of
    /// the backup. A node that is rebuilt under the same name receives a new ID.
    creator: Option<(u64, NodeId)>,
    next_check: Mono,
}

impl CoverageTracker {
    pub(super) fn record(&mut self, node: NodeId, location: u64, now: Mono) {
        self.locations.insert(node, (now, location));
    }

    /// True if any member currently reports a backup location.
    pub(crate) fn has_location(&self) -> bool {
        !self.locations.is_empty()
    }

    pub(super) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        gossip_interval: &GossipInterval,
        table: &StatusTable,
        stalls: &StallDetector,
    ) {
        let now = replica.now();
        if now < self.next_check || planted::is(PlantedBug::CoverageUnchecked) {
            return;
        }
        self.next_check = now + REPORT_INTERVAL;
        self.locations.retain(|node, (at, _)| now.since(*at) < FRESH * gossip_interval.of(*node));
        // A partitioned node receives no reports, so it cannot tell whether the other nodes have
        // backup settings.
        let has_leader = replica.leader().is_some_and(|leader| is_present(replica, leader));
        let can_judge = has_leader && !local.is_shard() && replica.format() >= FORMAT;
        let found =
            if can_judge { self.find_lapses(local, replica, table, stalls) } else { Vec::new() };
        self.seen_since.retain(|lapse, _| found.contains(lapse));
        let slowest = replica.members().iter().map(|(node, _)| gossip_interval.of(node)).max();
        let delay = REPORTED_AFTER + REPORT_INTERVAL * slowest.unwrap_or(1);
        self.lapses = found;
        self.lapses.retain(|lapse| {
            let first_seen = *self.seen_since.entry(*lapse).or_insert(now);
            now.since(first_seen) >= delay
        });

        let rows = self.shards().into_iter().filter_map(|shard| table.shards.get(&shard));
        self.holders = rows.flat_map(|row| &row.status.members).map(|it| it.id.clone()).collect();
        self.holders.sort();
        self.holders.dedup();
    }

    fn find_lapses(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        table: &StatusTable,
        stalls: &StallDetector,
    ) -> Vec<CoverageGap> {
        let history = local.backup_history(replica);
        if let Some(last) = &history.last
            && self.creator.is_none_or(|(at_ms, _)| at_ms != last.at_ms)
        {
            // If the backup's creator is not a member, record ID 0, which matches no member.
            let node = replica.members().by_name(&last.by).map_or(NodeId(0), |(node, _)| node);
            self.creator = Some((last.at_ms, node));
        }
        if self.location(replica).is_none() {
            return self.find_abandoned(&history, replica);
        }
        // A shard without a leader accepts no writes, and has an alarm of its own.
        let is_unarchived =
            |row: &ShardStatusRow| {
                row.status.leader != 0
                    && !row.status.members.iter().any(|it| {
                        self.is_archiver(replica, &it.id) && !row.stalled.contains(&it.id)
                    })
            };
        let unarchived = table.shards.iter().filter(|(_, row)| is_unarchived(row));
        let mut lapses =
            Vec::from_iter(unarchived.map(|(shard, _)| CoverageGap::ArchiveOfShard(*shard)));
        // A stalled member has archived all entries that it knows of, so it raises no alarm itself.
        let mut archivers =
            self.locations.iter().filter(|(_, (_, location))| *location != NO_ARCHIVE);
        if stalls.has_healthy_majority() && archivers.all(|(node, _)| stalls.is_stalled(*node)) {
            lapses.push(CoverageGap::StalledArchivers);
        }
        lapses
    }

    /// Detects whether backups or archiving have stopped unintentionally, given that no member
    /// reports an archive location. If the node that made the last backup is still reachable, the
    /// operator is assumed to have removed its settings on purpose.
    fn find_abandoned(&self, history: &History, replica: &Replica) -> Vec<CoverageGap> {
        let Some(last) = &history.last else { return Vec::new() };
        let age_ms = replica.keyspace().timestamp_ms().saturating_sub(last.at_ms);
        if self.creator.is_some_and(|(_, node)| is_present(replica, node))
            || Duration::from_millis(age_ms) > EXPECTED_FOR
        {
            return Vec::new();
        }
        let backups = self.locations.is_empty().then_some(CoverageGap::Backups);
        backups.into_iter().chain(history.restorable.map(|_| CoverageGap::Archive)).collect()
    }

    /// Returns the hash of the location to which every group should be archived: this node's
    /// location if it has one, and otherwise another member's.
    fn location(&self, replica: &Replica) -> Option<u64> {
        let all = self.locations.get(&replica.node()).into_iter().chain(self.locations.values());
        all.map(|(_, location)| *location).find(|location| *location != NO_ARCHIVE)
    }

    pub(crate) fn is_archiver(&self, replica: &Replica, name: &str) -> bool {
        let report = replica.members().by_name(name).and_then(|(it, _)| self.locations.get(&it));
        report.is_some_and(|(_, location)| Some(*location) == self.location(replica))
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        let shard = |lapse: &CoverageGap| match lapse {
            CoverageGap::ArchiveOfShard(shard) => Some(*shard),
            CoverageGap::Backups | CoverageGap::Archive | CoverageGap::StalledArchivers => None,
        };
        self.lapses.iter().filter_map(shard).collect()
    }

    /// Returns the cause and the advice for an alarm, if scheduled backups have stopped because no
    /// reachable member has the backup settings.
    pub(crate) fn backup_lapse(&self) -> Option<(String, String)> {
        let cause = "scheduled backups have stopped, because no reachable member has backup-to";
        self.lapses
            .contains(&CoverageGap::Backups)
            .then(|| (cause.to_owned(), advice("all members")))
    }

    /// Returns the cause and the advice for an alarm, if a group is not archived because none of
    /// its reachable members both has the archive settings and stores new entries.
    pub(crate) fn archive_lapse(&self) -> Option<(String, String)> {
        if self.lapses.contains(&CoverageGap::StalledArchivers) {
            let cause = "writes are no longer archived, because every member with archive-every \
                has stopped storing new entries, for example because its disk is full";
            return Some((cause.to_owned(), advice("all members")));
        }
        if self.lapses.contains(&CoverageGap::Archive) {
            let cause = "writes are no longer archived, because no reachable member has backup-to \
                         and archive-every";
            return Some((cause.to_owned(), advice("all members")));
        }
        let shards = self.shards();
        if shards.is_empty() {
            return None;
        }
        let holders = self.holders.join(", ");
        let cause = format!(
            "writes to {} are not archived with the other groups, because the members on {holders} \
             have no archive-every, have a different backup-to, or are unreachable or stalled",
            name_groups(&shards, usize::MAX)
        );
        Some((cause, advice(&holders)))
    }
}

fn advice(nodes: &str) -> String {
    format!(
        "configure the cluster's backup-to and its other backup settings on {nodes}, and then \
         send SIGHUP or restart"
    )
}

fn is_present(replica: &Replica, node: NodeId) -> bool {
    node == replica.node() || replica.is_reachable(node)
}
