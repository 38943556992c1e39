//! The doctor's finding about scheduled backups.

use std::time::Duration;

use quorate_api::backup::{BackupStatus, History, Schedule};

use super::finding::{Finding, State};
use super::report::Report;

const WHAT: &str = "backups";
/// The cluster format that has their record.
const FORMAT: u64 = 3;

/// Takes a field of INFO whose name is `backup_` and `name`; `None` if its value is malformed.
pub(super) fn parse(backup: &mut Option<BackupStatus>, name: &str, value: &str) -> Option<()> {
    let BackupStatus { schedule, history, is_overdue, .. } = backup.get_or_insert(BackupStatus {
        schedule: Schedule { destination: String::new(), every: Duration::ZERO },
        version: 0,
        history: History::default(),
        is_overdue: false,
    });
    let text = value.to_owned();
    match name {
        "destination" => schedule.destination = text,
        "every_ms" => schedule.every = Duration::from_millis(value.parse().ok()?),
        "overdue" => *is_overdue = value == "1",
        "last_name" => history.last.get_or_insert_default().name = text,
        "last_by" => history.last.get_or_insert_default().by = text,
        "failure_by" => history.failure.get_or_insert_default().by = text,
        "failure_reason" => history.failure.get_or_insert_default().reason = text,
        _ => {}
    }
    Some(())
}

/// `None` if no member has a schedule.
pub(super) fn finding(answered: &[&Report]) -> Option<Finding> {
    let scheduled = answered.iter().filter_map(|report| Some((report, report.backup.as_ref()?)));
    // A member that is behind does not know of the newest backup.
    let (report, backup) = scheduled.max_by_key(|(report, _)| report.applied)?;
    let BackupStatus { schedule: Schedule { destination, every }, history, .. } = backup;
    let last = match &history.last {
        Some(last) => {
            format!("the last good one is {} in {destination}, by {}", last.name, last.by)
        }
        None => format!("there is no good one in {destination} yet"),
    };
    let state = if backup.is_overdue { State::Wrong } else { State::Advice };
    let overdue = if backup.is_overdue { "overdue: " } else { "" };
    if (1..FORMAT).contains(&report.format) {
        let found = format!("{overdue}none are made before the cluster has format {FORMAT}");
        let advice = "upgrade the other members; until then, use `quorate backup create`";
        return Some(Finding::new(WHAT, state, found, advice));
    }
    if let Some(failure) = &history.failure {
        let found = format!("{overdue}{} has failed: {}; {last}", failure.by, failure.reason);
        let advice = "remove the cause; the members try again by themselves";
        return Some(Finding::new(WHAT, state, found, advice));
    }
    if backup.is_overdue {
        let advice = "a backup needs a majority, and must take less time than its interval; look \
                      at the members' logs";
        return Some(Finding::new(WHAT, state, format!("{overdue}{last}"), advice));
    }
    let differs = |it: &&&Report| it.backup.as_ref().is_none_or(|it| it.schedule.every != *every);
    Some(match answered.iter().find(differs) {
        None => Finding::well(WHAT, last),
        Some(other) => {
            let found = format!("{} does not have the schedule of {}; {last}", other.id, report.id);
            Finding::new(WHAT, state, found, "give all members the same settings for backups")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(members: &[&str]) -> Option<(State, String)> {
        let report = |lines| Report::parse(&format!("raft_role:follower\n{lines}")).unwrap();
        let reports = Vec::from_iter(members.iter().map(report));
        finding(&Vec::from_iter(&reports)).map(|finding| (finding.state, finding.found))
    }

    #[test]
    fn a_failure_is_advice_until_a_backup_is_overdue() {
        let good = "backup_destination:s3://b\nbackup_last_name:f\nbackup_last_by:n2";
        let failed = format!("{good}\nbackup_failure_by:n3\nbackup_failure_reason:403: no");
        let (overdue, newer) =
            (format!("{failed}\nbackup_overdue:1"), format!("{good}\napplied_index:1"));
        let old = format!("{good}\ncluster_format:2");
        assert_eq!(found(&[""]), None);
        for (members, state, words) in [
            (&[good][..], State::Well, "is f in s3://b, by n2"),
            (&[&failed], State::Advice, "n3 has failed: 403: no"),
            (&[&overdue], State::Wrong, "overdue: n3 has failed"),
            (&[&newer, &overdue], State::Well, "is f"),
            (&[good, "node_id:n1"], State::Advice, "n1 does not have the schedule"),
            (&[&old], State::Advice, "format 3"),
        ] {
            let (is, text) = found(members).unwrap();
            assert!(is == state && text.contains(words), "{is:?}: {text}");
        }
    }
}
