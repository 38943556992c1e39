//! Implements MEMORY USAGE, which estimates the number of bytes that a key and its value occupy.

use std::ops::ControlFlow;

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf};
use crate::types::data_type::TypeOps;

const HELP: [&str; 10] = [
    "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DOCTOR",
    "    Say in words what is wrong with the memory of this node.",
    "STATS",
    "    Return figures about the memory of this node.",
    "USAGE <key> [SAMPLES <count>]",
    "    Return memory in bytes used by <key> and its value. Nested values are",
    "    sampled up to <count> times (default: 5, 0 means sample all).",
    "HELP",
    "    Prints this help.",
];

/// The engine's approximate overhead per record.
const RECORD_BYTES: usize = 48;
/// The number of elements that are sampled unless the client specifies SAMPLES.
pub(crate) const SAMPLES: usize = 5;
/// From this cluster format on, USAGE also counts index entries and a collection's other records,
/// and STATS and DOCTOR exist.
const BESIDE_FORMAT: u64 = 3;

/// MEMORY HELP | USAGE key [SAMPLES count].
pub(crate) fn memory(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let is = |at: usize, name: &str| args.at(at).eq_ignore_ascii_case(name.as_bytes());
    if is(1, "HELP") {
        let lines = HELP.into_iter().map(|line| Reply::Simple(line.into()));
        return Ok(Reply::Array(lines.collect()));
    }
    if (is(1, "STATS") || is(1, "DOCTOR")) && on.may_answer_as_in(BESIDE_FORMAT)? {
        return Ok(Reply::err("This Redis command is not allowed from script"));
    }
    if args.len() < 3 {
        return Ok(wrong_arity("memory|usage"));
    }
    let samples = match args.len() {
        3 => SAMPLES,
        5 if is(3, "SAMPLES") => match number::parse_or_error(args.at(4))? {
            0 => usize::MAX,
            count => usize::try_from(count).map_err(|_| EarlyExit::from(Reply::syntax()))?,
        },
        _ => return Ok(Reply::syntax()),
    };
    let Some(record) = on.peek(args.at(2))? else { return Ok(Reply::Nil) };
    let bytes = bytes_of(on, args.at(2), &record, samples)?;
    Ok(Reply::Int(i64::try_from(bytes).unwrap_or(i64::MAX)))
}

/// Estimates the memory used by `key` and its `record`, by sampling `samples` elements.
pub(crate) fn bytes_of(
    on: &ReadContext<'_>,
    key: &[u8],
    record: &Record<'_>,
    samples: usize,
) -> Result<u64, EngineError> {
    let key_bytes = (key.len() + RECORD_BYTES) as u64;
    // The key counts twice, because the slot index of its database holds it, too.
    let mut bytes = 2 * key_bytes + record.payload_len() as u64;
    let counts_all = on.may_answer_as_in(BESIDE_FORMAT)?;
    if counts_all {
        // Each deadline adds an entry with the key to an expiry index.
        let times = [record.expire_ms(), record.head().fields_expire_ms];
        bytes += key_bytes * times.into_iter().flatten().count() as u64;
    }
    match record.brief().object() {
        None => {}
        Some(object) if counts_all => {
            for (tag, count) in records_by_tag(on, record, object)? {
                bytes += estimate(on, &space::sub(object, &[tag]), count, samples)?;
            }
        }
        Some(object) => {
            let count = record.elements_in_records();
            bytes += estimate(on, &space::sub(object, b""), count, samples)?;
        }
    }
    Ok(bytes)
}

/// Returns the record tags of a large collection, each with the approximate number of records that
/// have the tag.
fn records_by_tag(
    on: &ReadContext<'_>,
    record: &Record<'_>,
    object: u64,
) -> Result<Vec<(u8, u64)>, EngineError> {
    let mut tags = (TypeOps::of(record.kind()).records_beside)(on.reader, record, object)?;
    // In every type, the records of elements have tag 0.
    if tags.iter().all(|(tag, _)| *tag != 0) {
        tags.insert(0, (0, record.elements_in_records()));
    }
    Ok(tags)
}

