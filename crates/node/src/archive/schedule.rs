//! When a file of the archive is due, and in which order the members try to store it.

use std::time::Duration;

use quorate_api::alarm::AlarmKind;
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;

use super::marks::{FILE_BYTES, bytes_between};
use super::report::Activity;
use super::{Archive, FORMAT, Failed, log_after, recorded};
use crate::local::LocalNode;

/// How long a member waits for each one before it in rank.
const AWAITED_EACH: Duration = Duration::from_secs(3);
/// The pause after a failure doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// A file is due early when its entries take this fraction of the log that can be kept.
const KEPT_PART: u64 = 4;

impl Archive {
    /// True if so much waits that a file is due before its time, whatever is in it.
    pub(super) fn is_pressing(&self, replica: &Replica) -> bool {
        let (after, applied) = (self.archived().max(log_after(replica)), replica.applied());
        let (bytes_max, entries_max) = replica.log_kept_max();
        bytes_between(replica, Index(after), applied) > FILE_BYTES.min(bytes_max / KEPT_PART)
            || applied.0.saturating_sub(after) > entries_max / KEPT_PART
    }

    /// True if this member has the next entries, or nobody has. One whose state differs from the
    /// others' would store a wrong digest.
    pub(super) fn can_go_on(&self, replica: &Replica) -> bool {
        let (archived, after) = (self.archived(), log_after(replica));
        replica.format() >= FORMAT
            && replica.has_state()
            && !self.awaits_map
            && replica.applied().0 > after
            && (archived == 0 || after <= archived || self.lost_for_good(replica).is_some())
            && !replica.refusals().has(AlarmKind::NotServing)
    }

    /// True if this member should begin an attempt now.
    pub(super) fn is_turn(
        &mut self,
        every: Duration,
        local: &LocalNode,
        replica: &Replica,
    ) -> bool {
        let (now, known) = (replica.now(), &self.known);
        let is_ending = self.ends_at.is_some_and(|index| index.0 > known.progress.settled);
        let is_due = is_ending
            || known.progress.reach.is_none()
            || known.marks.age(now) >= every
            || self.is_pressing(replica);
        let is_taken = self.moved_at.is_some()
            || known.heard.values().any(|(_, report)| report.activity == Activity::Working);
        let pauses = known.failed.as_ref().is_some_and(|Failed { at, in_a_row, .. }| {
            now.since(*at) < Duration::from_secs(1 << (in_a_row - 1).min(8)).min(PAUSE_MAX)
        });
        if !is_due || is_taken {
            self.known.due_since = None;
            return false;
        }
        let waited = now.since(*self.known.due_since.get_or_insert(now));
        !pauses
            && (is_ending || waited >= AWAITED_EACH * self.rank(local, replica))
            && self.can_go_on(replica)
    }

    /// How many members go first. The leader has the most to do, and the last uploader knows the
    /// end of the archive without a listing.
    fn rank(&self, local: &LocalNode, replica: &Replica) -> u32 {
        let needed = Some(self.archived()).filter(|index| *index > 0);
        let needed = needed.or_else(|| Some(recorded(local, replica)?.0)).unwrap_or(0);
        let key = |node: NodeId, activity, log_after: u64| {
            let (leads, was_last) =
                (replica.leader() == Some(node), self.known.progress.by == node);
            (activity == Activity::Unable, log_after > needed, leads, !was_last, node)
        };
        let own = key(replica.node(), self.activity(replica), log_after(replica));
        let others = self.known.heard.iter();
        others.map(|(node, (_, it))| u32::from(key(*node, it.activity, it.log_after) < own)).sum()
    }
}
