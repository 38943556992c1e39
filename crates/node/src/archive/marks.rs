//! The states at which a file of the archive can end, and the age of the entries that wait.
//!
//! A file ends with a digest, and a state knows only its present one. So it is noted now and then.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_replica::Replica;

/// A backlog is stored in files of about so much log, so that a failure wastes little.
pub(super) const FILE_BYTES: u64 = 32 * 1024 * 1024;
/// A mark is noted after this time, or after this much log.
const NOTED_EVERY: Duration = Duration::from_secs(1);
const NOTED_EVERY_BYTES: u64 = FILE_BYTES / 4;
/// With more marks, half of them or more are forgotten.
const MARKS_MAX: usize = 4096;

/// An applied state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) index: Index,
    pub(super) digest: u64,
    pub(super) timestamp_ms: u64,
    noted_at: Mono,
}

impl Mark {
    fn of(replica: &Replica) -> Self {
        let (index, keyspace, noted_at) = (replica.applied(), replica.keyspace(), replica.now());
        Self { index, digest: keyspace.digest(), timestamp_ms: keyspace.timestamp_ms(), noted_at }
    }
}

/// The bytes of log after the entry `after`, up to the entry `last`.
pub(super) fn bytes_between(replica: &Replica, after: Index, last: Index) -> u64 {
    let since = |index| replica.group().map_or(0, |group| group.log_bytes_since(index));
    since(after).saturating_sub(since(last))
}

/// Marks among the entries that wait, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Marks(VecDeque<Mark>);

impl Marks {
    /// On each tick. No entry up to `settled` waits.
    pub(super) fn note(&mut self, replica: &Replica, settled: Index) {
        while self.0.pop_front_if(|mark| mark.index <= settled).is_some() {}
        let applied = replica.applied();
        let is_due = self.0.back().map_or(applied > settled, |last| {
            applied > last.index
                && (replica.now().since(last.noted_at) >= NOTED_EVERY
                    || bytes_between(replica, last.index, applied) >= NOTED_EVERY_BYTES)
        });
        if !is_due {
            return;
        }
        if self.0.len() == MARKS_MAX {
            self.thin_out(|after| bytes_between(replica, after, applied));
        }
        self.0.push_back(Mark::of(replica));
    }

    /// Keeps marks at even distances in the log. If every second one went each time, all of a long
    /// outage but its last hours would become one file.
    fn thin_out(&mut self, bytes_after: impl Fn(Index) -> u64) {
        let all = self.0.front().map_or(0, |mark| bytes_after(mark.index));
        let (distance, mut kept) = (all / (MARKS_MAX as u64 / 2) + 1, u64::MAX);
        self.0.retain(|mark| {
            let bytes = bytes_after(mark.index);
            let stays = kept.saturating_sub(bytes) >= distance;
            if stays {
                kept = bytes;
            }
            stays
        });
    }

    /// For how long the oldest entry has waited. One from before a start counts from the start.
    pub(super) fn age(&self, now: Mono) -> Duration {
        self.0.front().map_or(Duration::ZERO, |mark| now.since(mark.noted_at))
    }

    /// Where the file of the entries after `after` ends; `None` if no such entry is applied.
    pub(super) fn end_of_file(&self, replica: &Replica, after: Index) -> Option<Mark> {
        let all = self.0.iter().copied().chain([Mark::of(replica)]);
        let mut later = all.filter(|mark| mark.index > after);
        let first = later.next()?;
        let fits = |mark: &Mark| bytes_between(replica, after, mark.index) <= FILE_BYTES;
        Some(later.take_while(fits).last().unwrap_or(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_day_without_a_destination_the_marks_are_still_close_enough_for_a_file() {
        let (mut marks, bytes_each_second) = (Marks::default(), 100_000);
        for second in 1..=86_400 {
            if marks.0.len() == MARKS_MAX {
                marks.thin_out(|after| (second - after.0) * bytes_each_second);
                assert!(marks.0.len() <= MARKS_MAX / 2);
            }
            let (index, noted_at) = (Index(second), Mono::default());
            marks.0.push_back(Mark { index, digest: 0, timestamp_ms: 0, noted_at });
        }
        let seconds = Vec::from_iter(marks.0.iter().map(|mark| mark.index.0));
        let widest = seconds.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(seconds[0] == 1 && widest * bytes_each_second <= FILE_BYTES, "{widest}");
    }
}