/// Estimates the size of the `count` records that begin with `prefix`, by sampling the first
/// `samples` records.
fn estimate(
    on: &ReadContext<'_>,
    prefix: &KeyBuf,
    count: u64,
    samples: usize,
) -> Result<u64, EngineError> {
    let (mut seen, mut sum) = (0, 0);
    on.reader.visit(prefix.as_slice(), &prefix.end(), &mut |key, value| {
        (seen, sum) = (seen + 1, sum + key.len() + value.len() + RECORD_BYTES);
        if seen < samples { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(if seen < samples { sum as u64 } else { sum as u64 * count / seen as u64 })
}

#[cfg(test)]
mod tests {
    use quorate_api::Reply;

    use super::RECORD_BYTES;
    use crate::layout::space;
    use crate::testing::{TestKeyspace, records, words};

    #[test]
    fn the_usage_of_a_large_value_matches_its_size() {
        let mut play = TestKeyspace::default();
        let mut usage = |line: &str, key: &str| {
            play.say(line);
            match play.run(&format!("MEMORY USAGE {key}")) {
                Reply::Int(bytes) => bytes,
                other => panic!("{other:?}"),
            }
        };
        let small = usage("SET small v", "small");
        assert!((100..300).contains(&small), "{small}");
        let large = usage(&format!("SET large {}", "v".repeat(100_000)), "large");
        assert!((100_000..101_000).contains(&large), "{large}");
        let fields: Vec<_> = (0..2_000).map(|n| format!("{n:04} {}", "v".repeat(96))).collect();
        let hash = usage(&format!("HSET h {}", fields.join(" ")), "h");
        assert!((200_000..500_000).contains(&hash), "{hash}");
        for samples in ["0", "1", "5000"] {
            let reply = play.run(&format!("MEMORY USAGE h SAMPLES {samples}"));
            assert!(matches!(reply, Reply::Int(200_000..500_000)), "{samples}: {reply:?}");
        }
        assert_eq!(play.run("MEMORY USAGE nosuch"), Reply::Nil);
    }

    /// Command lines that make `k` a collection with auxiliary records in addition to its elements.
    fn collections() -> [Vec<String>; 4] {
        let each = |line: fn(u32) -> String| (1_000..4_000).map(line).collect::<Vec<_>>();
        let fields = each(|n| format!("HSET k {n} v"));
        let times = each(|n| format!("HEXPIRE k 1000 FIELDS 1 {n}"));
        let read = ["XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >"].map(str::to_owned);
        [
            each(|n| format!("ZADD k {n} {n}")),
            [&fields[..], &times].concat(),
            [&fields[..], &times[..300]].concat(),
            [each(|n| format!("XADD k {n}-1 f v")), read.into()].concat(),
        ]
    }

    #[test]
    fn usage_includes_the_auxiliary_records_of_a_collection() {
        for lines in collections() {
            let mut play = TestKeyspace::in_format(3);
            lines.iter().for_each(|line| drop(play.say(line)));
            let all = records(play.keyspace.engine(), &[space::SUB]).into_iter();
            let all: usize = all.map(|(key, value)| key.len() + value.len() + RECORD_BYTES).sum();
            for (line, tolerance) in
                [("MEMORY USAGE k", all / 8), ("MEMORY USAGE k SAMPLES 0", 300)]
            {
                let told: usize = play.say(line).parse().unwrap();
                assert!(told.abs_diff(all) <= tolerance, "{line}: {told} of {all}, {}", lines[0]);
            }
        }
    }

    #[test]
    fn memory_usage_in_a_format_2_log_entry_counts_elements_but_no_auxiliary_records() {
        let mut play = TestKeyspace::in_format(2);
        (1_000..2_000).for_each(|n| drop(play.say(&format!("ZADD k {n} {n}"))));
        assert_eq!(play.apply(&words("MEMORY USAGE k")), Reply::Int(74_114));
    }
}
