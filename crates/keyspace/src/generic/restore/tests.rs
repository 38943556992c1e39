//! Tests restoring a collection from several pieces, including pieces that are rejected or arrive
//! after the key's expiry time.

use quorate_api::{Reply, stream_fields};
use quorate_rdb::{
    CommandBuilder, Consumer, DumpReader, Entry, EntryId, Field, Group, PendingEntry, StreamMeta,
    ValuePiece, words,
};

use crate::testing::{TestKeyspace, audit, play_on};

const SYNTAX: &str = "(Err) syntax error";
const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";
const COUNT: u64 = 3000;

/// Returns a value of each type, split into the pieces that the RDB reader produces.
fn values() -> Vec<Vec<ValuePiece>> {
    let names = || (0..COUNT).map(|n| n.to_string().into_bytes());
    let field = |(name, n): (Vec<u8>, u64)| {
        let deadline_ms = (n > 2000).then_some(1_800_000_000_000 + n);
        Field { value: name.clone(), name, deadline_ms }
    };
    let id = |ms| EntryId { ms, seq: 1 };
    let entry = |ms| Entry { id: id(ms), fields: vec![b"f".into(), b"v".into()] };
    // The first entries are pending although they were trimmed from the stream.
    let pending =
        (1..COUNT).map(|ms| PendingEntry { id: id(ms), delivered_ms: ms, count: 2 }).collect();
    let consumer = Consumer { name: b"c".into(), seen_ms: 5, active_ms: Some(5), pending };
    let group = |name: &str, consumers| {
        ValuePiece::Group(Group { name: name.into(), last: id(COUNT), read: Some(7), consumers })
    };
    let stream = vec![
        ValuePiece::Entries((100..COUNT).map(entry).collect()),
        ValuePiece::Counters(StreamMeta { last: id(COUNT), deleted: id(3), added: COUNT }),
        group("busy", vec![consumer]),
        group("idle", Vec::new()),
    ];
    let whole = [
        vec![ValuePiece::List(names().collect())],
        vec![ValuePiece::Set(names().collect())],
        vec![ValuePiece::Zset(
            names().zip(0..).map(|(name, n)| (name, f64::from(n % 9))).collect(),
        )],
        vec![ValuePiece::Hash(names().zip(0..).map(field).collect())],
        stream,
    ];
    let cut = |whole: Vec<ValuePiece>| {
        let payload = quorate_rdb::dump(&whole);
        let mut dump = DumpReader::new(&payload).unwrap();
        std::iter::from_fn(|| dump.next_piece().unwrap()).collect()
    };
    whole.into_iter().map(cut).collect()
}

#[test]
fn kv_restore_kv_load_and_restore_piece_produce_the_same_value() {
    for pieces in values() {
        assert!(pieces.len() > 2);
        let mut play = TestKeyspace::in_format(3);
        let head =
            |name, key| [name, key, "1900000000000", "REPLACE", "ABSTTL"].map(Vec::from).to_vec();
        let (mut whole, mut packed) = (head("KV.RESTORE", "whole"), head("KV.LOAD", "packed"));
        words::of(&pieces, &mut |word| whole.push(word.to_vec()));
        play.run("MSET packed old cut old");
        let mut rebuild = CommandBuilder::new(b"cut", Some(1_900_000_000_000));
        for piece in &pieces {
            let mut all = Vec::new();
            words::of(std::slice::from_ref(piece), &mut |word| stream_fields::put(&mut all, word));
            packed.push(all);
            let command = rebuild.command(piece).unwrap().unwrap();
            let command: Vec<_> = command.as_args().iter_from(0).map(Vec::from).collect();
            assert_eq!(play.apply(&command), Reply::Ok);
        }
        assert_eq!([play.apply(&whole), play.apply(&packed)], [Reply::Ok, Reply::Ok]);
        for read in ["KV.CONTENT", "PEXPIRETIME", "XINFO GROUPS"] {
            let [whole, packed, cut] =
                ["whole", "packed", "cut"].map(|key| play.run(&format!("{read} {key}")));
            assert!(whole == packed && whole == cut, "{read} of a {:?}", pieces[0].kind());
        }
        packed[3].clear();
        assert_eq!(play.apply(&packed), Reply::Nil);
        audit(&play.keyspace);
    }
}

#[test]
fn restore_piece_changes_nothing_on_error_and_deletes_the_key_if_already_expired() {
    play_on(
        TestKeyspace::in_format(3),
        &[
            ("RESTORE-PIECE k 0 APPEND list a", "OK"),
            ("RESTORE-PIECE k 0 append list b", "OK"),
            ("RESTORE-PIECE k 0 APPEND hash a b", WRONG_TYPE),
            ("RESTORE-PIECE k 0 PREPEND list c", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE string c", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE hash a", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE hash-times a b soon", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE zset a 1", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE stream short", SYNTAX),
            ("RESTORE-PIECE k 0 REPLACE stream \"\" \"\\x000123456789abcdef\\x01f\"", SYNTAX),
            ("LRANGE k 0 -1", "[\"a\" \"b\"]"),
            ("RESTORE-PIECE k 1 APPEND list c", "OK"),
            ("EXISTS k", "0"),
            ("RESTORE-PIECE x 0 APPEND stream \"\" \"\\x000123456789abcdef\\x01f\\x01v\"", "OK"),
            ("RESTORE-PIECE x 0 APPEND stream \"\" \"\\x000123456789abcdef\\x01f\\x01v\"", SYNTAX),
            ("RESTORE-PIECE x 0 APPEND stream 0000000000000000000000000000000000000000", SYNTAX),
            ("XLEN x", "1"),
            ("RESTORE-PIECE h 0 APPEND hash-times a 1 1800000000000 gone 2 1", "OK"),
            ("RESTORE-PIECE h 0 APPEND hash a 2", "OK"),
            ("HTTL h FIELDS 2 a gone", "[-1 -2]"),
        ],
    );
}
