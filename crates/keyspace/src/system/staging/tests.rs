//! Tests that a command whose result is staged (written in pieces) has either the same effect as
//! the original command or no effect at all.

use std::sync::Arc;

use quorate_api::OwnedArgs;

use super::*;
use crate::plan::staging::{PlanResult, StagingPlan};
use crate::testing::{TestKeyspace, audit, records, words};

/// A collection of each type with `count` elements.
fn filled(count: usize) -> TestKeyspace {
    let mut play = TestKeyspace::in_format(7);
    let all = |word: fn(usize) -> String| (1..=count).map(word).collect::<Vec<_>>().join(" ");
    play.run(&format!("ZADD z {}", all(|n| format!("{} m{n}", n % 97))));
    play.run(&format!("SADD s {}", all(|n| format!("m{}", 2 * n))));
    play.run(&format!("HSET h {}", all(|n| format!("f{n} v{n}"))));
    play.run(&format!("RPUSH l {}", all(|n| format!("e{n}"))));
    (1..=count).for_each(|n| drop(play.run(&format!("XADD x {n}-1 f v"))));
    for line in ["SADD few m2 m4 other", "PEXPIRE l 5000", "HPEXPIRE h 5000 FIELDS 1 f1"] {
        assert!(!play.run(line).is_error(), "{line}");
    }
    play
}

fn plan_for(play: &mut TestKeyspace, line: &str) -> Option<StagingPlan> {
    match plan_within(play, line, u64::MAX) {
        PlanResult::Plan(plan) => Some(*plan),
        PlanResult::AsItIs | PlanResult::StoresNothing => None,
        PlanResult::Refused(reply) => panic!("{line}: {reply:?}"),
    }
}

fn plan_within(play: &mut TestKeyspace, line: &str, bytes_max: u64) -> PlanResult {
    let Reply::Int(object) = play.run("STAGE.BEGIN") else { panic!("no object") };
    let args = OwnedArgs::new(words(line));
    let spec = command::lookup(args.as_args().at(0)).unwrap();
    play.keyspace.planner(object.cast_unsigned(), (0, spec, args), bytes_max, Arc::default())()
        .unwrap()
}

fn send(play: &mut TestKeyspace, args: &OwnedArgs) -> Reply {
    play.apply(&args.as_args().iter_from(0).map(<[u8]>::to_vec).collect::<Vec<_>>())
}

/// Does everything except STAGE.PUBLISH.
fn stage(play: &mut TestKeyspace, line: &str) -> StagingPlan {
    let plan = plan_for(play, line).unwrap();
    plan.pieces.iter().for_each(|piece| assert_eq!(send(play, piece), Reply::Ok));
    plan
}

fn clean(play: &mut TestKeyspace) {
    while play.keyspace.housekeeping_due(play.now_ms).unwrap() {
        play.entry(|keyspace| keyspace.housekeep(1000, 10_000).unwrap());
    }
}

fn elements(play: &TestKeyspace) -> usize {
    records(play.keyspace.engine(), &[space::SUB]).len()
}

#[test]
fn a_staged_command_has_the_same_effect_as_the_original_command() {
    let (mut staged, mut direct) = (filled(2500), filled(2500));
    for line in [
        "ZUNIONSTORE to 3 z s none WEIGHTS 2 3 4",
        "ZUNIONSTORE to 2 to z",
        "ZINTERSTORE to 2 z s AGGREGATE MAX",
        "ZDIFFSTORE to 2 z s",
        "ZRANGESTORE to z 5 2300",
        "SUNIONSTORE to s few",
        "SINTERSTORE to s few",
        "SDIFFSTORE to s s",
        "COPY l to",
        "COPY h to REPLACE",
        "COPY x to REPLACE",
        "COPY z to DB 3",
    ] {
        let before = staged.read("KV.CONTENT to");
        let plan = stage(&mut staged, line);
        assert!(staged.read("KV.CONTENT to") == before, "{line}: seen too early");
        assert_eq!(send(&mut staged, &plan.publish), Reply::Ok, "{line}");
        assert_eq!(plan.reply, direct.run(line), "{line}");
        for db in [3, 0] {
            (staged.db, direct.db) = (db, db);
            for read in ["KV.CONTENT to", "PTTL to", "OBJECT ENCODING to", "ZRANK to m2000"] {
                assert!(staged.read(read) == direct.read(read), "{line}: {read} in {db}");
            }
        }
    }
    for play in [&mut staged, &mut direct] {
        play.now_ms += SILENCE_MS_MAX;
        clean(play);
    }
    assert_eq!(elements(&staged), elements(&direct));
    audit(&staged.keyspace);
}

