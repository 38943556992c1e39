//! Tests the JSON commands against recorded replies, and their interaction with the keyspace.

use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::{DeferReason, EngineError};
use quorate_rdb::{CommandBuilder, document};

use crate::context::budget::{ReadBudget, reply_too_large};
use crate::layout::revision::EntryContext;
use crate::testing::{TestKeyspace, play_on, show, words};
use crate::{KeySizes, Keyspace, ReadOutcome};

fn call(line: &str) -> (&'static quorate_api::Spec, OwnedArgs) {
    let args = OwnedArgs::new(words(line));
    (command::lookup(args.as_args().at(0)).unwrap(), args)
}

/// A keyspace in which `k` holds this document.
fn with_document(text: &str) -> TestKeyspace {
    let mut play = TestKeyspace::in_format(5);
    assert_eq!(play.apply(&["JSON.SET", "k", "$", text].map(Vec::from)), Reply::Ok);
    play
}

fn zeros(count: usize) -> String {
    format!("[{}]", vec!["0"; count].join(","))
}

/// Formats a reply as the files in `testdata/json` do.
fn notation(reply: &Reply) -> String {
    match reply {
        Reply::Error(_) => "error".to_owned(),
        Reply::Bulk(text) => String::from_utf8(text.to_vec()).unwrap(),
        Reply::Array(items) => {
            format!("({})", Vec::from_iter(items.iter().map(notation)).join(" "))
        }
        other => show(other),
    }
}

fn check_table(table: &str) {
    let mut original = "null";
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(json) = line.strip_prefix("document ") {
            original = json;
            continue;
        }
        let (command, expected) = line.split_once(" => ").unwrap();
        let mut words = Vec::from_iter(format!("JSON.{command}").split(" | ").map(Vec::from));
        words.insert(1, b"k".to_vec());
        let mut play = with_document(original);
        let before = play.run("JSON.GET k");
        let mut actual = notation(&play.apply(&words));
        let after = play.run("JSON.GET k");
        if after != before {
            actual = format!("{actual} => {}", notation(&after));
        }
        assert_eq!(actual, expected, "{command} on {original}");
    }
}

#[test]
fn commands_match_the_recorded_replies_of_redis() {
    check_table(include_str!("../../../testdata/json/redis.txt"));
}

#[test]
fn deliberate_differences_from_redis_are_stable() {
    check_table(include_str!("../../../testdata/json/differences.txt"));
}

