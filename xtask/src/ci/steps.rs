//! The steps of the gate and of the full run, in the order in which they run.

use std::error::Error;
use std::thread::JoinHandle;
use std::time::Duration;

use super::test_list::{self, TestList};
use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::{
    arrows, deny, instructions, optimized, release, scripts, shared_build, tidy, variables,
};

/// The step that runs the README's test command.
pub(super) const TEST: &str = "test";
/// The step that makes the optimized build.
pub(super) const BUILD: &str = "build";
/// The steps of `--quick`, for the time between a change and its commit.
pub(super) const QUICK: [&str; 8] =
    ["fmt", "arrows", "tidy", "python", "shell", "javascript", "clippy", "unit"];
/// From this step of the full run on, real nodes mostly wait and leave the cores idle.
pub(super) const FIRST_IDLE: &str = "processes-long";
/// These steps use the idle cores. They measure no time, and they compile nothing, which would lock
/// cargo's build directory.
pub(super) const BACKGROUND: [&str; 2] = ["scenarios-long", "sim-long"];

/// The simulator draws shards and splits only for seeds from this number on.
const SHARDED_SEEDS_FROM: u64 = 1_000;
/// How many new seeds the simulator runs in a full run.
const FRESH_SEEDS: u64 = 30;

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) work: Work,
    pub(super) is_in_gate: bool,
    /// Whether the step runs programs of the optimized build.
    pub(super) needs_build: bool,
}

pub(super) enum Work {
    /// A check that is implemented in xtask.
    Own(fn() -> Outcome),
    /// Commands that all run, even if one fails.
    Commands(Vec<CommandLine>),
    /// The reason why the step cannot run.
    Skip(&'static str),
    /// Commands that ran before xtask started.
    Done(Finished),
    /// Commands that are running in the background.
    Started(JoinHandle<Finished>),
}

/// The result of commands whose output was captured.
#[derive(Clone, Debug)]
pub(super) struct Finished {
    pub(super) verdict: Verdict,
    pub(super) time: Duration,
    pub(super) output: String,
}

impl Step {
    pub(super) fn new(name: &'static str, work: Work) -> Self {
        Self { name, work, is_in_gate: true, needs_build: false }
    }

    fn lines(name: &'static str, lines: &[&str]) -> Self {
        Self::new(name, Work::Commands(lines.iter().copied().map(CommandLine::new).collect()))
    }

    fn command(name: &'static str, line: CommandLine) -> Self {
        Self::new(name, Work::Commands(vec![line]))
    }

    pub(super) fn after_build(self) -> Self {
        Self { needs_build: true, ..self }
    }

    /// Skips the step with `advice` if the command `probe` fails, so that other steps still run.
    fn requires(self, probe: &str, advice: &'static str) -> Self {
        if CommandLine::new(probe).succeeds_quietly() {
            return self;
        }
        Self { work: Work::Skip(advice), ..self }
    }

