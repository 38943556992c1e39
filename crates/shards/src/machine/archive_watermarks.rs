//! Tracks the time up to which the log archives of all Raft groups are complete, for point-in-time
//! recovery (`docs/design/backups.md`).
//!
//! Every upload records how far its own group's archive reaches, as in an unsharded cluster. But
//! all groups are restored to a common time, and an idle group uploads no files. The `.ends` file
//! therefore extends each group's watermark with a time up to which no client write followed the
//! watermark's log index. Without that time, a point-in-time recovery would either fail at the
//! first idle group, or lose the last writes of a group whose archive is behind.
//!
//! A node computes the watermarks of its local members, and reads the other watermarks from the
//! cluster-wide status table.
//!
//! If a shard is not archived, or its archive is overdue, its watermark contains its last applied
//! index. A restore to the end of the archive then detects the missing entries, and fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::backup::Schedule;
use quorate_api::backup::archive::{ArchiveStatus, RecoveryPoint, UploadRequest};
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{Api as _, Status};
use quorate_env::Mono;
use quorate_node::shards::{ArchiveProgress, StatusTable};
use tokio::sync::oneshot;

use super::ShardHost;
use crate::member::{Member, REPORT_EVERY};

/// The maximum number of watermark uploads per archive interval.
const UPLOADS_PER_INTERVAL: u32 = 4;
/// The shutdown timeout for determining the final archive watermarks, and again for uploading them.
const SHUTDOWN_STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's record of how far each Raft group's log archive is complete.
#[derive(Debug, Default)]
pub(super) struct ArchiveWatermarks {
    /// The backup schedule. The other fields are valid only for its backup location and encryption
    /// key, and are reset when the schedule changes.
    schedule: Option<Schedule>,
    /// The archive progress of each group, including the root group, whose local member knows the
    /// last archived entry.
    groups: BTreeMap<ShardId, GroupProgress>,
    /// The most recently uploaded watermarks, indexed by shard ID. Index 0 is the root group.
    stored: Vec<RecoveryPoint>,
    /// When this node last attempted to upload the watermarks.
    tried_at: Option<Mono>,
    /// The error message of the last watermark upload, if that upload failed.
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct GroupProgress {
    row: ArchiveProgress,
    /// The group's next watermark. Its timestamp becomes valid once all client writes up to its log
    /// index have been archived.
    pending: Option<RecoveryPoint>,
}

fn archive_of(status: &Status) -> Option<&ArchiveStatus> {
    status.backup.as_ref()?.archive.as_ref()
}

impl ShardHost {
    /// Periodically advances and uploads the archive watermarks, until the node shuts down.
    pub(super) async fn maintain_watermarks(self) {
        while !self.0.is_draining.get() {
            self.0.env.clock.sleep(REPORT_EVERY).await;
            if self.refresh_watermarks() {
                self.prepare_watermarks(self.latest_timestamp(|row| row.archived_ms)).await;
                self.upload_watermarks().await;
            }
        }
    }

    /// Runs `draining`, during which the members archive their last entries, and then uploads the
    /// final watermarks. An operator who stops the cluster after a mistake needs both the entries
    /// and the watermarks for point-in-time recovery.
    pub(super) async fn with_final_watermarks(&self, draining: impl Future<Output = ()>) {
        let clock = &self.0.env.clock;
        if self.root().archive().is_none() {
            return draining.await;
        }
        let preparing = async {
            // Wait for the members' next status reports, which contain the times of the last
            // writes.
            clock.sleep(2 * REPORT_EVERY).await;
            if self.refresh_watermarks() {
                for group in self.0.watermarks.borrow_mut().groups.values_mut() {
                    group.pending = None;
                }
                self.prepare_watermarks(u64::MAX).await;
            }
        };
        first(preparing, clock.sleep(SHUTDOWN_STEP_TIMEOUT)).await;
        draining.await;
        let uploading = async {
            let is_pending =
                || self.0.watermarks.borrow().groups.values().any(|group| group.pending.is_some());
            while self.refresh_watermarks() && is_pending() {
                clock.sleep(REPORT_EVERY / 4).await;
            }
            self.0.watermarks.borrow_mut().tried_at = None;
            self.upload_watermarks().await;
        };
        first(uploading, clock.sleep(SHUTDOWN_STEP_TIMEOUT)).await;
    }

