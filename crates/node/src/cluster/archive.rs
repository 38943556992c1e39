//! Coordinates the archive, a continuous copy of the Raft log in the backup location that enables
//! point-in-time recovery (`docs/design/backups.md`). This module tracks how much of the log is
//! archived, decides which member uploads next, and retains unarchived entries in the log.
//!
//! ```text
//!   log   | ... compacted | archived ... | housekeeping only | pending ..... | not applied |
//!                                        ^ end               ^ settled   ^ ^ ^ marks
//! ```
//!
//! Members gossip the archive's progress, because a log entry that recorded the progress would
//! itself need archiving. No consensus is required: committed entries are identical on all members,
//! so it is harmless if two members upload the same entries.

mod coverage;
pub(crate) mod marks;
pub(crate) mod report;
mod schedule;
mod shortfall;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::archive::{
    ArchiveCounts, ArchiveStatus, Gap, RecoveryPoint, UploadRequest,
};
use quorate_api::backup::{History, RecoveryStart, Schedule, Success};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::divergence::FRESH;
use quorate_replica::frames::Frame;
use tokio::sync::{Notify, mpsc};

pub(crate) use self::coverage::CoverageTracker;
use self::coverage::NO_ARCHIVE;
use self::marks::FileBoundaries;
use self::report::{Progress, Report, UploadState};
use self::shortfall::MissingEntryTimer;
use crate::cluster::health::gossip_interval::GossipInterval;
use crate::cluster::membership::stalls::StallDetector;
use crate::cluster::reports::StatusTable;
use crate::context::local::LocalNode;

/// The lowest cluster format in which all members understand archive reports.
pub(crate) const FORMAT: u64 = 4;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// If an upload attempt makes no progress for this long, another member may start its own.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// The minimum time by which an upload may exceed the archive interval before the archive is
/// reported as overdue. This leaves enough time for another member to take over.
const GRACE_MIN: Duration = Duration::from_secs(30);
/// How long to wait for an unreachable member, which may have the only copy of unarchived entries,
/// before accepting a gap in the archive.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the only archiving member may lack a committed entry before it records the entry as
/// missing in the backup location.
const SHORTFALL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct ArchiveConfig {
    /// A hash of the backup location. Reports that carry a different hash are ignored.
    location: u64,
    interval: Duration,
}

impl ArchiveConfig {
    /// How long an entry may remain unarchived before the archive is overdue.
    fn overdue_after(self) -> Duration {
        self.interval.saturating_add(self.interval.max(GRACE_MIN))
    }
}

/// This member's most recent upload attempt, if it failed.
#[derive(Debug)]
pub(crate) struct FailedAttempt {
    pub(crate) why: String,
    pub(crate) at: Mono,
    pub(crate) consecutive: u32,
}

/// The state of the archive in the current backup location. It is reset when the location changes.
#[derive(Debug, Default)]
pub(crate) struct LocationState {
    pub(crate) progress: Progress,
    pub(crate) marks: FileBoundaries,
    /// The latest report from each other member, and when the report arrived.
    reports: BTreeMap<NodeId, (Mono, Report)>,
    /// The index of the last archived entry, as verified by this member's own listing or upload.
    pub(crate) verified_end: Option<u64>,
    pub(crate) failed: Option<FailedAttempt>,
    /// Since when an upload has been due without any member working on it.
    due_since: Option<Mono>,
    /// Since when the next entry to archive has been missing from the logs of all reporting
    /// members.
    missing_since: Option<Mono>,
    pub(crate) shortfall: MissingEntryTimer,
}

