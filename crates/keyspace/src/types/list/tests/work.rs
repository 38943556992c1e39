//! Tests how much work and memory large lists need, by counts of records and bytes.

use quorate_api::{OwnedArgs, command};
use quorate_engine::DeferReason;

use super::disk;
use crate::layout::space;
use crate::testing::{TestKeyspace, records, words};
use crate::{EntryContext, ReadBudget};

fn fill(play: &mut TestKeyspace, count: usize, length: usize) {
    let numbers = Vec::from_iter(0..count);
    for some in numbers.chunks(500) {
        let elements = some.iter().map(|n| format!("{n:0length$}").into_bytes());
        play.apply(&Vec::from_iter(words("RPUSH l").into_iter().chain(elements)));
    }
}

fn filled(format: u8, count: usize, length: usize) -> TestKeyspace {
    let mut play = TestKeyspace::in_format(format);
    fill(&mut play, count, length);
    play
}

/// The work of `lines`, in records, in a dry run.
fn work(play: &mut TestKeyspace, lines: &str) -> u64 {
    let timestamp_ms = play.now_ms;
    play.keyspace.dry_run_here(|trial| {
        trial.begin(EntryContext { index: trial.applied() + 1, timestamp_ms, seed: 0 });
        let before = trial.spent().records;
        for line in lines.split(';') {
            let args = OwnedArgs::new(words(line));
            let spec = command::lookup(args.as_args().at(0)).unwrap();
            let tried = trial.try_command(&ReadBudget::of_an_entry(), 0, spec, args.as_args(), 0);
            assert!(!tried.unwrap().reply.is_error(), "{line}");
        }
        trial.spent().records - before
    })
}

#[test]
fn only_list_commands_that_scan_the_whole_list_cost_more_as_the_list_grows() {
    // `{near}` and `{far}` are elements 200 steps from the left and the right end.
    let constant = "LPUSH l x|RPUSH l x|LPOP l|RPOP l|LPOP l 300|RPOP l 300|LMOVE l l LEFT RIGHT|\
        LMOVE l m RIGHT LEFT|LINDEX l {half}|LSET l {half} x|LSET l {half} {long}|LTRIM l 300 -300|\
        LRANGE l -300 -1|LRANGE l {half} {beyond}|LPOS l {near}|LPOS l {far} RANK -1|\
        LREM l 1 {near}|LREM l -1 {far}|LINSERT l BEFORE {near} x|LIST.UNMOVE m l LEFT RIGHT {far}";
    let linear = "LPOS l none|LREM l 0 {middle}|LINSERT l AFTER {middle} x|LRANGE l 0 -1";
    for (format, length) in [(6, 10), (7, 10), (7, 200), (7, 300)] {
        let mut sizes = [1000, 10_000].map(|count| (count, filled(format, count, length)));
        for play in sizes.iter_mut().map(|(_, play)| play) {
            play.set_format(7);
        }
        for (lines, factor) in [(constant, 1), (linear, 12)] {
            for line in lines.split('|') {
                let [few, many] = sizes.each_mut().map(|(count, play)| {
                    let element = |n: usize| format!("{n:0length$}");
                    let line = line
                        .replace("{near}", &element(200))
                        .replace("{far}", &element(*count - 200))
                        .replace("{middle}", &element(*count / 2))
                        .replace("{half}", &(*count / 2).to_string())
                        .replace("{beyond}", &(*count / 2 + 100).to_string())
                        .replace("{long}", &"x".repeat(500));
                    work(play, &line)
                });
                println!("format {format}, {length} bytes, {line}: {few}, then {many}");
                // The margin allows for other chunk boundaries.
                assert!(many <= factor * few + 16, "format {format}, {length} bytes, {line}");
            }
        }
    }
}