    /// Updates the watermarks from the archive progress of the local members. Returns false if log
    /// archiving is not configured.
    fn refresh_watermarks(&self) -> bool {
        let root = self.root();
        let watermarks = &mut *self.0.watermarks.borrow_mut();
        let schedule = root.archive().map(|(schedule, _)| schedule);
        if watermarks.schedule != schedule {
            *watermarks = ArchiveWatermarks { schedule, ..ArchiveWatermarks::default() };
            root.tell_ends(0);
        }
        let Some(schedule) = &watermarks.schedule else { return false };
        let shards = self.members().into_iter().filter(Member::serves);
        let statuses = shards.map(|member| (member.shard(), member.status()));
        let refresh = |(shard, status): (ShardId, Arc<Status>)| {
            let backup = status.backup.as_ref().filter(|backup| backup.schedule == *schedule)?;
            let archive = backup.archive.as_ref()?;
            let end = archive.end?;
            let mut group = watermarks.groups.get(&shard).copied().unwrap_or_default();
            if let Some(pending) = group.pending.take_if(|point| point.index <= archive.settled) {
                group.row.end = RecoveryPoint { index: end.index, at_ms: pending.at_ms };
            }
            group.row.stamp_ms = status.stamp_ms;
            group.row.archived_ms = end.at_ms;
            Some((shard, group))
        };
        let statuses = statuses.chain([(ShardId::ROOT, Arc::new(root.status()))]);
        watermarks.groups = statuses.filter_map(refresh).collect();
        true
    }

    /// Returns the maximum, over all local and remote groups, of the timestamp that `time` selects.
    fn latest_timestamp(&self, time: impl Fn(&ArchiveProgress) -> u64) -> u64 {
        let watermarks = self.0.watermarks.borrow();
        let table = self.root().table();
        let own = watermarks.groups.values().map(|group| &group.row);
        own.chain(table.shards.values().map(|row| &row.archive)).map(time).max().unwrap_or(0)
    }

    /// Creates a pending watermark, using a linearizable read, for each local member whose
    /// watermark is older than `due_ms`. The new timestamp is that of the latest applied entry of
    /// any group, because a node's own clock says nothing about the timestamps in the archive.
    async fn prepare_watermarks(&self, due_ms: u64) {
        let at_ms = self.latest_timestamp(|row| row.stamp_ms);
        let is_due = |shard: ShardId| {
            let group = self.0.watermarks.borrow().groups.get(&shard).copied();
            group.is_some_and(|group| {
                group.pending.is_none() && group.row.end.at_ms < due_ms.min(at_ms)
            })
        };
        let ask = |member: &Member| {
            (member.shard(), member.ask(|node| async move { node.read_index().await }))
        };
        let reads =
            Vec::from_iter(self.members().iter().filter(|member| is_due(member.shard())).map(ask));
        // If the read fails, for example because the group has no leader, the next round retries
        // it.
        let set_pending = |shard: ShardId, index: Option<u64>| {
            if let Some(group) = self.0.watermarks.borrow_mut().groups.get_mut(&shard) {
                group.pending = index.map(|index| RecoveryPoint { index, at_ms }).or(group.pending);
            }
        };
        if is_due(ShardId::ROOT) && self.should_upload_watermarks() {
            set_pending(ShardId::ROOT, self.root().read_index().await.ok());
        }
        for (shard, index) in reads {
            set_pending(shard, index.await.and_then(Result::ok));
        }
    }

    /// Returns true if this node should upload the archive watermarks. After the first rebalance
    /// there may be many nodes, so normally only the root group's leader uploads. Another node
    /// uploads during its shutdown, or if the leader of one of its groups does not archive to the
    /// same location.
    fn should_upload_watermarks(&self) -> bool {
        if self.0.is_draining.get()
            || self.layout().is_some_and(|layout| layout.placement.is_empty())
        {
            return true;
        }
        let root = self.root().status();
        let table = self.root().table();
        let watermarks = self.0.watermarks.borrow();
        let root_leader = root
            .members
            .iter()
            .filter(|member| member.node == root.leader)
            .map(|member| &member.id);
        let shard_leaders =
            watermarks.groups.keys().filter_map(|shard| Some(&table.shards.get(shard)?.status.id));
        root.role == Role::Leader
            || root_leader
                .chain(shard_leaders)
                .any(|leader| !self.root().shares_archive_with(leader))
    }

    /// Returns the archive watermark of the root group, followed by the watermark of each shard.
    fn all_watermarks(&self) -> Vec<RecoveryPoint> {
        let known = self.0.watermarks.borrow();
        let table = self.root().table();
        let unarchived = self.root().unarchived_shards();
        let end = |shard| {
            let own = known.groups.get(&shard).map(|group| group.row.end).unwrap_or_default();
            let reported = match table.shards.get(&shard) {
                Some(row) if unarchived.contains(&shard) => {
                    RecoveryPoint { index: row.status.applied, at_ms: 0 }
                }
                Some(row) if self.root().shares_archive_with(&row.status.id) => row.archive.end,
                _ => RecoveryPoint::default(),
            };
            RecoveryPoint {
                index: own.index.max(reported.index),
                at_ms: own.at_ms.max(reported.at_ms),
            }
        };
        (0..=self.layout().map_or(0, |layout| layout.map.count())).map(ShardId).map(end).collect()
    }

