//! Tests the replies of the stream and consumer group commands, and compares small and large
//! streams with a reference model.

use std::collections::BTreeMap;

use crate::testing::{START_MS, TestKeyspace, TestRng, audit, play, play_on};

const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";
const INVALID: &str = "(Err) Invalid stream ID specified as stream command argument";

#[test]
fn entries_are_appended_and_read_in_ranges() {
    play(&[
        ("XADD s 1-1 a 1", "\"1-1\""),
        (
            "XADD s 1-1 a 1",
            "(Err) The ID specified in XADD is equal or smaller than the target stream top item",
        ),
        ("XADD s 0-0 a 1", "(Err) The ID specified in XADD must be greater than 0-0"),
        ("XADD s 1-* a 2 b 3", "\"1-2\""),
        ("XADD s 5-* a 3", "\"5-0\""),
        ("XADD s 7 a 4", "\"7-0\""),
        (
            "XADD s 4-* a 4",
            "(Err) The ID specified in XADD is equal or smaller than the target stream top item",
        ),
        ("XLEN s", "4"),
        (
            "XRANGE s - +",
            "[[\"1-1\" [\"a\" \"1\"]] [\"1-2\" [\"a\" \"2\" \"b\" \"3\"]] [\"5-0\" [\"a\" \"3\"]] [\"7-0\" [\"a\" \"4\"]]]",
        ),
        ("XRANGE s 1 1 COUNT 1", "[[\"1-1\" [\"a\" \"1\"]]]"),
        ("XRANGE s (1-2 (7-0", "[[\"5-0\" [\"a\" \"3\"]]]"),
        ("XREVRANGE s + (5 COUNT 5", "[[\"7-0\" [\"a\" \"4\"]]]"),
        (
            "XREVRANGE s 5 -",
            "[[\"5-0\" [\"a\" \"3\"]] [\"1-2\" [\"a\" \"2\" \"b\" \"3\"]] [\"1-1\" [\"a\" \"1\"]]]",
        ),
        ("XRANGE s - + COUNT 0", "nil array"),
        ("XRANGE nope - + COUNT 0", "[]"),
        ("XRANGE s - + COUNT", "(Err) syntax error"),
        (
            "XRANGE s (18446744073709551615-18446744073709551615 +",
            "(Err) invalid start ID for the interval",
        ),
        ("XRANGE s - (0-0", "(Err) invalid end ID for the interval"),
        ("XRANGE s (- +", INVALID),
        ("XRANGE s x +", INVALID),
        ("TYPE s", "stream"),
        ("OBJECT ENCODING s", "\"stream\""),
        ("XADD s * a", "(Err) wrong number of arguments for 'xadd' command"),
        ("XADD s + a 1", INVALID),
        ("XADD other NOMKSTREAM * a 1", "nil"),
        ("EXISTS other", "0"),
        ("SET string x", "OK"),
        ("XADD string * a 1", WRONG_TYPE),
        ("XLEN string", WRONG_TYPE),
        ("XREAD STREAMS string 0", WRONG_TYPE),
        ("XLEN nope", "0"),
    ]);
}

#[test]
fn generated_stream_ids_increase_even_if_the_clock_is_behind_the_last_id() {
    let mut play = TestKeyspace::default();
    assert_eq!(play.say("XADD s * a 1"), format!("\"{START_MS}-0\""));
    assert_eq!(play.say("XADD s * a 1"), format!("\"{START_MS}-1\""));
    let later = START_MS + 60_000;
    assert_eq!(play.say(&format!("XADD s {later}-7 a 1")), format!("\"{later}-7\""));
    assert_eq!(play.say("XADD s * a 1"), format!("\"{later}-8\""));
    play.say("wait 60001");
    assert_eq!(play.say("XADD s * a 1"), format!("\"{}-0\"", later + 1));
    // The ID of a removed entry is never used again.
    play.say("XTRIM s MAXLEN 0");
    assert_eq!(play.say("XADD s * a 1"), format!("\"{}-1\"", later + 1));
    let last = format!("{}-{}", u64::MAX, u64::MAX);
    assert_eq!(play.say(&format!("XADD s {last} a 1")), format!("\"{last}\""));
    let exhausted = "(Err) The stream has exhausted the last possible ID, unable to add more items";
    assert_eq!(play.say("XADD s * a 1"), exhausted);
    audit(&play.keyspace);
}