    fn set_variable(&mut self, name: &str, value: &str) {
        if let Work::Commands(lines) = &mut self.work {
            for line in lines {
                line.set_unprinted_variable(name, value);
            }
        }
    }
}

/// Returns the steps of the full run, which begins with the gate. `seed` is set for a full run.
pub(super) fn all(seed: Option<u32>) -> Result<Vec<Step>, Box<dyn Error>> {
    let binary = optimized::program("quorate")?;
    let mut steps = gate_checks()?;
    steps.extend(gate_tests(&binary)?.into_iter().map(Step::after_build));
    let mut slow = slow_checks()?;
    slow.extend(slow_tests(&binary, seed)?.into_iter().map(Step::after_build));
    steps.extend(slow.into_iter().map(|step| Step { is_in_gate: false, ..step }));

    let variables = variables::of_run(seed)?;
    for step in &mut steps {
        for (name, value) in &variables {
            step.set_variable(name, value);
        }
        if step.needs_build {
            step.set_variable("QUORATE_TEST_BINARY", &binary);
        }
    }
    Ok(steps)
}

/// The part of `cargo test` that `--quick` runs.
pub(super) fn unit_tests() -> Step {
    Step::lines("unit", &["cargo test --quiet --lib --no-fail-fast"])
}

/// The steps of the gate up to the optimized build, fast steps first.
fn gate_checks() -> Result<Vec<Step>, Box<dyn Error>> {
    let clippy = "cargo clippy --workspace --all-targets --all-features -- -D warnings";
    Ok(vec![
        Step::lines("fmt", &["cargo fmt --all --check"]),
        Step::new("arrows", Work::Own(arrows::run)),
        Step::new("tidy", Work::Own(tidy::run)),
        Step::new("python", Work::Commands(scripts::python()?)).requires(
            "python3 -c __import__('ruff'),__import__('mypy')",
            "no ruff or no mypy: pip install ruff mypy",
        ),
        Step::new("shell", Work::Commands(scripts::shell()?))
            .requires("shellcheck --version", "no shellcheck: apt install shellcheck"),
        Step::lines("javascript", &["tests/browser/run lint"]),
        Step::lines("book", &["packaging/book/test"]),
        Step::new("deny", Work::Own(deny::policy))
            .requires("cargo deny --version", "no cargo-deny: cargo install cargo-deny --locked"),
        Step::lines("xtask", &["cargo test --quiet -p xtask"]),
        Step::lines("clippy", &[clippy]),
        Step::lines(TEST, &["cargo test --no-fail-fast"]),
        Step::new("shared-build", Work::Own(shared_build::check)),
        Step::new(BUILD, Work::Own(optimized::build_all)),
    ])
}

/// The steps of the gate that use the optimized build. They protect data and released interfaces.
fn gate_tests(binary: &str) -> Result<Vec<Step>, Box<dyn Error>> {
    let released = |name, script| {
        Step::command(name, CommandLine::of(&["python3", "-B", script, binary]))
            .requires("python3 --version", "no Python: apt install python3")
    };
    let counting = if instructions::are_comparable()? {
        Work::Own(instructions::check)
    } else {
        Work::Skip(
            "the baseline is for another compiler or architecture: cargo xtask instructions --record",
        )
    };
    let seeds = vec![simulate(0, 6)?, simulate(SHARDED_SEEDS_FROM, 4)?];
    Ok(vec![
        Step::new("test-lists", Work::Own(test_list::check)),
        Step::command("processes", TestList::gate_processes().listed()),
        released("stored", "tests/release/check_stored.py")
            .requires("zstd --version", "no zstd: apt install zstd"),
        released("surface", "tests/release/check_surface.py")
            .requires("curl --version", "no curl: apt install curl"),
        Step::command("scenarios", TestList::slow_scenarios()?.unlisted()),
        Step::new("sim", Work::Commands(seeds)),
        Step::new("instructions", counting)
            .requires("valgrind --version", "no valgrind: apt install valgrind"),
    ])
}

/// The steps outside the gate that do not use the optimized build.
fn slow_checks() -> Result<Vec<Step>, Box<dyn Error>> {
    // Compiling the packages takes minutes, so only `cargo xtask release` verifies them.
    let package = format!("{} --quiet --allow-dirty --no-verify", release::PACKAGE);
    // The fuzz targets have a workspace of their own, which no other step builds.
    let fuzz = "cargo check --manifest-path fuzz/Cargo.toml --target-dir target --locked";
    let doc = CommandLine::new("cargo doc --workspace --no-deps");
    let actionlint = variables::get("QUORATE_TEST_ACTIONLINT")?.unwrap_or("actionlint".to_owned());
    Ok(vec![
        Step::new("advisories", Work::Own(deny::advisories)),
        Step::command("workflows", CommandLine::of(&[&actionlint]))
            .requires(&format!("{actionlint} -version"), "no actionlint: .ci/run install --full"),
        // The gate lints with all features, but users build without failpoints and planted bugs.
        Step::lines("clippy-default", &["cargo clippy -- -D warnings"]),
        Step::lines("package", &[&package, "python3 -B packaging/release/crates.py check"]),
        Step::lines("fuzz", &[fuzz]).requires("c++ --version", "no C++ compiler: apt install g++"),
        Step::command("doc", doc.variable("RUSTDOCFLAGS", "-D warnings")),
    ])
}

/// The steps outside the gate that use the optimized build.
fn slow_tests(binary: &str, seed: Option<u32>) -> Result<Vec<Step>, Box<dyn Error>> {
    let packaging =
        |name| Step::command(name, CommandLine::of(&[&format!("packaging/{name}/test"), binary]));
    let limits = "tests/limits/run --short --tick-ms 100";
    let limits_with_shards = format!(
        "{limits} --shards 4 --through follower --via resp \
         --only long_keys_of_each_type,an_inline_command,a_transaction_of_increments"
    );
    let bench = "cargo test --manifest-path bench/Cargo.toml --target-dir target/bench --locked";
    let applications = [
        "tests/growth/run --applications --engine memory",
        "tests/growth/run --applications --engine disk",
        "tests/growth/run --applications --engine memory --kills",
        "tests/growth/run --applications --engine disk --kills",
    ];
    let first_seed = SHARDED_SEEDS_FROM + u64::from(seed.unwrap_or(0));
    Ok(vec![
        Step::command("sim-unit", optimized::test("--no-fail-fast --lib --bin quorate-sim")),
        // The unit tests that exist only with the feature `failpoints`.
        Step::command("failpoints", optimized::test("-p quorate-app --lib failpoints::")),
        // This step compares CPU times, so it runs before the background steps start.
        Step::lines("limits", &[limits, &limits_with_shards]),
        // This step needs idle cores too, because the programs would notice an election.
        Step::lines("applications", &applications).requires(
            "ruby -rsidekiq -ractive_support -e exit",
            "no Sidekiq or no Active Support: .ci/run install --full",
        ),
        // `tests/jobs/run --controls` also measures Valkey, which no change to Quorate affects.
        Step::lines("jobs", &["tests/jobs/run"])
            .requires("ruby -rsidekiq -e exit", "no Sidekiq: .ci/run install --full")
            .requires("unshare --net iptables --list-rules", "partitions need root and iptables"),
        // Elections and expired locks fail this step, so it also needs idle cores.
        Step::command("bad-day", CommandLine::of(&["bench/bad_day/run", binary]))
            .requires(
                "/usr/bin/python3 -c __import__('etcd3')",
                "no python3-etcd3: .ci/run install --full",
            )
            .requires("unshare --net true", "a network namespace needs root"),
        Step::command(FIRST_IDLE, TestList::gate_processes().unlisted()),
        Step::command("guides", CommandLine::of(&["tests/guides/run", binary])),
        Step::lines("browser", &["tests/browser/run"]),
        // The other clients need programs that few machines have: `cargo xtask etcd`.
        Step::lines("etcd", &["tests/etcd/run --only etcdctl,random_requests"]),
        Step::lines("month", &["tests/month/run --jumps 8 --max-memory 64"]),
        Step::command("bench", CommandLine::new(bench).variable("QUORATE", binary)),
        packaging("release"),
        packaging("deb"),
        packaging("container"),
        packaging("helm"),
        Step::command("scenarios-long", TestList::slow_scenarios()?.listed()),
        Step::command("sim-long", simulate(first_seed, FRESH_SEEDS)?),
    ])
}

fn simulate(first_seed: u64, count: u64) -> Result<CommandLine, Box<dyn Error>> {
    let seeds = format!("{first_seed}..{}", first_seed + count);
    Ok(CommandLine::of(&[&optimized::program("quorate-sim")?, "--seeds", &seeds]))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// No step would run the tests of a crate that is missing from the default members.
    #[test]
    fn cargo_test_covers_every_crate_that_has_no_step_of_its_own() {
        let manifest = fs::read_to_string("../Cargo.toml").unwrap();
        assert!(manifest.contains("\nmembers = [\"crates/*\", \"tests/processes\", \"xtask\"]\n"));
        let (_, rest) = manifest.split_once("default-members = [").unwrap();
        let (members, _) = rest.split_once(']').unwrap();
        for entry in fs::read_dir("../crates").unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert_eq!(members.contains(&format!("\"crates/{name}\"")), name != "sim", "{name}");
        }
    }

    #[test]
    fn quick_steps_are_in_the_gate_and_background_steps_are_not() {
        let mut steps = all(None).unwrap();
        steps.push(unit_tests());
        let is_in_gate = |name| steps.iter().find(|step| step.name == name).unwrap().is_in_gate;
        assert!(QUICK.into_iter().all(is_in_gate));
        assert!(!BACKGROUND.into_iter().any(is_in_gate));
        assert!(!is_in_gate(FIRST_IDLE));
    }
}
