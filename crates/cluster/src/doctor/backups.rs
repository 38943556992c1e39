//! Checks the health and configuration of scheduled backups and the log archive.

use std::time::Duration;

use quorate_api::alarm::AlarmKind;
use quorate_api::backup::archive::{ArchiveStatus, RecoveryPoint};
use quorate_api::backup::{BackupStatus, History, Schedule};
use quorate_env::calendar;

use super::finding::{Finding, Severity};
use super::report::{Report, ReportedAlarm};

const WHAT: &str = "backups";
/// The first cluster format that records the backup history.
const FORMAT: u64 = 3;

/// Parses the INFO field `backup_` followed by `name`. Returns `None` if the value is malformed.
pub(super) fn parse(backup: &mut Option<BackupStatus>, name: &str, value: &str) -> Option<()> {
    let BackupStatus { schedule, history, is_overdue, archive, .. } =
        backup.get_or_insert(BackupStatus {
            schedule: Schedule::default(),
            version: 0,
            history: History::default(),
            is_overdue: false,
            archive: None,
        });
    let text = value.to_owned();
    match name {
        "destination" => schedule.destination = text,
        "every_ms" => schedule.every = Duration::from_millis(value.parse().ok()?),
        "endpoint" => schedule.endpoint = text,
        "key_ids" => schedule.key_ids = text,
        "keep" => schedule.keep = value.parse().ok()?,
        "keep_daily" => schedule.keep_daily = value.parse().ok()?,
        "keep_weekly" => schedule.keep_weekly = value.parse().ok()?,
        "keep_before_loss_ms" => {
            schedule.keep_before_loss = Some(Duration::from_millis(value.parse().ok()?));
        }
        "max_age_ms" => schedule.max_age = Some(Duration::from_millis(value.parse().ok()?)),
        "last_place" => history.last.get_or_insert_default().place = text,
        "overdue" => *is_overdue = value == "1",
        "last_name" => history.last.get_or_insert_default().name = text,
        "last_by" => history.last.get_or_insert_default().by = text,
        "failure_by" => history.failure.get_or_insert_default().by = text,
        "failure_reason" => history.failure.get_or_insert_default().reason = text,
        "archive_every_ms" => {
            schedule.archive_every = Some(Duration::from_millis(value.parse().ok()?));
        }
        "archive_lag_ms" => archive.get_or_insert_default().lag_ms = value.parse().ok()?,
        "archive_by" => archive.get_or_insert_default().by = text,
        "archive_failure" => archive.get_or_insert_default().failure = Some(text),
        "restorable_from_index" => span(archive).0.index = value.parse().ok()?,
        "restorable_from_ms" => span(archive).0.at_ms = value.parse().ok()?,
        "restorable_to_index" => span(archive).1.index = value.parse().ok()?,
        "restorable_to_ms" => span(archive).1.at_ms = value.parse().ok()?,
        _ => {}
    }
    Some(())
}

fn span(archive: &mut Option<ArchiveStatus>) -> &mut (RecoveryPoint, RecoveryPoint) {
    archive.get_or_insert_default().restorable.get_or_insert_default()
}

impl Report {
    /// Describes the time range that the node's archive can restore, or returns `None` without an
    /// archive.
    pub fn restorable(&self) -> Option<String> {
        let time = |point: RecoveryPoint| {
            let (date, time) = calendar::utc(point.at_ms);
            format!("{date} {time} UTC")
        };
        Some(self.backup.as_ref()?.archive.as_ref()?.restorable.map_or_else(
            || "the archive can restore nothing until a backup exists".to_owned(),
            |(from, to)| format!("the archive can restore {} to {}", time(from), time(to)),
        ))
    }
}

/// Returns the finding about the log archive, or `None` if no member has an archive.
fn of_archive(answered: &[&Report]) -> Option<Finding> {
    let archived =
        answered.iter().filter_map(|it| Some((it, it.backup.as_ref()?.archive.as_ref()?)));
    let (report, archive) = archived.max_by_key(|(report, _)| report.applied)?;
    let found = report.restorable()?;
    Some(match &archive.failure {
        Some(failure) => {
            let advice = "fix the reported error; the nodes retry archiving automatically";
            Finding::new("archive", Severity::Wrong, format!("{failure}; {found}"), advice)
        }
        None => Finding::well("archive", found),
    })
}

