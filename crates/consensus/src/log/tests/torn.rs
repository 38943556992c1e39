//! Tests recovery from a power failure during a write, after which any subset of the write's blocks
//! may be on disk.

use std::path::PathBuf;

use super::world::{Fixture, GROUP, entry, read, write};
use crate::id::Index;
use crate::log::{LogBatch, LogEntry, TruncationReason};

/// A log with one durable write, and a segment's bytes before and after a second one.
struct TornWriteFixture {
    fixture: Fixture,
    path: PathBuf,
    before: Vec<u8>,
    after: Vec<u8>,
    durable: Vec<LogEntry>,
    written: Vec<LogEntry>,
}

impl TornWriteFixture {
    /// Performs two log writes. `durable` lists the entry sizes of the first write, and `written`
    /// lists those of the second write.
    fn new(durable: &[usize], written: &[usize]) -> Self {
        let mut fixture = Fixture::new();
        // The first segment has space for both writes.
        fixture.config.segment_bytes = 128 * 1024;
        fixture.config.reserve_bytes = 32 * 1024;
        let batch = |from: u64, sizes: &[usize]| {
            let entries = (from..).zip(sizes).map(|(index, bytes)| entry(index, 3, *bytes));
            LogBatch { group: GROUP, entries: entries.collect(), sync: true, ..LogBatch::default() }
        };
        let (mut log, _) = fixture.open().unwrap();
        let first = batch(1, durable);
        let second = batch(1 + durable.len() as u64, written);
        write(&mut log, first.clone());
        let path = fixture.segments()[0].clone();
        let before = fixture.disk.content(&path);
        write(&mut log, second.clone());
        drop(log);
        let after = fixture.disk.content(&path);
        Self { fixture, path, before, after, durable: first.entries, written: second.entries }
    }

    /// Divides the segment into blocks of `bytes`, and returns the numbers of the blocks that the
    /// second write has changed.
    fn changed(&self, bytes: usize) -> Vec<usize> {
        let units = self.before.chunks(bytes).zip(self.after.chunks(bytes)).enumerate();
        units.filter(|(_, (before, after))| before != after).map(|(unit, _)| unit).collect()
    }

    /// Returns a fixture in which only the blocks in `kept` of the second write are on disk.
    fn keeping(&self, bytes: usize, kept: &[usize]) -> Fixture {
        let mut content = self.before.clone();
        for unit in kept {
            let span = unit * bytes..((unit + 1) * bytes).min(content.len());
            content[span.clone()].copy_from_slice(&self.after[span]);
        }
        let image = self.fixture.disk.image();
        image.put(&self.path, content);
        let mut fixture = Fixture::on(image);
        fixture.config = self.fixture.config;
        fixture
    }

    /// Recovers a log in which only the blocks in `kept` of the second write are on disk. Returns
    /// the entries and the reason for any truncation.
    fn recover(&self, bytes: usize, kept: &[usize]) -> (Vec<LogEntry>, Option<TruncationReason>) {
        let (log, recovered) = self
            .keeping(bytes, kept)
            .open()
            .unwrap_or_else(|error| panic!("{bytes} bytes, kept {kept:?}: {error}"));
        let reason = recovered.cuts.first().map(|cut| cut.reason);
        let (entries, lost) = (read(&log, GROUP), reason == Some(TruncationReason::InDoubt));
        let last = entries.last().map_or(Index(0), |entry| entry.index);
        assert!(!lost || log.doubt(GROUP).is_some_and(|doubt| doubt.index > last), "{kept:?}");
        (entries, reason)
    }

    /// Checks recovery with every subset of the blocks that the second write has changed.
    fn every_subset(&self, bytes: usize) {
        let units = self.changed(bytes);
        assert!((2..=10).contains(&units.len()), "{} units of {bytes} bytes", units.len());
        let all: Vec<_> = self.durable.iter().chain(&self.written).cloned().collect();
        for subset in 0_u32..1 << units.len() {
            let kept: Vec<_> = (0..)
                .zip(&units)
                .filter(|(bit, _)| subset >> bit & 1 == 1)
                .map(|it| *it.1)
                .collect();
            let (found, reason) = self.recover(bytes, &kept);
            assert!(all.starts_with(&found), "{bytes} bytes, kept {kept:?}: other entries");
            assert!(found.len() >= self.durable.len(), "{bytes} bytes, kept {kept:?}: lost");
            if kept.len() == units.len() {
                assert_eq!((found.len(), reason), (all.len(), None));
            }
            if kept.is_empty() {
                assert_eq!((found.len(), reason), (self.durable.len(), None));
            }
        }
    }
}

/// The disk has lost one sector of an fsynced write. If this looks like a torn write, recovery
/// truncates the log. It must then mark every entry that may have been acknowledged as possibly
/// lost, even if the entry's header is missing.
#[test]
fn recovery_marks_every_entry_truncated_after_a_missing_sector_as_possibly_lost() {
    let mut doubts = 0;
    for first in [0, 40, 380, 388, 512, 700, 1_500] {
        for written in
            [&[40; 12][..], &[40, 40, 900, 40], &[0, 0, 0, 0, 700], &[700, 0, 0, 0, 0, 0]]
        {
            let torn = TornWriteFixture::new(&[first], written);
            let sectors = torn.changed(512);
            // Keep the last sector. Without its end record, recovery can't know that the write was
            // complete.
            for lost in sectors.iter().take(sectors.len() - 1) {
                let kept: Vec<_> = sectors.iter().copied().filter(|it| it != lost).collect();
                let (log, _) = torn.keeping(512, &kept).open().unwrap();
                let Some(doubt) = log.doubt(GROUP) else { continue };
                let last = torn.written.last().unwrap();
                assert!(doubt.index >= last.index, "{first} {written:?}: {doubt:?} of {last:?}");
                doubts += 1;
            }
        }
    }
    assert!(doubts > 50, "{doubts}");
}

/// Each case varies the offset of the write in its first block, and the offsets of the records in
/// their blocks.
#[test]
fn a_torn_write_with_missing_sectors_is_truncated_and_not_reported_as_damage() {
    for first in [0, 40, 380, 388, 512, 700, 1_500] {
        for written in [&[1_500, 1_500][..], &[40, 40, 900, 40], &[3_000], &[448, 448, 448]] {
            TornWriteFixture::new(&[first], written).every_subset(512);
        }
    }
}

#[test]
fn a_torn_write_with_missing_pages_is_truncated_and_not_reported_as_damage() {
    for first in [40, 1_500, 3_900, 4_000] {
        for written in [&[1_500; 12][..], &[9_000, 9_000], &[40, 20_000, 40], &[4_032; 5]] {
            TornWriteFixture::new(&[first], written).every_subset(4096);
        }
    }
}

/// Each write records the position up to which the log was durable. So a missing sector before that
/// position is damage, not a torn write.
#[test]
fn a_sector_that_is_missing_below_the_durable_mark_is_damage() {
    let torn = TornWriteFixture::new(&[1_500, 1_500], &[40]);
    let first = torn.durable[0].data.clone();
    let at = torn.after.windows(first.len()).position(|bytes| bytes == first).unwrap();
    let sector = at.div_ceil(512);
    let mut content = torn.after.clone();
    content[sector * 512..(sector + 1) * 512].fill(0);
    let image = torn.fixture.disk.image();
    image.put(&torn.path, content);
    let mut fixture = Fixture::on(image);
    fixture.config = torn.fixture.config;
    assert!(fixture.open().unwrap_err().is_damage());
}