#[test]
fn xdel_xtrim_and_xadd_trimming_remove_stream_entries() {
    play(&[
        ("XADD s 1 a 1", "\"1-0\""),
        ("XADD s 2 a 1", "\"2-0\""),
        ("XADD s 3 a 1", "\"3-0\""),
        ("XADD s 4 a 1", "\"4-0\""),
        ("XADD s MAXLEN 4 5 a 1", "\"5-0\""),
        ("XLEN s", "4"),
        ("XADD s MINID = 3 6 a 1", "\"6-0\""),
        ("XLEN s", "4"),
        ("XADD s MAXLEN ~ 1 7 a 1", "\"7-0\""),
        ("XLEN s", "5"),
        ("XDEL s 4 4 9 3-0", "2"),
        ("XDEL s 4 x", INVALID),
        ("XDEL nope x", "0"),
        (
            "XRANGE s - +",
            "[[\"5-0\" [\"a\" \"1\"]] [\"6-0\" [\"a\" \"1\"]] [\"7-0\" [\"a\" \"1\"]]]",
        ),
        ("XTRIM s MINID 6", "1"),
        ("XTRIM s MAXLEN = 1", "1"),
        ("XTRIM s MAXLEN 0", "1"),
        ("XTRIM s MAXLEN 0", "0"),
        ("XTRIM nope MAXLEN 0", "0"),
        ("EXISTS s", "1"),
        ("XRANGE s - +", "[]"),
        (
            "XADD s 7 a 1",
            "(Err) The ID specified in XADD is equal or smaller than the target stream top item",
        ),
        ("XTRIM s MAXLEN -1", "(Err) The MAXLEN argument must be >= 0."),
        ("XTRIM s MAXLEN ~ 1 LIMIT -1", "(Err) The LIMIT argument must be >= 0."),
        ("XTRIM s MAXLEN x", "(Err) value is not an integer or out of range"),
        (
            "XTRIM s MAXLEN 1 LIMIT 1",
            "(Err) syntax error, LIMIT cannot be used without the special ~ option",
        ),
        (
            "XTRIM s LIMIT 1",
            "(Err) syntax error, LIMIT cannot be used without specifying a trimming strategy",
        ),
        ("XTRIM s LIMIT 0", "(Err) syntax error, XTRIM must be called with a trimming strategy"),
        (
            "XTRIM s MAXLEN 1 MINID 1",
            "(Err) syntax error, MAXLEN and MINID options at the same time are not compatible",
        ),
        ("XTRIM s MAXLEN 1 x", "(Err) syntax error"),
        (
            "XADD s LIMIT 5 * a 1",
            "(Err) syntax error, LIMIT cannot be used without specifying a trimming strategy",
        ),
    ]);
}

#[test]
fn approximate_xtrim_removes_entries_in_multiples_of_one_hundred() {
    let mut play = TestKeyspace::default();
    for id in 1..=550 {
        play.say(&format!("XADD s {id} a 1"));
    }
    for (trim, removed) in [
        ("MAXLEN ~ 500", "0"),
        ("MAXLEN ~ 420", "100"),
        ("MINID ~ 250", "100"),
        ("MAXLEN ~ 10 LIMIT 100", "100"),
        ("MAXLEN ~ 10 LIMIT 99", "0"),
        ("MAXLEN ~ 10 LIMIT 0", "200"),
        ("MINID ~ 551", "50"),
    ] {
        assert_eq!(play.say(&format!("XTRIM s {trim}")), removed, "{trim}");
    }
    for id in 1..=1000 {
        play.say(&format!("XADD t {id} a 1"));
    }
    for (trim, left) in [("= 555", "555"), ("~ 444", "500"), ("~ 400", "400")] {
        play.say(&format!("XTRIM t MAXLEN {trim}"));
        assert_eq!(play.say("XLEN t"), left, "{trim}");
    }
    assert_eq!(play.say("XLEN s"), "0");
    audit(&play.keyspace);
}