/// Describes the first backup setting in which `other` differs from the member `id`.
fn difference(id: &str, schedule: &Schedule, other: &Report) -> Option<String> {
    let Some(BackupStatus { schedule: its, .. }) = &other.backup else {
        return Some(format!("{} has no backup schedule, but {id} has one", other.id));
    };
    // Compare `keep_before_loss` only if both members report it. Releases up to 0.4.0 don't have
    // the setting, so an operator could not make it equal.
    let before_loss = its.keep_before_loss.zip(schedule.keep_before_loss);
    let settings = [
        ("backup-to", its.destination != schedule.destination),
        ("s3-endpoint", its.endpoint != schedule.endpoint),
        ("backup-key-file", its.key_ids != schedule.key_ids),
        ("backup-every", its.every != schedule.every),
        ("backup-keep", its.keep != schedule.keep),
        ("backup-keep-daily", its.keep_daily != schedule.keep_daily),
        ("backup-keep-weekly", its.keep_weekly != schedule.keep_weekly),
        ("backup-keep-before-loss", before_loss.is_some_and(|(theirs, own)| theirs != own)),
        ("backup-max-age", its.max_age != schedule.max_age),
        ("archive-every", its.archive_every != schedule.archive_every),
    ];
    let (name, _) = settings.into_iter().find(|(_, differs)| *differs)?;
    Some(format!("{} and {id} differ in {name}", other.id))
}

/// Returns the backup findings from the reports in `answered` and from the backup `alarms`.
pub(super) fn findings(answered: &[&Report], alarms: &[&ReportedAlarm]) -> Vec<Finding> {
    let of_record = finding(answered);
    // The failure and overdue alarms derive from the backup history, whose finding already covers
    // them in more detail.
    let has_those = of_record.as_ref().is_some_and(|finding| finding.state == Severity::Wrong);
    let is_told = |it: &ReportedAlarm| {
        has_those && (it.is(AlarmKind::BackupFailed) || it.is(AlarmKind::BackupOverdue))
    };
    let of_record =
        of_record.filter(|finding| alarms.is_empty() || finding.state != Severity::Well);
    let untold = alarms.iter().filter(|alarm| !is_told(alarm));
    let untold =
        untold.map(|alarm| Finding::new(WHAT, Severity::Wrong, &alarm.text, &alarm.advice));
    let is_of_archive =
        |it: &&ReportedAlarm| it.is(AlarmKind::ArchiveOverdue) || it.is(AlarmKind::ArchiveGap);
    let of_archive = of_archive(answered).filter(|_| !alarms.iter().any(is_of_archive));
    of_record.into_iter().chain(of_archive).chain(untold).collect()
}

