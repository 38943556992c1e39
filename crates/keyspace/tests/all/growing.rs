//! Tests that neither engine copies a long string when part of it changes. The tests check that the
//! string keeps its memory address, instead of measuring time.

use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, Engine, EngineFactory, MemoryEngine};
use quorate_keyspace::{CLUSTER_FORMAT, EntryContext, Keyspace, ReadBudget, ReadOutcome};

const START_BYTES: usize = 1_000_000;
const CHANGES: usize = 1_000;

fn apply(keyspace: &mut Keyspace, words: &[&str]) -> Reply {
    let args = OwnedArgs::new(words);
    let spec = command::lookup(args.as_args().at(0)).unwrap();
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 1_000, seed: 0 });
    let reply = keyspace.apply(0, spec, args.as_args()).unwrap();
    keyspace.finish().unwrap();
    reply
}

fn value(keyspace: &mut Keyspace) -> bytes::Bytes {
    let (frozen, args) = (keyspace.freeze(), OwnedArgs::new(["GET", "log"]));
    let reply = frozen
        .read(
            &ReadBudget::of_an_entry(),
            1_000,
            0,
            command::lookup(b"GET").unwrap(),
            args.as_args(),
        )
        .unwrap();
    keyspace.admit(frozen.end());
    let ReadOutcome::Reply(Reply::Bulk(value)) = reply else { panic!("{reply:?}") };
    value
}

/// Changes the string, and returns how often it had a new address.
fn moves(
    engine: Box<dyn Engine>,
    format: u8,
    change: impl Fn(&mut Keyspace, &mut Vec<u8>),
) -> usize {
    let mut keyspace = Keyspace::open(engine).unwrap();
    keyspace.begin(EntryContext { index: 1, timestamp_ms: 1_000, seed: 0 });
    keyspace.system_put(CLUSTER_FORMAT, vec![format].into()).unwrap();
    keyspace.finish().unwrap();
    let mut expected = vec![b'a'; START_BYTES];
    apply(&mut keyspace, &["SET", "log", str::from_utf8(&expected).unwrap(), "EX", "100"]);
    let (mut place, mut moves) = (value(&mut keyspace).as_ptr(), 0);
    for _ in 0..CHANGES {
        change(&mut keyspace, &mut expected);
        let now = value(&mut keyspace).as_ptr();
        moves += usize::from(std::mem::replace(&mut place, now) != now);
    }
    assert!(value(&mut keyspace) == expected, "the string has another value");
    moves
}

fn on_both_engines(format: u8, change: impl Fn(&mut Keyspace, &mut Vec<u8>)) {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 1 << 20, flush_bytes: 64 << 20 };
    let disk = DiskFactory::new(options).fresh(dir.path()).unwrap();
    let engines: [Box<dyn Engine>; 2] =
        [Box::new(MemoryEngine::new()), Box::new(ThreadedEngine::inline(disk))];
    for engine in engines {
        let moves = moves(engine, format, &change);
        assert!(moves < 10, "it was copied {moves} times");
    }
}

#[test]
fn repeated_append_to_a_long_string_copies_the_string_only_a_few_times() {
    for format in [2, 3] {
        on_both_engines(format, |keyspace, expected| {
            let line = "b".repeat(1_000);
            expected.extend_from_slice(line.as_bytes());
            let length = i64::try_from(expected.len()).unwrap();
            assert_eq!(apply(keyspace, &["APPEND", "log", &line]), Reply::Int(length));
        });
    }
}

#[test]
fn a_byte_within_a_long_string_is_changed_in_place() {
    for format in [2, 3] {
        on_both_engines(format, |keyspace, expected| {
            let at = expected.iter().position(|byte| *byte == b'a').unwrap();
            expected[at] = b'b';
            apply(keyspace, &["SETRANGE", "log", &at.to_string(), "b"]);
        });
    }
}

#[test]
fn a_long_string_is_not_copied_when_its_expiry_or_its_name_changes() {
    on_both_engines(3, |keyspace, _| {
        assert_eq!(apply(keyspace, &["PERSIST", "log"]), Reply::Int(1));
        assert_eq!(apply(keyspace, &["RENAME", "log", "other"]), Reply::Ok);
        assert_eq!(apply(keyspace, &["EXPIRE", "other", "100"]), Reply::Int(1));
        assert_eq!(apply(keyspace, &["RENAME", "other", "log"]), Reply::Ok);
    });
}
