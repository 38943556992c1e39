//! Decides when an archive upload is due, and in which order the members attempt it.

use std::time::Duration;

use quorate_api::alarm::AlarmKind;
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;

use super::marks::{FILE_BYTES, bytes_between};
use super::report::UploadState;
use super::{ArchiveCoordinator, FORMAT, FailedAttempt, log_base, recorded_backup};
use crate::context::local::LocalNode;

/// Before starting an upload, a member waits this long for each member with a higher priority.
const DELAY_PER_RANK: Duration = Duration::from_secs(3);
/// The upper limit of the exponential backoff after a failed upload.
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// An upload starts early when the unarchived entries exceed the log retention limit divided by
/// this number.
const RETENTION_DIVISOR: u64 = 4;

impl ArchiveCoordinator {
    /// Returns true if the unarchived log is large enough to upload before the archive interval has
    /// elapsed, even if it contains no client writes.
    pub(crate) fn has_large_backlog(&self, replica: &Replica) -> bool {
        let after = self.archived().max(log_base(replica));
        let applied = replica.applied();
        let (bytes_max, entries_max) = replica.log_kept_max();
        bytes_between(replica, Index(after), applied)
            > FILE_BYTES.min(bytes_max / RETENTION_DIVISOR)
            || applied.0.saturating_sub(after) > entries_max / RETENTION_DIVISOR
    }

    /// Returns true if this member can upload the next archive file. It must have the next entries,
    /// unless they are permanently lost. A member whose state has diverged must not upload, because
    /// it would store a wrong digest.
    pub(crate) fn can_upload(&self, replica: &Replica) -> bool {
        let archived = self.archived();
        let after = log_base(replica);
        replica.format() >= FORMAT
            && replica.has_state()
            && !self.awaits_map
            && replica.applied().0 > after
            && (archived == 0 || after <= archived || self.confirmed_gap(replica).is_some())
            && !replica.refusals().has(AlarmKind::NotServing)
    }

    /// Returns true if this member should start an upload attempt now.
    pub(super) fn should_start_attempt(
        &mut self,
        interval: Duration,
        local: &LocalNode,
        replica: &Replica,
    ) -> bool {
        let now = replica.now();
        let state = &self.state;
        let is_draining = self.drain_index.is_some_and(|index| index.0 > state.progress.settled);
        let is_watermark_due = state.shortfall.due().is_some();
        let is_due = is_draining
            || is_watermark_due
            || state.progress.reach.is_none()
            || state.marks.age(now) >= interval
            || self.has_large_backlog(replica);
        let is_in_progress = self.last_progress_at.is_some()
            || state.reports.values().any(|(_, report)| report.activity == UploadState::Working);
        let is_backing_off =
            state.failed.as_ref().is_some_and(|FailedAttempt { at, consecutive, .. }| {
                let backoff = Duration::from_secs(1 << (consecutive - 1).min(8));
                now.since(*at) < backoff.min(BACKOFF_MAX)
            });
        if !is_due || is_in_progress {
            self.state.due_since = None;
            return false;
        }
        let waited = now.since(*self.state.due_since.get_or_insert(now));
        !is_backing_off
            && (is_draining || waited >= DELAY_PER_RANK * self.rank(local, replica))
            && (is_watermark_due || self.can_upload(replica))
    }

    /// Returns the number of members that have priority over this member for the next upload.
    /// Followers are preferred because the leader is busiest. The previous uploader is preferred
    /// because it knows the end of the archive without listing the backup location.
    fn rank(&self, local: &LocalNode, replica: &Replica) -> u32 {
        let needed = match self.archived() {
            0 => recorded_backup(local, replica).map_or(0, |(backup_index, _)| backup_index),
            archived => archived,
        };
        let key = |node: NodeId, activity, log_base: u64| {
            let is_leader = replica.leader() == Some(node);
            let was_last = self.state.progress.by == node;
            (activity == UploadState::Unable, log_base > needed, is_leader, !was_last, node)
        };
        let own = key(replica.node(), self.activity(replica), log_base(replica));
        let others = self.state.reports.iter();
        others
            .map(|(node, (_, report))| key(*node, report.activity, report.log_base))
            .map(|other| u32::from(other < own))
            .sum()
    }
}
