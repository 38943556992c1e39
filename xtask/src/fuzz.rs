//! Runs each fuzz target with libFuzzer for a limited time. A target starts from the corpus of its
//! earlier runs and from the seed inputs in the repository.

use std::error::Error;
use std::fs;
use std::path::Path;

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};

const TARGETS: &str = "fuzz/fuzz_targets";
const SECONDS: &str = "60";
/// A directory in memory, on systems that have one.
const MEMORY: &str = "/dev/shm";

#[derive(Debug, PartialEq, Eq)]
struct Options<'a> {
    seconds: &'a str,
    /// The targets to run. An empty list selects all targets.
    targets: Vec<&'a str>,
}

impl<'a> Options<'a> {
    fn parse(words: &[&'a str]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self { seconds: SECONDS, targets: Vec::new() };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match *word {
                "--seconds" => options.seconds = words.next().ok_or("fuzz: how many seconds?")?,
                option if option.starts_with('-') => {
                    return Err(format!("fuzz: unknown option `{option}`").into());
                }
                target => options.targets.push(target),
            }
        }
        options.seconds.parse::<u32>().map_err(|error| format!("fuzz: --seconds: {error}"))?;
        Ok(options)
    }
}

pub(crate) fn run(words: &[&str]) -> Outcome {
    let options = Options::parse(words)?;
    if !CommandLine::new("cargo fuzz --version").succeeds_quietly() {
        return Err("cargo-fuzz is missing: cargo install cargo-fuzz --locked".into());
    }
    let known = known()?;
    if let Some(stranger) = options.targets.iter().find(|it| !known.iter().any(|one| one == **it)) {
        return Err(format!("fuzz: no target `{stranger}`; there are {}", known.join(", ")).into());
    }
    let wanted =
        |target: &&String| options.targets.is_empty() || options.targets.contains(&&***target);
    let mut verdict = Verdict::Passed;
    for target in known.iter().filter(wanted) {
        // libFuzzer writes its new inputs to the first directory, which must exist.
        fs::create_dir_all(format!("fuzz/corpus/{target}"))?;
        let line = CommandLine::new(&line(target, options.seconds));
        // The targets write, sync and delete logs, snapshots and trees for each input, which is
        // much faster in memory.
        let line = if Path::new(MEMORY).is_dir() { line.variable("TMPDIR", MEMORY) } else { line };
        println!("$ {line}");
        if line.run()? == Verdict::Failed {
            verdict = Verdict::Failed;
        }
    }
    Ok(verdict)
}

/// The names of all targets.
fn known() -> Result<Vec<String>, Box<dyn Error>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(TARGETS)? {
        let path = entry?.path();
        names.extend(path.file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}

/// Builds the command line for a target. It uses no sanitizer, so it works with the stable
/// toolchain. No sanitizer is needed, because the workspace forbids `unsafe`.
fn line(target: &str, seconds: &str) -> String {
    let seeds = format!("fuzz/seeds/{target}");
    let seeds = if Path::new(&seeds).is_dir() { seeds.as_str() } else { "" };
    format!(
        "cargo fuzz run --sanitizer none {target} fuzz/corpus/{target} {seeds} -- \
         -max_total_time={seconds} -print_final_stats=1"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_parsed_as_targets_and_a_number_of_seconds() {
        let options = Options::parse(&["--seconds", "5", "commands"]).unwrap();
        assert_eq!(options, Options { seconds: "5", targets: vec!["commands"] });
        assert!(Options::parse(&["--seconds"]).is_err());
        assert!(Options::parse(&["--seconds", "soon"]).is_err());
        assert!(Options::parse(&["--minutes", "1"]).is_err());
    }

    #[test]
    fn every_target_is_built_by_the_manifest() {
        let manifest = fs::read_to_string("../fuzz/Cargo.toml").unwrap();
        let built = manifest.matches("path = \"fuzz_targets/").count();
        assert_eq!(fs::read_dir("../fuzz/fuzz_targets").unwrap().count(), built);
    }
}
