//! Tests that applying the writes of a dry run reproduces its state, and that successive random
//! commands in a script use different seeds.

use quorate_api::{OwnedArgs, command};

use super::*;
use crate::layout::revision::EntryContext;
use crate::testing::{START_MS, TestKeyspace, TestRng, audit, words};

/// Returns a random command for a script.
fn line(rng: &mut TestRng) -> String {
    let (key, other) = (rng.below(6), rng.below(6));
    let value = rng.pick(&["1", "7", "text", "1.5", ""]);
    let value = if value.is_empty() { "\"\"" } else { value };
    match rng.below(34) {
        0 => format!("SET k{key} {value}"),
        1 => format!("SET k{key} {value} NX PX {}", rng.below(50) + 1),
        2 => format!("SET k{key} {value} XX GET"),
        3 => format!("INCR k{key}"),
        4 => format!("DEL k{key} k{other}"),
        5 => format!("GET k{key}"),
        6 => format!("PEXPIRE k{key} {} NX", rng.below(40)),
        7 => format!("PERSIST k{key}"),
        8 => format!("RENAME k{key} k{other}"),
        9 => format!("COPY k{key} k{other} DB {}", rng.below(2)),
        10 => format!("MOVE k{key} 1"),
        11 => format!("APPEND k{key} {value}"),
        12 => format!("MSETNX k{key} {value} k{other} {value}"),
        13 => "DBSIZE".to_owned(),
        14 => "KEYS *".to_owned(),
        15 => format!("PTTL k{key}"),
        16 => format!("GETDEL k{key}"),
        17 => format!("SETRANGE k{key} {} \"\"", rng.below(9)),
        20 | 21 => format!("HSET k{key} f{other} {value} g {value}"),
        22 => format!("HDEL k{key} f{other}"),
        23 => format!("HSETNX k{key} f{other} {value}"),
        24 => format!("HRANDFIELD k{key}"),
        25 | 26 => format!("SADD s{key} {value} m{other} n{key}"),
        // SPOP must pick the same random members when applied as it did in the dry run.
        27 => format!("SPOP s{key} {}", rng.below(3)),
        28 => format!("SMOVE s{key} s{other} {value}"),
        29 => format!("RPUSH l{key} {value} {other}"),
        30 => format!("LMOVE l{key} l{other} LEFT RIGHT"),
        31 => format!("ZADD z{key} GT {other} m{} 3 n", rng.below(4)),
        32 => format!("ZPOPMIN z{key}"),
        33 => format!("SINTERSTORE s{key} s{other} s{}", rng.below(6)),
        18 if rng.below(8) == 0 => "FLUSHDB".to_owned(),
        18 if rng.below(4) == 0 => "SWAPDB 0 1".to_owned(),
        _ => format!("GETEX k{key} PX {}", rng.below(60) + 1),
    }
}

fn moment(play: &TestKeyspace) -> EntryContext {
    let index = play.keyspace.applied() + 1;
    EntryContext { index, timestamp_ms: play.now_ms, seed: index ^ 0x5eed }
}

/// Dry-runs `lines` as the next entry. Returns the commands that belong in the entry with their
/// replies, and the resulting digest.
fn trial(
    keyspace: &mut Keyspace,
    moment: EntryContext,
    lines: &[String],
) -> (Vec<(String, Reply)>, u64) {
    keyspace.begin(moment);
    let mut changing = Vec::new();
    for (draw, line) in (1..).zip(lines) {
        let args = OwnedArgs::new(words(line));
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        let budget = ReadBudget::of_an_entry();
        let tried = keyspace.try_command(&budget, 0, spec, args.as_args(), draw).unwrap();
        if tried.has_changed {
            changing.push((line.clone(), tried.reply));
        }
    }
    keyspace.finish().unwrap();
    (changing, keyspace.digest())
}

#[test]
fn applying_the_writes_of_a_dry_run_produces_the_same_state() {
    for seed in 0..30 {
        let (mut rng, mut play) = (TestRng(seed), TestKeyspace::default());
        for _ in 0..40 {
            play.now_ms += rng.below(30);
            let lines: Vec<_> = (0..rng.below(12)).map(|_| line(&mut rng)).collect();
            let (moment, before) = (moment(&play), play.keyspace.digest());
            let (changing, digest) = if rng.below(2) == 0 {
                play.keyspace.dry_run_here(|keyspace| trial(keyspace, moment, &lines))
            } else {
                play.keyspace.dry_run().run(|keyspace| trial(keyspace, moment, &lines)).0
            };
            assert_eq!(play.keyspace.digest(), before, "a trial leaves no trace");
            play.keyspace.begin(moment);
            for (line, tried) in changing {
                let args = OwnedArgs::new(words(&line));
                let spec = command::lookup(args.as_args().at(0)).unwrap();
                let applied = play.keyspace.apply(0, spec, args.as_args()).unwrap();
                assert_eq!(applied, tried, "seed {seed}: {line} among {lines:?}");
            }
            play.keyspace.finish().unwrap();
            assert_eq!(play.keyspace.digest(), digest, "seed {seed}: {lines:?}");
        }
        audit(&play.keyspace);
    }
}

#[test]
fn each_random_command_in_a_script_uses_a_new_seed() {
    let mut play = TestKeyspace::default();
    (0..64).for_each(|n| drop(play.say(&format!("SET k{n} v"))));
    let spec = command::lookup(b"RANDOMKEY").unwrap();
    let args = OwnedArgs::new(["RANDOMKEY"]);
    let mut drawn = play.keyspace.dry_run_here(|keyspace| {
        keyspace.begin(EntryContext { index: 65, timestamp_ms: START_MS, seed: 1 });
        let budget = ReadBudget::of_an_entry();
        let mut draw = |n| {
            let tried = keyspace.try_command(&budget, 0, spec, args.as_args(), n);
            tried.unwrap().reply
        };
        (1..=16).map(|n| format!("{:?}", draw(n))).collect::<Vec<_>>()
    });
    drawn.sort();
    drawn.dedup();
    assert!(drawn.len() > 4, "{drawn:?}");
}
