//! Tests the replies of SORT, and compares its results for small and large collections with a
//! reference model.

use quorate_api::{OwnedArgs, command};

use super::*;
use crate::testing::{TestKeyspace, TestRng, audit, play, show, words};

const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";

#[test]
fn elements_are_sorted_as_numbers_or_as_text() {
    play(&[
        ("RPUSH l 10 9 -1 2.5 1e1 +3", "6"),
        ("SORT_RO l", "[\"-1\" \"2.5\" \"+3\" \"9\" \"10\" \"1e1\"]"),
        ("SORT_RO l DESC LIMIT 0 2", "[\"1e1\" \"10\"]"),
        ("SORT_RO l ALPHA LIMIT 1 3", "[\"-1\" \"10\" \"1e1\"]"),
        ("SORT_RO l LIMIT 4 -1", "[\"10\" \"1e1\"]"),
        ("SORT_RO l LIMIT -3 1", "[\"-1\"]"),
        ("SORT_RO l LIMIT 9 1", "[]"),
        ("SORT_RO l LIMIT 0 0", "[]"),
        ("SORT_RO l LIMIT 0 x", "(Err) value is not an integer or out of range"),
        ("SORT_RO l LIMIT 0", "(Err) syntax error"),
        ("SORT_RO l STORE to", "(Err) syntax error"),
        ("SORT_RO l UP", "(Err) syntax error"),
        ("SORT_RO nothing", "[]"),
        ("SADD s 3 1 2", "3"),
        ("SORT_RO s", "[\"1\" \"2\" \"3\"]"),
        ("SADD s x", "1"),
        ("SORT_RO s", "(Err) One or more scores can't be converted into double"),
        ("SORT_RO s ALPHA DESC", "[\"x\" \"3\" \"2\" \"1\"]"),
        ("SET k v", "OK"),
        ("SORT_RO k", WRONG_TYPE),
        ("SORT_RO k BY nosort", WRONG_TYPE),
        ("HSET h f v", "1"),
        ("SORT_RO h", WRONG_TYPE),
    ]);
}

#[test]
fn sort_by_and_get_patterns_look_up_external_keys_and_hash_fields() {
    play(&[
        ("RPUSH l 1 2 3", "3"),
        ("MSET w1 30 w2 10 v1 one v3 three", "OK"),
        ("HSET h1 f c", "1"),
        ("HSET h2 f a", "1"),
        ("HSET h3 f b other x", "2"),
        ("SORT_RO l BY w*", "[\"3\" \"2\" \"1\"]"),
        ("SORT_RO l BY w* DESC GET # GET v*", "[\"1\" \"one\" \"2\" nil \"3\" \"three\"]"),
        ("SORT_RO l BY h*->f ALPHA", "[\"2\" \"3\" \"1\"]"),
        ("SORT_RO l BY h*->f ALPHA GET h*->other", "[nil \"x\" nil]"),
        ("SORT_RO l BY h*->f", "(Err) One or more scores can't be converted into double"),
        ("SORT_RO l GET h*", "[nil nil nil]"),
        ("SORT_RO l GET v*->", "[nil nil nil]"),
        ("SORT_RO l GET constant", "[nil nil nil]"),
        ("SORT_RO l GET w*->f", "[nil nil nil]"),
        ("SORT_RO l BY none*", "[\"1\" \"2\" \"3\"]"),
        ("SORT_RO l BY none* ALPHA DESC", "[\"1\" \"2\" \"3\"]"),
    ]);
}

#[test]
fn sort_by_nosort_keeps_the_order_of_the_collection() {
    play(&[
        ("RPUSH l b c a", "3"),
        ("SORT_RO l BY nosort", "[\"b\" \"c\" \"a\"]"),
        ("SORT_RO l BY nosort DESC LIMIT 0 2", "[\"a\" \"c\"]"),
        ("SORT_RO l BY nosort BY w*", "[\"b\" \"c\" \"a\"]"),
        ("ZADD z 3 a 1 b 2 c", "3"),
        ("SORT_RO z BY nosort", "[\"b\" \"c\" \"a\"]"),
        ("SORT_RO z BY nosort DESC LIMIT 1 9", "[\"c\" \"b\"]"),
        ("SORT_RO z ALPHA", "[\"a\" \"b\" \"c\"]"),
        ("SADD s c a b", "3"),
        ("SORT_RO s BY nosort", "[\"a\" \"b\" \"c\"]"),
    ]);
}

#[test]
fn sort_by_and_get_treat_an_expired_external_key_as_missing() {
    play(&[
        ("RPUSH l 1 2", "2"),
        ("SET w1 9 PX 50", "OK"),
        ("SET w2 5", "OK"),
        ("SORT_RO l BY w* GET w*", "[\"5\" \"9\"]"),
        ("wait 60", ""),
        ("SORT_RO l BY w* GET w*", "[nil \"5\"]"),
    ]);
}