    /// Uploads the watermarks to the backup location if they have changed, subject to a rate limit.
    async fn upload_watermarks(&self) {
        let is_due = self.refresh_watermarks() && self.should_upload_watermarks();
        let Some((schedule, uploader)) = self.root().archive() else { return };
        if !is_due {
            return;
        }
        let now = self.0.env.clock.now();
        let every = schedule.archive_every.unwrap_or_default();
        let ends = self.all_watermarks();
        {
            let known = &mut *self.0.watermarks.borrow_mut();
            let is_early = |at| now.since(at) < every / UPLOADS_PER_INTERVAL;
            let is_known = ends.iter().any(|end| end.at_ms > 0);
            if !is_known || ends == known.stored || known.tried_at.is_some_and(is_early) {
                return;
            }
            known.tried_at = Some(now);
        }
        let Status { cluster, id: by, .. } = self.root().status();
        let (done, response) = oneshot::channel();
        // The send fails only if the process is exiting. That also drops `done`, so the wait for
        // the response ends.
        drop(
            uploader.send(UploadRequest::StoreEnds { cluster, by, ends: ends.clone(), done }).await,
        );
        let Ok(outcome) = response.await else { return };
        let known = &mut *self.0.watermarks.borrow_mut();
        match &outcome {
            _ if known.schedule != Some(schedule) => return,
            Ok(()) => {
                let complete_ms = ends.iter().map(|end| end.at_ms).min().unwrap_or(0);
                self.root().tell_ends(complete_ms.max(self.root().table().ends_ms));
                known.stored = ends;
            }
            Err(why) if known.failure.is_none() => {
                tracing::warn!("can't add to the archive: {why}");
            }
            Err(_) => {}
        }
        known.failure = outcome.err();
    }
}

impl ArchiveWatermarks {
    /// Returns the archive progress of `shard` for this node's status report. `status` describes
    /// the shard's local member.
    pub(super) fn row(&self, shard: ShardId, status: &Status) -> ArchiveProgress {
        let from = archive_of(status).and_then(|archive| archive.restorable).map(|span| span.0);
        let mut row = self.groups.get(&shard).map(|group| group.row).unwrap_or_default();
        if archive_of(status).is_some_and(|archive| archive.is_overdue) {
            row.end.index = status.applied;
        }
        ArchiveProgress { from_ms: from.map_or(0, |from| from.at_ms), ..row }
    }

    /// Extends the root group's archive status in `status` to cover all shards. A remote shard
    /// affects only the restorable time range: its own members raise its alarms, or the root group
    /// does if the shard is not archived.
    pub(super) fn merge_into_status(&self, status: &mut Status, table: &StatusTable) {
        let Some(total) = status.backup.as_mut().and_then(|backup| backup.archive.as_mut()) else {
            return;
        };
        let span = |shard: ShardId, archive: &ArchiveStatus| {
            let (from, to) = archive.restorable?;
            let end = self.stored.get(usize::from(shard.0)).filter(|end| end.index <= to.index);
            let at_ms = end.map_or(0, |end| end.at_ms).max(table.ends_ms).max(to.at_ms);
            Some((from, RecoveryPoint { at_ms, ..to }))
        };
        total.restorable = span(ShardId::ROOT, total);
        for entry in &status.shards {
            let own = entry.member.as_deref().and_then(archive_of);
            let reported =
                table.shards.get(&entry.shard).map(|row| row.archive).filter(|row| row.from_ms > 0);
            let times = match own {
                Some(own) => span(entry.shard, own).map(|(from, to)| (from.at_ms, to.at_ms)),
                None => reported.map(|row| (row.from_ms, row.archived_ms.max(table.ends_ms))),
            };
            total.restorable =
                total.restorable.zip(times).map(|((first, last), (from_ms, to_ms))| {
                    let from = RecoveryPoint { at_ms: first.at_ms.max(from_ms), ..first };
                    (from, RecoveryPoint { at_ms: last.at_ms.min(to_ms).max(from.at_ms), ..last })
                });
            if let Some(own) = own {
                merge_archive_status(total, entry.shard, own);
            }
        }
        let describe_failure = |why| format!("{} reports: {why}", status.id);
        total.failure =
            total.failure.take().or_else(|| self.failure.as_ref().map(describe_failure));
    }
}

/// Merges the lag, errors and counters of one shard's archive into `total`.
fn merge_archive_status(total: &mut ArchiveStatus, shard: ShardId, archive: &ArchiveStatus) {
    total.lag_ms = total.lag_ms.max(archive.lag_ms);
    total.is_overdue |= archive.is_overdue;
    if total.gap.is_none() && archive.gap.is_some() {
        total.gap = archive.gap;
        total.shard_of_gap = Some(shard);
    }
    if total.failure.is_none() {
        total.failure = archive.failure.as_ref().map(|why| format!("shard {shard}: {why}"));
    }
    total.counts.files += archive.counts.files;
    total.counts.bytes += archive.counts.bytes;
    total.counts.failures += archive.counts.failures;
    total.counts.gaps += archive.counts.gaps;
}
