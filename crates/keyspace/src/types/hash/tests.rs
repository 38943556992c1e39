//! Tests the replies of the hash commands, and compares small and large hashes with a reference
//! model.

use std::collections::BTreeMap;

use quorate_api::Reply;

use crate::testing::{TestKeyspace, TestRng, audit, play, show};

#[test]
fn a_hash_is_created_changed_and_deleted_with_its_last_field() {
    play(&[
        ("HSET h a 1 b 2", "2"),
        ("HSET h b 3 c 4", "1"),
        ("HSET h a", "(Err) wrong number of arguments for 'hset' command"),
        ("HSET h a 1 b", "(Err) wrong number of arguments for 'hset' command"),
        ("HMSET h d 5", "OK"),
        ("HSETNX h a 9", "0"),
        ("HSETNX h e 9", "1"),
        ("HGETALL h", "{\"a\" \"1\" \"b\" \"3\" \"c\" \"4\" \"d\" \"5\" \"e\" \"9\"}"),
        ("HKEYS h", "[\"a\" \"b\" \"c\" \"d\" \"e\"]"),
        ("HVALS h", "[\"1\" \"3\" \"4\" \"5\" \"9\"]"),
        ("HMGET h a nope c", "[\"1\" nil \"4\"]"),
        ("HGET h nope", "nil"),
        ("HEXISTS h a", "1"),
        ("HEXISTS h nope", "0"),
        ("HSTRLEN h a", "1"),
        ("HSTRLEN h nope", "0"),
        ("HLEN h", "5"),
        ("TYPE h", "hash"),
        ("OBJECT ENCODING h", "\"listpack\""),
        ("HDEL h a nope a", "1"),
        ("HDEL h b c d e", "4"),
        ("EXISTS h", "0"),
        ("HGETALL h", "{}"),
        ("HMGET h a", "[nil]"),
        ("HLEN h", "0"),
        ("HGET h a", "nil"),
        ("HDEL h a", "0"),
        ("DBSIZE", "0"),
    ]);
}

#[test]
fn fields_are_incremented_like_strings() {
    play(&[
        ("HINCRBY h n 5", "5"),
        ("HINCRBY h n -7", "-2"),
        ("HINCRBY h n x", "(Err) value is not an integer or out of range"),
        ("HSET h text abc big 9223372036854775807", "2"),
        ("HINCRBY h text 1", "(Err) hash value is not an integer"),
        ("HINCRBY h big 1", "(Err) increment or decrement would overflow"),
        ("HINCRBYFLOAT h f 0.1", "\"0.1\""),
        ("HINCRBYFLOAT h f 0.2", "\"0.3\""),
        ("HINCRBYFLOAT h f x", "(Err) value is not a valid float"),
        ("HINCRBYFLOAT h f inf", "(Err) value is NaN or Infinity"),
        ("HINCRBYFLOAT h text 1", "(Err) hash value is not a float"),
        ("HGET h big", "\"9223372036854775807\""),
    ]);
}

#[test]
fn a_hash_keeps_its_expiry_and_its_type() {
    play(&[
        ("HSET h a 1", "1"),
        ("EXPIRE h 100", "1"),
        ("HSET h b 2", "1"),
        ("TTL h", "100"),
        ("PERSIST h", "1"),
        ("HGET h a", "\"1\""),
        ("RENAME h g", "OK"),
        ("HLEN g", "2"),
        ("GET g", "(WrongType) Operation against a key holding the wrong kind of value"),
        ("SET s x", "OK"),
        ("HSET s a 1", "(WrongType) Operation against a key holding the wrong kind of value"),
        ("HGETALL s", "(WrongType) Operation against a key holding the wrong kind of value"),
        ("EXPIRE g 1", "1"),
        ("wait 1000", ""),
        ("HLEN g", "0"),
        ("HSET g c 3", "1"),
        ("HGETALL g", "{\"c\" \"3\"}"),
        ("SET g string", "OK"),
        ("HLEN g", "(WrongType) Operation against a key holding the wrong kind of value"),
    ]);
}

