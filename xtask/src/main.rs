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
mod packages;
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

  ci [--only STEP,...] [--fail-fast]   the gate that every change must pass, with fixed seeds
  ci --full [--resume] [--seed N]      the gate and all slow steps, with a new seed; --resume skips the steps
                                       that have passed on this commit
  ci --full --status                   lists all steps, and the commit on which each last passed
  ci --quick                           format, arrows, tidy, lints and unit tests: before each commit
  ci --tested CODE SECONDS OUTPUT      for .ci/run: counts a `cargo test` that is over as the step `test`
  test --test TARGET [NAME]            `cargo test` in the optimized build; TARGET is processes or scenarios
  fix                                  what a program can correct: clippy --fix, fmt, generated docs
  arrows                               prints who may import whom, and checks it
  tidy                                 rules about files, words and links
  sim [--seed N | --seeds A..B | ...]  the simulator: a whole cluster from one seed; see `sim --help`
  planted                              whether the simulator finds every planted bug: 10 minutes
  torture [--minutes M] [--seed S]     real processes under a storm of faults, checked as in `sim`; also
          [--nodes 3|5] [--engine E]     `--nodes N` voters (else the seed chooses), `--engine E` for all nodes
                                       (memory, disk), or for every other one (mixed)
  upgrade [--old BINARY]               a rolling upgrade under writes, from the last release to this checkout;
          [--new BINARY]                 builds the binaries that are not given
  release [--old ...] [--new ...]      `upgrade`, and a build of every published crate: before a release
  packages [--minutes M] [--only A,B]  job queues such as Celery and BullMQ, while leaders are killed; needs Node.js
  any-node [--only ray|glide]          Ray and Valkey Glide through followers and a killed leader
  flushed-jobs [--engine E] [--jobs N] BullMQ under load and a FLUSHALL, which is undone in both ways; needs Node.js
  etcd [--only A,B] [--engine E]       etcdctl, Kubernetes, Patroni, Traefik and Python's clients, while nodes are killed
  products [--only A,B] [--control]    servers such as Rspamd and CoreDNS, while nodes are killed
  etcd-suites FOLDER                   the test suites of etcd3 (npm) and aetcd, from FOLDER, on Quorate and on etcd
  limits [--only A,B] [--shards N]     every stated limit, on three nodes, through each protocol; see `limits --help`
  life [--minutes M]                   what applications do all day, on a small volume, on both engines
  month [--jumps N] [--shards N]       clients that log in once, while the clocks jump through a month; needs rq, etcdctl
  growth [--kills | --waits]           clients, while three machines grow to nine and back; needs redis-py, Node.js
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
        ["fix"] => fix::run(),
        ["arrows"] => arrows::run(),
        ["tidy"] => tidy::run(),
        ["deny"] => deny::run(),
        ["sim", options @ ..] => sim::run(options),
        ["instructions"] => instructions::check(),
        ["instructions", "--record"] => instructions::record(),
        ["planted"] => sim::planted(),
        ["fuzz", options @ ..] => fuzz::run(options),
        ["upgrade", options @ ..] => release::upgrade(options),
        ["release", options @ ..] => release::run(options),
        ["torture", options @ ..] => soak::TORTURE.run(options),
        ["packages", options @ ..] => packages::run(options),
        ["any-node", options @ ..] => packages::any_node(options),
        ["flushed-jobs", options @ ..] => packages::flushed_jobs(options),
        ["etcd", options @ ..] => packages::etcd(options),
        ["products", options @ ..] => packages::products(options),
        ["etcd-suites", options @ ..] => packages::etcd_suites(options),
        ["limits", options @ ..] => packages::limits(options),
        ["month", options @ ..] => packages::month(options),
        ["growth", options @ ..] => packages::growth(options),
        ["life", options @ ..] => soak::LIFE.run(options),
        [] | ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            Ok(Verdict::Passed)
        }
        _ => Err(format!("unknown command `{}`\n\n{USAGE}", arguments.join(" ")).into()),
    }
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