#[test]
fn chunked_lists_make_searches_cheaper_and_pushes_and_pops_no_more_expensive() {
    let queue = |push: &str, pop: &str| vec![format!("{push} l #;{pop}"); 300].join(";");
    let queues = [
        queue("RPUSH", "LPOP l"),
        queue("LPUSH", "RPOP l"),
        queue("LPUSH", "LTRIM l 0 999"),
        queue("LPUSH", "LMOVE l l RIGHT LEFT"),
    ];
    for length in [10, 100, 252, 253, 5000] {
        let mut formats = [6, 7].map(|format| filled(format, 1000, length));
        let middle = format!("{:0length$}", 500);
        for lines in &queues {
            let lines = lines.replace('#', &middle);
            let [old, new] = formats.each_mut().map(|play| work(play, &lines));
            println!("{length} bytes, {lines:.8}: {old}, then {new}");
            assert!(new <= old, "{length} bytes, {lines:.8}");
        }
        for line in ["LREM l 1 #", "LINSERT l AFTER # x", "LPOS l #"] {
            let [old, new] = formats.each_mut().map(|it| work(it, &line.replace('#', &middle)));
            println!("{length} bytes, {line}: {old}, then {new}");
            assert!(new <= if length == 10 { old / 6 } else { old + 1 }, "{length} bytes, {line}");
        }
    }
}

#[test]
fn short_elements_need_at_most_a_fifth_more_memory_than_their_bytes_and_lengths() {
    const COUNT: usize = 30_000;
    for length in [6, 16, 32, 64, 100, 128, 170, 203, 252] {
        let mut play = TestKeyspace::in_format(7);
        let before = play.keyspace.engine().stats().memory_bytes;
        fill(&mut play, COUNT, length);
        let used = play.keyspace.engine().stats().memory_bytes - before;
        println!("{length} bytes: {used} for {COUNT} elements");
        assert!(used <= (COUNT * (length + 2) * 6 / 5) as u64, "{length} bytes");
        let told: u64 = play.say("MEMORY USAGE l").parse().unwrap();
        assert!(told.abs_diff(used) < used / 7, "{length} bytes: MEMORY USAGE is {told}");
    }
}

#[test]
fn chunks_are_merged_when_most_of_their_elements_are_removed() {
    let mut play = TestKeyspace::in_format(7);
    play.run(&format!("RPUSH l{}", " a b b b b b b b".repeat(1000)));
    assert_eq!(play.say("LREM l 0 b"), "7000");
    let chunks = records(play.keyspace.engine(), &[space::SUB]).len();
    assert!(chunks <= 1000 / 255 + 2, "{chunks}");
}

#[test]
fn the_elements_of_chunks_count_towards_the_limits_on_work_and_memory() {
    let mut play = filled(7, 40_000, 5);
    let timestamp_ms = play.now_ms;
    for (line, memory, expected) in [
        ("LRANGE l 0 4999", None, Some(DeferReason::OverBudget)),
        ("SORT_RO l BY nosort LIMIT 0 5000", None, Some(DeferReason::OverBudget)),
        ("LPOP l 5000", None, Some(DeferReason::OverBudget)),
        ("LPOS l none", None, Some(DeferReason::OverBudget)),
        ("LREM l 0 none", None, Some(DeferReason::OverBudget)),
        ("LREM l 1 10000", None, None),
        ("LTRIM l 0 9", None, None),
        ("RPOP l 5000", Some(200_000), Some(DeferReason::OverMemory)),
        ("RPOP l 5000", Some(400_000), None),
    ] {
        play.keyspace.dry_run_here(|trial| {
            match memory {
                Some(bytes) => trial.limit_memory(bytes),
                None => trial.limit_work(),
            }
            trial.begin(EntryContext { index: trial.applied() + 1, timestamp_ms, seed: 0 });
            let args = OwnedArgs::new(words(line));
            let spec = command::lookup(args.as_args().at(0)).unwrap();
            assert_eq!(trial.apply(0, spec, args.as_args()).is_err(), expected.is_some(), "{line}");
            assert_eq!(trial.exceeded(), expected, "{line}");
        });
    }
}

/// The read set of a push contains only the key's record.
#[test]
fn a_push_reads_no_element_from_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut play = TestKeyspace::on(Box::new(disk(dir.path())), 7);
    fill(&mut play, 10_000, 30);
    let waited = |play: &TestKeyspace| play.keyspace.engine().stats().waited_reads;
    let before = waited(&play);
    for line in ["LPUSH l #", "RPUSH l #"] {
        for length in [30, 30, 30, 30, 500, 200, 200, 200, 200, 200, 200] {
            play.run(&line.replace('#', &"x".repeat(length)));
        }
    }
    assert_eq!(waited(&play), before);
    play.run("LSET l 5000 x");
    assert!(waited(&play) > before, "the elements are not in memory");
}