#[test]
fn hscan_and_hrandfield_return_fields_of_a_small_hash_and_reject_bad_options() {
    play(&[
        ("HSCAN h 0", "[\"0\" []]"),
        ("HRANDFIELD h", "nil"),
        ("HRANDFIELD h 3", "[]"),
        ("HSET h a 1 b 2", "2"),
        ("HSCAN h 0 MATCH b* COUNT 1", "[\"0\" [\"b\" \"2\"]]"),
        ("HSCAN h x", "(Err) invalid cursor"),
        ("HSCAN h 0 TYPE hash", "(Err) syntax error"),
        ("HRANDFIELD h 9", "[\"a\" \"b\"]"),
        ("HRANDFIELD h 9 WITHVALUES", "{\"a\" \"1\" \"b\" \"2\"}"),
        ("HRANDFIELD h 0", "[]"),
        ("HRANDFIELD h 1 nonsense", "(Err) syntax error"),
        ("HRANDFIELD h -99999999", "(Err) value is out of range, at least -1048576"),
    ]);
}

/// The reply of HGETALL, by field.
fn all(play: &mut TestKeyspace, key: &str) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let Reply::Map(pairs) = play.run(&format!("HGETALL {key}")) else { panic!("no map") };
    let bytes = |reply: &Reply| match reply {
        Reply::Bulk(bytes) => bytes.to_vec(),
        other => panic!("{other:?}"),
    };
    let count = pairs.len();
    let found: BTreeMap<_, _> = pairs.iter().map(|(k, v)| (bytes(k), bytes(v))).collect();
    assert_eq!(found.len(), count, "a field comes once");
    found
}

#[test]
fn small_and_large_hashes_match_a_model() {
    for seed in 0..6 {
        println!("seed {seed}");
        let (mut play, mut rng) = (TestKeyspace::default(), TestRng(seed));
        let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        // From few fields to many and back, to test both forms and the change between them.
        for step in 0..1_500 {
            let grows = step < 700;
            let field = format!("f{}", rng.below(400));
            if rng.below(10) < if grows { 8 } else { 2 } {
                let value = "v".repeat(usize::try_from(rng.below(30)).unwrap());
                let line = format!("HSET h {field} \"{value}\"");
                let is_new = model.insert(field.into_bytes(), value.into_bytes()).is_none();
                assert_eq!(play.say(&line), u8::from(is_new).to_string());
            } else {
                let was_there = model.remove(field.as_bytes()).is_some();
                assert_eq!(play.say(&format!("HDEL h {field}")), u8::from(was_there).to_string());
            }
            if step % 50 == 0 {
                assert_eq!(all(&mut play, "h"), model);
                assert_eq!(play.say("HLEN h"), model.len().to_string());
                audit(&play.keyspace);
            }
        }
    }
}

/// Returns a test keyspace with a hash of `count` fields, which are stored in separate records.
fn large(count: u32) -> TestKeyspace {
    let mut play = TestKeyspace::default();
    for number in 0..count {
        play.run(&format!("HSET h field:{number} {number}"));
    }
    play
}

#[test]
fn a_large_hash_is_scanned_completely_despite_concurrent_changes() {
    let mut play = large(1_000);
    let (mut cursor, mut met) = ("0".to_owned(), BTreeMap::new());
    for call in 0.. {
        let Reply::Array(page) = play.run(&format!("HSCAN h {cursor} COUNT 20")) else {
            panic!("no array")
        };
        let [Reply::Bulk(next), Reply::Array(found)] = page.as_slice() else { panic!("{page:?}") };
        for pair in found.chunks(2) {
            *met.entry(show(&pair[0])).or_insert(0) += 1;
        }
        play.run(&format!("HSET h other:{call} x"));
        play.run(&format!("HDEL h other:{}", call / 2));
        cursor = String::from_utf8(next.to_vec()).unwrap();
        if cursor == "0" {
            break;
        }
    }
    assert!(met.values().all(|times| *times == 1), "no field comes twice");
    for number in 0..1_000 {
        assert!(met.contains_key(&format!("\"field:{number}\"")), "{number}");
    }
}

