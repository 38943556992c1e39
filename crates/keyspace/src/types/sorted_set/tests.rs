//! Tests the replies of the sorted set commands, and compares small and large sorted sets with a
//! reference model.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_api::{Reply, double};
use quorate_engine::engine::Visitor;
use quorate_engine::{EngineError, FoundValue, Reader};

use super::order::{self, ScoreIndex};
use crate::testing::{TestKeyspace, TestRng, audit, play, show};
use crate::types::dictionary::CollectionMeta;

const NO_FLOAT: &str = "(Err) value is not a valid float";
const NO_RANGE: &str = "(Err) min or max is not a float";
const NO_NAMES: &str = "(Err) min or max not valid string range item";
const SYNTAX: &str = "(Err) syntax error";
const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";

#[test]
fn members_are_in_the_order_of_scores_and_then_of_names() {
    play(&[
        ("ZADD z 2 b 1 a 2 a2", "3"),
        ("ZADD z 3 b 0 new", "1"),
        ("ZRANGE z 0 -1 WITHSCORES", "{\"new\" 0 \"a\" 1 \"a2\" 2 \"b\" 3}"),
        ("ZREVRANGE z 0 1", "[\"b\" \"a2\"]"),
        ("ZSCORE z a2", "2"),
        ("ZSCORE z nope", "nil"),
        ("ZMSCORE z a nope b", "[1 nil 3]"),
        ("ZMSCORE nope a", "[nil]"),
        ("ZCARD z", "4"),
        ("ZRANK z a", "1"),
        ("ZREVRANK z a", "2"),
        ("ZRANK z a WITHSCORE", "[1 1]"),
        ("ZRANK z nope", "nil"),
        ("ZRANK z nope WITHSCORE", "nil array"),
        ("ZRANK nope a WITHSCORE", "nil array"),
        ("ZRANK z a nonsense", SYNTAX),
        ("ZRANK z a WITHSCORE x", "(Err) wrong number of arguments for 'zrank' command"),
        ("TYPE z", "zset"),
        ("OBJECT ENCODING z", "\"listpack\""),
        ("ZREM z a nope a", "1"),
        ("ZREM z new a2 b", "3"),
        ("EXISTS z", "0"),
        ("ZRANGE z 0 -1", "[]"),
        ("ZCARD z", "0"),
        ("ZSCORE z a", "nil"),
    ]);
}

#[test]
fn zadd_adds_only_what_its_options_allow() {
    let not_both = "(Err) XX and NX options at the same time are not compatible";
    let not_these = "(Err) GT, LT, and/or NX options at the same time are not compatible";
    play(&[
        ("ZADD z XX 1 a", "0"),
        ("EXISTS z", "0"),
        ("ZADD z NX 1 a", "1"),
        ("ZADD z NX CH 2 a 5 b", "1"),
        ("ZADD z XX CH 2 a 3 c", "1"),
        ("ZADD z GT CH 1 a 9 b 4 d", "2"),
        ("ZADD z LT CH 1 a 10 b", "1"),
        ("ZADD z CH 1 a", "0"),
        ("ZRANGE z 0 -1 WITHSCORES", "{\"a\" 1 \"d\" 4 \"b\" 9}"),
        ("ZADD z INCR 1.5 a", "2.5"),
        ("ZADD z NX INCR 1 a", "nil"),
        ("ZADD z XX INCR 1 nope", "nil"),
        ("ZADD z GT INCR -1 a", "nil"),
        ("ZADD z GT INCR 0 new", "0"),
        ("ZADD z INCR 0 a", "2.5"),
        ("ZADD z NX XX 1 a", not_both),
        ("ZADD z NX GT 1 a", not_these),
        ("ZADD z GT LT 1 a", not_these),
        ("ZADD z INCR 1 a 2 b", "(Err) INCR option supports a single increment-element pair"),
        ("ZADD z 1 a 2", SYNTAX),
        ("ZADD z NX CH", SYNTAX),
        ("ZADD z 1 a x b", NO_FLOAT),
        ("ZADD z nan a", NO_FLOAT),
        ("ZADD z 1e999 a", NO_FLOAT),
        ("ZINCRBY z 2 a", "4.5"),
        ("ZINCRBY z 2 fresh", "2"),
        ("ZINCRBY z x a", NO_FLOAT),
        ("ZADD z inf top -inf low", "2"),
        ("ZINCRBY z -inf top", "(Err) resulting score is not a number (NaN)"),
        ("ZRANGE z 0 -1", "[\"low\" \"new\" \"fresh\" \"d\" \"a\" \"b\" \"top\"]"),
        ("SET s x", "OK"),
        ("ZADD s 1 a", WRONG_TYPE),
        ("ZADD s x a", NO_FLOAT),
    ]);
}