#[test]
fn missing_keys_and_resp3_replies_match_the_recorded_replies_of_redis() {
    for line in
        include_str!("../../../testdata/json/resp3.txt").lines().filter(|it| !it.starts_with('#'))
    {
        let (command, expected) = line.split_once(" => ").unwrap();
        let reply = with_document(r#"{"a":[1,2.5,true],"n":3,"z":null}"#).run(command);
        assert_eq!(show(&call(command).0.resp3(reply)), expected, "{command}");
    }
}

#[test]
fn generic_commands_accept_a_document_and_writes_keep_its_ttl() {
    let wrong_type = &show(&Reply::wrong_type());
    let lines = [
        ("TYPE k", "ReJSON-RL"),
        ("SET s 1", "OK"),
        ("SCAN 0 TYPE rejson-rl", r#"["0" ["k"]]"#),
        ("GET k", wrong_type),
        ("JSON.GET s", wrong_type),
        ("JSON.SET s $ 1", wrong_type),
        ("JSON.DEL s", wrong_type),
        ("PEXPIRE k 50", "1"),
        (&format!("JSON.SET k $ {}", zeros(30_000)), "OK"),
        ("COPY k copy", "1"),
        ("RENAME copy large", "OK"),
        ("PERSIST large", "1"),
        ("JSON.MSET k $ [7]", "OK"),
        ("JSON.MGET k s large none [0]", r#"["7" nil "0" nil]"#),
        ("wait 50", ""),
        ("JSON.SET k $ 1 XX", "nil"),
    ];
    play_on(with_document("[]"), &lines);
}

#[test]
fn mset_applies_all_writes_in_order_or_none() {
    let mut play = with_document("[1]");
    play.run("SET s v");
    for failing in ["s $ 1", "other $.a 1", "k $ {", "k $[ 1", "k $"] {
        assert!(play.run(&format!("JSON.MSET k $[0] 2 new $ 3 {failing}")).is_error());
        assert_eq!(play.say("JSON.MGET k new ."), r#"["[1]" nil]"#, "{failing}");
    }
    assert_eq!(play.say("JSON.MSET new $ [3] k $[0] 2 new $[0] 4 k $.a.b 5"), "OK");
    play_on(play, &[("JSON.MGET k new .", r#"["[2]" "[4]"]"#), ("DBSIZE", "3")]);
}

#[test]
fn only_writes_that_modify_a_document_emit_an_event() {
    let mut play = with_document("[1]");
    play.run("KEY.EVENTS Edgn");
    for (line, expected) in [
        ("JSON.MSET k $[0] 2 a $ 1", "json.mset k, new a, json.mset a"),
        ("JSON.SET k $ 1 NX", ""),
        ("JSON.TOGGLE k $[0]", ""),
        ("JSON.ARRPOP k", "json.arrpop k"),
        ("JSON.FORGET k", "json.del k"),
    ] {
        play.run(line);
        assert_eq!(play.events(), expected, "{line}");
    }
}

#[test]
fn from_format_6_json_merge_puts_a_deleted_and_re_added_object_member_last() {
    // The inner match deletes `b` and adds `a`. The outer match then adds `b` again.
    let patch = r#"{"b":null,"a":{"b":2}}"#;
    for (format, inner) in [(5, r#"{"b":2,"a":{"b":2}}"#), (6, r#"{"a":{"b":2},"b":2}"#)] {
        let mut play = TestKeyspace::in_format(format);
        play.apply(&["JSON.SET", "k", "$", r#"{"a":{"a":{"b":1}}}"#].map(Vec::from));
        assert_eq!(play.apply(&["JSON.MERGE", "k", "$..a", patch].map(Vec::from)), Reply::Ok);
        assert_eq!(play.run("JSON.GET k .a.a"), Reply::Bulk(inner.into()), "format {format}");
    }
}

#[test]
fn only_a_valid_document_is_restored_and_only_in_format_5() {
    let piece = document::parse(b"[1]").unwrap();
    let args = CommandBuilder::new(b"k", None).command(&piece).unwrap().unwrap();
    let mut words = Vec::from_iter(args.as_args().iter_from(0).map(Vec::from));
    let load = r#"KV.LOAD other 0 "" "" "\x09ReJSON-RL\x01\x02""#;
    let mut old = TestKeyspace::in_format(4);
    assert_eq!([old.apply(&words), old.run(load)], [Reply::syntax(), Reply::syntax()]);
    let mut play = TestKeyspace::in_format(5);
    assert_eq!([play.apply(&words), play.run(load)], [Reply::Ok, Reply::Ok]);
    words[5].pop();
    assert!(show(&play.apply(&words)).contains("invalid binary JSON"));
    play_on(play, &[("JSON.MGET k other .", r#"["[1]" "true"]"#)]);
}

/// Returns the limit that interrupts `line` in a dry run.
fn interruption(
    play: &mut TestKeyspace,
    line: &str,
    limit: fn(&mut Keyspace),
) -> Option<DeferReason> {
    let (spec, args) = call(line);
    play.keyspace.dry_run_here(|trial| {
        trial.begin(EntryContext {
            index: trial.applied() + 1,
            timestamp_ms: play.now_ms,
            seed: 0,
        });
        limit(trial);
        let result = trial.apply(0, spec, args.as_args());
        assert_eq!(result.is_err(), trial.exceeded().is_some(), "{line:.40}");
        trial.exceeded()
    })
}

#[test]
fn expensive_json_commands_are_deferred_off_the_event_loop_and_cheap_ones_are_not() {
    let mut play = with_document(&zeros(100_000));
    let large = format!("JSON.SET new $ {}", zeros(100_000));
    for line in ["JSON.GET k", "JSON.DEL k $..none", &large] {
        assert_eq!(
            interruption(&mut play, line, Keyspace::limit_work),
            Some(DeferReason::OverBudget)
        );
    }
    assert_eq!(interruption(&mut play, "JSON.ARRAPPEND k $ 1", Keyspace::limit_work), None);
    let (spec, args) = call("JSON.GET k");
    let read = play.keyspace.read(&ReadBudget::of_a_turn(), play.now_ms, 0, spec, args.as_args());
    assert!(matches!(read, Err(EngineError::Deferred(DeferReason::OverBudget))));
}

#[test]
fn an_expensive_dropindex_dd_is_deferred_to_a_worker_instead_of_failing() {
    // Finding the values dominates the work of the first path, and testing them that of the second.
    for (path, count) in [("$..[?($..x)]", 15_000), ("$[0]", 200_000)] {
        let mut play = with_document(&format!("[{}]", zeros(count)));
        assert!(!play.run(&format!("FT.CREATE j ON JSON SCHEMA {path} AS n NUMERIC")).is_error());
        let interrupted = interruption(&mut play, "FT.DROPINDEX j DD", Keyspace::limit_work);
        assert_eq!(interrupted, Some(DeferReason::OverBudget), "{path}");
    }
}

#[test]
fn json_writes_that_need_far_more_memory_than_their_input_stop_at_the_memory_limit() {
    let mut play = with_document(&format!("[[{}]]", zeros(1000)));
    let members = Vec::from_iter((0..1000).map(|name| format!(r#""{name}":null"#)));
    for line in [
        format!("JSON.SET k $[0][0][*] {}", zeros(100)),
        format!("JSON.ARRPOP k ${}", zeros(100)),
        format!("JSON.MERGE k $ {{{}}}", members.join(",")),
    ] {
        let (spec, args) = call(&line);
        assert!(
            play.keyspace.memory_bound(0, spec, args.as_args(), KeySizes::GrownBy(0)) > 400_000
        );
        let exceeded = interruption(&mut play, &line, |trial| trial.limit_memory(100_000));
        assert_eq!(exceeded, Some(DeferReason::OverMemory), "{line:.40}");
    }
}

#[test]
fn a_reply_that_repeats_a_value_is_refused_above_the_read_memory_budget() {
    let play = with_document(&format!(r#"[{{"{}":1}}]"#, "x".repeat(1000)));
    let lines = ["GET", "OBJKEYS", "RESP"].map(|name| format!("JSON.{name} k ${}", zeros(200)));
    for line in lines.into_iter().chain([format!("JSON.MGET {}$", "k ".repeat(200))]) {
        let (spec, args) = call(&line);
        let is_refused = |bytes| {
            let budget = ReadBudget::of_memory(bytes);
            let read = play.keyspace.read(&budget, play.now_ms, 0, spec, args.as_args());
            matches!(read.unwrap(), ReadOutcome::Reply(reply) if reply == reply_too_large())
        };
        assert!(is_refused(100_000) && !is_refused(300_000), "{line:.20}");
    }
}

#[test]
fn the_deepest_reply_of_json_resp_can_be_sent_between_members() {
    let mut play = with_document(&format!("{}1{}", "[".repeat(31), "]".repeat(31)));
    assert!(play.say("JSON.RESP k $").contains("at most 30 levels"));
    let deepest = play.run("JSON.RESP k $[0]");
    assert!(!deepest.is_error());
    let transaction = Reply::Array(vec![deepest]);
    assert!(crate::layout::reply_codec::encode(&transaction, &mut Vec::new(), usize::MAX));
}
