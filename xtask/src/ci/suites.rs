//! The table of all suites, in the order in which they run.
//!
//! A row has a name, a level, commands and requirements. To run a suite more or less often, change
//! its level. Tidy rejects a test script that no row names.

use super::requirements as needs;
use super::suite::Level::{Full, Gate, Release};
use super::suite::SuiteAction::{Computed, Lines, OptimizedTest, Own};
use super::suite::{Suite, check, test};
use super::test_list::{self, TestList};
use crate::command::CommandLine;
use crate::{
    arrows, deny, instructions, optimized, release, scripts, shared_build, sim, tidy, variables,
};

/// The suite that runs the README's test command.
pub(super) const TEST: &str = "test";
/// The suite that makes the optimized build.
pub(super) const BUILD: &str = "build";
/// From this suite of the full run on, real nodes mostly wait and leave the cores idle.
pub(super) const FIRST_IDLE: &str = "processes-long";
/// These suites use the idle cores. They measure no time, and they compile nothing, which would
/// lock cargo's build directory.
pub(super) const BACKGROUND: [&str; 2] = ["scenarios-long", "sim-long"];

/// The simulator draws shards and splits only for seeds from this number on.
const SHARDED_SEEDS_FROM: u64 = 1_000;
/// How many new seeds the simulator runs in a full run.
const FRESH_SEEDS: u64 = 30;
/// Selects the long form of the tests that are otherwise shortened.
const LONG_FORM: &str = "QUORATE_TEST_ALL";

