//! Reports requests that fail because a split has separated their keys.

use std::time::Duration;

use quorate_api::duration;
use quorate_api::scope::CrossSlotReport;

use super::finding::{Finding, Severity};
use super::report::Report;

/// How long a CROSSSLOT error is reported: long enough that the failure of a nightly job is still
/// visible on the next day.
const REPORTED_FOR: Duration = Duration::from_hours(24);

/// Extracts the node's CROSSSLOT errors from `INFO shards`.
pub(super) fn parse(info: &str) -> Option<CrossSlotReport> {
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    Some(CrossSlotReport {
        count: field("cross_slot_errors:")?.parse().ok()?,
        last_ms: field("cross_slot_errors_last_ms:")?.parse().ok()?,
        names: field("cross_slot_errors_commands:")?.split(',').map(str::to_owned).collect(),
    })
}

/// Returns a finding if a client of the node has recently received CROSSSLOT. The finding is only
/// advice, because the cluster itself is healthy.
pub(super) fn failed_requests(report: &Report) -> Option<Finding> {
    let CrossSlotReport { count, last_ms, names } = report.cross_slot_errors.as_ref()?;
    let age = Duration::from_secs((report.wall_us / 1000).saturating_sub(*last_ms) / 1000);
    if report.shards.is_empty() || age > REPORTED_FOR {
        return None;
    }
    let requests =
        if *count == 1 { "1 request has".to_owned() } else { format!("{count} requests have") };
    let found = format!(
        "{requests} failed with CROSSSLOT ({}), most recently {} ago",
        names.join(", "),
        duration::rounded(age)
    );
    let advice = "these requests use keys that a split has separated. Find the errors in the \
                  application's log. Then send one request for each namespace, or rename the keys \
                  so that they have the same prefix, and the same {tag} in a spread namespace. \
                  CONFIG RESETSTAT clears this finding";
    Some(Finding::new(&format!("{} splits", report.id), Severity::Advice, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(now_s: u64, errors: &str) -> Option<String> {
        let now_us = now_s * 1_000_000;
        let info = format!(
            "raft_role:leader\nshard1_raft_role:leader\nserver_time_usec:{now_us}\n{errors}"
        );
        failed_requests(&Report::parse(&info).unwrap()).map(|finding| finding.found)
    }

    #[test]
    fn cross_slot_errors_are_reported_for_a_day() {
        let errors = "cross_slot_errors:3\ncross_slot_errors_last_ms:1000\n\
                      cross_slot_errors_commands:EXEC,EVAL";
        let expected = "3 requests have failed with CROSSSLOT (EXEC, EVAL), most recently 12 s ago";
        assert_eq!(found(13, errors).as_deref(), Some(expected));
        assert_eq!(found(2 + REPORTED_FOR.as_secs(), errors), None);
        assert_eq!(found(13, ""), None);
    }
}