#[test]
fn hrandfield_on_a_large_hash_is_uniform_and_distinct_for_a_positive_count() {
    let mut play = large(300);
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..300 {
        let Reply::Array(found) = play.run("HRANDFIELD h -100") else { panic!("no array") };
        assert_eq!(found.len(), 100);
        for field in &found {
            *counts.entry(show(field)).or_default() += 1;
        }
        // When only a few of many are requested, they are chosen one by one.
        let Reply::Array(few) = play.run("HRANDFIELD h 4") else { panic!("no array") };
        let few: std::collections::BTreeSet<_> = few.iter().map(show).collect();
        assert_eq!(few.len(), 4);
        for _ in 0..10 {
            *counts.entry(play.say("HRANDFIELD h")).or_default() += 1;
        }
    }
    // Each field is chosen 110 times on average, so a standard deviation is 10 %.
    assert_eq!(counts.len(), 300);
    assert!(counts.values().all(|count| (55..175).contains(count)), "{counts:?}");
}

#[test]
fn the_records_of_a_deleted_large_hash_are_cleared() {
    let mut play = large(300);
    assert_eq!(play.say("OBJECT ENCODING h"), "\"listpack\"");
    play.run(
        "HSET h long aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
    );
    assert_eq!(play.say("OBJECT ENCODING h"), "\"hashtable\"");
    play.run("DEL h");
    assert_eq!(play.say("HLEN h"), "0");
    while play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap().more) {}
    audit(&play.keyspace);
    let left = crate::testing::records(play.keyspace.engine(), &[crate::layout::space::SUB]);
    assert!(left.is_empty(), "{} records", left.len());
}

#[test]
fn a_whole_hash_is_dumped_and_restored() {
    play(&[
        ("KV.CONTENT h", "nil"),
        ("HSET h a 1 b 2", "2"),
        ("KV.CONTENT h", "{\"a\" \"1\" \"b\" \"2\"}"),
        ("KV.RESTORE h 0 \"\" \"\" hash c 3", "nil"),
        ("KV.RESTORE h 5000 REPLACE \"\" hash c 3 d 4", "OK"),
        ("HGETALL h", "{\"c\" \"3\" \"d\" \"4\"}"),
        ("PTTL h", "5000"),
        ("KV.RESTORE g 1 \"\" ABSTTL hash c 3", "OK"),
        ("EXISTS g", "0"),
        (
            "KV.RESTORE g 0 \"\" \"\" string c 3",
            "(WrongType) Operation against a key holding the wrong kind of value",
        ),
        ("SET s x", "OK"),
        ("KV.CONTENT s", "\"x\""),
    ]);
}

#[test]
fn a_field_expires_at_its_deadline() {
    play(&[
        ("HEXPIRE h 10 FIELDS 1 a", "[-2]"),
        ("HSET h a 1 b 2 c 3 n 5", "4"),
        ("HEXPIRE h 10 FIELDS 2 a nope", "[1 -2]"),
        ("HPEXPIRE h 5000 FIELDS 2 b n", "[1 1]"),
        ("HTTL h FIELDS 4 a b c nope", "[10 5 -1 -2]"),
        ("HPTTL h FIELDS 1 b", "[5000]"),
        ("HEXPIRETIME h FIELDS 1 a", "[1700000010]"),
        ("HPEXPIRETIME h FIELDS 1 a", "[1700000010000]"),
        ("HINCRBY h n 1", "6"),
        ("wait 5000", ""),
        ("HGET h b", "nil"),
        ("HMGET h a b c", "[\"1\" nil \"3\"]"),
        ("HEXISTS h b", "0"),
        ("HLEN h", "2"),
        ("HKEYS h", "[\"c\" \"a\"]"),
        ("HTTL h FIELDS 1 b", "[-2]"),
        ("KV.CONTENT h", "{\"c\" \"3\" \"a\" [\"1\" 1700000010000]}"),
        ("HINCRBY h n 1", "1"),
        ("HTTL h FIELDS 1 n", "[-1]"),
        ("HSETNX h b 9", "1"),
        ("HDEL h b", "1"),
        ("HPERSIST h FIELDS 3 a c nope", "[1 -1 -2]"),
        ("wait 9000", ""),
        ("HGET h a", "\"1\""),
        ("HEXPIREAT h 1 FIELDS 1 a", "[2]"),
        ("HPEXPIREAT h 1 FIELDS 2 c n", "[2 2]"),
        ("EXISTS h", "0"),
    ]);
}