#[test]
fn a_large_sorted_set_stored_in_pieces_has_correct_ranks() {
    const MEMBERS: i64 = 24_000;
    let mut play = TestKeyspace::in_format(3);
    let members = Vec::from_iter((0..MEMBERS).map(|n| format!("{n} m{n}")));
    play.run(&format!("ZADD z {}", members.join(" ")));
    for line in ["ZUNIONSTORE to 1 z", "ZRANGESTORE to z 0 -1"] {
        let plan = stage(&mut play, line);
        assert_eq!(send(&mut play, &plan.publish), Reply::Ok, "{line}");
        for rank in (0..MEMBERS).step_by(999) {
            assert_eq!(play.run(&format!("ZRANK to m{rank}")), Reply::Int(rank), "{line}");
        }
    }
    clean(&mut play);
    audit(&play.keyspace);
}

#[test]
fn staging_fails_with_oom_based_on_the_size_of_the_result_not_of_the_source_keys() {
    let mut play = filled(2500);
    for (line, fits) in [
        ("ZUNIONSTORE to 1 z", false),
        ("ZINTERSTORE to 2 z s", false),
        ("ZDIFFSTORE to 2 z s", false),
        ("ZRANGESTORE to z 0 -1", false),
        ("SUNIONSTORE to s few", false),
        ("COPY h to", false),
        ("SDIFFSTORE to s s", true),
        ("ZINTERSTORE to 2 z few", true),
    ] {
        match plan_within(&mut play, line, 30_000) {
            PlanResult::Plan(_) if fits => {}
            PlanResult::Refused(Reply::Error(error)) if !fits => {
                assert_eq!(error.code, quorate_api::ErrorCode::Oom);
            }
            other => panic!("{line}: {other:?}"),
        }
        assert!(matches!(plan_within(&mut play, line, 300_000), PlanResult::Plan(_)), "{line}");
    }
}

#[test]
fn a_staged_result_is_not_published_if_a_concurrent_write_made_it_stale() {
    for (line, meanwhile, is_published) in [
        ("ZUNIONSTORE to 2 z none", "ZINCRBY z 1 m1", false),
        ("ZUNIONSTORE to 2 z none", "SADD none m", false),
        ("ZUNIONSTORE to 2 z none", "DEL z", false),
        ("ZUNIONSTORE to 2 z none", "SET to text", true),
        ("ZUNIONSTORE to 2 z none", "SADD s other", true),
        ("SUNIONSTORE to s", "FLUSHALL", false),
        ("SUNIONSTORE to s", "SWAPDB 0 1", false),
        ("COPY l to", "wait 5000", false),
        ("COPY l to", "PERSIST l", false),
        ("COPY l to", "LSET l 7 other", false),
        ("COPY l to", "SET to text", false),
        ("COPY l to REPLACE", "SET to text", true),
        ("COPY h to", "HSET h f2 other", false),
        ("COPY h to", "HPEXPIRE h 9000 FIELDS 1 f2", false),
        ("COPY h to", "HPERSIST h FIELDS 1 f1", false),
        ("COPY x to", "XDEL x 7-1", false),
        ("COPY x to", "XGROUP CREATE x g 0", false),
    ] {
        let mut play = filled(200);
        let plan = stage(&mut play, line);
        play.say(meanwhile);
        let before = play.run("TYPE to");
        let expected = if is_published { Reply::Ok } else { Reply::Nil };
        assert_eq!(send(&mut play, &plan.publish), expected, "{line}, {meanwhile}");
        assert_eq!(play.run("TYPE to") != before, is_published, "{line}, {meanwhile}");
    }
}