#[test]
fn scores_are_any_doubles_but_minus_zero_is_zero() {
    play(&[
        ("ZADD z 0x10 hex 1e21 large 0.1 tenth 5e-324 least 1e18 whole -0 zero 0 other", "7"),
        (
            "ZRANGE z 0 -1 WITHSCORES",
            "{\"other\" 0 \"zero\" 0 \"least\" 5e-324 \"tenth\" 0.1 \"hex\" 16 \"whole\" \
             1000000000000000000 \"large\" 1e+21}",
        ),
        ("ZADD z CH -0 other", "0"),
        ("ZINCRBY z 0.2 tenth", "0.30000000000000004"),
    ]);
}

#[test]
fn ranges_select_by_rank_by_score_or_by_name() {
    play(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e", "5"),
        ("ZRANGE z 1 2", "[\"b\" \"c\"]"),
        ("ZRANGE z -2 -1", "[\"d\" \"e\"]"),
        ("ZRANGE z -99 99999999999", "[\"a\" \"b\" \"c\" \"d\" \"e\"]"),
        ("ZRANGE z 3 1", "[]"),
        ("ZRANGE z 5 9", "[]"),
        ("ZRANGE z 0 1 REV WITHSCORES", "{\"e\" 5 \"d\" 4}"),
        ("ZRANGE z x 1", "(Err) value is not an integer or out of range"),
        ("ZRANGE z (1 3 BYSCORE", "[\"b\" \"c\"]"),
        ("ZRANGE z (1 (3 BYSCORE", "[\"b\"]"),
        ("ZRANGE z +inf (2 BYSCORE REV LIMIT 1 2", "[\"d\" \"c\"]"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT 1 -1", "[\"b\" \"c\" \"d\" \"e\"]"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT -1 2", "[]"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT 0 0", "[]"),
        ("ZRANGEBYSCORE z 2 3 WITHSCORES LIMIT 0 1", "{\"b\" 2}"),
        ("ZREVRANGEBYSCORE z 3 2", "[\"c\" \"b\"]"),
        ("ZREVRANGEBYSCORE z 2 3", "[]"),
        ("ZRANGEBYSCORE z x 3", NO_RANGE),
        ("ZRANGEBYSCORE z 1 nan", NO_RANGE),
        ("ZRANGEBYSCORE z 1 3 LIMIT 1", SYNTAX),
        ("ZRANGEBYSCORE z 1 3 REV", SYNTAX),
        ("ZRANGE z 0 1 BYSCORE BYLEX", SYNTAX),
        (
            "ZRANGE z 0 1 LIMIT 0 1",
            "(Err) syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ),
        (
            "ZRANGE z - + BYLEX WITHSCORES",
            "(Err) syntax error, WITHSCORES not supported in combination with BYLEX",
        ),
        ("ZCOUNT z 2 (4", "2"),
        ("ZCOUNT z -inf inf", "5"),
        ("ZCOUNT z 4 2", "0"),
        ("ZCOUNT z x 2", NO_RANGE),
        ("ZCOUNT nope 1 2", "0"),
        ("ZADD l 0 a 0 b 0 c 0 d 0 \"\"", "5"),
        ("ZRANGEBYLEX l - +", "[\"\" \"a\" \"b\" \"c\" \"d\"]"),
        ("ZRANGEBYLEX l [b (d", "[\"b\" \"c\"]"),
        ("ZRANGEBYLEX l (a + LIMIT 1 1", "[\"c\"]"),
        ("ZREVRANGEBYLEX l [c [a", "[\"c\" \"b\" \"a\"]"),
        ("ZRANGE l + [c BYLEX REV", "[\"d\" \"c\"]"),
        ("ZRANGEBYLEX l + -", "[]"),
        ("ZRANGEBYLEX l a b", NO_NAMES),
        ("ZRANGEBYLEX l - +x", NO_NAMES),
        ("ZLEXCOUNT l - +", "5"),
        ("ZLEXCOUNT l [a (c", "2"),
        ("ZLEXCOUNT l [ [", "1"),
        ("ZLEXCOUNT l a +", NO_NAMES),
    ]);
}

#[test]
fn zremrange_and_pop_commands_remove_the_selected_members() {
    play(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h", "8"),
        ("ZREMRANGEBYRANK z 0 0", "1"),
        ("ZREMRANGEBYSCORE z (7 inf", "1"),
        ("ZREMRANGEBYSCORE z x 1", NO_RANGE),
        ("ZPOPMIN z", "[\"b\" 2]"),
        ("ZPOPMAX z 2", "{\"g\" 7 \"f\" 6}"),
        ("ZPOPMIN z 0", "{}"),
        ("ZPOPMIN z -1", "(Err) value is out of range, must be positive"),
        ("ZPOPMIN z 1 2", SYNTAX),
        ("ZMPOP 2 nope z MAX COUNT 2", "[\"z\" [[\"e\" 5] [\"d\" 4]]]"),
        ("ZMPOP 1 z MIN", "[\"z\" [[\"c\" 3]]]"),
        ("ZMPOP 1 z MIN", "nil array"),
        ("ZMPOP 0 z MIN", "(Err) numkeys should be greater than 0"),
        ("ZMPOP 2 z MIN", SYNTAX),
        ("ZMPOP 1 z MIN COUNT 0", "(Err) count should be greater than 0"),
        ("ZMPOP 1 z MIN COUNT 1 COUNT 1", SYNTAX),
        ("ZPOPMIN z", "[]"),
        ("EXISTS z", "0"),
        ("ZADD l 0 a 0 b 0 c", "3"),
        ("ZREMRANGEBYLEX l [b [b", "1"),
        ("ZREMRANGEBYLEX l - +", "2"),
        ("EXISTS l", "0"),
        ("ZREMRANGEBYRANK l 0 -1", "0"),
    ]);
}