/// A `test` runs programs of the optimized build, whereas a `check` does not. Commands may contain
/// the placeholders for binaries from [`crate::placeholders`].
#[rustfmt::skip]
pub(super) const SUITES: &[Suite] = &[
    // The fast checks come first.
    check("fmt", Gate, Lines(&["cargo fmt --all --check"])),
    check("arrows", Gate, Own(arrows::run)),
    check("tidy", Gate, Own(tidy::run)),
    check("python", Gate, Computed(|_| scripts::python())).requires(&[needs::PYTHON_LINTERS]),
    check("shell", Gate, Computed(|_| scripts::shell())).requires(&[needs::SHELLCHECK]),
    check("javascript", Gate, Lines(&["tests/browser/run lint"])),
    check("book", Gate, Lines(&["packaging/book/test"])),
    check("deny", Gate, Own(deny::policy)).requires(&[needs::CARGO_DENY]),
    check("xtask", Gate, Lines(&["cargo test --quiet -p xtask"])),
    check("clippy", Gate, Lines(&[
        "cargo clippy --workspace --all-targets --all-features -- -D warnings",
    ])),
    check(TEST, Gate, Lines(&["cargo test --no-fail-fast"])),
    check("shared-build", Gate, Own(shared_build::check)),
    check(BUILD, Gate, Own(optimized::build_all)),

    // These suites protect data and released interfaces.
    test("test-lists", Gate, Own(test_list::check)),
    test("processes", Gate, Computed(|_| Ok(vec![TestList::gate_processes().listed()]))),
    test("stored", Gate, Lines(&["python3 -B tests/release/check_stored.py BINARY"]))
        .requires(&[needs::PYTHON, needs::ZSTD]),
    test("surface", Gate, Lines(&["python3 -B tests/release/check_surface.py BINARY"]))
        .requires(&[needs::PYTHON, needs::CURL]),
    test("scenarios", Gate, Computed(|_| Ok(vec![TestList::slow_scenarios()?.unlisted()]))),
    test("sim", Gate, Computed(|_| Ok(vec![seeds(0, 6)?, seeds(SHARDED_SEEDS_FROM, 4)?]))),
    test("instructions", Gate, Own(instructions::check))
        .requires(&[needs::VALGRIND, needs::INSTRUCTION_BASELINE]),

    check("advisories", Full, Own(deny::advisories)),
    check("workflows", Full, Computed(|_| {
        Ok(vec![CommandLine::of(&[&variables::program("actionlint")?])])
    })).requires(&[needs::ACTIONLINT]),
    // The gate lints with all features, but users build without failpoints and planted bugs.
    check("clippy-default", Full, Lines(&["cargo clippy -- -D warnings"])),
    // Compiling the packages takes minutes, so only `package-build` verifies them.
    check("package", Full, Computed(|_| Ok(vec![
        release::package("--quiet --allow-dirty --no-verify"),
        CommandLine::new("python3 -B packaging/release/crates.py check"),
    ]))),
    // The fuzz targets have a workspace of their own, which no other suite builds.
    check("fuzz", Full, Lines(&[
        "cargo check --manifest-path fuzz/Cargo.toml --target-dir target --locked",
    ])).requires(&[needs::CPP_COMPILER]),
    check("doc", Full, Lines(&["cargo doc --workspace --no-deps"]))
        .variable("RUSTDOCFLAGS", "-D warnings"),
    // An application that embeds a node is built without the workspace's cargo profiles.
    check("dependent", Full, Lines(&["tests/dependent/run"])),

    test("sim-unit", Full, OptimizedTest("--no-fail-fast --lib --bin quorate-sim")),
    // The unit tests that exist only with the feature `failpoints`.
    test("failpoints", Full, OptimizedTest("-p quorate-app --lib failpoints::")),
    // This suite compares CPU times, so it runs before the background suites start.
    test("limits", Full, Lines(&[
        "tests/limits/run --short --tick-ms 100",
        "tests/limits/run --short --tick-ms 100 --shards 4 --through follower --via resp \
         --only long_keys_of_each_type,an_inline_command,a_transaction_of_increments",
    ])),
    // This suite needs idle cores too, because the programs would notice an election.
    test("applications", Full, Lines(&[
        "tests/growth/run --applications --engine memory",
        "tests/growth/run --applications --engine disk",
        "tests/growth/run --applications --engine memory --kills",
        "tests/growth/run --applications --engine disk --kills",
    ])).requires(&[needs::SIDEKIQ, needs::ACTIVE_SUPPORT]),
    // `tests/jobs/run --controls` also measures Valkey, which no change to Quorate affects.
    test("jobs", Full, Lines(&["tests/jobs/run"])).requires(&[needs::SIDEKIQ, needs::FIREWALL]),
    // Elections and expired locks fail this suite, so it also needs idle cores.
    test("bad-day", Full, Lines(&["bench/bad_day/run BINARY"]))
        .requires(&[needs::PYTHON_ETCD3, needs::NETWORK_NAMESPACE]),
    test(FIRST_IDLE, Full, Computed(|_| Ok(vec![TestList::gate_processes().unlisted()]))),
    test("local-nodes", Full, Lines(&["tests/local_nodes/run BINARY"])).requires(&[needs::PYTHON]),
    test("access", Full, Lines(&["tests/access/run BINARY"])).requires(&[needs::PYTHON]),
    test("guides", Full, Lines(&["tests/guides/run BINARY"])),
    test("browser", Full, Lines(&["tests/browser/run"])),
    // The other etcd clients need programs that few machines have, and run in the suite
    // `etcd-clients`.
    test("etcd", Full, Lines(&["tests/etcd/run --only etcdctl,random_requests"])),
    test("month", Full, Lines(&["tests/month/run --jumps 8 --max-memory 64"])),
    test("bench", Full, Lines(&[
        "cargo test --manifest-path bench/Cargo.toml --target-dir target/bench --locked",
        "cargo build --quiet --example library_load",
        "bench/breadth/run BINARY --smoke --library target/debug/examples/library_load",
    ])).variable("QUORATE", "BINARY"),
    test("release", Full, Lines(&["packaging/release/test BINARY"])),
    test("deb", Full, Lines(&["packaging/deb/test BINARY"])),
    test("container", Full, Lines(&["packaging/container/test BINARY"])),
    check("redis-entrypoint", Full, Lines(&["packaging/container/redis/test-entrypoint"])),
    test("redis-image", Full, Lines(&["packaging/container/redis/test BINARY"])),
    test("helm", Full, Lines(&["packaging/helm/test BINARY"])),
    test("scenarios-long", Full, Computed(|_| Ok(vec![TestList::slow_scenarios()?.listed()]))),
    test("sim-long", Full, Computed(|seed| {
        Ok(vec![seeds(SHARDED_SEEDS_FROM + u64::from(seed), FRESH_SEEDS)?])
    })),

    // The background suites have ended here, so the following suites have idle cores.
    test("upgrade", Full, Lines(&["python3 -B tests/release/rolling.py RELEASED BINARY"]))
        .requires(&[needs::PYTHON, needs::LAST_RELEASE]),
    test("products", Full, Lines(&["tests/products/run"])).requires(&[
        needs::PYTHON, needs::COREDNS, needs::DOCKER_REGISTRY, needs::ICINGA, needs::RSPAMD,
        needs::VINEYARD, needs::SYNAPSE, needs::POSTGRESQL, needs::LARAVEL, needs::FIREWALL,
    ]),

    test("prove", Release, Lines(&["python3 -B tests/release/prove.py BINARY"]))
        .requires(&[needs::PYTHON, needs::ZSTD, needs::CURL]),
    test("growth", Release, Lines(&["tests/growth/run", "tests/growth/run --kills"]))
        .requires(&[needs::REDIS_PY, needs::NODE_JS]),
    test("etcd-clients", Release, Lines(&["tests/etcd/run"])),
    test("etcd-suites", Release, Lines(&["python3 -B tests/etcd/suites.py target/etcd-suites"]))
        .requires(&[needs::ETCD_SUITES]),
    test("any-node", Release, Lines(&[
        "python3 -B tests/processes/packages/jobs/any_node.py BINARY",
    ])).requires(&[needs::PYTHON]),
    test("job-queues", Release, Lines(&[
        "python3 -B tests/processes/packages/jobs/trial.py BINARY",
    ])).requires(&[needs::PYTHON, needs::NODE_JS]),
    test("flushed-jobs", Release, Lines(&[
        "python3 -B tests/processes/packages/jobs/flushed.py BINARY",
    ])).requires(&[needs::PYTHON, needs::NODE_JS]),
    // The process tests run a few of these clients.
    test("failover", Release, Lines(&["python3 -B tests/processes/failover/trial.py BINARY"]))
        .requires(&[needs::FAILOVER_CLIENTS, needs::NETWORK_NAMESPACE]),
    test("limits-shards", Release, Lines(&["tests/limits/run --shards 4"])),
    test("month-shards", Release, Lines(&["tests/month/run --shards 4"])),
    test("counts", Release, Lines(&["bench/counts/run BINARY"]))
        .requires(&[needs::VALGRIND, needs::PERF]),
    test("planted", Release, OptimizedTest(sim::PLANTED)),
    test("sim-all", Release, Computed(|_| Ok(vec![seeds(0, 1_300)?]))),
    test("sim-thirty", Release, Computed(|_| {
        Ok(vec![sim::command(&["--profile", "thirty", "--seeds", "0..1"])?])
    })),
    check("test-all", Release, Lines(&["cargo test --no-fail-fast"])).variable(LONG_FORM, "1"),
    test("processes-all", Release, OptimizedTest("--no-fail-fast --test processes"))
        .variable(LONG_FORM, "1"),
    test("scenarios-all", Release, Computed(|_| Ok(vec![TestList::slow_scenarios()?.all()])))
        .variable(LONG_FORM, "1"),
    test("helm-all", Release, Lines(&["packaging/helm/test BINARY"])).variable(LONG_FORM, "1"),
    // This requires a clean checkout, because files that are not committed will not be published.
    check("package-build", Release, Computed(|_| Ok(vec![release::package("")]))),
];

