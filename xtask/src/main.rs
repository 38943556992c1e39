//! Runs Quorate's checks and other development tasks. `cargo xtask ci` runs the same checks locally
//! and in CI.
//!
//! `ci` never modifies the checkout, whereas `fix` does. Every lint rule is a pure function of the
//! files that it receives. Each rule has its own source file, and a test in which it detects a
//! violation.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line tool speaks by printing"
)]

mod arrows;
mod ci;
mod command;
mod deny;
mod fix;
mod fuzz;
mod generated;
mod instructions;
mod metadata;
mod optimized;
mod outcome;
mod placeholders;
mod release;
mod scripts;
mod shared_build;
mod sim;
mod soak;
mod tidy;
mod variables;

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use crate::outcome::{Outcome, Verdict};

const USAGE: &str = "\
cargo xtask <command>

Everyday commands:
  fix                                  what a program can correct: clippy --fix, fmt, generated docs
  ci [--only STEP,...] [--fail-fast]   the gate that every change must pass, with fixed seeds

Other commands:
  ci --full [--resume] [--seed N]      the gate and all slow steps, with a new seed; --resume skips the steps
                                       that have passed on this commit
  ci --release [--resume] [--seed N]   the full run, and the suites that must also pass before a release
  ci [--full] --status                 lists all suites, their levels, and the commit on which each last passed
  ci --tested CODE SECONDS OUTPUT      for .ci/run: counts a `cargo test` that is over as the step `test`
  test --test TARGET [NAME]            `cargo test` in the optimized build; TARGET is processes or scenarios
  run SCRIPT [ARGUMENT...]             a suite's script with your own arguments, on the optimized build; the words
                                       BINARY and RELEASED stand for that binary and for the last release
  arrows                               prints who may import whom, and checks it
  tidy                                 rules about files, layers and links
  sim [--seed N | --seeds A..B | ...]  the simulator: a whole cluster from one seed; see `sim --help`
  planted                              whether the simulator finds every planted bug: 10 minutes
  torture [--minutes M] [--seed S]     real processes under a storm of faults, checked as in `sim`; also
          [--nodes 3|5] [--engine E]     `--nodes N` voters (else the seed chooses), `--engine E` for all nodes
                                       (memory, disk), or for every other one (mixed)
  life [--minutes M]                   what applications do all day, on a small volume, on both engines
  fuzz [--seconds S] [TARGET ...]      every fuzz target (or these) under libFuzzer; needs cargo-fuzz
  instructions [--record]              counts the instructions of the hot paths, and compares them with the baseline
  deny                                 licences, advisories, sources and bans of the dependencies";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&arguments) {
        Ok(Verdict::Passed | Verdict::Skipped) => ExitCode::SUCCESS,
        Ok(Verdict::Failed) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &[&str]) -> Outcome {
    enter_workspace_root()?;
    match arguments {
        ["ci", options @ ..] => ci::run(&ci::Options::parse(options)?),
        ["test", options @ ..] => optimized::run_with_binary(optimized::test(&options.join(" "))),
        ["run", words @ ..] if !words.is_empty() => run_script(words),
        ["fix"] => fix::run(),
        ["arrows"] => arrows::run(),
        ["tidy"] => tidy::run(),
        ["deny"] => deny::run(),
        ["sim", options @ ..] => sim::run(options),
        ["instructions"] => instructions::check(),
        ["instructions", "--record"] => instructions::record(),
        ["planted"] => sim::planted(),
        ["fuzz", options @ ..] => fuzz::run(options),
        ["torture", options @ ..] => soak::TORTURE.run(options),
        ["life", options @ ..] => soak::LIFE.run(options),
        [] | ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            Ok(Verdict::Passed)
        }
        _ => Err(format!("unknown command `{}`\n\n{USAGE}", arguments.join(" ")).into()),
    }
}

fn run_script(words: &[&str]) -> Outcome {
    let mut verdict = Verdict::Passed;
    for line in placeholders::commands(words)? {
        verdict = optimized::run_with_binary(line)?;
        if verdict != Verdict::Passed {
            break;
        }
    }
    Ok(verdict)
}

/// `cargo run` keeps the caller's directory, but all paths here are relative to the workspace root.
fn enter_workspace_root() -> Result<(), Box<dyn Error>> {
    if let Some(manifest_dir) = env::var_os("CARGO_MANIFEST_DIR")
        && let Some(root) = Path::new(&manifest_dir).parent()
    {
        env::set_current_dir(root)?;
    }
    Ok(())
}