#[test]
fn zrangestore_replaces_the_destination_key() {
    play(&[
        ("ZADD z 1 a 2 b 3 c", "3"),
        ("SET to string", "OK"),
        ("EXPIRE to 100", "1"),
        ("ZRANGESTORE to z 1 -1", "2"),
        ("TTL to", "-1"),
        ("ZRANGE to 0 -1 WITHSCORES", "{\"b\" 2 \"c\" 3}"),
        ("ZRANGESTORE z z 2 1 BYSCORE REV", "2"),
        ("ZRANGE z 0 -1 WITHSCORES", "{\"a\" 1 \"b\" 2}"),
        ("ZRANGESTORE to z 5 6", "0"),
        ("EXISTS to", "0"),
        ("ZRANGESTORE to z 0 1 WITHSCORES", SYNTAX),
        ("ZRANGESTORE z nope 0 1", "0"),
        ("EXISTS z", "0"),
        ("SET s x", "OK"),
        ("ZRANGESTORE to s 0 1", WRONG_TYPE),
    ]);
}

#[test]
fn sorted_sets_are_united_intersected_and_subtracted() {
    play(&[
        ("ZADD a 1 x 2 y 3 z", "3"),
        ("ZADD b 10 y 20 z 30 w", "3"),
        ("ZUNION 2 a b", "[\"x\" \"y\" \"z\" \"w\"]"),
        ("ZUNION 2 a b WITHSCORES", "{\"x\" 1 \"y\" 12 \"z\" 23 \"w\" 30}"),
        (
            "ZUNION 2 a b WEIGHTS 2 0.5 AGGREGATE MAX WITHSCORES",
            "{\"x\" 2 \"y\" 5 \"z\" 10 \"w\" 15}",
        ),
        ("ZINTER 2 a b AGGREGATE min WITHSCORES", "{\"y\" 2 \"z\" 3}"),
        ("ZINTER 2 a nope", "[]"),
        ("ZDIFF 2 a b WITHSCORES", "{\"x\" 1}"),
        ("ZDIFF 2 nope b", "[]"),
        ("ZDIFF 2 a b WEIGHTS 1 1", SYNTAX),
        ("ZINTERCARD 2 a b", "2"),
        ("ZINTERCARD 2 a b LIMIT 1", "1"),
        ("ZINTERCARD 2 a b LIMIT 0", "2"),
        ("ZINTERCARD 2 a b LIMIT -1", "(Err) LIMIT can't be negative"),
        ("ZINTERCARD 2 a b WITHSCORES", SYNTAX),
        ("ZUNIONSTORE a 2 a b WEIGHTS 1 -1", "4"),
        ("ZRANGE a 0 -1 WITHSCORES", "{\"w\" -30 \"z\" -17 \"y\" -8 \"x\" 1}"),
        ("ZINTERSTORE to 2 a b", "3"),
        ("ZDIFFSTORE to 2 a a", "0"),
        ("EXISTS to", "0"),
        ("ZUNIONSTORE to 0 a", "(Err) at least 1 input key is needed for 'zunionstore' command"),
        ("ZUNIONSTORE to x a", "(Err) value is not an integer or out of range"),
        ("ZUNIONSTORE to 3 a b", SYNTAX),
        ("ZUNIONSTORE to 1 a WITHSCORES", SYNTAX),
        ("ZUNION 2 a b WEIGHTS 1", SYNTAX),
        ("ZUNION 2 a b WEIGHTS 1 x", "(Err) weight value is not a float"),
        ("ZUNION 2 a b AGGREGATE avg", SYNTAX),
        ("SET s x", "OK"),
        ("ZUNION 2 a s NONSENSE", WRONG_TYPE),
        ("ZADD up inf i", "1"),
        ("ZADD down -inf i", "1"),
        ("ZUNION 2 up down WITHSCORES", "{\"i\" 0}"),
        ("ZUNION 1 up WEIGHTS 0 WITHSCORES", "{\"i\" 0}"),
        // Each member of a set counts as 1.
        ("SADD set i j", "2"),
        ("ZUNION 2 set up WEIGHTS 3 1 WITHSCORES", "{\"j\" 3 \"i\" inf}"),
        ("ZINTERSTORE to 1 set", "2"),
        ("ZRANGE to 0 -1 WITHSCORES", "{\"i\" 1 \"j\" 1}"),
        ("ZDIFF 2 set up", "[\"j\"]"),
    ]);
}

