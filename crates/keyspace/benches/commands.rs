//! Measures the nanoseconds needed to apply a command, using log entries of 200 commands on 100,000
//! keys or collection members.
//!
//! The benchmark covers both creating and updating keys and members. `cargo test` runs it with only
//! a few keys, to check that it still works.
//!
//! Run it with `cargo bench -p quorate-keyspace`. The optional arguments after `--` are a prefix
//! that selects the command to measure, the number of keys, and the number of uses per key. On a
//! busy host, instruction counts are more stable than times. To count instructions, run the built
//! executable with few keys under `valgrind --tool=callgrind --toggle-collect='commands::apply'`.

use std::hint::black_box;
use std::time::Instant;

use quorate_api::{OwnedArgs, command};
use quorate_engine::MemoryEngine;
use quorate_keyspace::keyspace::EXPECTED_MAX;
use quorate_keyspace::{EntryContext, Keyspace};

/// `#` is replaced by one of the keys or members, `%` by another number.
const COMMANDS: [&str; 7] = [
    "SET key:# value",
    "HSET hash:# field value",
    "ZADD small:# % member",
    "SADD set:# member",
    "INCR counter:#",
    "ZADD large % member:#",
    "ZINCRBY large 1 member:#",
];

const ENTRY_COMMANDS: usize = 200;

/// The step between keys. It is coprime to the number of keys, so its multiples reach each key
/// once, in scattered order.
const STRIDE: usize = 61_803;

#[allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark measures and prints"
)]
fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let is_bench = words.iter().any(|word| word == "--bench");
    let mut numbers = words.iter().filter_map(|word| word.parse().ok());
    let wanted = words.iter().find(|word| word.starts_with(char::is_alphabetic));
    let (keys, rounds) = if is_bench { (100_000, 10) } else { (100, 1) };
    let (keys, rounds) = (numbers.next().unwrap_or(keys), numbers.next().unwrap_or(rounds));
    for line in COMMANDS.iter().filter(|line| wanted.is_none_or(|word| line.starts_with(word))) {
        let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).expect("an empty engine");
        let mut round = |number: usize| {
            let commands: Vec<_> = (0..keys)
                .map(|nth| {
                    let key = format!("{:012}", (nth + number) * STRIDE % keys);
                    let other = (nth * 7 + number) * STRIDE % keys;
                    let line = line.replace('#', &key).replace('%', &other.to_string());
                    OwnedArgs::new(line.split(' '))
                })
                .collect();
            // Other programs may load the host, so only the fastest quarter of the entries is used.
            let mut nanos: Vec<u128> = commands
                .chunks(ENTRY_COMMANDS)
                .map(|entry| {
                    let begin = Instant::now();
                    apply(&mut keyspace, entry);
                    begin.elapsed().as_nanos() / entry.len() as u128
                })
                .collect();
            nanos.sort_unstable();
            nanos.get(nanos.len() / 4).copied().unwrap_or(0)
        };
        let first = round(0);
        let fastest = (1..=rounds).map(round).min().unwrap_or(0);
        println!("{line}: {first} ns, then {fastest} ns");
    }
}

/// Applies an entry as a node does, with hints about the next commands.
#[inline(never)]
fn apply(keyspace: &mut Keyspace, entry: &[OwnedArgs]) {
    let spec =
        entry.first().and_then(|args| command::lookup(args.as_args().at(0))).expect("a command");
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 1_700_000_000_000 + index, seed: index });
    for some in entry.chunks(EXPECTED_MAX) {
        keyspace.expect(some.iter().map(|args| (0, spec, args.as_args())));
        for args in some {
            let reply = keyspace.apply(0, spec, args.as_args()).expect("an engine in memory");
            assert!(!black_box(reply).is_error());
        }
    }
    keyspace.finish().expect("an engine in memory");
}
