//! Tests how the cost of every command scales from few to many elements, both in direct execution
//! and in a dry run, as used for scripts.
//!
//! Cost is measured in records and copied bytes, never in time. `cases.txt` lists the test cases.
//! Every data command in the command table needs a case, and so does each of its options.

mod counting;
mod data;

use std::collections::BTreeSet;

use quorate_api::Spec;
use quorate_api::command::{self, Flags};

use self::counting::Cost;
use self::data::Fixture;

/// The number of elements in each collection. At both sizes, sorted sets are large enough to have
/// fences: records that store the number of members in a range, to speed up rank lookups.
const FEW: u64 = 2_500;
const MANY: u64 = 10 * FEW;
/// The number of additional records that random variation may cost.
const CHANCE_RECORDS: u64 = 400;
/// The number of additional records that a rank lookup may read in the larger sorted set. A scan of
/// the members between two fence records would cost up to 2,048 records.
const RANK_RECORDS: u64 = 64;
/// The maximum size of a record in the test data.
const RECORD_BYTES: u64 = 64;

/// One variant of a line of `cases.txt`, in which each `a/b` word is replaced by one alternative.
struct Case {
    growth: String,
    setup: String,
    commands: String,
}

fn cases() -> Vec<Case> {
    let lines = include_str!("costs/cases.txt").lines();
    let mut cases = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (growth, line) = line.split_once(' ').unwrap();
        let (setup, commands) = line.split_once('|').unwrap_or(("", line));
        let choose = |lines: Vec<String>, word: &str| -> Vec<String> {
            let with = |choice| lines.iter().map(move |line| format!("{line} {choice}"));
            word.split('/').flat_map(with).collect()
        };
        for commands in commands.split_whitespace().fold(vec![String::new()], choose) {
            cases.push(Case { growth: growth.to_owned(), setup: setup.to_owned(), commands });
        }
    }
    cases
}

/// True if the cost grows from `few` to `many` within the bounds of the case's `growth` class.
fn fits(growth: &str, few: Cost, many: Cost) -> bool {
    let at_most = |more: u64| {
        many.records <= few.records + more && many.bytes <= few.bytes + more * RECORD_BYTES
    };
    let [few, many] = [few, many].map(|cost| cost.records + cost.bytes / RECORD_BYTES);
    match growth {
        "part" => at_most(CHANCE_RECORDS),
        "rank" => at_most(RANK_RECORDS),
        "whole" => (2 * few..2 * (MANY / FEW) * few).contains(&many),
        other => panic!("{other} is no growth"),
    }
}

#[test]
fn the_cost_of_each_command_scales_within_its_declared_complexity() {
    let mut sizes = [FEW, MANY].map(Fixture::new);
    let mut wrong = Vec::new();
    for Case { growth, setup, commands } in cases() {
        let [few, many] = sizes.each_mut().map(|data| data.costs(&setup, &commands));
        for (way, (few, many)) in ["in a trial", "directly"].iter().zip(few.into_iter().zip(many)) {
            if !fits(&growth, few, many) {
                wrong.push(format!("{growth}{commands}, {way}: {few:?}, then {many:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// The name of a command, its subcommands and its options.
fn words_of(spec: &Spec) -> impl Iterator<Item = &'static str> {
    let is_option = |word: &&str| !word.is_empty() && word.chars().all(|c| c.is_ascii_uppercase());
    let options = spec.syntax.split([' ', '[', ']', '<', '>', '|']).filter(is_option);
    options.chain(spec.subcommands.iter().copied()).chain([spec.name])
}

#[test]
fn every_option_of_every_data_command_has_a_cost_test_case() {
    let (cases, mut covered) = (cases(), BTreeSet::new());
    for command in cases.iter().flat_map(|case| case.commands.split(';')) {
        let mut words = command.split_whitespace().filter(|word| *word != "*").peekable();
        let name = *words.peek().unwrap();
        covered.extend(words.map(|word| (name, word)));
    }
    // A script costs what its commands do.
    let is_on_data =
        |spec: &&Spec| (spec.is_read() || spec.is_write()) && !spec.flags.has(Flags::TRIED);
    let needed = command::all().filter(is_on_data);
    let needed = needed.flat_map(|spec| words_of(spec).map(|word| (spec.name, word)));
    // A SORT with STORE is dry-run like a script, and is logged as a KV.RESTORE.
    covered.insert(("SORT", "STORE"));
    // The front-end executes these commands itself.
    covered.extend([("MEMORY", "DOCTOR"), ("MEMORY", "STATS")]);
    let missing: Vec<_> = needed.filter(|pair| !covered.contains(pair)).collect();
    assert!(missing.is_empty(), "add these to crates/keyspace/tests/costs/cases.txt: {missing:?}");
}