#[test]
fn zscan_and_zrandmember_return_the_members_of_a_small_sorted_set() {
    play(&[
        ("ZSCAN z 0", "[\"0\" []]"),
        ("ZRANDMEMBER z", "nil"),
        ("ZRANDMEMBER z 3", "[]"),
        ("ZADD z 1.5 a 2 b", "2"),
        ("ZSCAN z 0", "[\"0\" [\"a\" \"1.5\" \"b\" \"2\"]]"),
        ("ZSCAN z 0 MATCH b*", "[\"0\" [\"b\" \"2\"]]"),
        ("ZRANDMEMBER z 9", "[\"a\" \"b\"]"),
        ("ZRANDMEMBER z 9 WITHSCORES", "{\"a\" 1.5 \"b\" 2}"),
        ("ZRANDMEMBER z 1 WITHVALUES", SYNTAX),
    ]);
}

#[test]
fn a_sorted_set_is_dumped_and_restored() {
    play(&[
        ("ZADD z 2 b 1 a", "2"),
        ("KV.CONTENT z", "{\"a\" 1 \"b\" 2}"),
        (
            "KV.RESTORE z 5000 REPLACE \"\" zset one \"\\x3f\\xf0\\x00\\x00\\x00\\x00\\x00\\x00\" low \
             \"\\xbf\\xf0\\x00\\x00\\x00\\x00\\x00\\x00\"",
            "OK",
        ),
        ("ZRANGE z 0 -1 WITHSCORES", "{\"low\" -1 \"one\" 1}"),
        ("PTTL z", "5000"),
        ("KV.RESTORE y 0 \"\" \"\" zset one 1", SYNTAX),
        ("KV.RESTORE y 0 \"\" \"\" zset one \"\\x7f\\xf8\\x00\\x00\\x00\\x00\\x00\\x00\"", SYNTAX),
        ("EXISTS y", "0"),
    ]);
}

