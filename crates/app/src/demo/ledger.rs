//! Tracks the outcome of each test write in the demo, to detect lost writes. Each write stores its
//! own sequence number as its value.
//!
//! Only a read that started after a write was acknowledged can mark that write as verified or lost.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// This many of the newest writes stay in the store, and each read checks them again.
const KEPT: u64 = 1000;
/// Older writes are deleted this many at a time.
const TRIM_STEP: u64 = 100;

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Acknowledged,
    /// The write may have taken effect, or may take effect later.
    Unknown,
    /// The write has not taken effect, and never will.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteStatus {
    Pending,
    Acknowledged,
    Verified,
    Lost,
}

/// The counters shown on the web page. An acknowledged write is verified, lost, or not yet read
/// back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pending: u64,
    acknowledged: u64,
    unknown: u64,
    refused: u64,
    verified: u64,
    lost: u64,
    /// The number of writes lost before the user last reset the counters.
    lost_before: u64,
}

#[derive(Debug)]
pub(super) struct WriteTracker {
    pub(super) counts: Counts,
    /// The node that has answered the last read, and when, in Unix microseconds.
    pub(super) last_read: Option<(String, u64)>,
    first: u64,
    next: u64,
    /// Writes below this number are not checked any more, and may be deleted.
    floor: u64,
    /// Writes below this number are deleted.
    trimmed: u64,
    writes: BTreeMap<u64, WriteStatus>,
}

impl WriteTracker {
    /// Creates a ledger. `first` must exceed the sequence numbers of earlier demos, or their writes
    /// would be mistaken for ours.
    pub(super) fn new(first: u64) -> Self {
        Self {
            counts: Counts::default(),
            last_read: None,
            first,
            next: first,
            floor: first,
            trimmed: 0,
            writes: BTreeMap::new(),
        }
    }

    /// True if any write has begun.
    pub(super) fn has_written(&self) -> bool {
        self.next > self.first
    }

    /// True if any write is still waiting for its reply.
    pub(super) fn has_pending(&self) -> bool {
        self.counts.pending > 0
    }

    /// Returns the sequence number for a new write, or `None` while too many old writes remain
    /// unchecked or undeleted.
    pub(super) fn begin_write(&mut self) -> Option<u64> {
        let number = self.next;
        if number - self.trimmed.max(self.first) >= 2 * KEPT {
            return None;
        }
        self.next += 1;
        self.counts.pending += 1;
        self.writes.insert(number, WriteStatus::Pending);
        Some(number)
    }

    /// Records the outcome of a write.
    pub(super) fn end_write(&mut self, number: u64, outcome: WriteOutcome) {
        self.counts.pending -= 1;
        self.writes.remove(&number);
        match outcome {
            WriteOutcome::Acknowledged => {
                self.counts.acknowledged += 1;
                self.writes.insert(number, WriteStatus::Acknowledged);
            }
            WriteOutcome::Unknown => self.counts.unknown += 1,
            WriteOutcome::Refused => self.counts.refused += 1,
        }
    }

    /// The writes that a read which begins now must find.
    pub(super) fn expected(&self) -> Vec<u64> {
        let is_due = |status: &WriteStatus| {
            matches!(status, WriteStatus::Acknowledged | WriteStatus::Verified)
        };
        self.writes.iter().filter(|(_, status)| is_due(status)).map(|(number, _)| *number).collect()
    }

    /// Compares what a read has `found` with what was `expected` when it began.
    pub(super) fn check(&mut self, expected: &[u64], found: &BTreeSet<u64>) {
        for number in expected {
            let Some(status) = self.writes.get_mut(number) else { continue };
            self.counts.verified -= u64::from(*status == WriteStatus::Verified);
            if found.contains(number) {
                *status = WriteStatus::Verified;
                self.counts.verified += 1;
            } else {
                *status = WriteStatus::Lost;
                self.counts.lost += 1;
            }
        }
    }

    /// Forgets all completed writes, and returns how many were lost. Returns `None` and changes
    /// nothing if none was lost.
    ///
    /// Only the user may ask for this: a read can't tell a client's FLUSHALL from a real loss.
    pub(super) fn count_again(&mut self) -> Option<u64> {
        let Counts { pending, lost, lost_before, .. } = self.counts;
        if lost == 0 {
            return None;
        }
        self.counts = Counts { pending, lost_before: lost_before + lost, ..Counts::default() };
        self.writes.retain(|_, status| *status == WriteStatus::Pending);
        Some(lost)
    }