#[test]
fn failing_or_cancelled_commands_and_streams_with_groups_are_not_staged() {
    let mut play = filled(200);
    play.run("XGROUP CREATE x g 0");
    for line in ["SUNIONSTORE to s z", "COPY z s", "COPY z to DB", "COPY none to", "COPY x to"] {
        assert!(plan_for(&mut play, line).is_none(), "{line}");
    }
    let (args, copy) = (OwnedArgs::new(["COPY", "z", "to"]), command::spec(Id::Copy));
    let cancelled = play.keyspace.planner(1, (0, copy, args), u64::MAX, Arc::new(true.into()));
    assert!(matches!(cancelled(), Ok(PlanResult::AsItIs)));
}

#[test]
fn duplicate_or_out_of_order_stage_commands_do_not_corrupt_the_result() {
    let mut play = filled(1500);
    let StagingPlan { pieces, publish, .. } = plan_for(&mut play, "COPY s to REPLACE").unwrap();
    let steps = [&pieces[1], &pieces[0], &pieces[0], &publish, &pieces[1], &publish];
    let is_taken = steps.map(|step| send(&mut play, step) == Reply::Ok);
    assert_eq!(is_taken, [false, true, true, false, true, true]);
    play.run("SPOP to 100");
    for step in [&pieces[0], &publish] {
        assert_eq!(send(&mut play, step), Reply::Nil);
    }
    play.apply(&[b"STAGE.DROP".to_vec(), publish.as_args().at(OBJECT).to_vec()]);
    clean(&mut play);
    assert_eq!(play.run("SCARD to"), Reply::Int(1400));
    audit(&play.keyspace);
}

#[test]
fn housekeeping_removes_a_staged_result_that_was_dropped_or_timed_out() {
    let mut play = filled(200);
    play.run("DEL l h");
    clean(&mut play);
    let before = elements(&play);
    let [dropped, forsaken] = ["COPY s a", "COPY s b"].map(|line| stage(&mut play, line).publish);
    play.apply(&[b"STAGE.DROP".to_vec(), dropped.as_args().at(OBJECT).to_vec()]);
    for (wait_ms, left) in [(SILENCE_MS_MAX - 1, 200), (1, 0)] {
        play.now_ms += wait_ms;
        clean(&mut play);
        assert_eq!(elements(&play), before + left);
    }
    assert_eq!([dropped, forsaken].map(|it| send(&mut play, &it)), [Reply::Nil, Reply::Nil]);
}

#[test]
fn the_staging_size_estimate_counts_only_source_elements_that_the_command_reads() {
    let play = filled(200);
    for (line, elements) in [
        ("ZUNIONSTORE l 2 z s", 400),
        ("SINTERSTORE l s few", 0),
        ("SDIFFSTORE l few s", 0),
        ("SDIFFSTORE l s few", 200),
        ("COPY few l", 0),
        ("LTRIM l 0 0", 0),
    ] {
        let args = OwnedArgs::new(words(line));
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        assert_eq!(play.keyspace.staged_elements(0, spec, args.as_args()), elements, "{line}");
    }
}

#[test]
fn a_staged_command_emits_the_event_of_the_original_command() {
    let mut play = filled(200);
    play.run("KEY.EVENTS KEA");
    for (line, name) in [
        ("COPY z to", "copy_to"),
        ("ZUNIONSTORE to 1 z", "zunionstore"),
        ("SDIFFSTORE to s s", "del"),
    ] {
        let plan = stage(&mut play, line);
        send(&mut play, &plan.publish);
        assert_eq!(play.events(), format!("{name} to"));
    }
}