/// The expected content of a sorted set.
#[derive(Default)]
struct Model(BTreeMap<String, f64>);

impl Model {
    /// Returns the members in sorted set order.
    fn sorted(&self) -> Vec<(&str, f64)> {
        let mut all: Vec<_> = self.0.iter().map(|(name, score)| (name.as_str(), *score)).collect();
        all.sort_by(|(one, first), (other, second)| {
            first.partial_cmp(second).unwrap().then(one.cmp(other))
        });
        all
    }

    fn list<'m>(members: impl IntoIterator<Item = &'m (&'m str, f64)>) -> String {
        let members = members.into_iter();
        let members: Vec<_> =
            members.map(|(name, score)| format!("\"{name}\" {}", double(*score))).collect();
        format!("{{{}}}", members.join(" "))
    }

    /// Compares the replies to some random queries with the model.
    fn check(&self, play: &mut TestKeyspace, rng: &mut TestRng) {
        let all = self.sorted();
        assert_eq!(play.say("ZCARD z"), all.len().to_string());
        assert_eq!(play.say("ZRANGE z 0 -1 WITHSCORES"), Self::list(&all));
        if all.is_empty() {
            return;
        }
        let mut any = || usize::try_from(rng.below(all.len() as u64)).unwrap();
        for _ in 0..5 {
            let (one, other) = (any(), any());
            let (first, last) = (one.min(other), one.max(other));
            let (name, score) = all[first];
            assert_eq!(play.say(&format!("ZRANK z {name}")), first.to_string());
            assert_eq!(
                play.say(&format!("ZREVRANK z {name}")),
                (all.len() - 1 - first).to_string()
            );
            assert_eq!(play.say(&format!("ZSCORE z {name}")), double(score));
            let part = &all[first..=last];
            let line = format!("ZRANGE z {first} {last} WITHSCORES");
            assert_eq!(play.say(&line), Self::list(part), "{line}");
            let line = format!("ZREVRANGE z {first} {last} WITHSCORES");
            let back: Vec<_> = all.iter().rev().skip(first).take(last - first + 1).collect();
            assert_eq!(play.say(&line), Self::list(back), "{line}");
            let (low, high) = (score, all[last].1);
            let inside: Vec<_> =
                all.iter().filter(|(_, score)| (low..=high).contains(score)).collect();
            let (low, high) = (double(low), double(high));
            assert_eq!(play.say(&format!("ZCOUNT z {low} {high}")), inside.len().to_string());
            let offset = any();
            let line = format!("ZRANGEBYSCORE z {low} {high} WITHSCORES LIMIT {offset} 7");
            let wanted: Vec<_> = inside.iter().copied().skip(offset).take(7).collect();
            assert_eq!(play.say(&line), Self::list(wanted), "{line}");
            let line = format!("ZREVRANGEBYSCORE z {high} {low} WITHSCORES LIMIT {offset} 7");
            let wanted: Vec<_> = inside.iter().copied().rev().skip(offset).take(7).collect();
            assert_eq!(play.say(&line), Self::list(wanted), "{line}");
        }
    }
}

