//! Runs all checks, prints a table of them, and tells how to repeat those that have failed. There
//! is no other way to run them all.

use std::env;
use std::error::Error;
use std::fs;
use std::mem;
use std::path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::command::CommandLine;
use crate::optimized::{self, PROCESSES};
use crate::outcome::{Outcome, Verdict};
use crate::{arrows, deny, instructions, scripts, tidy};

/// One check of `ci`, with its name for `--only`.
struct Step {
    name: &'static str,
    work: Work,
}

enum Work {
    /// A check of our own, and the command that repeats it.
    Own(fn() -> Outcome, &'static str),
    /// All of them run, also after one has failed.
    Commands(Vec<CommandLine>),
    /// Commands that report on stdout how many tests have passed, and which have failed.
    Tests(Vec<CommandLine>),
    Skip(&'static str),
    Done(Tested),
    /// A command that runs in the background, while the steps before it wait for their nodes.
    Started(JoinHandle<Tested>),
}

/// A command that is over. `.ci/run` starts `cargo test` as a user would, and passes on what came
/// of it, for the table and the count.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Tested {
    line: String,
    verdict: Verdict,
    time: Duration,
    output: String,
}

impl Tested {
    fn parse(words: [Option<&&str>; 3]) -> Result<Self, Box<dyn Error>> {
        const USAGE: &str =
            "--tested wants the exit code of `cargo test`, its seconds, and its output";
        let [Some(code), Some(seconds), Some(file)] = words else { return Err(USAGE.into()) };
        let number = |text: &str| text.parse::<u64>().map_err(|_| USAGE);
        let (code, time) = (number(code)?, Duration::from_secs(number(seconds)?));
        let output = fs::read(file).map_err(|error| format!("{file}: {error}"))?;
        let output = String::from_utf8_lossy(&output).into_owned();
        Ok(Self { line: TEST.to_owned(), verdict: Verdict::passed_if(code == 0), time, output })
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    passed: u64,
    failed: u64,
}

struct Report {
    step: &'static str,
    result: &'static str,
    time: Duration,
    /// How to repeat the step, if it has failed.
    repeat: Option<String>,
    /// The lines of its output that name what has failed.
    failures: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    only: Vec<String>,
    fail_fast: bool,
    quick: bool,
    tested: Option<Tested>,
}

impl Options {
    pub(crate) fn parse(arguments: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self::default();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            match *argument {
                "--fail-fast" => options.fail_fast = true,
                "--quick" => options.quick = true,
                "--tested" => {
                    options.tested = Some(Tested::parse([rest.next(), rest.next(), rest.next()])?);
                }
                "--only" => {
                    let names =
                        rest.next().ok_or("--only wants the names of steps: --only fmt,tidy")?;
                    options.only.extend(names.split(',').map(str::to_owned));
                }
                other => return Err(format!("ci: unknown argument `{other}`").into()),
            }
        }
        Ok(options)
    }
}

/// The fuzz targets have a workspace of their own, which no other step builds.
const FUZZ: &str = "cargo check --manifest-path fuzz/Cargo.toml --target-dir target --locked";
/// Builds the packages that others would get from a registry. It does not check whether they
/// compile: that takes minutes, and is done for a release.
const PACKAGE: &str = "cargo package --quiet --workspace --exclude quorate-sim --exclude xtask --allow-dirty --no-verify";
/// How long all checks take.
const DURATION: &str = "all checks and tests: over an hour on 2 cores";
/// The variable for how many tests of a binary run at the same time.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// The steps of `--quick`, for the time between a change and its commit.
const QUICK: &[&str] = &["fmt", "arrows", "tidy", "python", "shell", "javascript", "clippy", UNIT];
const UNIT: &str = "unit";
/// The step that `--tested` stands for.
const TESTED: &str = "test";
/// From this step on, the cores are often idle, because real nodes wait for elections and disks.
const WAITING: &str = "processes";
/// These steps use the idle time. They measure no time. Some lock cargo's directory for debug
/// builds, so no step beside them may need that.
const IN_THE_BACKGROUND: [&str; 5] = ["clippy", "fuzz", "doc", "sim-tests", "sim"];
/// How many lines about failures a step adds below the table, and how long each may be.
const FAILURES_MAX: usize = 24;
const FAILURE_CHARS_MAX: usize = 400;
/// The tests beside the code. Tests of whole nodes are left out, because they wait for elections
/// and disks.
const UNIT_TEST: &str = "cargo test --quiet --lib --no-fail-fast";
/// The README's test command.
const TEST: &str = "cargo test --no-fail-fast";
/// The tests beside the code that exists only with the feature `failpoints`.
const FAILPOINTS: &str = "cargo test --quiet --features failpoints --lib failpoints::";
/// `--all-targets` leaves out the tests that `cargo test` leaves out.
const CLIPPY: [&str; 2] = [
    "cargo clippy --workspace --all-targets -- -D warnings",
    "cargo clippy --workspace --test processes -- -D warnings",
];
/// The other clients take minutes, and programs that few machines have: `cargo xtask etcd`.
const ETCD_CLIENTS: &str = "tests/etcd/run --only etcdctl,random_requests";
/// The short forms of `cargo xtask limits` and `cargo xtask month`.
const LIMITS: &str = "tests/limits/run --short --tick-ms 100";
const LIMITS_WITH_SHARDS: &str = "tests/limits/run --short --tick-ms 100 --shards 4 \
     --through follower --via resp \
     --only long_keys_of_each_type,an_inline_command,a_transaction_of_increments";
const MONTH: &str = "tests/month/run --jumps 8 --max-memory 64";

fn steps() -> Result<Vec<Step>, Box<dyn Error>> {
    let command = |line: &str| Work::Commands(vec![CommandLine::new(line)]);
    let doc =
        CommandLine::new("cargo doc --workspace --no-deps").variable("RUSTDOCFLAGS", "-D warnings");
    let of_simulator = optimized::of_simulator()?;
    let seeds = CommandLine::new(&format!("{} --seeds 0..40", optimized::program("quorate-sim")));
    let packaging = |name: &str| with_binary(&format!("packaging/{name}/test {}", binary()));
    let python = wants(
        "python3 -c __import__('ruff'),__import__('mypy')",
        "no ruff or no mypy: pip install ruff mypy",
        Work::Commands(scripts::python()?),
    );
    let shell = Work::Commands(scripts::shell()?);
    let shell = wants("shellcheck --version", "no shellcheck: apt install shellcheck", shell);
    let fuzz = wants("c++ --version", "no C++ compiler: apt install g++", command(FUZZ));
    let deny = wants(
        "cargo deny --version",
        "no cargo-deny: cargo install cargo-deny --locked",
        Work::Own(deny::run, "cargo xtask deny"),
    );
    let counting = if instructions::are_comparable()? {
        let work = Work::Own(instructions::check, "cargo xtask instructions");
        wants("valgrind --version", "no valgrind: apt install valgrind", work)
    } else {
        Work::Skip(
            "the baseline is of another compiler or architecture: cargo xtask instructions --record",
        )
    };
    // Fast steps come first, and those of the background last.
    Ok([
        ("fmt", command("cargo fmt --all --check")),
        ("arrows", Work::Own(arrows::run, "cargo xtask arrows")),
        ("tidy", Work::Own(tidy::run, "cargo xtask tidy")),
        ("python", python),
        ("shell", shell),
        ("javascript", command("tests/browser/run lint")),
        ("book", command("packaging/book/test")),
        ("deny", deny),
        ("package", command(PACKAGE)),
        (TESTED, tests(&[TEST])?),
        ("failpoints", tests(&[FAILPOINTS])?),
        ("xtask", tests(&["cargo test --quiet -p xtask"])?),
        ("build", Work::Commands(vec![optimized::build(&format!("{PROCESSES} {of_simulator}"))])),
        // It compares processor times, so it runs before the work in the background begins.
        ("limits", Work::Tests([LIMITS, LIMITS_WITH_SHARDS].map(after_build).concat())),
        (WAITING, tests(&[&optimized::tests(PROCESSES)])?),
        ("stored", wants("zstd --version", "no zstd: apt install zstd", released("check_stored"))),
        (
            "surface",
            wants("curl --version", "no curl: apt install curl", released("check_surface")),
        ),
        ("browser", with_binary("tests/browser/run")),
        ("etcd", with_binary(ETCD_CLIENTS)),
        ("month", with_binary(MONTH)),
        ("deb", packaging("deb")),
        ("container", packaging("container")),
        ("helm", packaging("helm")),
        ("clippy", Work::Commands(CLIPPY.map(CommandLine::new).into())),
        ("fuzz", fuzz),
        ("doc", Work::Commands(vec![doc])),
        ("sim-tests", tests(&[&optimized::tests(&format!("--no-fail-fast {of_simulator}"))])?),
        ("sim", Work::Commands(vec![optimized::build(&of_simulator), seeds])),
        ("instructions", counting),
    ]
    .into_iter()
    .map(|(name, work)| Step { name, work })
    .collect())
}

/// A machine may lack the tools for a step. The step then says so, and the others still run.
fn wants(probe: &str, reason: &'static str, work: Work) -> Work {
    if CommandLine::new(probe).succeeds_quietly() { work } else { Work::Skip(reason) }
}

/// A script of `tests/release`, which compares the binary with what releases have promised.
fn released(script: &str) -> Work {
    let work = with_binary(&format!("python3 -B tests/release/{script}.py {}", binary()));
    wants("python3 --version", "no Python: apt install python3", work)
}

fn binary() -> String {
    optimized::program("quorate")
}

/// A command that runs the binary. In a whole run nothing is left to build for it.
fn with_binary(line: &str) -> Work {
    Work::Commands(after_build(line))
}

fn after_build(line: &str) -> Vec<CommandLine> {
    // Some scripts change their directory.
    let whole = path::absolute(binary()).map_or(binary(), |it| it.display().to_string());
    vec![
        optimized::build(PROCESSES),
        CommandLine::new(line).variable("QUORATE_TEST_BINARY", &whole),
    ]
}

/// Starts those of `steps` that run in the background, one at a time.
fn start_in_background(steps: &mut [Step]) {
    let turn = Arc::new(Mutex::new(()));
    for step in steps.iter_mut().filter(|step| IN_THE_BACKGROUND.contains(&step.name)) {
        let (Work::Commands(lines) | Work::Tests(lines)) = &step.work else { continue };
        let (lines, turn) = (lines.clone(), Arc::clone(&turn));
        step.work = Work::Started(thread::spawn(move || {
            let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
            let (start, mut verdict, mut output) = (Instant::now(), Verdict::Passed, String::new());
            for line in &lines {
                let (part, printed) =
                    line.run_idly().unwrap_or_else(|error| (Verdict::Failed, error.to_string()));
                verdict = verdict.and(part);
                output += &printed;
            }
            let line = Vec::from_iter(lines.iter().map(ToString::to_string)).join("; ");
            Tested { line, verdict, time: start.elapsed(), output }
        }));
    }
}

fn tests(lines: &[&str]) -> Result<Work, Box<dyn Error>> {
    let threads = test_threads(thread::available_parallelism()?.get()).to_string();
    let line = |line: &&str| match env::var_os(TEST_THREADS) {
        Some(_) => CommandLine::new(line),
        None => CommandLine::new(line).variable(TEST_THREADS, &threads),
    };
    Ok(Work::Tests(lines.iter().map(line).collect()))
}

/// Tests of real processes spend much of their time waiting, for elections and deadlines. So it is
/// faster to run more of them than there are cores.
fn test_threads(cores: usize) -> usize {
    cores + cores.div_ceil(2)
}

pub(crate) fn run(options: &Options) -> Outcome {
    let mut steps = steps()?;
    if let Some(tested) = &options.tested
        && let Some(step) = steps.iter_mut().find(|step| step.name == TESTED)
    {
        step.work = Work::Done(tested.clone());
    }
    if options.quick {
        steps.push(Step { name: UNIT, work: Work::Tests(vec![CommandLine::new(UNIT_TEST)]) });
    }
    let mut steps = match &options.only[..] {
        [] if options.quick => select(steps, QUICK)?,
        [] => {
            println!("{DURATION}");
            steps
        }
        only => select(steps, only)?,
    };
    let mut tally = Tally::default();
    let mut reports = Vec::new();
    while !steps.is_empty() {
        // What runs in the background could not be stopped at the first failure.
        if steps.first().is_some_and(|step| step.name == WAITING) && !options.fail_fast {
            start_in_background(&mut steps);
        }
        let report = run_step(steps.remove(0), &mut tally);
        let stop = options.fail_fast && report.repeat.is_some();
        reports.push(report);
        if stop {
            break;
        }
    }
    print!("{}", table(&reports));
    // The last line is for machines: the number of tests, where each other step counts as one.
    println!("{} passed, {} failed", tally.passed, tally.failed);
    Ok(Verdict::passed_if(tally.failed == 0))
}

fn select(mut steps: Vec<Step>, only: &[impl AsRef<str>]) -> Result<Vec<Step>, String> {
    let is_wanted = |step: &Step| only.iter().any(|name| name.as_ref() == step.name);
    let is_step = |name: &str| steps.iter().any(|step| step.name == name);
    if let Some(unknown) = only.iter().map(AsRef::as_ref).find(|name| !is_step(name)) {
        let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
        return Err(format!("no step `{unknown}`; there are {}", names.join(", ")));
    }
    steps.retain(is_wanted);
    Ok(steps)
}

fn run_step(step: Step, tally: &mut Tally) -> Report {
    println!("\n=== {}", step.name);
    let start = Instant::now();
    let (mut tests, mut failures, mut time) = (Tally::default(), Vec::new(), None);
    let mut after_panic = false;
    let mut see = |line: &str| {
        tests.count(line);
        // The reason is in the line after the place. A long log may be cut, but not at its end.
        let is_reason = mem::replace(&mut after_panic, line.contains(" panicked at "));
        if (line.contains("FAILED") || after_panic || is_reason) && failures.len() < FAILURES_MAX {
            failures.push(line.trim().chars().take(FAILURE_CHARS_MAX).collect());
        }
    };
    let (mut verdict, mut failed) = (Verdict::Passed, Vec::new());
    let mut note = |outcome: Outcome, repeat: String| {
        let part = outcome.unwrap_or_else(|error| {
            eprintln!("{}: {error}", step.name);
            Verdict::Failed
        });
        verdict = verdict.and(part);
        failed.extend((part == Verdict::Failed).then_some(repeat));
    };
    match step.work {
        Work::Skip(reason) => {
            println!("skipped: {reason}");
            note(Ok(Verdict::Skipped), String::new());
        }
        Work::Done(tested) => {
            println!("`{TEST}` has run before the other steps");
            tested.output.lines().for_each(&mut see);
            time = Some(tested.time);
            note(Ok(tested.verdict), tested.line);
        }
        Work::Started(thread) => match thread.join() {
            Ok(tested) => {
                println!("$ {}\n{}", tested.line, tested.output);
                println!("it took {} s, in the background", tested.time.as_secs());
                tested.output.lines().for_each(&mut see);
                note(Ok(tested.verdict), tested.line);
            }
            Err(_) => note(Err("its thread has panicked".into()), String::new()),
        },
        Work::Own(check, repeat) => note(check(), repeat.to_owned()),
        Work::Commands(lines) => {
            for line in lines {
                println!("$ {line}");
                note(line.run(), line.to_string());
            }
        }
        Work::Tests(lines) => {
            for line in lines {
                println!("$ {line}");
                note(line.run_watched(&mut see), line.to_string());
            }
        }
    }
    tests.settle(verdict);
    tally.passed += tests.passed;
    tally.failed += tests.failed;
    let (result, repeat) = match verdict {
        Verdict::Passed => ("passed", None),
        Verdict::Skipped => ("skipped", None),
        Verdict::Failed => ("FAILED", Some(failed.join("; "))),
    };
    Report { step: step.name, result, time: time.unwrap_or(start.elapsed()), repeat, failures }
}

impl Tally {
    /// Adds the numbers in the last line of a test binary: `test result: ok. 3 passed; 0 failed;
    /// ...`.
    fn count(&mut self, line: &str) {
        let Some((_, counts)) =
            line.strip_prefix("test result: ").and_then(|rest| rest.split_once(". "))
        else {
            return;
        };
        for count in counts.split("; ") {
            match count.split_once(' ') {
                Some((number, "passed")) => self.passed += number.parse().unwrap_or(0),
                Some((number, "failed")) => self.failed += number.parse().unwrap_or(0),
                _ => {}
            }
        }
    }

