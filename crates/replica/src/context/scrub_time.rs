//! Decides at which log entry the daily data check (scrub) starts.

use std::time::Duration;

use quorate_consensus::peers::ClusterId;

use crate::context::local::ReplicaContext;

/// True if a scrub period (by default a day) ends between two timestamps. Always false for a
/// cluster's first timestamp, where `before_ms` is 0.
pub(crate) fn day_ends(every: Duration, cluster: ClusterId, before_ms: u64, after_ms: u64) -> bool {
    let every_ms = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let day_of = |timestamp_ms: u64| timestamp_ms.saturating_add(cluster.0 % every_ms) / every_ms;
    before_ms != 0 && day_of(before_ms) != day_of(after_ms)
}

/// Whether an entry with the time `now_ms` would begin a scrub.
pub(crate) fn is_scrub_due(on: &ReplicaContext, now_ms: u64) -> bool {
    day_ends(on.settings.scrub_every, on.cluster, on.keyspace().timestamp_ms(), now_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);
    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_scrub_is_due_at_each_day_boundary_of_the_cluster_but_not_at_the_first_entry() {
        let ends =
            |cluster, before_ms, after_ms| day_ends(DAY, ClusterId(cluster), before_ms, after_ms);
        assert!(!ends(0, 0, 20_000 * DAY_MS), "the first timestamp");
        assert!(!ends(0, DAY_MS, 2 * DAY_MS - 1));
        assert!(ends(0, 2 * DAY_MS - 1, 2 * DAY_MS));
        assert!(ends(0, DAY_MS, 9 * DAY_MS), "days without an entry count once");
        assert!(!ends(0, 5, 5));
        // Another cluster's days begin at another time.
        assert!(ends(1_000, 2 * DAY_MS - 1_001, 2 * DAY_MS - 1_000));
        assert!(!ends(1_000, 2 * DAY_MS - 1, 2 * DAY_MS));
    }
}