fn seeds(first: u64, count: u64) -> std::io::Result<CommandLine> {
    sim::command(&["--seeds", &format!("{first}..{}", first + count)])
}

/// Whether a command in the table starts the script at `path`.
pub(crate) fn has_row_for(path: &str) -> bool {
    SUITES.iter().any(|suite| match suite.run {
        Lines(lines) => lines.iter().any(|line| line.split_whitespace().any(|word| word == path)),
        Own(_) | OptimizedTest(_) | Computed(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    fn position(name: &str) -> usize {
        SUITES.iter().position(|suite| suite.name == name).unwrap()
    }

    /// No suite would run the tests of a crate that is missing from the default members.
    #[test]
    fn cargo_test_covers_every_crate_that_has_no_suite_of_its_own() {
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
    fn background_suites_do_not_run_at_the_gate_ci_level() {
        let is_in_gate = |name| SUITES[position(name)].level == Gate;
        assert!(!BACKGROUND.into_iter().any(is_in_gate));
        assert!(!is_in_gate(FIRST_IDLE));
    }

    /// The history is stored by name, so one suite could otherwise record a pass for another.
    #[test]
    fn names_are_unique() {
        let names: BTreeSet<&str> = SUITES.iter().map(|suite| suite.name).collect();
        assert_eq!(names.len(), SUITES.len());
    }

    #[test]
    fn no_suite_uses_the_optimized_build_before_it_is_made() {
        assert!(!SUITES[..=position(BUILD)].iter().any(|suite| suite.needs_build));
    }

    #[test]
    fn every_script_in_the_table_exists() {
        for suite in SUITES {
            let Lines(lines) = suite.run else { continue };
            for word in lines.iter().flat_map(|line| line.split_whitespace()) {
                if ["tests/", "bench/", "packaging/"].iter().any(|top| word.starts_with(top)) {
                    assert!(fs::exists(format!("../{word}")).unwrap(), "{}: {word}", suite.name);
                }
            }
        }
    }
}