    /// A step without tests counts as one test. If a step fails without a failed test (it did not
    /// compile, or was killed), that must be counted, too.
    fn settle(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::Passed if *self == Self::default() => self.passed = 1,
            Verdict::Failed if self.failed == 0 => self.failed = 1,
            _ => {}
        }
    }
}

fn table(reports: &[Report]) -> String {
    let mut text = String::from("\nstep         result     seconds\n");
    for report in reports {
        text.push_str(&format!(
            "{:<12} {:<8} {:>9.1}\n",
            report.step,
            report.result,
            report.time.as_secs_f64()
        ));
    }
    for report in reports {
        if let Some(repeat) = &report.repeat {
            text.push_str(&format!("\n{} failed; repeat it with: {repeat}\n", report.step));
            report.failures.iter().for_each(|line| text.push_str(&format!("  {line}\n")));
        }
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(name: &'static str, work: Work) -> Step {
        Step { name, work }
    }

    fn exits(codes: &[u8]) -> Work {
        let line = |code| CommandLine::of(&["sh", "-c", &format!("exit {code}")]);
        Work::Commands(codes.iter().map(line).collect())
    }

    #[test]
    fn script_that_skips_its_work_has_not_passed() {
        let mut tally = Tally::default();
        assert_eq!(run_step(step("deb", exits(&[0, 77])), &mut tally).result, "skipped");
        assert_eq!(tally, Tally::default());
        assert_eq!(run_step(step("deb", exits(&[1, 77])), &mut tally).result, "FAILED");
    }

    #[test]
    fn tests_that_ran_before_are_counted_and_their_failure_is_ours() {
        let path = env::temp_dir().join(format!("quorate-xtask-tested-{}", std::process::id()));
        fs::write(&path, "test result: ok. 7 passed; 0 failed; 0 ignored\n").unwrap();
        for (code, result, failed) in [("0", "passed", 0), ("101", "FAILED", 1)] {
            let options = Options::parse(&["--tested", code, "9", path.to_str().unwrap()]).unwrap();
            let mut tally = Tally::default();
            let report = run_step(step(TESTED, Work::Done(options.tested.unwrap())), &mut tally);
            assert_eq!((report.result, report.time), (result, Duration::from_secs(9)));
            assert_eq!(tally, Tally { passed: 7, failed });
        }
        fs::remove_file(&path).unwrap();
        assert!(Options::parse(&["--tested", "0", "9", path.to_str().unwrap()]).is_err());
        assert!(Options::parse(&["--tested", "0"]).is_err());
    }

    /// A crate that is missing there would have its tests run by nothing.
    #[test]
    fn cargo_test_covers_every_crate_that_has_no_step_of_its_own() {
        let manifest = fs::read_to_string("../Cargo.toml").unwrap();
        let (_, rest) = manifest.split_once("default-members = [").unwrap();
        let (members, _) = rest.split_once(']').unwrap();
        for entry in fs::read_dir("../crates").unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert_eq!(members.contains(&format!("\"crates/{name}\"")), name != "sim", "{name}");
        }
    }

    #[test]
    fn options_are_parsed_and_unknown_ones_refused() {
        let options = Options::parse(&["--only", "fmt,tidy", "--fail-fast"]).unwrap();
        assert_eq!(options.only, ["fmt", "tidy"]);
        assert!(options.fail_fast);
        assert!(!options.quick);
        assert!(Options::parse(&["--quick"]).unwrap().quick);
        assert!(Options::parse(&["--only"]).is_err());
        assert!(Options::parse(&["--wat"]).is_err());
    }

    #[test]
    fn only_selects_and_refuses_what_is_no_step() {
        let all = || vec![step("fmt", Work::Skip("")), step("tidy", Work::Skip(""))];
        let names = |steps: Vec<Step>| steps.iter().map(|step| step.name).collect::<Vec<_>>();
        assert_eq!(names(select(all(), &["tidy"]).unwrap()), ["tidy"]);
        assert!(select(all(), &["tidi"]).is_err());
    }

    #[test]
    fn every_quick_step_is_a_step() {
        let mut all = steps().unwrap();
        all.push(step(UNIT, Work::Skip("")));
        assert_eq!(select(all, QUICK).unwrap().len(), QUICK.len());
    }

    #[test]
    fn closing_lines_of_test_binaries_are_summed() {
        let mut tally = Tally::default();
        tally.count("test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out");
        tally.count(
            "test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 0 filtered out",
        );
        tally.count("test some::test ... ok");
        assert_eq!(tally, Tally { passed: 14, failed: 3 });
    }

    #[test]
    fn failure_that_no_test_told_of_still_counts() {
        let mut tally = Tally { passed: 5, failed: 0 };
        tally.settle(Verdict::Failed);
        assert_eq!(tally, Tally { passed: 5, failed: 1 });
        let mut none = Tally::default();
        none.settle(Verdict::Passed);
        assert_eq!(none, Tally { passed: 1, failed: 0 });
    }

    #[test]
    fn failed_step_says_how_to_repeat_it() {
        let mut tally = Tally::default();
        let report = run_step(step("fmt", exits(&[1, 0])), &mut tally);
        assert_eq!(tally, Tally { passed: 0, failed: 1 });
        assert!(table(&[report]).contains("fmt failed; repeat it with: sh -c exit 1\n"));
    }

    #[test]
    fn step_in_the_background_is_counted_and_its_failures_stand_below_the_table() {
        let script = "echo 'test a ... FAILED'; echo 'test result: no. 2 passed; 1 failed'; false";
        let work = Work::Tests(vec![CommandLine::of(&["sh", "-c", script])]);
        let mut steps = vec![step("deb", exits(&[0])), step(IN_THE_BACKGROUND[0], work)];
        start_in_background(&mut steps);
        let [Work::Commands(_), Work::Started(_)] = [&steps[0].work, &steps[1].work] else {
            panic!("the wrong steps have started");
        };
        let mut tally = Tally::default();
        let report = run_step(steps.remove(1), &mut tally);
        assert_eq!(tally, Tally { passed: 2, failed: 1 });
        assert!(table(&[report]).contains("; false\n  test a ... FAILED\n"));
    }

    #[test]
    fn place_and_reason_of_a_panic_stand_below_the_table() {
        let script = "echo before; echo 'a panicked at a.rs:1'; echo reason; echo after; false";
        let work = Work::Tests(vec![CommandLine::of(&["sh", "-c", script])]);
        let report = run_step(step("test", work), &mut Tally::default());
        assert_eq!(report.failures, ["a panicked at a.rs:1", "reason"]);
    }

    #[test]
    fn step_that_cannot_run_is_a_failed_one() {
        let mut tally = Tally::default();
        let broken =
            step("deny", Work::Own(|| Err("cargo-deny is not installed".into()), "repeat"));
        assert!(run_step(broken, &mut tally).repeat.is_some());
        assert_eq!(tally.failed, 1);
    }
}
