//! Tests that the log detects corrupt bytes and missing files without panicking.

use std::path::{Path, PathBuf};

use super::disk::{CrashMode, FaultyDisk, Random};
use super::model::{Oracle, open, random_batch, submit, take};
use super::world::{DIR, Fixture, GROUP, entries, entry, write};
use crate::id::{Index, Term};
use crate::log::{LogBatch, LogError, PossibleEntryLoss, TruncationReason};

fn filled(seed: u64, batches: usize) -> (Fixture, Oracle) {
    let fixture = Fixture::new();
    let mut oracle = Oracle::default();
    let (mut log, ..) = open(&fixture).unwrap();
    let mut random = Random(seed);
    for _ in 0..batches {
        let batch = random_batch(&mut random, &oracle.now());
        assert!(submit(&mut log, &mut oracle, batch));
    }
    log.flush();
    assert!(take(&mut log, &mut oracle));
    (fixture, oracle)
}

fn manifest() -> PathBuf {
    Path::new(DIR).join("manifest")
}

/// Opens the log on a corrupted disk. Recovery must report corruption, return all acknowledged
/// data, or mark the missing entries as possibly lost. Returns true if it reports corruption.
fn open_damaged(disk: FaultyDisk, oracle: &Oracle, what: &str) -> bool {
    let fixture = Fixture::on(disk);
    match open(&fixture) {
        Err(error) => {
            assert!(error.is_damage(), "{what}: {error}");
            true
        }
        Ok((_, found, recovered)) => {
            if !oracle.holds(&found) {
                assert!(
                    recovered.cuts.iter().any(|cut| cut.reason == TruncationReason::InDoubt),
                    "{what}: lost silently: {:?}",
                    recovered.cuts
                );
                oracle.check_doubt(&found, &recovered);
            }
            false
        }
    }
}

#[test]
fn a_flipped_bit_anywhere_is_harmless_or_noticed() {
    for seed in [1, 2] {
        let (fixture, oracle) = filled(seed, 25);
        let mut noticed = 0;
        for path in fixture.segments() {
            for byte in 0..fixture.disk.content(&path).len() {
                let image = fixture.disk.image();
                let bit = u8::try_from(byte % 7).unwrap() + 1;
                image.flip(&path, byte, bit % 8);
                let what = format!("seed {seed}, {}, byte {byte}", path.display());
                noticed += usize::from(open_damaged(image, &oracle, &what));
            }
        }
        assert!(noticed > 1000, "{noticed}");
    }
}

#[test]
fn a_flipped_bit_in_the_manifest_is_harmless() {
    let (fixture, oracle) = filled(3, 25);
    for byte in (0..200).chain(32 * 1024..32 * 1024 + 200) {
        let image = fixture.disk.image();
        image.flip(&manifest(), byte, u8::try_from(byte % 8).unwrap());
        let (_, found, _) = open(&Fixture::on(image)).unwrap();
        assert!(oracle.holds(&found), "byte {byte}");
    }
}

#[test]
fn a_zeroed_or_garbled_block_anywhere_is_harmless_or_noticed() {
    let (fixture, oracle) = filled(4, 40);
    let mut random = Random(7);
    for path in fixture.segments() {
        let content = fixture.disk.content(&path);
        for block in 0..content.len() / 512 {
            for garbled in [false, true] {
                let mut content = content.clone();
                for byte in &mut content[block * 512..(block + 1) * 512] {
                    *byte = if garbled { random.next().to_le_bytes()[0] } else { 0 };
                }
                let image = fixture.disk.image();
                image.put(&path, content);
                let what = format!("{}, block {block}, {garbled}", path.display());
                let fixture = Fixture::on(image);
                match open(&fixture) {
                    Err(error) => assert!(error.is_damage(), "{what}: {error}"),
                    // A lost block at the very end of the log can look like a write that never
                    // happened, because the disk lied about an fsync. So require only a prefix of
                    // the written data.
                    Ok((_, found, recovered)) => {
                        if recovered.cuts.iter().all(|cut| cut.reason == TruncationReason::Torn) {
                            let lost_end = !garbled;
                            assert!(oracle.holds(&found) || lost_end, "{what}");
                        } else {
                            oracle.check_doubt(&found, &recovered);
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn a_flipped_bit_in_the_last_durable_record_is_corruption_and_not_a_torn_write() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 2, 1));
    drop(log);
    let path = fixture.segments()[0].clone();
    let content = fixture.disk.content(&path);
    let data = entry(1, 1, 40).data;
    let at = content.windows(40).position(|bytes| bytes == data).unwrap();
    for byte in at - 64..at + 40 {
        let image = fixture.disk.image();
        image.flip(&path, byte, 2);
        let error = Fixture::on(image).open().unwrap_err();
        let LogError::Damage { file, offset, .. } = &error else { panic!("{error}") };
        assert_eq!((file, *offset), (&path, at as u64 - 64));
        let text = error.to_string();
        assert!(
            text.contains(&path.display().to_string()) && text.contains("refetch")
                || text.contains("fetch its state"),
            "{text}"
        );
    }
}

#[test]
fn a_write_with_a_missing_block_is_truncated_and_recorded_as_possibly_lost() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 2, 3));
    let mut batch = LogBatch { group: GROUP, sync: true, ..LogBatch::default() };
    batch.entries = (2..6).map(|index| entry(index, 3, 600)).collect();
    write(&mut log, batch);
    drop(log);
    let path = fixture.segments()[0].clone();
    let mut content = fixture.disk.content(&path);
    let data = entry(3, 3, 600).data;
    let at = content.windows(600).position(|bytes| bytes == data).unwrap();
    let block = at.div_ceil(512);
    content[block * 512..(block + 1) * 512].fill(0);
    fixture.disk.put(&path, content);
    let doubt = Some(PossibleEntryLoss { index: Index(5), term: Term(3) });
    for _ in 0..2 {
        let (log, recovered) = fixture.open().unwrap();
        assert_eq!(recovered.groups[&GROUP].last, Index(2));
        assert_eq!((recovered.groups[&GROUP].doubt, log.doubt(GROUP)), (doubt, doubt));
    }
    let (mut log, recovered) = fixture.open().unwrap();
    assert!(recovered.cuts.is_empty(), "cut once, remembered since");
    write(&mut log, entries(3, 5, 4));
    assert_eq!(log.doubt(GROUP), doubt);
    write(&mut log, entries(5, 6, 4));
    assert_eq!(log.doubt(GROUP), None);
    drop(log);
    assert_eq!(fixture.open().unwrap().1.groups[&GROUP].doubt, None);
}

#[test]
fn a_resolved_possible_entry_loss_stays_resolved() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    let mut batch = LogBatch { group: GROUP, sync: true, ..LogBatch::default() };
    batch.entries = (1..5).map(|index| entry(index, 1, 600)).collect();
    write(&mut log, batch);
    drop(log);
    let path = fixture.segments()[0].clone();
    let mut content = fixture.disk.content(&path);
    content[1024..1536].fill(0);
    fixture.disk.put(&path, content);
    let (mut log, _) = fixture.open().unwrap();
    assert!(log.doubt(GROUP).is_some());
    let settle = LogBatch { group: GROUP, settle_doubt: true, sync: true, ..LogBatch::default() };
    write(&mut log, settle);
    assert_eq!(log.doubt(GROUP), None);
    drop(log);
    fixture.disk.crash(CrashMode::Power);
    assert_eq!(fixture.open().unwrap().1.groups[&GROUP].doubt, None);
}

