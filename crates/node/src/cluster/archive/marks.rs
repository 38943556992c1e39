//! Records marks: the log positions at which an archive file can end. The oldest mark also gives
//! the age of the unarchived entries.
//!
//! A file ends with the digest of the state after its last entry. The state machine only knows its
//! current digest, so the digest is sampled periodically.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_replica::Replica;

/// The target number of log bytes per archive file. A backlog is divided into files of this size,
/// so that a failed upload repeats little work.
pub(super) const FILE_BYTES: u64 = 32 * 1024 * 1024;
/// The interval between marks (possible ends of an archive file). A mark is recorded earlier if the
/// log grows by [`MARK_INTERVAL_BYTES`].
const MARK_INTERVAL: Duration = Duration::from_secs(1);
const MARK_INTERVAL_BYTES: u64 = FILE_BYTES / 4;
/// The limit on marks (possible ends of an archive file). At the limit, at least half of the marks
/// are discarded.
const MARKS_MAX: usize = 4096;

/// An applied log index at which an archive file can end, with the state's digest at that index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileBoundary {
    pub(crate) index: Index,
    pub(crate) digest: u64,
    pub(crate) timestamp_ms: u64,
    recorded_at: Mono,
}

impl FileBoundary {
    fn of(replica: &Replica) -> Self {
        let index = replica.applied();
        let keyspace = replica.keyspace();
        let recorded_at = replica.now();
        Self {
            index,
            digest: keyspace.digest(),
            timestamp_ms: keyspace.timestamp_ms(),
            recorded_at,
        }
    }
}

/// Returns the size of the log entries in the range (`after`, `last`].
pub(super) fn bytes_between(replica: &Replica, after: Index, last: Index) -> u64 {
    let since = |index| replica.group().map_or(0, |group| group.log_bytes_since(index));
    since(after).saturating_sub(since(last))
}

/// The positions among the unarchived entries at which an archive file can end, oldest first.
#[derive(Debug, Default)]
pub(crate) struct FileBoundaries(VecDeque<FileBoundary>);

impl FileBoundaries {
    /// Discards the marks up to the index `settled`, and records a mark at the applied index if one
    /// is due. Called on every tick.
    pub(super) fn record(&mut self, replica: &Replica, settled: Index) {
        while self.0.pop_front_if(|mark| mark.index <= settled).is_some() {}
        let applied = replica.applied();
        let is_due = self.0.back().map_or(applied > settled, |last| {
            applied > last.index
                && (replica.now().since(last.recorded_at) >= MARK_INTERVAL
                    || bytes_between(replica, last.index, applied) >= MARK_INTERVAL_BYTES)
        });
        if !is_due {
            return;
        }
        if self.0.len() == MARKS_MAX {
            self.thin_out(|after| bytes_between(replica, after, applied));
            assert!(self.0.len() < MARKS_MAX, "thinning must make space for the new mark");
        }
        self.0.push_back(FileBoundary::of(replica));
    }

    /// Discards marks so that the remaining ones are evenly spaced in the log. Repeatedly
    /// discarding every second mark would leave almost no old marks, and most of a long outage
    /// would end up in one huge file.
    fn thin_out(&mut self, bytes_after: impl Fn(Index) -> u64) {
        let all = self.0.front().map_or(0, |mark| bytes_after(mark.index));
        let distance = all / (MARKS_MAX as u64 / 2) + 1;
        let mut kept = u64::MAX;
        self.0.retain(|mark| {
            let bytes = bytes_after(mark.index);
            let stays = kept.saturating_sub(bytes) >= distance;
            if stays {
                kept = bytes;
            }
            stays
        });
    }

    /// Returns how long the oldest pending entry has waited for its upload. For entries written
    /// before a restart, the time is measured from the restart.
    pub(super) fn age(&self, now: Mono) -> Duration {
        self.0.front().map_or(Duration::ZERO, |mark| now.since(mark.recorded_at))
    }

    /// Chooses where to end an archive file that starts after the index `after`. Returns `None` if
    /// no later entry has been applied.
    pub(crate) fn end_of_file(&self, replica: &Replica, after: Index) -> Option<FileBoundary> {
        let all = self.0.iter().copied().chain([FileBoundary::of(replica)]);
        let mut later = all.filter(|mark| mark.index > after);
        let first = later.next()?;
        let fits = |mark: &FileBoundary| bytes_between(replica, after, mark.index) <= FILE_BYTES;
        Some(later.take_while(fits).last().unwrap_or(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_planned_archive_file_boundaries_keeps_files_within_the_size_limit() {
        let mut marks = FileBoundaries::default();
        let bytes_each_second = 100_000;
        for second in 1..=86_400 {
            if marks.0.len() == MARKS_MAX {
                marks.thin_out(|after| (second - after.0) * bytes_each_second);
                assert!(marks.0.len() <= MARKS_MAX / 2);
            }
            let index = Index(second);
            let recorded_at = Mono::default();
            marks.0.push_back(FileBoundary { index, digest: 0, timestamp_ms: 0, recorded_at });
        }
        let seconds = Vec::from_iter(marks.0.iter().map(|mark| mark.index.0));
        let widest = seconds.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(seconds[0] == 1 && widest * bytes_each_second <= FILE_BYTES, "{widest}");
    }
}