/// Lets a sorted set grow to `members` members and shrink to nothing, with scores from `score`.
fn live(seed: u64, members: u64, score: fn(&mut TestRng) -> f64) {
    println!("seed {seed}");
    let (mut play, mut rng, mut model) = (TestKeyspace::default(), TestRng(seed), Model::default());
    for step in 0.. {
        let grows = step < members / 4;
        if !grows && model.0.is_empty() {
            break;
        }
        let name = format!("m{}", rng.below(members * 2));
        match rng.below(20) {
            0 if !grows => {
                let (from, count) = (rng.below(model.0.len() as u64), 1 + rng.below(members / 8));
                let to = from + count - 1;
                let gone: Vec<_> =
                    model.sorted().into_iter().map(|(name, _)| name.to_owned()).collect();
                let gone = gone.iter().skip(usize::try_from(from).unwrap());
                let gone: Vec<_> = gone.take(usize::try_from(count).unwrap()).collect();
                assert_eq!(
                    play.say(&format!("ZREMRANGEBYRANK z {from} {to}")),
                    gone.len().to_string()
                );
                model.0.retain(|name, _| !gone.contains(&name));
            }
            1..4 if !grows => {
                let end = if rng.below(2) == 0 { "MIN" } else { "MAX" };
                let mut gone: Vec<_> = model
                    .sorted()
                    .into_iter()
                    .map(|(name, score)| (name.to_owned(), score))
                    .collect();
                if end == "MAX" {
                    gone.reverse();
                }
                gone.truncate(9);
                let gone_list: Vec<_> =
                    gone.iter().map(|(name, score)| (name.as_str(), *score)).collect();
                assert_eq!(play.say(&format!("ZPOP{end} z 9")), Model::list(&gone_list));
                model.0.retain(|name, _| gone.iter().all(|(other, _)| other != name));
            }
            4..8 => {
                let was_there = model.0.remove(&name).is_some();
                assert_eq!(play.say(&format!("ZREM z {name}")), u8::from(was_there).to_string());
            }
            _ => {
                // Adds several at once, so that the set is soon large.
                let mut line = "ZADD z".to_owned();
                let mut added = 0;
                for _ in 0..if grows { 9 } else { 1 } {
                    let (name, score) = (format!("m{}", rng.below(members * 2)), score(&mut rng));
                    line += &format!(" {} {name}", double(score));
                    added += u32::from(model.0.insert(name, score).is_none());
                }
                assert_eq!(play.say(&line), added.to_string());
            }
        }
        if step % (members / 16) == 0 {
            model.check(&mut play, &mut rng);
            audit(&play.keyspace);
        }
    }
    assert_eq!(play.say("EXISTS z"), "0");
    audit(&play.keyspace);
}

#[test]
fn small_and_large_sorted_sets_match_a_model() {
    fn any(rng: &mut TestRng) -> f64 {
        match rng.below(20) {
            0 => f64::INFINITY,
            1 => f64::NEG_INFINITY,
            2 => 0.0,
            3..8 => f64::from(u32::try_from(rng.below(50)).unwrap()) - 25.0,
            _ => f64::from(u32::try_from(rng.below(1 << 30)).unwrap()) / 1024.0 - 9_999.5,
        }
    }
    for seed in 0..3 {
        live(seed, 400, any);
    }
    live(7, 4_000, any);
}

#[test]
fn thousands_of_equal_scores_are_in_the_order_of_names() {
    live(3, 4_000, |_| 1.0);
}

/// Returns a test keyspace with `count` members whose scores are their numbers.
fn large(count: u32) -> TestKeyspace {
    let mut play = TestKeyspace::default();
    for hundred in 0..count.div_ceil(100) {
        let numbers = hundred * 100..count.min(hundred * 100 + 100);
        let pairs: Vec<_> = numbers.map(|number| format!("{number} member:{number}")).collect();
        play.run(&format!("ZADD z {}", pairs.join(" ")));
    }
    play
}

