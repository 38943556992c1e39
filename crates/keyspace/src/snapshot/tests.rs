//! Tests that complete snapshot streams can be restored, and that truncated or malformed streams
//! are rejected.

use std::ops::ControlFlow;

use quorate_engine::EngineFactory as _;

use super::*;
use crate::testing::{TestKeyspace, engine, hex};

fn some_state() -> TestKeyspace {
    let mut play = TestKeyspace::default();
    for number in 0..50 {
        play.run(&format!("SET key:{number} {}", "v".repeat(number * 10)));
    }
    play.run("EXPIRE key:7 100");
    play.run("DEL key:9");
    play
}

fn restore(stream: &[u8], piece_bytes: usize) -> Result<crate::Keyspace, RestoreError> {
    let mut restore = SnapshotRestorer::new(engine());
    for piece in stream.chunks(piece_bytes) {
        restore.feed(piece)?;
    }
    restore.finish()
}

fn refused(stream: &[u8]) -> String {
    match restore(stream, 64) {
        Ok(_) => panic!("restored"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn key_counts_omit_cache_keys_and_physical_database_ids_track_swapdb_and_flushall() {
    let mut play = TestKeyspace::in_format(5);
    let census = |play: &mut TestKeyspace| {
        let databases = GroupCounts::of(&play.snapshot()).unwrap().databases;
        assert_eq!(databases, play.keyspace.database_census());
        databases
    };
    play.run("SET order v");
    play.run("COPY order order DB 9");
    let before = census(&mut play);
    assert_eq!([before[0].keys, before[9].keys], [1, 1]);
    play.run("SWAPDB 0 9");
    assert_eq!(census(&mut play)[9], before[0]);
    play.run("FLUSHALL");
    play.run("CACHE.ADD 0 cache: 9 \"\"");
    play.run("MSET cache:1 v cache:2 v order v");
    play.run("COPY order order DB 9");
    let after = census(&mut play);
    assert_eq!([after[0].keys, after[9].keys], [1, 0]);
    assert!(after.iter().all(|database| database.physical != before[0].physical));
}

#[test]
fn key_counts_can_be_read_from_the_start_of_a_snapshot_stream() {
    let mut play = some_state();
    let counts = |keys, versioned_keys| KeyCounts { keys, versioned_keys };
    assert_eq!(GroupCounts::of(&play.snapshot()[..600]).unwrap().counts, counts(48, None));
    assert_eq!(GroupCounts::of(&play.snapshot()[..2000]).unwrap().counts, counts(48, Some(0)));
    // The records of flushed keys are still in the stream.
    play.run("FLUSHALL");
    play.run("VKV.PUT k v");
    assert_eq!(GroupCounts::of(&play.snapshot()).unwrap().counts, counts(0, Some(1)));
}

#[test]
fn a_snapshot_stream_has_its_documented_header_records_and_trailer() {
    let mut play = TestKeyspace::default();
    play.run("SET k v");
    let stream = play.snapshot();
    let text = hex(&stream);
    assert!(text.starts_with("51554f524b53303100000000000000010100000002"), "{text}");
    assert!(text.contains("01000000060000000b02000000006b0100"), "{text}");
    assert!(text.ends_with("000000000000000006"), "{text}");
}

#[test]
fn a_snapshot_is_restored_from_chunks_of_any_size() {
    let play = some_state();
    let stream = play.snapshot();
    for piece_bytes in [1, 2, 3, 7, 64, 1000, usize::MAX] {
        let keyspace = restore(&stream, piece_bytes).expect("restored");
        assert_eq!(keyspace.digest(), play.keyspace.digest());
        assert_eq!(keyspace.applied(), play.keyspace.applied());
        assert_eq!(keyspace.timestamp_ms(), play.keyspace.timestamp_ms());
        let again = TestKeyspace { keyspace, ..TestKeyspace::default() };
        assert!(again.snapshot() == stream);
    }
}

#[test]
fn an_export_piece_by_piece_is_the_same_stream() {
    let play = some_state();
    for enough in [0, 1, 100, 1500, usize::MAX / 2] {
        let mut export = SnapshotExporter::new(play.keyspace.view());
        let mut stream = Vec::new();
        while export.next(enough, &mut stream).expect("exported") {}
        assert!(stream == play.snapshot(), "{enough} bytes at a time");
        assert!(!export.next(enough, &mut stream).expect("over"));
    }
}

#[test]
fn large_values_are_exported_in_one_piece_and_restored() {
    let mut play = TestKeyspace::default();
    play.run("SETRANGE large 1000000 x");
    play.run("SET small v");
    let mut longest = 0;
    let exported = export(&*play.keyspace.view(), &mut |piece| {
        longest = longest.max(piece.len());
        ControlFlow::Continue(())
    });
    let Ok(ExportSummary::Whole { records, bytes }) = exported else { panic!("{exported:?}") };
    let stream = play.snapshot();
    assert_eq!((records, bytes), (8, stream.len() as u64));
    assert!(longest > 1_000_000);
    let keyspace = restore(&stream, 1500).expect("restored");
    let mut again = TestKeyspace { keyspace, ..TestKeyspace::default() };
    assert_eq!(again.say("STRLEN large"), "1000001");
}

#[test]
fn fields_that_expire_and_long_names_of_elements_are_restored() {
    for line in [
        "HEXPIRE hash 100 FIELDS 1 field",
        "HSET hash LONG value",
        "SADD set LONG",
        "ZADD sorted 1 LONG",
        "XGROUP CREATE stream LONG $ MKSTREAM",
    ] {
        let mut play = TestKeyspace::default();
        play.run("HSET hash field value");
        assert!(!play.run(&line.replace("LONG", &"n".repeat(300_000))).is_error(), "{line}");
        let stream = play.snapshot();
        let keyspace = restore(&stream, 65_536).expect(line);
        assert!(
            TestKeyspace { keyspace, ..TestKeyspace::default() }.snapshot() == stream,
            "{line}"
        );
    }
}

#[test]
fn a_stream_that_ends_early_is_refused_wherever_it_ends() {
    let stream = some_state().snapshot();
    for len in 0..stream.len() {
        assert_eq!(refused(&stream[..len]), "malformed snapshot: it ends early", "cut to {len}");
    }
}

#[test]
fn a_stream_that_was_tampered_with_is_refused() {
    let stream = some_state().snapshot();
    let header = 16;
    let change = |at: usize, byte: u8| {
        let mut changed = stream.clone();
        changed[at] = byte;
        refused(&changed)
    };
    assert!(change(7, b'2').contains("another version"));
    assert!(change(header, 9).contains("an unknown mark"));
    assert!(change(header + 1, 9).contains("beyond the limits"));
    assert!(change(header + 9, 0x7f).contains("no known space"));
    assert!(change(15, 9).contains("the state record is of entry"));
    assert!(change(stream.len() - 1, 9).contains("another number of records"));
    assert!(refused(&[stream.as_slice(), b"x"].concat()).contains("bytes behind its end"));
}

#[test]
fn a_snapshot_with_unsorted_records_or_without_a_state_record_is_refused() {
    let record = |key: &[u8]| [b"\x01\0\0\0\x02\0\0\0\0".as_slice(), key].concat();
    let frame = |records: &[Vec<u8>]| {
        let header = [MAGIC.as_slice(), &[0, 0, 0, 0, 0, 0, 0, 1]].concat();
        let end = [[END].as_slice(), &(records.len() as u64).to_be_bytes()].concat();
        [header, records.concat(), end].concat()
    };
    assert!(refused(&frame(&[record(b"\x02b"), record(b"\x02a")])).contains("out of order"));
    assert!(refused(&frame(&[record(b"\x02a"), record(b"\x02a")])).contains("out of order"));
    assert!(refused(&frame(&[])).contains("no entry"));
    assert!(refused(&frame(&[record(b"\x02a")])).contains("restore snapshot"));
}

#[test]
fn a_restore_replaces_what_the_engine_held() {
    let play = some_state();
    let stream = play.snapshot();
    let mut dirty = engine();
    dirty.put(b"\x02\0\0\0\0old", bytes::Bytes::new()).unwrap();
    dirty.write(99).unwrap();
    let mut restore = SnapshotRestorer::new(dirty);
    restore.feed(&stream).unwrap();
    let again = TestKeyspace { keyspace: restore.finish().unwrap(), ..TestKeyspace::default() };
    assert!(again.snapshot() == stream);
}

#[test]
fn the_stream_splitter_separates_system_records_from_key_records() {
    let play = some_state();
    let stream = play.snapshot();
    for piece_bytes in [1, 7, 1000, usize::MAX] {
        let mut stream_splitter = StreamSplitter::default();
        let (mut again, mut writer) = (Vec::new(), StreamWriter::default());
        let mut take = |stream_part: StreamPart<'_>| {
            match stream_part {
                StreamPart::System(keyspace) => {
                    assert_eq!(keyspace.digest(), play.keyspace.digest());
                    assert_eq!(keyspace.databases(), play.keyspace.databases());
                    writer = StreamWriter::begin(keyspace.applied(), &mut again);
                    keyspace.view().visit(&[], &[], &mut |key, value| {
                        writer.record(key, value, &mut again);
                        ControlFlow::Continue(())
                    })?;
                }
                StreamPart::Record(key, value) => writer.record(key, value, &mut again),
            }
            Ok(())
        };
        for piece in stream.chunks(piece_bytes) {
            stream_splitter.feed(piece, &mut take).unwrap();
        }
        let records = stream_splitter.finish(&mut take).unwrap();
        assert_eq!(records, writer.records());
        writer.end(&mut again);
        assert!(again == stream, "{piece_bytes} bytes at a time");
    }
}

#[test]
fn the_stream_splitter_refuses_damaged_snapshots_with_the_same_errors_as_restore() {
    let stream = some_state().snapshot();
    let sift = |stream: &[u8]| {
        let mut stream_splitter = StreamSplitter::default();
        stream.chunks(64).try_for_each(|piece| stream_splitter.feed(piece, &mut |_| Ok(())))?;
        stream_splitter.finish(&mut |_| Ok(())).map(drop)
    };
    let texts = |stream: &[u8]| {
        (sift(stream).unwrap_err().to_string(), restore(stream, 64).unwrap_err().to_string())
    };
    for len in 0..stream.len() {
        let (stream_part, restored) = texts(&stream[..len]);
        assert_eq!(stream_part, restored, "cut to {len}");
    }
    for (at, byte) in [(7, b'2'), (15, 9), (16, 9), (17, 9), (25, 0x7f), (stream.len() - 1, 9)] {
        let mut changed = stream.clone();
        changed[at] = byte;
        let (stream_part, restored) = texts(&changed);
        assert_eq!(stream_part, restored, "byte {at}");
    }
    // System records without any key are a valid state, too.
    let mut bare = TestKeyspace::default();
    bare.entry(|_| ());
    assert!(sift(&bare.snapshot()).is_ok());
}

#[test]
fn restoring_to_the_disk_engine_uses_much_less_memory_than_the_snapshot_size() {
    let mut play = TestKeyspace::default();
    for number in 0..300 {
        play.run(&format!("SETRANGE key:{number} 150000 x"));
    }
    let stream = play.snapshot();
    let dir = tempfile::tempdir().unwrap();
    let options = quorate_engine::DiskOptions { cache_bytes: 1 << 20, flush_bytes: 1 << 20 };
    let engine = quorate_engine::DiskFactory::new(options).fresh(dir.path()).unwrap();
    let mut restore = SnapshotRestorer::new(engine);
    for piece in stream.chunks(1 << 20) {
        restore.feed(piece).unwrap();
    }
    let keyspace = restore.finish().unwrap();
    assert_eq!(keyspace.digest(), play.keyspace.digest());
    let stats = keyspace.engine().stats();
    assert!(stats.memory_bytes < 12 << 20, "{stats:?} of {} bytes", stream.len());
    // Also checks the size of the data on the disk.
    assert!((40 << 20..60 << 20).contains(&stats.disk_bytes), "{stats:?}");
}