#[derive(Debug, Default)]
pub(crate) struct ArchiveCoordinator {
    setting: Option<ArchiveConfig>,
    pub(crate) state: LocationState,
    /// When this member's current upload attempt last made progress. `None` between attempts.
    pub(crate) last_progress_at: Option<Mono>,
    /// Wakes the task in [`upload`] to start an upload attempt.
    pub(crate) wakeup: Rc<Notify>,
    /// Sends I/O requests to the task that accesses the backup location. `None` until this member's
    /// upload task has started.
    pub(crate) errands: Option<mpsc::Sender<UploadRequest>>,
    /// When this member last sent its archive report, and the activity that it reported.
    pub(crate) last_report: Option<(Mono, UploadState)>,
    last_report_bytes: Bytes,
    /// The applied index when this member began to shut down. Entries up to this index are uploaded
    /// without waiting for the archive interval.
    drain_index: Option<Index>,
    /// Suspends uploads while this shard, newly created by a split, is not yet in the shard map. If
    /// the split were abandoned, the next new shard would reuse the cluster ID and mistake the
    /// uploaded files for its own.
    pub(crate) awaits_map: bool,
    pub(crate) counts: ArchiveCounts,
    pub(crate) coverage: CoverageTracker,
}

/// Returns the index just before the first log entry that this member can archive. In a shard
/// created by a split, entries from before the split belong to the parent's archive.
pub(crate) fn log_base(replica: &Replica) -> u64 {
    let split = replica.catalog().forked_at().0.saturating_sub(1);
    replica.group().map_or(0, |group| group.first().prev().0.max(split))
}

/// Returns the last successful backup, if it is stored in the backup location of `schedule`.
fn last_backup<'a>(history: &'a History, schedule: &Schedule) -> Option<&'a Success> {
    history.last.as_ref().filter(|last| last.place == schedule.place())
}

/// Returns the log index of the last successful backup in the configured location, and the
/// restorable range of the archive that was recorded with that backup.
fn recorded_backup(local: &LocalNode, replica: &Replica) -> Option<(u64, Option<RecoveryStart>)> {
    let history = local.backup_history(replica);
    let last = last_backup(&history, local.config.backups.as_ref()?)?;
    Some((last.index, history.restorable))
}

/// Returns the log index up to which the backup history accounts for every gap in the archive.
///
/// This can be lower than the last backup's index. A gap triggers a backup, and if that backup runs
/// before the first file after the gap is uploaded, it does not detect the gap.
pub(crate) fn checked_index(local: &LocalNode, replica: &Replica) -> u64 {
    recorded_backup(local, replica).map_or(0, |(backup, restorable)| {
        restorable.map_or(backup, |it| it.checked.max(it.from.index).min(backup))
    })
}

impl ArchiveCoordinator {
    /// Applies the node's backup schedule, and tells the replica which entries to retain for the
    /// archive. At startup, call this before the event loop runs and can compact the log.
    pub(crate) fn set_schedule(&mut self, schedule: Option<&Schedule>, replica: &mut Replica) {
        let setting = schedule.and_then(|schedule| {
            // Exclude the key IDs from the hash, so that rotating encryption keys does not restart
            // the archive.
            let location = Schedule { key_ids: String::new(), ..schedule.clone() }.place();
            let location = xxhash_rust::xxh3::xxh3_64(location.as_bytes());
            Some(ArchiveConfig { location, interval: schedule.archive_every? })
        });
        if setting.map(|it| it.location) != self.location() {
            self.state = LocationState::default();
        }
        self.setting = setting;
        replica.keep_for_archive(setting.map(|_| Index(self.archived())));
    }

    pub(crate) fn location(&self) -> Option<u64> {
        self.setting.map(|setting| setting.location)
    }

    /// Returns the index of the last archived entry, or 0 if the archive is empty or its end is
    /// unknown.
    pub(crate) fn archived(&self) -> u64 {
        self.state.progress.reach.map_or(0, |reach| reach.end.index)
    }

    /// Checks on each tick that every group has a member with the backup settings.
    pub(crate) fn check_coverage(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        gossip_interval: &GossipInterval,
        table: &StatusTable,
        stalls: &StallDetector,
    ) {
        if replica.group().is_none() {
            return;
        }
        if local.config.backups.is_some() && !local.is_shard() {
            self.coverage.record(
                replica.node(),
                self.location().unwrap_or(NO_ARCHIVE),
                replica.now(),
            );
            if self.setting.is_none() {
                self.send_report(NO_ARCHIVE, replica, gossip_interval);
            }
        }
        self.coverage.on_tick(local, replica, gossip_interval, table, stalls);
    }

