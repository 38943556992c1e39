//! Compares the resident memory per key and per collection element of a newly started Quorate node
//! and a newly started redis-server.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::fault::BenchError;
use crate::fleet::{Cluster, ServerKind};
use crate::large::BATCH;
use crate::meter;
use crate::place::TempDir;
use crate::resp::Connection;
use crate::tools::Binaries;

/// Each row's name, the command that adds one item, and the size of the value that replaces `$`.
/// `#` is replaced by a number that makes keys and names 16 bytes long.
const ROWS: &[(&str, &str, usize)] = &[
    ("string of 16 bytes", "SET key:# $", 16),
    ("string of 64 bytes", "SET key:# $", 64),
    ("string of 256 bytes", "SET key:# $", 256),
    ("field of a hash, 16 bytes", "HSET hash key:# $", 16),
    ("member of a set", "SADD set key:#", 0),
    ("member of a sorted set", "ZADD sorted # key:#", 0),
    ("element of a list, 16 bytes", "RPUSH list $", 16),
    ("entry of a stream, 16 bytes", "XADD stream * field $", 16),
];

/// Measures and prints the table.
pub(crate) fn run(tools: &Binaries, place: &TempDir, count: u64) -> Result<(), BenchError> {
    println!("{:<28} {:>8} {:>8}", "bytes of memory per", "quorate", "redis");
    for (nth, (name, command, value_bytes)) in ROWS.iter().enumerate() {
        let command = command.replace('$', &"v".repeat(*value_bytes));
        let [ours, theirs] = [ServerKind::Quorate1, ServerKind::RedisNone].map(|kind| {
            let dir = place.subdirectory(&format!("memory-{nth}-{kind:?}"))?;
            bytes_each(&Cluster::start(kind, tools, &dir, 0)?, &command, count)
        });
        println!("{name:<28} {:>8} {:>8}", ours?, theirs?);
    }
    Ok(())
}

fn bytes_each(fleet: &Cluster, command: &str, count: u64) -> Result<u64, BenchError> {
    let (pid, mut server) = (fleet.nodes[0].server.pid(), Connection::open(fleet.nodes[0].port)?);
    let before_kib = meter::resident_kib(pid)?;
    // In random order: ascending keys would fill the leaves of a tree better.
    let mut numbers: Vec<u64> = (0..count).collect();
    numbers
        .sort_by_cached_key(|number| BuildHasherDefault::<DefaultHasher>::new().hash_one(number));
    for some in numbers.chunks(BATCH as usize) {
        let line = |number| command.replace('#', &format!("{number:012}"));
        server.ask(&some.iter().map(line).collect::<Vec<_>>())?;
    }
    Ok(meter::resident_kib(pid)?.saturating_sub(before_kib) * 1024 / count)
}