/// Executes SORT with STORE as the leader does, and returns the number of stored elements.
fn store(play: &mut TestKeyspace, line: &str) -> usize {
    let args = OwnedArgs::new(words(line));
    let args = args.as_args();
    let spec = command::spec(Id::Sort);
    let key = args.at(spec.destination(args).unwrap()).to_vec();
    let found = play.entry(|keyspace| keyspace.look(0, spec, args).unwrap());
    let Reply::Array(elements) = found else { panic!("{found:?}") };
    let count = elements.len();
    for (id, words) in stored(&key, elements) {
        let words: Vec<_> = words.into_iter().map(|word| word.to_vec()).collect();
        assert_eq!(words[0], command::spec(id).name.as_bytes());
        play.apply(&words);
    }
    count
}

#[test]
fn store_replaces_the_destination_with_a_list() {
    let mut play = TestKeyspace::default();
    for line in ["RPUSH l 3 1 2", "SET v1 one", "SET to x EX 100"] {
        play.run(line);
    }
    assert_eq!(store(&mut play, "SORT l STORE to"), 3);
    assert_eq!(play.say("LRANGE to 0 -1"), "[\"1\" \"2\" \"3\"]");
    assert_eq!(play.say("TTL to"), "-1");
    assert_eq!(store(&mut play, "SORT l LIMIT 0 1 STORE to"), 1);
    assert_eq!(play.say("LRANGE to 0 -1"), "[\"1\"]");
    assert_eq!(store(&mut play, "SORT l GET v* STORE l"), 3);
    assert_eq!(play.say("LRANGE l 0 -1"), "[\"one\" \"\" \"\"]");
    assert_eq!(store(&mut play, "SORT l LIMIT 0 0 ALPHA STORE to"), 0);
    assert_eq!(play.say("EXISTS to"), "0");
    audit(&play.keyspace);
}

#[test]
fn a_result_above_the_argument_limit_is_stored_by_several_commands() {
    let elements = vec![Reply::bulk(b"x"); 2 * ARGS_MAX];
    let writes = stored(b"to", elements);
    assert!(writes.iter().all(|(_, words)| words.len() <= ARGS_MAX));
    let ids: Vec<_> = writes.iter().map(|(id, _)| *id).collect();
    assert_eq!(ids, [Id::KvRestore, Id::Rpush, Id::Rpush]);
    let heads = 6 + 2 + 2;
    assert_eq!(writes.iter().map(|(_, words)| words.len()).sum::<usize>(), 2 * ARGS_MAX + heads);
}

#[test]
fn sort_holds_no_more_memory_than_the_reply_limit() {
    const VALUES: usize = 300;
    let mut play = TestKeyspace::default();
    let value = "v".repeat(OUTPUT_BYTES_MAX / (VALUES - 20));
    play.run(&format!("SET k1 {value}"));
    for _ in 0..VALUES {
        play.run("RPUSH l 1");
    }
    let refused =
        "(Err) SORT would hold more than 268435456 bytes; ask for less at a time, with LIMIT";
    for line in ["SORT_RO l GET k*", "SORT_RO l BY k* ALPHA", "SORT_RO l BY k* ALPHA LIMIT 9 290"] {
        assert_eq!(play.say(line), refused, "{line}");
    }
    // Elements outside the requested range are not retained.
    assert_eq!(play.say("SORT_RO l BY k* ALPHA LIMIT 1 2"), "[\"1\" \"1\"]");
    let some = play.run("SORT_RO l GET k* LIMIT 0 200");
    assert!(matches!(some, Reply::Array(values) if values.len() == 200));
}

#[test]
fn small_and_large_collections_are_sorted_as_a_model_says() {
    for seed in 0..6 {
        println!("seed {seed}");
        let (mut play, mut rng) = (TestKeyspace::default(), TestRng(seed));
        let count = if seed % 2 == 0 { 40 } else { 300 };
        // Each number occurs once, so that sets have as many elements as lists.
        let mut all: Vec<i64> = (0..count).collect();
        for at in 1..all.len() {
            all.swap(at, usize::try_from(rng.below(at as u64 + 1)).unwrap());
        }
        let weight = |number: i64| number * 7919 % 31;
        for number in &all {
            play.run(&format!("RPUSH l {number}"));
            play.run(&format!("SADD s {number}"));
            play.run(&format!("ZADD z {} {number}", rng.below(99)));
            if weight(*number) > 0 {
                play.run(&format!("SET w{number} {}", weight(*number)));
            }
        }
        for _ in 0..60 {
            let (key, order) = (rng.pick(&["l", "s", "z"]), rng.pick(&["", " DESC"]));
            let by = rng.pick(&["", " BY w*", " ALPHA"]);
            let (skipped, taken) = (rng.below(50), rng.below(count.unsigned_abs() + 9));
            let mut model = all.clone();
            match by {
                "" => model.sort_unstable(),
                " ALPHA" => model.sort_by_key(i64::to_string),
                _ => model.sort_by_key(|number| (weight(*number), number.to_string())),
            }
            if !order.is_empty() {
                model.reverse();
            }
            let model = model.iter().skip(usize::try_from(skipped).unwrap());
            let expected = model.take(usize::try_from(taken).unwrap());
            let expected = expected.map(|number| Reply::bulk(number.to_string().as_bytes()));
            let line = format!("SORT_RO {key}{by}{order} LIMIT {skipped} {taken}");
            assert_eq!(play.say(&line), show(&Reply::Array(expected.collect())), "{line}");
        }
    }
}
