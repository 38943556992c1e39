//! Checks the records of large lists, and tests their documented bytes.

use quorate_engine::{EngineError, FoundValue, Reader};

use super::super::ListEnd;
use super::super::chunk;
use super::super::large::{CONTINUE, ElementRun, LargeList};
use crate::layout::record::Record;
use crate::layout::space;
use crate::testing::{TestKeyspace, hex, records, words};

/// Checks that the records of a large list cover its positions without gaps, and respect the limits
/// of chunks. Returns the number of records.
pub(crate) fn audit(engine: &dyn Reader, record: &Record<'_>) -> u64 {
    let LargeList { left, middle, right } = LargeList::decode(record.payload()).unwrap();
    assert!(left.encoded_bytes().max(right.encoded_bytes()) <= chunk::BYTES_MAX);
    let (mut next, mut count) = (middle.positions.start, 0);
    let visited = middle.visit(engine, ListEnd::Left, &middle.positions, &mut |held, run| {
        assert_eq!(held.start, next);
        if let ElementRun::Chunk(it) = run {
            assert!(it.count() >= chunk::ELEMENTS_MIN && it.encoded_bytes() <= chunk::BYTES_MAX);
        }
        (next, count) = (held.end, count + 1);
        CONTINUE
    });
    visited.unwrap();
    assert_eq!((next, count), (middle.positions.end, middle.records));
    count
}

/// The payload of the only key, and the records of its elements without the object ID.
fn stored(play: &TestKeyspace) -> (String, Vec<(String, String)>) {
    let engine = play.keyspace.engine();
    let record = records(engine, &[space::META]).into_values().next().unwrap();
    let record = Record::decode(FoundValue::Given(record)).unwrap();
    let elements = records(engine, &[space::SUB]).into_iter();
    (hex(record.payload()), elements.map(|(key, value)| (hex(&key[9..]), hex(&value))).collect())
}

#[test]
fn a_large_list_has_its_documented_bytes() {
    let (mut play, long) = (TestKeyspace::in_format(7), "z".repeat(1100));
    for line in [&format!("RPUSH l a bb c d {long}"), "LPUSH l x yy", "RPUSH l e"] {
        play.run(line);
    }
    let (payload, elements) = stored(&play);
    let expected = "0000000000200000 0000000000000008 8000000000000000 0000000000000002 \
        02 0201 797978 01 01 65";
    assert_eq!(payload, expected.replace(' ', ""));
    let chunk = ("00800000000000000301".to_owned(), "04010201016162626364".to_owned());
    assert_eq!(elements, [chunk, ("008000000000000004".to_owned(), hex(long.as_bytes()))]);
}

#[test]
fn a_list_of_long_elements_has_the_same_records_in_formats_6_and_7() {
    let [old, new] = [6, 7].map(|format| {
        let (mut play, long) = (TestKeyspace::in_format(format), "z".repeat(300));
        play.run(&format!("RPUSH l {long}1 {long}2 {long}3 {long}4 {long}5"));
        play.run(&format!("LREM l 1 {long}2"));
        stored(&play)
    });
    assert_eq!(old, new);
}

#[test]
fn a_format_6_list_is_converted_to_chunks_only_where_commands_move_its_elements() {
    let mut play = TestKeyspace::in_format(6);
    let all = Vec::from_iter((0..3000).map(|n| format!("{n:04}")));
    play.run(&format!("RPUSH l {}", all.join(" ")));
    play.set_format(7);
    for (line, records) in [("RPUSH l x", 3000), ("LPOP l", 2999), ("LREM l 1 0300", 2699 + 1)] {
        play.run(line);
        assert_eq!(stored(&play).1.len(), records, "{line}");
    }
}

#[test]
fn a_missing_or_malformed_chunk_is_reported_as_damage() {
    for (nth, value) in
        [(0, None), (1, None), (2, None), (1, Some(&b"\x04\x01\x01\x01\x01abc"[..]))]
    {
        let mut play = TestKeyspace::in_format(7);
        play.run(&format!("RPUSH l{}", " x".repeat(800)));
        let key = records(play.keyspace.engine(), &[space::SUB]).into_keys().nth(nth).unwrap();
        play.entry(|keyspace| match value {
            Some(value) => keyspace.store.put_copy(&key, value).unwrap(),
            None => keyspace.store.delete(&key).unwrap(),
        });
        for line in ["LRANGE l 0 -1", "LPOS l y RANK -1"] {
            let args = quorate_api::OwnedArgs::new(words(line));
            let spec = quorate_api::command::lookup(args.as_args().at(0)).unwrap();
            let budget = crate::ReadBudget::of_an_entry();
            let read = play.keyspace.read(&budget, play.now_ms, 0, spec, args.as_args());
            assert!(matches!(read, Err(EngineError::Damage(_))), "{nth}, {line}: {read:?}");
        }
    }
}
