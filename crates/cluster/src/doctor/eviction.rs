//! Warns if eviction may delete the keys of a job queue. Clients that wait in blocking commands are
//! usually the workers of such a queue.

use quorate_api::{CommandId, command};

use super::finding::{Finding, Severity};
use super::report::Report;

/// Returns the number of blocked clients in the text of INFO, or 0 if eviction is restricted to a
/// list of cache prefixes.
pub(super) fn unprotected_workers(info: &str) -> u64 {
    if info.lines().any(|line| line == "has_cache_list:1") {
        return 0;
    }
    info.lines().find_map(|line| line.strip_prefix("blocked_clients:")?.parse().ok()).unwrap_or(0)
}

pub(super) fn queues_at_risk(report: &Report) -> Option<Finding> {
    let supports_list = report.format >= command::spec(CommandId::CacheAdd).format;
    let evicts = report.can_evict && report.memory.1 > 0;
    (supports_list && evicts && report.unprotected_workers > 0).then(|| {
        Finding::new(
            &format!("{} eviction", report.id),
            Severity::Advice,
            "clients are waiting on queues, whose jobs or locks may be evicted",
            "limit eviction to your cache's keys with `quorate cache add --prefix PREFIX`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doctor_warns_of_eviction_with_blocked_clients_unless_cache_prefixes_are_listed() {
        for (lines, is_advised) in [
            ("can_evict:1\nblocked_clients:2", true),
            ("can_evict:1\nblocked_clients:2\nhas_cache_list:1", false),
            ("can_evict:1\nblocked_clients:0", false),
            ("blocked_clients:2", false),
        ] {
            let info = format!("raft_role:leader\ncluster_format:5\nmaxmemory:9\n{lines}");
            let finding = queues_at_risk(&Report::parse(&info).unwrap());
            assert_eq!(finding.is_some(), is_advised, "{lines}");
        }
    }
}
