//! Counts the instructions of the hot paths with callgrind, and compares the counts with a
//! baseline. Unlike timings, instruction counts do not depend on other load on the host.

use std::env::consts::ARCH;
use std::error::Error;
use std::fs;

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::{metadata, optimized};

/// The baseline file. Its first line names the compiler and the architecture, and each other line
/// has a command and its count.
const BASELINE: &str = "bench/instructions.txt";
const RECORDED: &str = include_str!("../../bench/instructions.txt");
const COUNTS: &str = "target/instructions";
const FUNCTION: &str = "scenarios::hot_paths::counted";
const TOLERANCE_PERCENT: u64 = 5;

/// The instruction count of each command.
type Counts = Vec<(String, u64)>;

/// True when the baseline was made with this compiler, for this architecture.
pub(crate) fn are_comparable() -> Result<bool, Box<dyn Error>> {
    Ok(RECORDED.lines().next() == Some(&toolchain()?))
}

pub(crate) fn check() -> Outcome {
    if !are_comparable()? {
        return Err(
            format!("{BASELINE} is of another compiler or architecture: use --record").into()
        );
    }
    let baseline = parse(RECORDED.lines().skip(1))?;
    let (report, verdict) = compare(&baseline, &count()?);
    print!("{report}");
    Ok(verdict)
}

pub(crate) fn record() -> Outcome {
    let lines: String = count()?.iter().map(|(name, count)| format!("{name} {count}\n")).collect();
    fs::write(BASELINE, format!("{}\n{lines}", toolchain()?))?;
    println!("{lines}wrote {BASELINE}");
    Ok(Verdict::Passed)
}

fn toolchain() -> Result<String, Box<dyn Error>> {
    let version = String::from_utf8(CommandLine::new("rustc --version").output()?)?;
    Ok(format!("{} {ARCH}", version.trim()))
}

fn count() -> Result<Counts, Box<dyn Error>> {
    let artifacts = metadata::artifacts(&optimized::test("--test scenarios --no-run"))?;
    if fs::exists(COUNTS)? {
        fs::remove_dir_all(COUNTS)?;
    }
    fs::create_dir_all(COUNTS)?;
    let run = CommandLine::of(&[
        "valgrind",
        "--quiet",
        "--tool=callgrind",
        &format!("--callgrind-out-file={COUNTS}/out"),
        &format!("--zero-before={FUNCTION}"),
        &format!("--dump-after={FUNCTION}"),
        metadata::executable(&artifacts, "scenarios")?,
        "hot_paths",
        "--nocapture",
    ]);
    let said = String::from_utf8(run.output()?)?;
    let mut counts = parse(said.lines().filter_map(|line| line.strip_prefix("counted ")))?;
    for ((_, commands), nth) in counts.iter_mut().zip(1..) {
        let path = format!("{COUNTS}/out.{nth}");
        let dump = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        *commands = total.ok_or(format!("{path} has no total"))?.parse::<u64>()? / *commands;
    }
    Ok(counts)
}

fn parse(lines: impl Iterator<Item: AsRef<str>>) -> Result<Counts, String> {
    let pair = |line: &str| {
        let (name, number) = line.trim().split_once(' ')?;
        Some((name.to_owned(), number.parse().ok()?))
    };
    let wrong = |line: &str| format!("`{line}` is not a command with a number");
    lines.map(|line| pair(line.as_ref()).ok_or_else(|| wrong(line.as_ref()))).collect()
}

fn compare(baseline: &Counts, found: &Counts) -> (String, Verdict) {
    let mut report =
        String::from("command         baseline     found  instructions of three nodes\n");
    let mut passes = baseline.len() == found.len();
    for ((name, before), (found_name, now)) in baseline.iter().zip(found) {
        let fits = name == found_name && now * 100 < before * (100 + TOLERANCE_PERCENT);
        report +=
            &format!("{name:<14} {before:>9} {now:>9}  {}\n", if fits { "ok" } else { "FAILED" });
        passes &= fits;
    }
    if !passes {
        report += &format!(
            "`callgrind_annotate --threshold=100 {COUNTS}/out.N` shows where those of row N go. \
             If the cost or the list of commands has changed on purpose: \
             cargo xtask instructions --record\n"
        );
    }
    (report, Verdict::passed_if(passes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_percent_more_instructions_or_a_missing_count_fails_the_check() {
        let counts = |text: &str| parse(text.lines()).unwrap();
        let verdict = |found| compare(&counts("SET 1000\nGET 200"), &counts(found)).1;
        assert_eq!(verdict("SET 1049\nGET 100"), Verdict::Passed);
        assert_eq!(verdict("SET 1000\nGET 210"), Verdict::Failed);
        assert_eq!(verdict("SET 1000"), Verdict::Failed);
    }
}
