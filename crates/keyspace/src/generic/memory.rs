//! MEMORY USAGE: about how many bytes a key and its value take.

use std::ops::ControlFlow;

use quorate_api::{Args, Reply};

use crate::number;
use crate::reading::Reading;
use crate::space;
use crate::stop::{Outcome, Stop, wrong_arity};

const HELP: [&str; 6] = [
    "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    Return memory in bytes used by <key> and its value. Nested values are",
    "    sampled up to <count> times (default: 5, 0 means sample all).",
    "HELP",
    "    Prints this help.",
];

/// What the engine needs for a record beside its bytes, about.
const RECORD_BYTES: usize = 48;
/// Elements that are looked at, unless the client says how many.
const SAMPLES: usize = 5;

/// MEMORY HELP | USAGE key [SAMPLES count].
pub(crate) fn memory(on: &Reading<'_>, args: Args<'_>) -> Outcome {
    let is = |at: usize, name: &str| args.at(at).eq_ignore_ascii_case(name.as_bytes());
    if is(1, "HELP") {
        let lines = HELP.into_iter().map(|line| Reply::Simple(line.into()));
        return Ok(Reply::Array(lines.collect()));
    }
    if args.len() < 3 {
        return Ok(wrong_arity("memory|usage"));
    }
    let samples = match args.len() {
        3 => SAMPLES,
        5 if is(3, "SAMPLES") => match number::parse_or_error(args.at(4))? {
            0 => usize::MAX,
            count => usize::try_from(count).map_err(|_| Stop::from(Reply::syntax()))?,
        },
        _ => return Ok(Reply::syntax()),
    };
    let Some(record) = on.peek(args.at(2))? else { return Ok(Reply::Nil) };
    // The key stands in the index of its database, too.
    let mut bytes = (2 * (args.at(2).len() + RECORD_BYTES) + record.payload().len()) as u64;
    if let Some(object) = record.brief().object() {
        let (mut seen, mut sum) = (0, 0);
        let all = space::sub(object, b"");
        on.reader.visit(all.as_slice(), &all.end(), &mut |key, value| {
            (seen, sum) = (seen + 1, sum + key.len() + value.len() + RECORD_BYTES);
            if seen < samples { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        // Others are as large as these.
        let is_all = seen < samples;
        let elements = if is_all { 1 } else { record.elements_in_records() };
        bytes += sum as u64 * elements / if is_all { 1 } else { seen.max(1) as u64 };
    }
    Ok(Reply::Int(i64::try_from(bytes).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use quorate_api::Reply;

    use crate::testing::Play;

    #[test]
    fn a_large_value_takes_as_much_as_it_has() {
        let mut play = Play::default();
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
}