/// Returns the finding about scheduled backups, or `None` if no member has a schedule.
fn finding(answered: &[&Report]) -> Option<Finding> {
    let scheduled = answered.iter().filter_map(|report| Some((report, report.backup.as_ref()?)));
    // A member that is behind does not know of the newest backup.
    let (report, backup) = scheduled.max_by_key(|(report, _)| report.applied)?;
    let BackupStatus { schedule, history, .. } = backup;
    let place = schedule.place();
    let differs = answered.iter().find_map(|other| difference(&report.id, schedule, other));
    let has_moved = history.last.as_ref().is_some_and(|last| last.place != place);
    let good = history.last.as_ref().map_or_else(
        || format!("there is no successful backup in {place} yet"),
        |last| {
            format!(
                "the last successful backup is {} in {}, created by {}",
                last.name, last.place, last.by
            )
        },
    );
    let last = match &differs {
        Some(difference) => format!("{difference}; {good}"),
        None if has_moved => format!("there is no successful backup in {place} yet; {good}"),
        None => good,
    };
    let state = if backup.is_overdue { Severity::Wrong } else { Severity::Advice };
    let overdue = if backup.is_overdue { "overdue: " } else { "" };
    if (1..FORMAT).contains(&report.format) {
        let found = format!("{overdue}scheduled backups require cluster format {FORMAT}");
        let advice = "upgrade the other members; until then, use `quorate backup create FILE`";
        return Some(Finding::new(WHAT, state, found, advice));
    }
    if let Some(failure) = &history.failure {
        let found = format!(
            "{overdue}{} has failed to create a backup: {}; {last}",
            failure.by, failure.reason
        );
        let advice = "fix the reported error; the nodes retry the backup automatically";
        return Some(Finding::new(WHAT, Severity::Wrong, found, advice));
    }
    if backup.is_overdue {
        let advice = "check the nodes' logs: a backup requires a majority of voters, and must \
                      finish within the backup interval";
        return Some(Finding::new(WHAT, state, format!("{overdue}{last}"), advice));
    }
    Some(if differs.is_some() {
        Finding::new(WHAT, state, last, "configure the same backup settings on all nodes")
    } else if has_moved {
        Finding::new(
            WHAT,
            state,
            last,
            "keep the old backup location until the new location contains a backup",
        )
    } else {
        Finding::well(WHAT, last)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(members: &[&str]) -> Option<(Severity, String)> {
        let report = |lines| Report::parse(&format!("raft_role:follower\n{lines}")).unwrap();
        let reports = Vec::from_iter(members.iter().map(report));
        let reports = Vec::from_iter(&reports);
        let mut findings = findings(&reports, &ReportedAlarm::among(&reports));
        assert!(findings.len() <= 1, "{findings:?}");
        findings.pop().map(|finding| (finding.state, finding.found))
    }

    #[test]
    fn doctor_reports_the_restorable_time_range_unless_an_archive_alarm_replaces_it() {
        let of_archive = |lines: &str| {
            let text = format!("raft_role:follower\nbackup_archive_lag_ms:0\n{lines}");
            let report = Report::parse(&text).unwrap();
            let last = findings(&[&report], &ReportedAlarm::among(&[&report])).pop().unwrap();
            (last.state, last.found)
        };
        let span = "the archive can restore 1970-01-01 00:00:01 UTC to 1970-01-01 00:01:00 UTC";
        let good = "backup_restorable_from_ms:1000\nbackup_restorable_to_ms:60000";
        assert_eq!(of_archive(good), (Severity::Well, span.to_owned()));
        let failed = format!("{good}\nbackup_archive_failure:403");
        assert_eq!(of_archive(&failed), (Severity::Wrong, format!("403; {span}")));
        let overdue = format!("{failed}\nalarm_archive_overdue:late");
        assert_eq!(of_archive(&overdue), (Severity::Wrong, "late".to_owned()));
    }

    #[test]
    fn failed_or_overdue_backups_are_errors_and_differing_backup_settings_get_advice() {
        let good = "backup_destination:s3://b\nbackup_last_name:f\nbackup_last_by:n2\n\
                    backup_last_place:s3://b";
        let with = |line| format!("{good}\nbackup_{line}");
        let failed = format!("{good}\nbackup_failure_by:n3\nbackup_failure_reason:403: no");
        let (overdue, newer) =
            (format!("{failed}\nbackup_overdue:1"), format!("{good}\napplied_index:1"));
        let old = format!("{good}\ncluster_format:2");
        assert_eq!(found(&[""]), None);
        for (members, state, words) in [
            (&[good][..], Severity::Well, "is f in s3://b, created by n2"),
            (&[&failed], Severity::Wrong, "n3 has failed to create a backup: 403: no"),
            (&[&format!("{failed}\nalarm_backup_failed:x")], Severity::Wrong, "n3 has failed"),
            (&["alarm_backup_failed:elsewhere"], Severity::Wrong, "elsewhere"),
            (&[good, &format!("{good}\nalarm_backup_on_data_volume:n2")], Severity::Wrong, "n2"),
            (&[&overdue], Severity::Wrong, "overdue: n3 has failed"),
            (&[&newer, &overdue], Severity::Well, "is f"),
            (&[good, "node_id:n1"], Severity::Advice, "n1 has no backup schedule"),
            (
                &[&with("destination:/d")],
                Severity::Advice,
                "in /d yet; the last successful backup is f in s3:",
            ),
            (
                &[&with("endpoint:h:1")],
                Severity::Advice,
                "no successful backup in s3://b at h:1 yet",
            ),
            (&[good, &with("destination:/d")], Severity::Advice, "differ in backup-to; the last"),
            (&[good, &with("endpoint:h:1")], Severity::Advice, "differ in s3-endpoint"),
            (&[good, &with("every_ms:1")], Severity::Advice, "differ in backup-every"),
            (&[good, &with("max_age_ms:1")], Severity::Advice, "differ in backup-max-age"),
            (&[good, &with("archive_every_ms:1")], Severity::Advice, "differ in archive-every"),
            (&[good, &with("keep_daily:7")], Severity::Advice, "differ in backup-keep-daily"),
            (&[good, &with("keep_before_loss_ms:0")], Severity::Well, "is f"),
            (
                &[&with("keep_before_loss_ms:0"), &with("keep_before_loss_ms:1000")],
                Severity::Advice,
                "differ in backup-keep-before-loss",
            ),
            (&[&with("keep:1"), &failed], Severity::Wrong, "differ in backup-keep"),
            (&[&old], Severity::Advice, "format 3"),
        ] {
            let (is, text) = found(members).unwrap();
            assert!(is == state && text.contains(words), "{is:?}: {text}");
        }
    }
}
