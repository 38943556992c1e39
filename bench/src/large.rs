//! Fills the collections that the benchmarked commands modify. There are many small collections and
//! a few with a million elements, to check that size does not slow down individual commands.

use crate::case::Workload;
use crate::fault::BenchError;
use crate::resp::Connection;

/// The minimum number of elements in each large collection at the start of a run.
pub(crate) const ELEMENTS: u64 = 1_000_000;
/// How many elements are added at a time.
pub(crate) const BATCH: u64 = 500;

/// The collection that `work` uses, and the command that returns its length.
fn collection(work: Workload) -> Option<(&'static str, &'static str)> {
    match work {
        Workload::Lpush | Workload::Rpop | Workload::Lrange => Some(("list:large", "LLEN")),
        Workload::HsetLarge => Some(("hash:large", "HLEN")),
        Workload::ZaddLarge => Some(("sorted:large", "ZCARD")),
        Workload::Sadd | Workload::Spop => Some(("set:large", "SCARD")),
        Workload::Xadd | Workload::Xreadgroup => Some(("stream:large", "XLEN")),
        _ => None,
    }
}

/// Returns the maximum number of requests of `work` that will still find an element.
pub(crate) fn requests_max(work: Workload, keys: u64) -> u64 {
    if work == Workload::XreadgroupSmall {
        return keys;
    }
    if collection(work).is_some() || few(work).is_some() { ELEMENTS / 2 } else { u64::MAX }
}

/// Returns the command that creates the element or small collection with a given number, in the
/// form that redis-benchmark later changes.
fn maker(work: Workload) -> Option<fn(u64) -> String> {
    match work {
        Workload::Hset => Some(|number| format!("HSET hash:{number:012} field value")),
        Workload::Zadd => Some(|number| format!("ZADD small:{number:012} 5 member")),
        Workload::Zincrby => Some(|number| format!("ZADD large {number} member:{number:012}")),
        _ => None,
    }
}

/// Returns the command and the elements that recreate a small collection. Pops must not empty the
/// collection, and pushes must not make it large.
fn few(work: Workload) -> Option<(&'static str, &'static str)> {
    const SOME: &str = "e0 e1 e2 e3 e4 e5 e6 e7 e8 e9 e10 e11 e12 e13 e14 e15";
    match work {
        Workload::LpushSmall => Some(("RPUSH", "element")),
        Workload::RpopSmall => Some(("RPUSH", SOME)),
        Workload::SaddSmall => Some(("SADD", "element")),
        Workload::SpopSmall => Some(("SADD", SOME)),
        Workload::XaddSmall => Some(("XADD", "* field value")),
        _ => None,
    }
}

/// Adds the missing elements to the collections that `work` uses. Creating one costs more than
/// changing it, but applications do that less often.
pub(crate) fn fill(port: u16, work: Workload, keys: u64) -> Result<(), BenchError> {
    if let Some(make) = maker(work) {
        for_each_key(port, keys, make)?;
    }
    if let Some((command, elements)) = few(work) {
        for_each_key(port, keys, |number| format!("DEL few:{number:012}"))?;
        for_each_key(port, keys, |number| format!("{command} few:{number:012} {elements}"))?;
    }
    if work == Workload::XreadgroupSmall {
        let entries = ["XADD few:# * field value"; 4];
        let group = ["XGROUP CREATE few:# group 0", "XGROUP CREATECONSUMER few:# group one"];
        for line in ["DEL few:#"].into_iter().chain(entries).chain(group) {
            for_each_key(port, keys, |number| line.replace('#', &format!("{number:012}")))?;
        }
    }
    let Some((name, length)) = collection(work) else { return Ok(()) };
    let mut server = Connection::open(port)?;
    let found = server.ask(&[format!("{length} {name}")])?;
    let found: u64 = found.parse().map_err(|_| BenchError::new(format!("{length}: {found}")))?;
    // SPOP removes random elements, so a set that is too small is refilled from the first element.
    let mut first = if length == "SCARD" && found < ELEMENTS { 0 } else { found };
    while first < ELEMENTS {
        let end = ELEMENTS.min(first + BATCH);
        let elements = (first..end).map(|number| format!("element:{number:012}"));
        let all = |command| {
            format!("{command} {name} {}", elements.clone().collect::<Vec<_>>().join(" "))
        };
        server.ask(&match length {
            "LLEN" => vec![all("RPUSH")],
            "SCARD" => vec![all("SADD")],
            "HLEN" => elements.clone().map(|it| format!("HSET {name} {it} value")).collect(),
            "ZCARD" => elements
                .clone()
                .zip(first..)
                .map(|(it, score)| format!("ZADD {name} {score} {it}"))
                .collect(),
            _ => elements.clone().map(|it| format!("XADD {name} * field {it}")).collect(),
        })?;
        first = end;
    }
    if work == Workload::Xreadgroup {
        // The new group has not read anything yet.
        server.ask(&[format!("XGROUP DESTROY {name} group")])?;
        server.ask(&[format!("XGROUP CREATE {name} group 0")])?;
    }
    Ok(())
}

/// Sends the command that `make` gives for each number below `keys`.
fn for_each_key(port: u16, keys: u64, make: impl Fn(u64) -> String) -> Result<(), BenchError> {
    let mut server = Connection::open(port)?;
    for first in (0..keys).step_by(usize::try_from(BATCH).unwrap_or(1)) {
        server.ask(&(first..keys.min(first + BATCH)).map(&make).collect::<Vec<_>>())?;
    }
    Ok(())
}
