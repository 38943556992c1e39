//! Parses the command line of `cargo xtask ci`.

use std::error::Error;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use super::steps::CapturedOutput;
use super::suite::Level;
use crate::outcome::Verdict;

#[derive(Debug, Default)]
pub(crate) struct Options {
    /// The highest level of the suites to run, unless `--only` names suites.
    pub(super) level: Level,
    pub(super) only: Vec<String>,
    pub(super) fail_fast: bool,
    /// Skip the steps that have passed on the current commit.
    pub(super) resume: bool,
    /// Print where each step last passed, and run nothing.
    pub(super) status: bool,
    /// The seed of a full or release run. The gate has none, so each test uses its fixed seed.
    pub(super) seed: Option<u32>,
    /// The result of `cargo test`, which `.ci/run` starts as a user would.
    pub(super) tested: Option<CapturedOutput>,
}

impl Options {
    pub(crate) fn parse(arguments: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self::default();
        let mut rest = arguments.iter().copied();
        while let Some(argument) = rest.next() {
            match argument {
                "--full" | "--release" if options.level != Level::Gate => {
                    return Err("pass only one of --full and --release".into());
                }
                "--full" => options.level = Level::Full,
                "--release" => options.level = Level::Release,
                "--fail-fast" => options.fail_fast = true,
                "--resume" => options.resume = true,
                "--status" => options.status = true,
                "--seed" => {
                    let seed = rest.next().and_then(|text| text.parse().ok());
                    options.seed = Some(seed.ok_or("--seed requires a number below 2^32")?);
                }
                "--tested" => {
                    options.tested = Some(parse_tested([rest.next(), rest.next(), rest.next()])?);
                }
                "--only" => {
                    let names = rest.next().ok_or("--only requires step names: --only fmt,tidy")?;
                    options.only.extend(names.split(',').map(str::to_owned));
                }
                other => {
                    return Err(format!("unknown argument `{other}`; see `cargo xtask`").into());
                }
            }
        }
        if options.status && options.level == Level::Gate {
            options.level = Level::Release;
        }
        if options.is_recorded() {
            if options.tested.is_some() {
                return Err(
                    "this run starts `cargo test` with its own seed; remove --tested".into()
                );
            }
            let random = u32::try_from(RandomState::new().hash_one(()) >> 32)?;
            options.seed.get_or_insert(random);
        } else if options.resume || options.seed.is_some() {
            return Err("--resume and --seed require --full or --release".into());
        }
        Ok(options)
    }

    /// Whether the run draws a seed, and records its results in the history.
    pub(super) fn is_recorded(&self) -> bool {
        self.level > Level::Gate
    }

    /// The command that repeats this run with the same seeds.
    pub(super) fn repeat_command(&self) -> String {
        match (self.level, self.seed) {
            (Level::Release, Some(seed)) => format!("cargo xtask ci --release --seed {seed}"),
            (_, Some(seed)) => format!("cargo xtask ci --full --seed {seed}"),
            (_, None) => "cargo xtask ci".to_owned(),
        }
    }
}

fn parse_tested(words: [Option<&str>; 3]) -> Result<CapturedOutput, Box<dyn Error>> {
    const USAGE: &str = "--tested requires the exit code, seconds and output file of `cargo test`";
    let [Some(code), Some(seconds), Some(file)] = words else { return Err(USAGE.into()) };
    let number = |text: &str| text.parse::<u64>().map_err(|_| USAGE);
    let output = fs::read(file).map_err(|error| format!("{file}: {error}"))?;
    Ok(CapturedOutput {
        verdict: Verdict::passed_if(number(code)? == 0),
        time: Duration::from_secs(number(seconds)?),
        output: String::from_utf8_lossy(&output).into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed() {
        let options = Options::parse(&["--only", "fmt,tidy", "--fail-fast"]).unwrap();
        assert_eq!(options.only, ["fmt", "tidy"]);
        assert!(options.fail_fast);
        assert_eq!(options.level, Level::Gate);
    }

    #[test]
    fn unknown_incomplete_and_conflicting_options_are_refused() {
        for line in [
            "--wat",
            "--only",
            "--resume",
            "--seed 7",
            "--full --seed x",
            "--full --release",
            "--full --tested 0 9 Cargo.toml",
            "--tested 0",
            "--tested 0 9 no-such-file",
        ] {
            assert!(Options::parse(&Vec::from_iter(line.split(' '))).is_err(), "{line}");
        }
    }

    #[test]
    fn only_a_full_run_picks_a_random_seed_and_the_repeat_command_includes_it() {
        assert_eq!(Options::parse(&[]).unwrap().seed, None);
        let draw = || Options::parse(&["--full"]).unwrap().seed.unwrap();
        assert_ne!([draw(), draw()], [draw(), draw()]);
        let options = Options::parse(&["--full", "--resume", "--seed", "7"]).unwrap();
        assert_eq!(options.repeat_command(), "cargo xtask ci --full --seed 7");
    }

    #[test]
    fn status_flag_defaults_to_the_release_level_unless_a_level_is_given() {
        assert_eq!(Options::parse(&["--status"]).unwrap().level, Level::Release);
        assert_eq!(Options::parse(&["--status", "--full"]).unwrap().level, Level::Full);
    }

    #[test]
    fn exit_code_of_an_earlier_cargo_test_decides_its_verdict() {
        for (code, verdict) in [("0", Verdict::Passed), ("101", Verdict::Failed)] {
            let options = Options::parse(&["--tested", code, "9", "Cargo.toml"]).unwrap();
            let tested = options.tested.unwrap();
            assert_eq!((tested.verdict, tested.time), (verdict, Duration::from_secs(9)));
            assert!(tested.output.starts_with("[package]"));
        }
    }
}