#[test]
fn several_streams_are_read_after_the_given_ids() {
    play(&[
        ("XADD a 1 f 1", "\"1-0\""),
        ("XADD a 2 f 2", "\"2-0\""),
        ("XADD b 1 f 3", "\"1-0\""),
        (
            "XREAD STREAMS a b 1 0",
            "[[\"a\" [[\"2-0\" [\"f\" \"2\"]]]] [\"b\" [[\"1-0\" [\"f\" \"3\"]]]]]",
        ),
        ("XREAD COUNT 1 STREAMS a nope 0 0", "[[\"a\" [[\"1-0\" [\"f\" \"1\"]]]]]"),
        ("XREAD STREAMS a b $ $", "nil array"),
        ("XREAD STREAMS a 18446744073709551615-18446744073709551615", "nil array"),
        (
            "XREAD STREAMS a b 1",
            "(Err) Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
        ),
        (
            "XREAD STREAMS a >",
            "(Err) The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        ),
        ("XREAD STREAMS a -", INVALID),
        ("XREAD COUNT 1 a 0", "(Err) syntax error"),
        ("XREAD BLOCK -1 STREAMS a 0", "(Err) timeout is negative"),
        ("XREAD BLOCK x STREAMS a 0", "(Err) timeout is not an integer or out of range"),
        (
            "XREAD NOACK STREAMS a 0",
            "(Err) The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
        ),
        (
            "XREAD GROUP g c STREAMS a 0",
            "(Err) The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
        ),
    ]);
}

#[test]
fn xsetid_sets_the_last_id_only_to_a_valid_value() {
    play(&[
        ("XSETID s 1", "(Err) no such key"),
        ("XADD s 5 a 1", "\"5-0\""),
        ("XADD s 6 a 1", "\"6-0\""),
        (
            "XSETID s 5",
            "(Err) The ID specified in XSETID is smaller than the target stream top item",
        ),
        (
            "XSETID s 9 ENTRIESADDED 1",
            "(Err) The entries_added specified in XSETID is smaller than the target stream length",
        ),
        ("XSETID s 9 ENTRIESADDED -1", "(Err) entries_added must be positive"),
        (
            "XSETID s 9 MAXDELETEDID 10",
            "(Err) The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        ),
        ("XSETID s 9 ENTRIESADDED 100 MAXDELETEDID 8", "OK"),
        (
            "XSETID s 7",
            "(Err) The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ),
        ("XSETID s 9 ENTRIESADDED", "(Err) syntax error"),
        (
            "XADD s 9 a 1",
            "(Err) The ID specified in XADD is equal or smaller than the target stream top item",
        ),
        ("XADD s 9-* a 1", "\"9-1\""),
    ]);
}

type Model = BTreeMap<u64, String>;

/// Runs one random command on both the stream and its model, and compares the replies.
fn step(
    play: &mut TestKeyspace,
    model: &mut Model,
    last: &mut u64,
    rng: &mut TestRng,
    grows: bool,
) {
    let value = "v".repeat(usize::try_from(rng.below(30)).unwrap());
    let nth = usize::try_from(rng.below(model.len() as u64 + 1)).unwrap();
    match rng.below(if grows { 8 } else { 16 }) {
        0..=6 => {
            *last += 1 + rng.below(3);
            let said = play.say(&format!("XADD s {last} f \"{value}\""));
            assert_eq!(said, format!("\"{last}-0\""));
            model.insert(*last, value);
        }
        7 | 8 => {
            let id = model.keys().nth(nth).copied().unwrap_or(u64::MAX);
            let removed = u8::from(model.remove(&id).is_some());
            assert_eq!(play.say(&format!("XDEL s {id}")), removed.to_string());
        }
        9 => {
            let kept = model.split_off(&(last.saturating_sub(rng.below(900))));
            let id = kept.keys().next().copied().unwrap_or(*last + 1);
            assert_eq!(play.say(&format!("XTRIM s MINID {id}")), model.len().to_string());
            *model = kept;
        }
        10 => {
            let left = model.len().saturating_sub(4);
            assert_eq!(
                play.say(&format!("XTRIM s MAXLEN {left}")),
                (model.len() - left).to_string()
            );
            while model.len() > left {
                model.pop_first();
            }
        }
        _ => {
            let from = rng.below(*last + 2);
            let said: Vec<_> = model.range(from..).take(3).map(shown).collect();
            let reply = play.say(&format!("XRANGE s {from} + COUNT 3"));
            assert_eq!(reply, format!("[{}]", said.join(" ")));
            let said: Vec<_> = model.range(..=from).rev().take(3).map(shown).collect();
            let reply = play.say(&format!("XREVRANGE s {from} - COUNT 3"));
            assert_eq!(reply, format!("[{}]", said.join(" ")));
        }
    }
}

fn shown((id, value): (&u64, &String)) -> String {
    format!("[\"{id}-0\" [\"f\" \"{value}\"]]")
}

#[test]
fn small_and_large_streams_match_a_model() {
    for seed in 0..4 {
        println!("seed {seed}");
        let (mut play, mut rng) = (TestKeyspace::default(), TestRng(seed));
        let (mut model, mut last) = (Model::new(), 0);
        for number in 0..900 {
            step(&mut play, &mut model, &mut last, &mut rng, number < 300);
            if number % 50 == 0 {
                let all: Vec<_> = model.iter().map(shown).collect();
                assert_eq!(play.say("XRANGE s - +"), format!("[{}]", all.join(" ")));
                assert_eq!(play.say("XLEN s"), model.len().to_string());
                audit(&play.keyspace);
            }
        }
    }
}

const NO_GROUP: &str = "(Own) NOGROUP No such key 's' or consumer group 'nope'";

#[test]
fn a_group_shares_entries_among_its_consumers_until_they_are_acknowledged() {
    play(&[
        (
            "XGROUP CREATE s g $",
            "(Err) The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
        ),
        ("XGROUP CREATE s g $ MKSTREAM", "OK"),
        ("XGROUP CREATE s g $", "(Own) BUSYGROUP Consumer Group name already exists"),
        ("XREADGROUP GROUP g alice STREAMS s >", "nil array"),
        ("XADD s 1 f 1", "\"1-0\""),
        ("XADD s 2 f 2", "\"2-0\""),
        ("XADD s 3 f 3", "\"3-0\""),
        (
            "XREADGROUP GROUP g alice COUNT 2 STREAMS s >",
            "[[\"s\" [[\"1-0\" [\"f\" \"1\"]] [\"2-0\" [\"f\" \"2\"]]]]]",
        ),
        ("XREADGROUP GROUP g bob STREAMS s >", "[[\"s\" [[\"3-0\" [\"f\" \"3\"]]]]]"),
        ("XREADGROUP GROUP g bob STREAMS s >", "nil array"),
        ("XREADGROUP GROUP g bob STREAMS s 0", "[[\"s\" [[\"3-0\" [\"f\" \"3\"]]]]]"),
        ("XREADGROUP GROUP g carol STREAMS s 0", "[[\"s\" []]]"),
        ("XPENDING s g", "[3 \"1-0\" \"3-0\" [[\"alice\" \"2\"] [\"bob\" \"1\"]]]"),
        ("wait 5", ""),
        (
            "XPENDING s g - + 10",
            "[[\"1-0\" \"alice\" 5 1] [\"2-0\" \"alice\" 5 1] [\"3-0\" \"bob\" 5 2]]",
        ),
        ("XPENDING s g IDLE 6 - + 10", "[]"),
        ("XPENDING s g (1 + 10 alice", "[[\"2-0\" \"alice\" 5 1]]"),
        ("XPENDING s g - + 10 nobody", "[]"),
        ("XACK s g 1 3 9", "2"),
        ("XACK s nope 1", "0"),
        ("XACK s g x", INVALID),
        ("XPENDING s g", "[1 \"2-0\" \"2-0\" [[\"alice\" \"1\"]]]"),
        ("XDEL s 2", "1"),
        ("XREADGROUP GROUP g alice STREAMS s 0", "[[\"s\" [[\"2-0\" nil array]]]]"),
        ("XGROUP DELCONSUMER s g alice", "1"),
        ("XGROUP DELCONSUMER s g alice", "0"),
        ("XPENDING s g", "[0 nil nil nil array]"),
        ("XGROUP CREATECONSUMER s g alice", "1"),
        ("XGROUP CREATECONSUMER s g alice", "0"),
        ("XGROUP SETID s g 0", "OK"),
        (
            "XREADGROUP GROUP g alice NOACK STREAMS s >",
            "[[\"s\" [[\"1-0\" [\"f\" \"1\"]] [\"3-0\" [\"f\" \"3\"]]]]]",
        ),
        ("XPENDING s g", "[0 nil nil nil array]"),
        ("XGROUP DESTROY s g", "1"),
        ("XGROUP DESTROY s g", "0"),
    ]);
}

#[test]
fn consumer_group_errors_have_the_same_messages_as_in_redis() {
    let unknown = "(Err) unknown subcommand or wrong number of arguments for";
    play(&[
        ("XADD s 1 f 1", "\"1-0\""),
        (
            "XREADGROUP GROUP nope c STREAMS s >",
            &format!("{NO_GROUP} in XREADGROUP with GROUP option"),
        ),
        ("XPENDING s nope", NO_GROUP),
        ("XCLAIM s nope c 0 1", NO_GROUP),
        ("XAUTOCLAIM s nope c 0 0", NO_GROUP),
        ("XGROUP SETID s nope 0", "(Own) NOGROUP No such consumer group 'nope' for key name 's'"),
        ("XINFO CONSUMERS s nope", "(Own) NOGROUP No such consumer group 'nope' for key name 's'"),
        (
            "XGROUP CREATE s g 0 ENTRIESREAD -2",
            "(Err) value for ENTRIESREAD must be positive or -1",
        ),
        ("XGROUP CREATE s g 0 ENTRIESREAD", &format!("{unknown} 'CREATE'. Try XGROUP HELP.")),
        ("XGROUP CREATE s g x", INVALID),
        ("XGROUP CREATE s g", "(Err) wrong number of arguments for 'xgroup|create' command"),
        ("XGROUP NONSENSE s", "(Err) unknown subcommand 'NONSENSE'. Try XGROUP HELP."),
        ("XGROUP CREATE s g 0", "OK"),
        (
            "XREADGROUP GROUP g c STREAMS s $",
            "(Err) The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
        ),
        ("XREADGROUP COUNT 1 NOACK STREAMS s a > >", "(Err) Missing GROUP option for XREADGROUP"),
        ("XCLAIM s g c x 1", "(Err) Invalid min-idle-time argument for XCLAIM"),
        ("XCLAIM s g c 0 1 NONSENSE", "(Err) Unrecognized XCLAIM option 'NONSENSE'"),
        ("XCLAIM s g c 0 1 IDLE x", "(Err) Invalid IDLE option argument for XCLAIM"),
        ("XAUTOCLAIM s g c 0 0 COUNT 0", "(Err) COUNT must be > 0"),
        ("XINFO STREAM s NONSENSE", &format!("{unknown} 'STREAM'. Try XINFO HELP.")),
        ("XINFO STREAM nope", "(Err) no such key"),
        ("XPENDING s g - +", "(Err) syntax error"),
    ]);
}

#[test]
fn pending_entries_are_claimed() {
    play(&[
        ("XGROUP CREATE s g 0 MKSTREAM", "OK"),
        ("XADD s 1 f 1", "\"1-0\""),
        ("XADD s 2 f 2", "\"2-0\""),
        ("XADD s 3 f 3", "\"3-0\""),
        (
            "XREADGROUP GROUP g alice COUNT 2 STREAMS s >",
            "[[\"s\" [[\"1-0\" [\"f\" \"1\"]] [\"2-0\" [\"f\" \"2\"]]]]]",
        ),
        ("wait 100", ""),
        ("XCLAIM s g bob 101 1 2", "[]"),
        ("XCLAIM s g bob 100 1", "[[\"1-0\" [\"f\" \"1\"]]]"),
        ("XCLAIM s g bob 0 1 JUSTID IDLE 50", "[\"1-0\"]"),
        ("XCLAIM s g bob 0 3", "[]"),
        ("XCLAIM s g bob 0 3 FORCE RETRYCOUNT 7 LASTID 9", "[[\"3-0\" [\"f\" \"3\"]]]"),
        (
            "XPENDING s g - + 10",
            "[[\"1-0\" \"bob\" 50 2] [\"2-0\" \"alice\" 100 1] [\"3-0\" \"bob\" 0 7]]",
        ),
        ("XDEL s 1", "1"),
        ("XAUTOCLAIM s g carol 60 0 COUNT 1", "[\"2-0\" [] [\"1-0\"]]"),
        ("XAUTOCLAIM s g carol 60 0", "[\"0-0\" [[\"2-0\" [\"f\" \"2\"]]] []]"),
        ("XAUTOCLAIM s g carol 0 (2-0 JUSTID", "[\"0-0\" [\"3-0\"] []]"),
        ("XPENDING s g - + 10", "[[\"2-0\" \"carol\" 0 2] [\"3-0\" \"carol\" 0 7]]"),
        (
            "XINFO CONSUMERS s g",
            "[{\"name\" \"alice\" \"pending\" 0 \"idle\" 100 \"inactive\" 100} {\"name\" \"bob\" \"pending\" 0 \"idle\" 0 \"inactive\" 0} {\"name\" \"carol\" \"pending\" 2 \"idle\" 0 \"inactive\" 0}]",
        ),
    ]);
}

#[test]
fn xinfo_reports_the_lag_of_groups() {
    let group = |read: &str, lag: &str| {
        format!(
            "[{{\"name\" \"g\" \"consumers\" 1 \"pending\" 0 \"last-delivered-id\" \"2-0\" \"entries-read\" {read} \"lag\" {lag}}}]"
        )
    };
    play_on(
        TestKeyspace::in_format(3),
        &[
            ("XADD s 1 f 1", "\"1-0\""),
            ("XADD s 2 f 2", "\"2-0\""),
            ("XADD s 3 f 3", "\"3-0\""),
            ("XADD s 4 f 4", "\"4-0\""),
            ("XGROUP CREATE s g 0", "OK"),
            (
                "XREADGROUP GROUP g c COUNT 2 NOACK STREAMS s >",
                "[[\"s\" [[\"1-0\" [\"f\" \"1\"]] [\"2-0\" [\"f\" \"2\"]]]]]",
            ),
            ("XINFO GROUPS s", &group("2", "2")),
            ("XDEL s 3", "1"),
            ("XINFO GROUPS s", &group("2", "nil")),
            (
                "XINFO STREAM s",
                "{\"length\" 3 \"radix-tree-keys\" 1 \"radix-tree-nodes\" 2 \"last-generated-id\" \"4-0\" \"max-deleted-entry-id\" \"3-0\" \"entries-added\" 4 \"recorded-first-entry-id\" \"1-0\" \"groups\" 1 \"first-entry\" [\"1-0\" [\"f\" \"1\"]] \"last-entry\" [\"4-0\" [\"f\" \"4\"]]}",
            ),
            ("XTRIM s MAXLEN 0", "3"),
            ("XINFO GROUPS s", &group("2", "0")),
        ],
    );
}

#[test]
fn consumer_groups_are_renamed_copied_and_deleted_with_their_stream() {
    let mut play = TestKeyspace::default();
    for id in 1..=300 {
        play.say(&format!("XADD s {id} f v"));
    }
    play.say("XGROUP CREATE s g 0");
    play.say("XGROUP CREATE s other 0");
    for consumer in ["a", "b"] {
        play.say(&format!("XREADGROUP GROUP g {consumer} COUNT 100 STREAMS s >"));
        play.say(&format!("XREADGROUP GROUP other {consumer} COUNT 100 STREAMS s >"));
    }
    let summary = "[200 \"1-0\" \"200-0\" [[\"a\" \"100\"] [\"b\" \"100\"]]]";
    assert_eq!(play.say("XGROUP DESTROY s other"), "1");
    assert_eq!(play.say("COPY s copy"), "1");
    assert_eq!(play.say("RENAME s moved"), "OK");
    assert_eq!(play.say("XGROUP CREATE moved other 0"), "OK");
    for key in ["copy", "moved"] {
        assert_eq!(play.say(&format!("XPENDING {key} g")), summary);
    }
    assert_eq!(play.say("XPENDING moved other"), "[0 nil nil nil array]");
    assert_eq!(play.say("XACK copy g 1 2 3"), "3");
    assert_eq!(play.say("XPENDING moved g"), summary);
    let clear = |play: &mut TestKeyspace| {
        while play.keyspace.has_garbage() {
            play.entry(|keyspace| keyspace.housekeep(100, 100)).unwrap();
        }
        audit(&play.keyspace);
        crate::testing::records(play.keyspace.engine(), &[crate::layout::space::SUB]).len()
    };
    // The records are: one per entry; one per group; one with the next group or consumer number;
    // two for each of the two consumers; and two for each pending entry.
    let of = |groups: usize, pending: usize| 300 + groups + 1 + 4 + 2 * pending;
    assert_eq!(clear(&mut play), of(1, 197) + of(2, 200));
    assert_eq!(play.say("XPENDING moved g"), summary);
    play.say("DEL copy moved");
    assert_eq!(clear(&mut play), 0);
}

#[test]
fn a_stream_is_restored_from_its_dumped_content() {
    let mut play = TestKeyspace::default();
    for id in 1..=5 {
        play.say(&format!("XADD s {id} f v"));
    }
    play.say("XDEL s 3");
    for with_groups in [false, true] {
        if with_groups {
            play.say("XGROUP CREATE s g 0");
            play.say("XREADGROUP GROUP g alice COUNT 2 STREAMS s >");
            play.say("XGROUP CREATECONSUMER s g bob");
        }
        let quorate_api::Reply::Array(content) = play.run("KV.CONTENT s") else {
            panic!("no list")
        };
        let mut words: Vec<_> =
            ["KV.RESTORE", "copy", "0", "REPLACE", "", "stream"].map(|it| it.into()).to_vec();
        words.extend(content.iter().skip(1).map(|word| match word {
            quorate_api::Reply::Bulk(word) => word.to_vec(),
            other => panic!("{other:?}"),
        }));
        assert_eq!(play.apply(&words), quorate_api::Reply::Ok);
        for about in ["XINFO STREAM", "XINFO GROUPS", "KV.CONTENT"] {
            assert_eq!(play.say(&format!("{about} s")), play.say(&format!("{about} copy")));
        }
        // The restore fails if the arguments are out of order, or if the stream's counters at the
        // beginning are missing.
        words.swap(7, 8);
        assert_eq!(crate::testing::show(&play.apply(&words)), "(Err) syntax error");
        words.truncate(6);
        words.push(b"x".to_vec());
        assert_eq!(crate::testing::show(&play.apply(&words)), "(Err) syntax error");
        audit(&play.keyspace);
    }
}

#[test]
fn the_lag_comes_back_to_zero_after_unread_entries_were_removed() {
    for removal in ["XTRIM s MAXLEN 3", "XTRIM s MINID 8", "XDEL s 2 3 4 5 6 7"] {
        let mut play = TestKeyspace::in_format(3);
        (1..=10).for_each(|id| drop(play.say(&format!("XADD s {id} f v"))));
        for line in ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c COUNT 1 STREAMS s >", removal] {
            play.say(line);
        }
        play.say("XREADGROUP GROUP g c STREAMS s >");
        let told = play.say("XINFO GROUPS s");
        assert!(told.ends_with(r#""entries-read" 10 "lag" 0}]"#), "{removal}: {told}");
    }
}

#[test]
fn xgroup_entriesread_is_capped_at_the_number_of_entries_added() {
    let group = r#"[{"name" "g" "consumers" 0 "pending" 0 "last-delivered-id" "1-1" "entries-read" 1 "lag" 0}]"#;
    play_on(
        TestKeyspace::in_format(3),
        &[
            ("XADD s 1-1 f v", "\"1-1\""),
            ("XGROUP CREATE s g $ ENTRIESREAD 9", "OK"),
            ("XINFO GROUPS s", group),
            ("XGROUP SETID s g $ ENTRIESREAD 7", "OK"),
            ("XINFO GROUPS s", group),
        ],
    );
}

#[test]
fn xnack_clears_the_idle_time_and_the_delivery_count_does_not_overflow() {
    play_on(
        TestKeyspace::in_format(3),
        &[
            ("XADD s 1-1 f v", "\"1-1\""),
            ("XGROUP CREATE s g 0", "OK"),
            ("XNACK s g FATAL IDS 1 1-1 FORCE", "1"),
            ("XCLAIM s g c 0 1-1", r#"[["1-1" ["f" "v"]]]"#),
            ("XNACK s g SILENT IDS 1 1-1", "1"),
            ("XPENDING s g - + 1", r#"[["1-1" "" -1 9223372036854775806]]"#),
        ],
    );
}

#[test]
fn from_format_7_undoing_a_delivery_leaves_a_last_delivered_id_that_fits_in_i64() {
    for (format, removal, last, lag) in [
        (7, "XLEN s", "2-5", "1"),
        // The deletion has made the lag unknown, even before the read.
        (7, "XDEL s 2-5", "1-0", "nil"),
        (7, "XTRIM s MAXLEN 1", "0-0", "1"),
        (6, "XLEN s", "8-18446744073709551615", "1"),
    ] {
        let mut play = TestKeyspace::in_format(format);
        for id in ["1-0", "2-5", "9-0"] {
            play.say(&format!("XADD s {id} f v"));
        }
        let read = "XREADGROUP GROUP g c STREAMS s >";
        for line in ["XGROUP CREATE s g 2-5 ENTRIESREAD 2", removal] {
            play.say(line);
        }
        let delivered = play.say(read);
        assert_eq!(play.say("STREAM.RETURN s 9-0 9-0 1 g c ACK"), "1");
        let group = play.say("XINFO GROUPS s");
        let end = format!(r#""last-delivered-id" "{last}" "entries-read" 2 "lag" {lag}}}]"#);
        assert!(group.ends_with(&end), "{removal}: {group}");
        assert_eq!(play.say(read), delivered, "{removal}");
    }
}
