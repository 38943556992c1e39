//! Tests that commands are aborted at their work and memory limits, and that an entry has no effect
//! after it is rolled back.

use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::EngineError;

use super::*;
use crate::testing::{TestKeyspace, audit, records};
use crate::{EntryContext, Keyspace};

const ELEMENTS: usize = 6000;

/// Creates a list, a set and a long string, with keyspace events enabled.
fn large() -> TestKeyspace {
    let mut play = TestKeyspace::in_format(3);
    let all = Vec::from_iter((0..ELEMENTS).map(|n| n.to_string())).join(" ");
    for line in ["RPUSH l #", "SADD s #", "SETRANGE long 999999 x", "SET k v", "KEY.EVENTS KEA"] {
        play.run(&line.replace('#', &all));
    }
    play
}

/// Begins the next entry, and applies `lines` in it.
fn apply(keyspace: &mut Keyspace, lines: &[&str]) -> Result<Vec<Reply>, EngineError> {
    let (index, timestamp_ms) = (keyspace.applied() + 1, keyspace.timestamp_ms());
    keyspace.begin(EntryContext { index, timestamp_ms, seed: 7 });
    let apply = |line: &&str| {
        let args = OwnedArgs::new(line.split(' '));
        keyspace.apply(0, command::lookup(args.as_args().at(0)).unwrap(), args.as_args())
    };
    lines.iter().map(apply).collect()
}

#[test]
fn rolling_back_and_reapplying_an_entry_equals_applying_it_once() {
    let lines = [
        "SET k other EX 100",
        "SETBIT long 9 1",
        "RENAME long longer",
        "APPEND longer tail",
        "LPOP l 10",
        "DEL l",
        "SWAPDB 1 2",
        "MEMORY.LIMIT 1000000",
        "KEY.EVENTS Kg",
        "EVICTION.SET maxmemory-samples 9",
        "BACKUP.RECORD 0 0 content",
        "SUNIONSTORE all s",
        "FLUSHDB",
    ];
    let (mut plain, mut limited) = (large(), large());
    let before = records(limited.keyspace.engine(), &[]);
    assert!(limited.keyspace.set_savepoint());
    assert!(matches!(apply(&mut limited.keyspace, &lines), Err(EngineError::Deferred(_))));
    assert_eq!(limited.keyspace.exceeded(), Some(DeferReason::OverBudget));
    limited.keyspace.roll_back();
    assert!(records(limited.keyspace.engine(), &[]) == before);
    audit(&limited.keyspace);
    let [one, other] = [&mut plain, &mut limited].map(|TestKeyspace { keyspace, .. }| {
        let replies = apply(keyspace, &lines).unwrap();
        keyspace.finish().unwrap();
        (replies, keyspace.digest(), keyspace.take_changes(), keyspace.flushed_keys())
    });
    assert_eq!(one, other);
}

#[test]
fn short_commands_are_aborted_when_their_total_work_exceeds_the_limit() {
    let mut play = large();
    for (line, times, is_ended) in [
        ("LRANGE l 0 2999", 4, false),
        ("LRANGE l 0 2999", 8, true),
        ("LRANGE l 0 99", 1000, false),
        ("BITCOUNT long", 100, true),
        ("SETBIT long 5 1", 1000, false),
        ("SRANDMEMBER s -5000", 1, true),
    ] {
        assert!(play.keyspace.set_savepoint());
        assert_eq!(apply(&mut play.keyspace, &vec![line; times]).is_err(), is_ended, "{line}");
        play.keyspace.roll_back();
    }
}

#[test]
fn the_net_growth_of_a_dry_run_excludes_replaced_and_removed_data() {
    let mut play = large();
    for (lines, range) in [
        (&["SETRANGE new 4999 x"][..], 5000..5300),
        (&["SETRANGE long 1000999 x"], 1000..1001),
        (&["RENAME long LONG", "SET k w"], 0..200),
        (&["LPOP l 100", "SETRANGE new 4999 x"], 0..1),
    ] {
        play.keyspace.dry_run_here(|trial| {
            apply(trial, lines).unwrap();
            let growth = trial.net_growth().unwrap();
            assert!(range.contains(&growth), "{lines:?}: {growth}");
        });
    }
}

#[test]
fn a_dry_run_aborts_a_command_that_exceeds_its_memory_limit() {
    let mut play = large();
    let lines =
        ["COPY l m", "SUNIONSTORE t s", "SETRANGE long 1200000 x", "LPOP l 5000", "SMEMBERS s"];
    for line in lines {
        for (bytes, exceeded) in [(50_000, Some(DeferReason::OverMemory)), (5_000_000, None)] {
            play.keyspace.dry_run_here(|trial| {
                trial.limit_memory(bytes);
                assert_eq!(apply(trial, &[line]).is_err(), exceeded.is_some(), "{line}");
                assert_eq!(trial.exceeded(), exceeded, "{line}");
            });
        }
    }
}
