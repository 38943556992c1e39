//! Determines when a backup is due, and in which order the members attempt to create it.

use std::time::Duration;

use quorate_api::Status;
use quorate_api::backup::History;
use quorate_api::backup::archive::ArchiveStatus;
use quorate_api::status::Role;

/// A member that has not renewed its claim for this long is replaced.
const REPLACED_AFTER: Duration = Duration::from_secs(10);
/// The pause after a failure doubles up to this, or up to half of the interval.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// A member with more entries to apply has not caught up.
const UNAPPLIED_MAX: u64 = 1000;

/// Returns how often a member checks whether a backup is due.
pub(super) fn poll(every: Duration) -> Duration {
    (every / 8).min(Duration::from_secs(1))
}

/// The beginning of the interval after that of the last good backup. Intervals are counted from
/// 1970, so that delays do not add up and a daily backup stays at midnight UTC.
pub(super) fn due_ms(history: &History, every_ms: u64) -> u64 {
    history.last.as_ref().map_or(0, |last| (last.at_ms / every_ms + 1).saturating_mul(every_ms))
}

/// True if the archive has entries after a gap, which can be restored only with a later backup. No
/// backup is due until archiving has resumed: each log truncation widens the gap until then, and a
/// backup after each truncation would displace the older backups prematurely.
pub(super) fn is_due_after_gap(archive: &ArchiveStatus) -> bool {
    let own = archive.gap.filter(|_| archive.shard_of_gap.is_none());
    own.zip(archive.end).is_some_and(|(gap, end)| end.index > gap.last)
}

/// True if the member is in contact with a leader and has caught up.
pub(super) fn is_fit(status: &Status) -> bool {
    matches!(status.role, Role::Leader | Role::Follower | Role::Learner)
        && status.leader != 0
        && !status.loading
        && !status.is_cut_off
        && status.commit.saturating_sub(status.applied) <= UNAPPLIED_MAX
        && status
            .shards
            .iter()
            .all(|shard| shard.member.as_deref().map_or(shard.known.leader != 0, is_fit))
}

/// Returns how long the member with `token` waits for others to claim a due backup, provided that
/// the record does not change.
pub(super) fn wait(status: &Status, history: &History, token: u64, every: Duration) -> Duration {
    let pause = match (&history.maker, history.failures_in_a_row) {
        (Some(maker), _) if maker.token != token => REPLACED_AFTER,
        (_, 0) => Duration::ZERO,
        (_, failures) => Duration::from_secs(1 << failures.min(16)).min(every / 2).min(PAUSE_MAX),
    };
    pause + poll(every) * 3 * rank(status, history)
}

fn rank(status: &Status, history: &History) -> u32 {
    let members = status.members.len() as u64;
    let own = status.members.iter().position(|member| member.node == status.node);
    if members <= 1 {
        0
    } else if history.failures_in_a_row >= 2 {
        // After repeated failures, the members take turns at going first. That includes the leader,
        // which may be the only member that can reach the destination.
        u32::from(own.map(|own| own as u64) != Some(history.failures_in_a_row % members))
    } else if history.failure.as_ref().is_some_and(|failure| failure.by == status.id) {
        3
    } else if status.role == Role::Leader {
        2
    } else {
        // Prefer the last backup's member, so that backups to local directories stay on one disk.
        u32::from(history.last.as_ref().is_none_or(|last| last.by != status.id))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::backup::archive::{Gap, RecoveryPoint};
    use quorate_api::backup::{BackupOwner, Failure, Success};
    use quorate_api::status::MemberStatus;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns the waits of the leader n1 and the followers n2 and n3, in seconds.
    fn waits(history: &History) -> [u64; 3] {
        let members = (1..=3).map(|node| MemberStatus { node, ..MemberStatus::default() });
        let status = Status { members: members.collect(), ..Status::default() };
        [(1, Role::Leader), (2, Role::Follower), (3, Role::Follower)].map(|(node, role)| {
            let status = Status { node, role, id: format!("n{node}"), ..status.clone() };
            wait(&status, history, node, HOUR).as_secs()
        })
    }

    fn made_by(by: &str, at_ms: u64) -> History {
        let last = Success { at_ms, by: by.to_owned(), ..Success::default() };
        History { last: Some(last), ..History::default() }
    }

    #[test]
    fn a_late_backup_does_not_delay_the_next_one() {
        assert_eq!(due_ms(&History::default(), 1000), 0);
        assert_eq!(due_ms(&made_by("n1", 5000), 1000), 6000);
        assert_eq!(due_ms(&made_by("n1", 5999), 1000), 6000);
    }

    #[test]
    fn an_archive_gap_triggers_a_backup_only_once_archiving_resumes_after_the_gap() {
        let is_due = |index, gap| {
            let end = Some(RecoveryPoint { index, at_ms: 0 });
            is_due_after_gap(&ArchiveStatus { end, gap, ..ArchiveStatus::default() })
        };
        let gap = Some(Gap { first: 11, last: 20 });
        assert!(is_due(21, gap) && !is_due(10, gap) && !is_due(0, gap) && !is_due(21, None));
    }

    #[test]
    fn the_member_that_made_the_last_backup_goes_first_unless_it_is_leader_or_failed() {
        assert_eq!(waits(&made_by("n3", 0)), [6, 3, 0]);
        assert_eq!(waits(&made_by("n1", 0)), [6, 3, 3]);
        let failure = Some(Failure { by: "n3".to_owned(), ..Failure::default() });
        let failed = History { failure, failures_in_a_row: 1, ..made_by("n3", 0) };
        assert_eq!(waits(&failed), [8, 5, 11]);
    }

    #[test]
    fn repeated_backup_failures_rotate_the_first_member_and_back_off_up_to_a_limit() {
        let after = |failures_in_a_row| waits(&History { failures_in_a_row, ..made_by("n3", 0) });
        assert_eq!([after(2), after(3), after(4)], [[7, 7, 4], [8, 11, 11], [19, 16, 19]]);
        assert_eq!(after(u64::MAX), [300, 303, 303]);
    }

    #[test]
    fn the_member_that_claimed_a_backup_starts_at_once_while_other_members_wait() {
        let maker = Some(BackupOwner { by: "n3".to_owned(), token: 3 });
        assert_eq!(waits(&History { maker, ..made_by("n3", 0) }), [16, 13, 0]);
    }
}