#[test]
fn a_large_sorted_set_is_copied_renamed_combined_and_cleared() {
    let mut play = large(5_000);
    assert_eq!(play.say("OBJECT ENCODING z"), "\"skiplist\"");
    assert_eq!(play.say("COPY z copy"), "1");
    assert_eq!(play.say("RENAME z moved"), "OK");
    assert_eq!(play.say("ZREM copy member:17"), "1");
    assert_eq!(play.say("ZRANK copy member:4000"), "3999");
    assert_eq!(play.say("ZRANK moved member:4000"), "4000");
    assert_eq!(play.say("ZDIFF 2 moved copy"), "[\"member:17\"]");
    assert_eq!(play.say("ZINTERCARD 2 copy moved"), "4999");
    assert_eq!(play.say("ZUNIONSTORE sum 2 copy moved"), "5000");
    assert_eq!(play.say("ZSCORE sum member:4000"), "8000");
    assert_eq!(play.say("ZREVRANGE sum 4999 9999999"), "[\"member:0\"]");
    assert_eq!(play.say("ZRANGESTORE sum moved 1000 1001"), "2");
    assert_eq!(play.say("ZREMRANGEBYRANK copy 0 -1"), "4999");
    audit(&play.keyspace);
    play.run("DEL moved sum");
    while play.entry(|keyspace| keyspace.housekeep(100, 1000).unwrap().more) {}
    audit(&play.keyspace);
    let left = crate::testing::records(play.keyspace.engine(), &[crate::layout::space::SUB]);
    assert!(left.is_empty(), "{} records", left.len());
}

#[test]
fn zremrange_commands_remove_exactly_the_selected_thousands_of_members() {
    let mut play = large(8_000);
    assert_eq!(play.say("ZREMRANGEBYRANK z 100 2147"), "2048");
    assert_eq!(play.say("ZRANGE z 99 100"), r#"["member:99" "member:2148"]"#);
    assert_eq!(play.say("ZREMRANGEBYSCORE z (3000 5500"), "2500");
    assert_eq!(play.say("ZRANGE z 3000 5501 BYSCORE"), r#"["member:3000" "member:5501"]"#);
    audit(&play.keyspace);
    assert_eq!(play.say("ZREMRANGEBYSCORE z -inf +inf"), "3452");
    assert_eq!(play.say("EXISTS z"), "0");
}

#[test]
fn a_large_sorted_set_is_scanned_completely() {
    let mut play = large(1_000);
    let (mut cursor, mut met) = ("0".to_owned(), BTreeMap::new());
    loop {
        let Reply::Array(page) = play.run(&format!("ZSCAN z {cursor} COUNT 20")) else {
            panic!("no array")
        };
        let [Reply::Bulk(next), Reply::Array(found)] = page.as_slice() else { panic!("{page:?}") };
        met.extend(found.chunks(2).map(|pair| (show(&pair[0]), show(&pair[1]))));
        cursor = String::from_utf8(next.to_vec()).unwrap();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(met.len(), 1_000);
    assert_eq!(met["\"member:17\""], "\"17\"");
}

/// The highest level of the fences of `z`.
fn top_level(play: &TestKeyspace) -> u8 {
    let record = play.keyspace.record_in_memory(0, b"z").unwrap();
    CollectionMeta::decode(record.payload()).unwrap().top_level
}

#[test]
fn ranks_stay_correct_as_random_writes_grow_and_shrink_a_multi_level_rank_index() {
    let (mut play, mut rng) = (TestKeyspace::in_format(3), TestRng(7));
    // Members are named after their scores, so that the model is a set of numbers.
    let (mut model, mut highest) = (BTreeMap::<u64, u64>::new(), 0);
    for round in 0..70 {
        let from = rng.below(60_000);
        let run = from..from + rng.below(6_000) + 1;
        match if round < 25 { 0 } else { rng.below(4) } {
            0 => {
                let new = Vec::from_iter(run.filter(|score| !model.contains_key(score)));
                let names = new.iter().map(|score| round * 1_000_000 + score);
                model.extend(new.iter().copied().zip(names));
                let pairs = new.iter().map(|score| format!(" {score} {}", model[score]));
                play.run(&format!("ZADD z{}", pairs.collect::<String>()));
            }
            1 => {
                // Move the highest scores first, so that members enter index ranges that other
                // members have just left.
                let mut line = String::from("ZADD z");
                for score in run.rev() {
                    let to = score.saturating_sub(rng.below(3_000));
                    if let (false, Some(name)) = (model.contains_key(&to), model.get(&score)) {
                        line += &format!(" {to} {name}");
                        model.insert(to, *name);
                        model.remove(&score);
                    }
                }
                play.run(&line);
            }
            _ => {
                play.run(&format!("ZREMRANGEBYSCORE z {} ({}", run.start, run.end));
                model.retain(|score, _| !run.contains(score));
            }
        }
        if round % 5 == 4 {
            audit(&play.keyspace);
        }
        highest = highest.max(top_level(&play));
        for _ in 0..10 {
            let rank = rng.below(model.len() as u64);
            let (score, name) = model.iter().nth(usize::try_from(rank).unwrap()).unwrap();
            assert_eq!(play.say(&format!("ZRANK z {name}")), rank.to_string());
            assert_eq!(play.say(&format!("ZRANGE z {rank} {rank}")), format!("[\"{name}\"]"));
            let to = score + rng.below(40_000);
            let between = model.range(score..=&to).count();
            assert_eq!(play.say(&format!("ZCOUNT z {score} {to}")), between.to_string());
        }
    }
    assert!(highest >= 3, "{highest}");
    play.run("COPY z copy");
    play.run("ZUNIONSTORE sum 1 z");
    play.run("ZREMRANGEBYRANK z 1 -1");
    audit(&play.keyspace);
}

/// A reader that counts the visited records. Like the disk engine, it computes a `sum` by visiting
/// each record.
struct VisitCounter<'a> {
    reader: &'a dyn Reader,
    records: Cell<u64>,
}

impl Reader for VisitCounter<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.reader.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.reader.visit(from, to, &mut |key, value| {
            self.records.update(|records| records + 1);
            visitor(key, value)
        })
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.reader.visit_back(from, to, &mut |key, value| {
            self.records.update(|records| records + 1);
            visitor(key, value)
        })
    }
}