#[test]
fn field_expiry_obeys_conditions_and_is_cleared_by_a_new_value() {
    play(&[
        ("HSET h a 1", "1"),
        ("HEXPIRE h 10 XX FIELDS 1 a", "[0]"),
        ("HEXPIRE h 10 GT FIELDS 1 a", "[0]"),
        ("HEXPIRE h 10 NX FIELDS 1 a", "[1]"),
        ("HEXPIRE h 20 NX FIELDS 1 a", "[0]"),
        ("HEXPIRE h 5 GT FIELDS 1 a", "[0]"),
        ("HEXPIRE h 5 LT FIELDS 1 a", "[1]"),
        ("HSET h a 2", "0"),
        ("HTTL h FIELDS 1 a", "[-1]"),
        ("HEXPIRE h -1 FIELDS 1 a", "(Err) invalid expire time, must be >= 0"),
        (
            "HEXPIRE h 1 FIELDS 2 a",
            "(Err) The `numfields` parameter must match the number of arguments",
        ),
        ("HEXPIRE h 1 FIELDS 0 a", "(Err) Parameter `numFields` should be greater than 0"),
        (
            "HTTL h FELDS 1 a",
            "(Err) Mandatory argument FIELDS is missing or not at the right position",
        ),
    ]);
}

#[test]
fn housekeeping_removes_expired_fields_and_the_key_with_the_last_field() {
    let mut play = TestKeyspace::default();
    for number in 0..300 {
        play.run(&format!("HSET h f{number} v"));
        play.run(&format!("HPEXPIRE h {} FIELDS 1 f{number}", 1_000 + number));
    }
    play.run("RENAME h g");
    play.run("COPY g copy");
    assert_eq!(play.keyspace.next_expiry_ms().unwrap(), Some(play.now_ms + 1_000));
    play.now_ms += 1_099;
    assert_eq!(play.say("HLEN g"), "200");
    let mut rounds = 0;
    while play.entry(|keyspace| keyspace.housekeep(50, 50).unwrap().more) {
        rounds += 1;
    }
    assert!(rounds >= 3, "{rounds}: no round does more than it may");
    assert_eq!(play.say("HLEN g"), "200");
    audit(&play.keyspace);
    play.now_ms += 1_000;
    while play.entry(|keyspace| keyspace.housekeep(50, 50).unwrap().more) {}
    assert_eq!(play.say("EXISTS g copy"), "0");
    audit(&play.keyspace);
    let left = crate::testing::records(play.keyspace.engine(), &[crate::layout::space::SUB]);
    assert!(left.is_empty(), "{} records", left.len());
    let index = crate::testing::records(play.keyspace.engine(), &[crate::layout::space::FIELDS]);
    assert!(index.is_empty());
}

#[test]
fn a_field_that_has_expired_since_its_dump_is_not_restored() {
    let mut play = TestKeyspace::default();
    play.run("KV.RESTORE hash 0 replace absolute hash-times gone 1 1 kept 2 0");
    assert_eq!([play.say("HEXISTS hash gone"), play.say("HEXISTS hash kept")], ["0", "1"]);
}

#[test]
fn fields_that_have_expired_are_never_drawn() {
    let mut play = TestKeyspace::in_format(3);
    for nth in 0..300 {
        play.say(&format!("HSET h kept{nth} v gone{} v", nth % 100));
    }
    (0..100).for_each(|nth| drop(play.say(&format!("HPEXPIRE h 5 FIELDS 1 gone{nth}"))));
    play.say("wait 5");
    for (count, expected) in [(1, 1), (50, 50), (-50, 50), (999, 300), (-999, 999)] {
        let told = play.say(&format!("HRANDFIELD h {count}"));
        assert_eq!((told.matches("kept").count(), told.matches("gone").count()), (expected, 0));
    }
}