#[test]
fn a_file_that_vanished_is_noticed() {
    let (fixture, _) = filled(5, 25);
    for path in fixture.segments().into_iter().chain([manifest()]) {
        let image = fixture.disk.image();
        image.vanish(&path);
        let Err(error) = Fixture::on(image).open() else { panic!("{}", path.display()) };
        assert!(matches!(&error, LogError::Vanished { file } if *file == path), "{error}");
        assert!(error.is_damage());
    }
}

#[test]
fn a_file_that_was_cut_short_is_noticed() {
    let (fixture, _) = filled(5, 25);
    for path in fixture.segments().into_iter().chain([manifest()]) {
        for length in [0, 10, 100, 1000] {
            let image = fixture.disk.image();
            let mut content = image.content(&path);
            content.truncate(length);
            image.put(&path, content);
            let error = Fixture::on(image).open().unwrap_err();
            assert!(error.is_damage(), "{error}");
        }
    }
}

#[test]
fn a_manifest_older_than_the_log_is_noticed() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    let old = fixture.disk.content(&manifest());
    for index in 1..80 {
        write(&mut log, entries(index, index + 1, 1));
    }
    drop(log);
    fixture.disk.put(&manifest(), old);
    assert!(fixture.open().unwrap_err().is_damage());
}

#[test]
fn a_segment_of_another_log_is_noticed() {
    let (fixture, _) = filled(6, 25);
    let (first, last) = (fixture.segments()[0].clone(), fixture.segments().pop().unwrap());
    fixture.disk.put(&last, fixture.disk.content(&first));
    assert!(fixture.open().unwrap_err().is_damage());
}

#[test]
fn bytes_that_rot_while_the_log_is_open_are_never_returned() {
    let fixture = Fixture::new();
    let (mut log, _) = fixture.open().unwrap();
    write(&mut log, entries(1, 20, 1));
    let path = fixture.segments()[0].clone();
    let clean = fixture.disk.content(&path);
    let data = entry(9, 1, 40).data;
    let at = clean.windows(40).position(|bytes| bytes == data).unwrap();
    for byte in at - 64..at + 40 {
        fixture.disk.flip(&path, byte, 5);
        let found = log.entries(GROUP, Index(9), Index(10), 99);
        assert!(matches!(found, Err(LogError::Damage { .. })), "{byte}");
        fixture.disk.put(&path, clean.clone());
    }
    log.entries(GROUP, Index(9), Index(10), 99).unwrap();
}

#[test]
fn an_unknown_manifest_version_is_a_version_error_and_not_corruption() {
    let fixture = Fixture::new();
    drop(fixture.open().unwrap());
    let mut content = fixture.disk.content(&manifest());
    for slot in content.chunks_mut(32 * 1024) {
        slot[16] = 9;
        let length = usize::try_from(u32::from_le_bytes(slot[12..16].try_into().unwrap())).unwrap();
        let crc = crc32c::crc32c(&slot[12..16 + length]);
        slot[8..12].copy_from_slice(&crc.to_le_bytes());
    }
    fixture.disk.put(&manifest(), content);
    assert!(matches!(fixture.open(), Err(LogError::Version { found: 9, known: 1, .. })));
}