    /// Stops checking old writes that have been read back. If enough of them have accumulated,
    /// returns the sequence number below which the caller must delete all writes.
    pub(super) fn begin_trim(&mut self) -> Option<u64> {
        let is_open = |status: &WriteStatus| {
            matches!(status, WriteStatus::Pending | WriteStatus::Acknowledged)
        };
        let open = self.writes.iter().find(|(_, status)| is_open(status));
        let open = open.map_or(self.next, |(number, _)| *number);
        self.floor = self.floor.max(open.min(self.next.saturating_sub(KEPT)));
        self.writes = self.writes.split_off(&self.floor);
        (self.floor >= self.trimmed + TRIM_STEP).then_some(self.floor)
    }

    /// Notes that all writes below `floor` are deleted.
    pub(super) fn end_trim(&mut self, floor: u64) {
        self.trimmed = floor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(write_tracker: &mut WriteTracker, outcome: WriteOutcome) -> u64 {
        let number = write_tracker.begin_write().unwrap();
        write_tracker.end_write(number, outcome);
        number
    }

    #[test]
    fn only_acknowledged_writes_that_a_read_has_missed_are_lost() {
        let mut write_tracker = WriteTracker::new(5000);
        let kept = write(&mut write_tracker, WriteOutcome::Acknowledged);
        let removed = write(&mut write_tracker, WriteOutcome::Acknowledged);
        write(&mut write_tracker, WriteOutcome::Unknown);
        write(&mut write_tracker, WriteOutcome::Refused);
        assert_eq!(write_tracker.counts.verified, 0);
        write_tracker.check(&write_tracker.expected(), &[kept, removed].into());
        assert_eq!((write_tracker.counts.verified, write_tracker.counts.lost), (2, 0));

        let expected = write_tracker.expected();
        let during_the_read = write(&mut write_tracker, WriteOutcome::Acknowledged);
        write_tracker.check(&expected, &[kept].into());
        assert_eq!((write_tracker.counts.verified, write_tracker.counts.lost), (1, 1));
        write_tracker.check(&write_tracker.expected(), &[kept, during_the_read].into());
        let answers = Counts { acknowledged: 3, unknown: 1, refused: 1, ..Counts::default() };
        assert_eq!(write_tracker.counts, Counts { verified: 2, lost: 1, ..answers });
    }

    #[test]
    fn resetting_the_write_counters_keeps_earlier_lost_writes_in_a_separate_total() {
        let mut write_tracker = WriteTracker::new(5000);
        let kept = write(&mut write_tracker, WriteOutcome::Acknowledged);
        write(&mut write_tracker, WriteOutcome::Acknowledged);
        assert_eq!(write_tracker.count_again(), None);
        write_tracker.check(&write_tracker.expected(), &[kept].into());
        write(&mut write_tracker, WriteOutcome::Acknowledged);
        let (pending, read_under_way) =
            (write_tracker.begin_write().unwrap(), write_tracker.expected());

        assert_eq!(write_tracker.count_again(), Some(1));
        write_tracker.check(&read_under_way, &BTreeSet::new());
        assert_eq!(
            write_tracker.counts,
            Counts { pending: 1, lost_before: 1, ..Counts::default() }
        );
        write_tracker.end_write(pending, WriteOutcome::Acknowledged);
        write_tracker.check(&write_tracker.expected(), &BTreeSet::new());
        assert_eq!(write_tracker.count_again(), Some(1));
        assert_eq!(write_tracker.counts.lost_before, 2);
    }

    #[test]
    fn the_demo_deletes_its_old_keys_without_counting_them_as_lost_writes() {
        let (mut write_tracker, mut store) = (WriteTracker::new(5000), BTreeSet::from([17]));
        for round in 1..=10 * KEPT {
            store.insert(write(&mut write_tracker, WriteOutcome::Acknowledged));
            if round % 50 == 0 {
                write_tracker.check(&write_tracker.expected(), &store);
                if let Some(floor) = write_tracker.begin_trim() {
                    store = store.split_off(&floor);
                    write_tracker.end_trim(floor);
                }
            }
            assert!(store.len().max(write_tracker.writes.len()) as u64 <= KEPT + 2 * TRIM_STEP);
        }
        assert!(!store.contains(&17), "what an earlier demo has left is deleted");
        assert_eq!((write_tracker.counts.verified, write_tracker.counts.lost), (10 * KEPT, 0));
    }

    #[test]
    fn the_writer_pauses_when_too_many_acknowledged_writes_are_unverified() {
        let mut write_tracker = WriteTracker::new(5000);
        for _ in 0..2 * KEPT {
            write(&mut write_tracker, WriteOutcome::Acknowledged);
        }
        assert_eq!(write_tracker.begin_trim(), Some(5000));
        assert_eq!(write_tracker.begin_write(), None);
    }
}