#[test]
fn the_first_zadd_in_format_3_upgrades_a_flat_rank_index_to_multiple_levels() {
    let mut play = large(30_000);
    // This member is the second after a fence, so computing its rank reads almost only fences.
    let records_of_a_rank = |play: &mut TestKeyspace| {
        let record = play.keyspace.record_in_memory(0, b"z").unwrap();
        let set = &CollectionMeta::decode(record.payload()).unwrap();
        let reader = &VisitCounter { reader: play.keyspace.engine(), records: Cell::new(0) };
        ScoreIndex { reader, set }.rank(&order::place(27649.0, b"member:27649")).unwrap();
        reader.records.get()
    };
    assert_eq!(top_level(&play), 0);
    let flat = records_of_a_rank(&mut play);
    let format = bytes::Bytes::from_static(&[3]);
    play.entry(|keyspace| keyspace.system_put(crate::CLUSTER_FORMAT, format).unwrap());
    assert_eq!(play.say("ZADD z 0.5 new"), "1");
    assert!(top_level(&play) >= 2);
    let in_levels = records_of_a_rank(&mut play);
    assert!(in_levels < flat / 2, "{flat}, then {in_levels}");
    audit(&play.keyspace);
    assert_eq!(play.say("ZRANK z member:29000"), "29001");
}

/// Replicas must write the same fences, regardless of how many members each command adds.
#[test]
fn one_large_zadd_writes_the_same_records_as_many_small_zadds_with_less_work() {
    let mut rng = TestRng(11);
    let pairs = (0..20_000).map(|_| format!("{} {}", rng.below(9_000), rng.below(15_000)));
    let pairs = Vec::from_iter(pairs);
    let [(together, little), (apart, much)] = [pairs.len(), 4].map(|at_a_time| {
        let mut play = TestKeyspace::in_format(3);
        // Both sets move their members to separate records at the same revision, so they get the
        // same object ID.
        play.run(&format!("ZADD z {}", pairs[..1_000].join(" ")));
        let before = play.keyspace.spent().records;
        for some in pairs.chunks(at_a_time) {
            play.apply(&crate::testing::words(&format!("ZADD z {}", some.join(" "))));
        }
        let spent = play.keyspace.spent().records - before;
        (crate::testing::records(play.keyspace.engine(), &[crate::layout::space::SUB]), spent)
    });
    assert!(together == apart);
    assert!(little + 2 * pairs.len() as u64 <= much, "{little} records, and {much} in parts");
}
