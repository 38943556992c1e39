//! Tests the replies of the set commands, and compares small and large sets with a reference model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::{CommandId, OwnedArgs, Reply, command};

use crate::testing::{TestKeyspace, TestRng, audit, play, show};

const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";

#[test]
fn a_set_has_each_member_once_and_is_deleted_with_the_last_member() {
    play(&[
        ("SADD s a b a", "2"),
        ("SADD s b c", "1"),
        ("SCARD s", "3"),
        ("SISMEMBER s a", "1"),
        ("SISMEMBER s nope", "0"),
        ("SMISMEMBER s a nope c", "[1 0 1]"),
        ("SMEMBERS s", "~[\"a\" \"b\" \"c\"]"),
        ("TYPE s", "set"),
        ("SREM s a nope a", "1"),
        ("SMOVE s t b", "1"),
        ("SMOVE s t nope", "0"),
        ("SMOVE t t b", "1"),
        ("SMEMBERS t", "~[\"b\"]"),
        ("SPOP s", "\"c\""),
        ("SPOP s", "nil"),
        ("SPOP s 3", "~[]"),
        ("EXISTS s", "0"),
        ("SMEMBERS s", "~[]"),
        ("SRANDMEMBER s", "nil"),
        ("SRANDMEMBER s 2", "[]"),
        ("SSCAN t 0", "[\"0\" [\"b\"]]"),
        ("SPOP t -1", "(Err) value is out of range, must be positive"),
        ("SET string x", "OK"),
        ("SADD string a", WRONG_TYPE),
        ("SMOVE t string b", WRONG_TYPE),
        ("SMOVE nope string b", "0"),
        ("HGET t b", WRONG_TYPE),
    ]);
}

#[test]
fn adding_an_existing_member_leaves_a_watched_set_unchanged() {
    let mut play = TestKeyspace::default();
    play.run("SADD s a");
    let before = play.say("REVISIONS s");
    assert_eq!(play.say("SADD s a"), "0");
    let first = |text: &str| text.split(' ').next().map(str::to_owned);
    assert_eq!(first(&play.say("REVISIONS s")), first(&before));
}

#[test]
fn sets_are_intersected_united_and_subtracted() {
    play(&[
        ("SADD a 1 2 3 4", "4"),
        ("SADD b 3 4 5", "3"),
        ("SADD c 4 6", "2"),
        ("SINTER a b c", "~[\"4\"]"),
        ("SINTER a nope", "~[]"),
        ("SUNION a b c nope", "~[\"1\" \"2\" \"3\" \"4\" \"5\" \"6\"]"),
        ("SDIFF a b c", "~[\"1\" \"2\"]"),
        ("SDIFF nope a", "~[]"),
        ("SDIFF a nope", "~[\"1\" \"2\" \"3\" \"4\"]"),
        ("SINTERCARD 2 a b", "2"),
        ("SINTERCARD 2 a b LIMIT 1", "1"),
        ("SINTERCARD 2 a b LIMIT 0", "2"),
        ("SINTERCARD 0 a", "(Err) numkeys should be greater than 0"),
        ("SINTERCARD 3 a b", "(Err) Number of keys can't be greater than number of args"),
        ("SINTERCARD 2 a b LIMIT -1", "(Err) LIMIT can't be negative"),
        ("SINTERCARD 2 a b c d", "(Err) syntax error"),
        ("SINTERSTORE d a b", "2"),
        ("SMEMBERS d", "~[\"3\" \"4\"]"),
        ("SUNIONSTORE a a b", "5"),
        ("SCARD a", "5"),
        ("SET string x", "OK"),
        ("SINTER a string", WRONG_TYPE),
        ("SDIFFSTORE string c d", "1"),
        ("SMEMBERS string", "~[\"6\"]"),
        ("SINTERSTORE string c nope", "0"),
        ("EXISTS string", "0"),
    ]);
}

#[test]
fn object_encoding_answers_as_redis_does() {
    let mut play = TestKeyspace::default();
    play.run("SADD s 1 2 3");
    assert_eq!(play.say("OBJECT ENCODING s"), "\"intset\"");
    play.run("SADD s text");
    assert_eq!(play.say("OBJECT ENCODING s"), "\"listpack\"");
    for number in 0..200 {
        play.run(&format!("SADD s {number}"));
        play.run(&format!("SADD numbers {number}"));
    }
    assert_eq!(play.say("OBJECT ENCODING s"), "\"hashtable\"");
    assert_eq!(play.say("OBJECT ENCODING numbers"), "\"intset\"");
}

