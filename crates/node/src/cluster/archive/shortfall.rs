//! Detects committed entries that an archiving member can't upload because it does not store them,
//! for example because its disk is full.
//!
//! Such a member has archived its whole log, so its archive looks like that of an idle cluster. The
//! member therefore raises the watermark, which normally follows the uploads, to the index that the
//! other members have reached. A restore to the end of the archive then fails instead of omitting
//! writes. In a sharded cluster, the root group detects such shards in [`super::coverage`].

use std::time::Duration;

use quorate_env::Mono;

/// Tracks for how long a committed entry has been neither applied by this member nor archived.
#[derive(Debug, Default)]
pub(crate) struct MissingEntryTimer {
    /// The index of the missing entry, and when another member reported having applied it.
    missing: Option<(u64, Mono)>,
    /// The log index to which the next upload attempt must raise the archive watermark.
    due: Option<u64>,
    /// The highest log index to which this member has raised the archive watermark.
    recorded: u64,
}

impl MissingEntryTimer {
    /// Compares `available`, the last entry that this member has applied or any member has
    /// archived, with the `committed` index. A watermark is due once an entry has been unavailable
    /// for `timeout`.
    pub(super) fn observe(&mut self, available: u64, committed: u64, now: Mono, timeout: Duration) {
        let accounted_for = available.max(self.recorded);
        self.missing.take_if(|(index, _)| *index <= accounted_for);
        if self.missing.is_none() && committed > accounted_for {
            self.missing = Some((committed, now));
        }
        self.due = match self.missing {
            Some((index, since)) if now.since(since) >= timeout => Some(index),
            _ => None,
        };
    }

    pub(crate) fn due(&self) -> Option<u64> {
        self.due
    }

    pub(crate) fn mark_recorded(&mut self, index: u64) {
        self.recorded = self.recorded.max(index);
    }

    /// True if the archive watermark requires entries after `archived`. These entries must be
    /// uploaded even if they contain no client write.
    pub(crate) fn expects_entries_after(&self, archived: u64) -> bool {
        self.recorded > archived
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes once per second for 35 seconds, and returns the recorded watermarks.
    fn watermarks(available: fn(u64) -> u64, committed: fn(u64) -> u64) -> Vec<u64> {
        let mut shortfall = MissingEntryTimer::default();
        let mut recorded = Vec::new();
        for second in 0..35 {
            let now = Mono::default() + Duration::from_secs(second);
            shortfall.observe(available(second), committed(second), now, Duration::from_secs(10));
            if let Some(index) = shortfall.due() {
                shortfall.mark_recorded(index);
                recorded.push(index);
            }
        }
        recorded
    }

    #[test]
    fn a_member_that_is_always_slightly_behind_records_no_missing_entries() {
        assert!(watermarks(|second| second, |second| second + 5).is_empty());
    }

    #[test]
    fn a_stalled_member_records_its_missing_entries_once_per_timeout_as_the_log_grows() {
        assert_eq!(watermarks(|_| 0, |second| second + 1), [1, 12, 23]);
        assert_eq!(watermarks(|_| 0, |_| 7), [7]);
    }
}