    /// Starts an upload attempt if one is due. `committed` is the highest index that another member
    /// is known to have applied.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip_interval: &GossipInterval,
        committed: u64,
    ) {
        let Some(setting) = self.setting else { return };
        if replica.group().is_none() {
            return;
        }
        if replica.is_forking() {
            return replica.keep_for_archive(Some(replica.applied()));
        }
        let split = replica.catalog().forked_at().0.saturating_sub(1);
        replica.keep_for_archive(Some(Index(self.archived().max(split))));
        let replica = &*replica;
        let now = replica.now();
        let state = &mut self.state;
        state.reports.retain(|node, (at, _)| {
            now.since(*at) < FRESH * gossip_interval.of(*node) && replica.is_reachable(*node)
        });
        state.marks.record(replica, Index(state.progress.settled));
        // If another member archives too, allow it the usual time to upload the entries.
        let timeout =
            if state.reports.is_empty() { SHORTFALL_TIMEOUT } else { setting.overdue_after() };
        let available = replica.applied().0.max(state.progress.settled);
        state.shortfall.observe(available, committed, now, timeout);
        let is_lost = self.missing_entries(replica).is_some();
        self.state.missing_since = is_lost.then(|| self.state.missing_since.unwrap_or(now));
        if self.should_start_attempt(setting.interval, local, replica) {
            assert!(self.last_progress_at.is_none(), "only one upload attempt runs at a time");
            self.last_progress_at = Some(now);
            self.wakeup.notify_one();
        }
        self.send_report(setting.location, replica, gossip_interval);
    }

    /// Returns the range of unarchived entries that this member and all reporting members have
    /// already removed from their logs.
    fn missing_entries(&self, replica: &Replica) -> Option<Gap> {
        let others = self.state.reports.values().map(|(_, report)| report.log_base);
        let archived = self.archived();
        let last = others.fold(log_base(replica), u64::min);
        (archived > 0 && last > archived).then_some(Gap { first: archived + 1, last })
    }

    /// Returns the unarchived entries that are considered permanently lost, because no member has
    /// reported having them within the waiting period.
    fn confirmed_gap(&self, replica: &Replica) -> Option<Gap> {
        let all_have_reported = self.state.reports.len() + 1 >= replica.members().iter().count();
        let waited = replica.now().since(self.state.missing_since?);
        let timeout = if all_have_reported { FRESH } else { UNREACHABLE_TIMEOUT };
        let gap = self.missing_entries(replica)?;
        (waited >= timeout).then_some(gap)
    }

    fn is_stalled(&self, now: Mono) -> bool {
        self.last_progress_at.is_some_and(|at| now.since(at) >= STALLED_AFTER)
    }

    fn activity(&self, replica: &Replica) -> UploadState {
        match self.last_progress_at {
            Some(_) if !self.is_stalled(replica.now()) => UploadState::Working,
            None if self.state.failed.is_none() && replica.has_state() => UploadState::Idle,
            _ => UploadState::Unable,
        }
    }

    /// Returns the reason why this member's current upload has stalled or its last upload failed.
    fn failure(&self, now: Mono) -> Option<&str> {
        let stalled = self.is_stalled(now).then_some("the backup location does not respond");
        stalled.or_else(|| Some(self.state.failed.as_ref()?.why.as_str()))
    }

    /// Sends this member's archive report to the other members, periodically and whenever an upload
    /// attempt starts or ends.
    fn send_report(&mut self, location: u64, replica: &Replica, gossip_interval: &GossipInterval) {
        let now = replica.now();
        let activity = self.activity(replica);
        let is_current =
            |(at, reported): (Mono, _)| reported == activity && now.since(at) < REPORT_INTERVAL;
        if self.last_report.is_some_and(is_current) {
            return;
        }
        self.last_report = Some((now, activity));
        let progress = self.state.progress;
        let failure = self.failure(now).map(str::to_owned);
        let report = Report { location, progress, log_base: log_base(replica), activity, failure };
        let encoded = report.encode();
        let has_changed = encoded != self.last_report_bytes;
        self.last_report_bytes = encoded;
        let frame = Frame::Archive { report: self.last_report_bytes.clone() };
        for (node, _) in replica.members().iter().filter(|(node, _)| *node != replica.node()) {
            if has_changed || gossip_interval.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &frame);
            }
        }
    }

    /// Records an archive report received from the member `from`.
    pub(crate) fn on_report(&mut self, from: NodeId, report: Bytes, now: Mono) {
        match Report::decode(report)
            .inspect(|report| self.coverage.record(from, report.location, now))
        {
            Ok(report) if Some(report.location) == self.location() => {
                self.merge_progress(report.progress);
                self.state.reports.insert(from, (now, report));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(from = from.0, %error, "malformed report of the archive"),
        }
    }

    /// Merges archive progress observed by this member or reported by another, and logs any new
    /// gap.
    pub(crate) fn merge_progress(&mut self, update: Progress) {
        let before = self.state.progress;
        self.state.progress.merge(update);
        let after = self.state.progress;
        assert!(after.settled >= before.settled, "a late report must not undo archive progress");
        if (after.reach, after.settled) != (before.reach, before.settled) {
            self.state.due_since = None;
            self.state.failed = None;
        }
        if let Some((before, after)) = before.reach.zip(after.reach)
            && after.missing != before.missing
            && let Gap { first: first @ 1.., last } = after.missing
        {
            self.counts.gaps += 1;
            tracing::warn!("the archive has a gap: entries {first} to {last} can't be restored");
        }
    }

    /// Requests an immediate upload of all applied entries before shutdown. An operator who stops a
    /// cluster after a mistake needs the latest entries for point-in-time recovery.
    pub(crate) fn begin_to_drain(&mut self, replica: &Replica) {
        self.drain_index = Some(replica.applied());
    }

    /// Returns true if shutdown need not wait for the archive: either the entries applied before
    /// [`ArchiveCoordinator::begin_to_drain`] need no further upload, or this member cannot upload
    /// them.
    pub(crate) fn is_drained(&self, replica: &Replica) -> bool {
        self.setting.is_none()
            || self.drain_index.is_none_or(|index| index.0 <= self.state.progress.settled)
            || self.activity(replica) == UploadState::Unable
            || !self.can_upload(replica)
    }

    /// Returns the status of the archive, or `None` if archiving is not configured on this node.
    pub(crate) fn status(
        &self,
        (schedule, history): (&Schedule, &History),
        replica: &Replica,
    ) -> Option<ArchiveStatus> {
        let overdue_after = self.setting?.overdue_after();
        let now = replica.now();
        let Progress { reach, settled, by } = self.state.progress;
        let last = last_backup(history, schedule)
            .map(|it| RecoveryPoint { index: it.index, at_ms: it.at_ms });
        let oldest = last.and(history.restorable).map(|restorable| restorable.from);
        let restorable = reach.and_then(|reach| {
            let from = oldest.into_iter().chain(last).find(|it| it.index >= reach.missing.last)?;
            Some((from, reach.end.max(from)))
        });
        let gap = self.confirmed_gap(replica).or(reach.map(|reach| reach.missing));
        let others =
            self.state.reports.iter().map(|(node, (_, report))| (*node, report.failure.as_deref()));
        let mut failures = [(replica.node(), self.failure(now))].into_iter().chain(others);
        let lag = self.state.marks.age(now);
        let lapse = self.coverage.archive_lapse().map(|(cause, _)| cause);
        Some(ArchiveStatus {
            end: reach.map(|reach| reach.end),
            settled,
            by: replica.members().get(by).map(|member| member.name.clone()).unwrap_or_default(),
            restorable,
            lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            is_overdue: lapse.is_some() || lag > overdue_after,
            gap: gap.filter(|gap| last.is_some_and(|last| last.index < gap.last)),
            shard_of_gap: None,
            failure: failures
                .find_map(|(node, why)| {
                    Some(format!("{} reports: {}", replica.name_of(node), why?))
                })
                .or(lapse),
            counts: self.counts,
        })
    }
}