#[test]
fn small_and_large_sets_match_a_model() {
    for seed in 0..4 {
        println!("seed {seed}");
        let (mut play, mut rng) = (TestKeyspace::default(), TestRng(seed));
        let mut model: BTreeSet<String> = BTreeSet::new();
        for step in 0..1_200 {
            let grows = step < 600;
            let member = format!("m{}", rng.below(400));
            match rng.below(20) {
                0 => {
                    let popped = play.say("SPOP s");
                    assert_eq!(popped == "nil", model.is_empty());
                    assert!(popped == "nil" || model.remove(popped.trim_matches('"')));
                }
                roll if roll < if grows { 16 } else { 4 } => {
                    let is_new = model.insert(member.clone());
                    let reply = play.say(&format!("SADD s {member}"));
                    assert_eq!(reply, u8::from(is_new).to_string());
                }
                _ => {
                    let was_there = model.remove(&member);
                    let reply = play.say(&format!("SREM s {member}"));
                    assert_eq!(reply, u8::from(was_there).to_string());
                }
            }
            if step % 50 == 0 {
                let Reply::Set(members) = play.run("SMEMBERS s") else { panic!("no set") };
                let found: BTreeSet<_> =
                    members.iter().map(|it| show(it).trim_matches('"').to_owned()).collect();
                assert_eq!((found.len(), &found), (members.len(), &model));
                audit(&play.keyspace);
            }
        }
    }
}

#[test]
fn srandmember_with_a_negative_count_is_refused_if_the_reply_is_too_large() {
    let mut play = TestKeyspace::default();
    play.run(&format!("SADD set {}", "m".repeat(100_000)));
    assert!(play.say("SRANDMEMBER set -3000").contains("ask for fewer elements"));
}

fn with_members(count: usize) -> TestKeyspace {
    let mut play = TestKeyspace::default();
    let members: Vec<_> = (0..count).map(|n| format!("m{n}")).collect();
    play.run(&format!("SADD s {}", members.join(" ")));
    play
}

#[test]
fn spop_removes_the_same_members_with_or_without_a_hint_of_upcoming_commands() {
    let (spop, args) = (command::spec(CommandId::Spop), OwnedArgs::new(["SPOP", "s"]));
    let digests = [false, true].map(|is_hinted| {
        let mut play = with_members(12_000);
        for _ in 0..250 {
            play.entry(|keyspace| {
                if is_hinted {
                    keyspace.expect(std::iter::repeat_n((0, spop, args.as_args()), 16));
                }
                (0..16).for_each(|_| drop(keyspace.apply(0, spop, args.as_args()).unwrap()));
            });
        }
        assert_eq!(play.say("SCARD s"), "8000");
        play.keyspace.digest()
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn members_of_a_large_set_are_drawn_uniformly() {
    const MEMBERS: usize = 600;
    const EACH: u32 = 100;
    let (mut play, mut counts) = (with_members(MEMBERS), BTreeMap::<String, u32>::new());
    let (draw, args) =
        (command::spec(CommandId::Srandmember), OwnedArgs::new(["SRANDMEMBER", "s"]));
    for _ in 0..EACH {
        play.entry(|keyspace| {
            for _ in 0..MEMBERS {
                *counts
                    .entry(show(&keyspace.apply(0, draw, args.as_args()).unwrap()))
                    .or_default() += 1;
            }
        });
    }
    assert_eq!(counts.len(), MEMBERS);
    // For a uniform choice, Pearson's chi-squared statistic averages 599 with a standard deviation
    // of 35.
    let statistic = counts.values().map(|count| count.abs_diff(EACH).pow(2)).sum::<u32>() / EACH;
    assert!(statistic < 720, "{statistic}");
}

#[test]
fn many_sets_of_any_size_are_subtracted() {
    let mut play = TestKeyspace::default();
    let members = |range: std::ops::Range<u32>| range.map(|n| n.to_string()).collect::<Vec<_>>();
    for (key, range) in
        [("a", 0..500), ("b", 1..3), ("c", 2..250), ("d", 251..900), ("e", 900..901)]
    {
        play.say(&format!("SADD {key} {}", members(range).join(" ")));
    }
    assert_eq!(play.say("SDIFF a b c none d e"), r#"~["0" "250"]"#);
    assert_eq!(play.say("ZDIFF 6 a b c none d e"), r#"["0" "250"]"#);
    assert_eq!(play.say("SDIFF a b e a"), "~[]");
}
