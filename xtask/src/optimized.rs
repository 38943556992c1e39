//! The optimized build of CI: the simulator, the binary, and the tests of both.
//!
//! Nodes without optimization spend more processor time in the tests than it takes to optimize
//! them, once the simulator's crates are there. But cargo shares those only between commands that
//! select the same packages and features, so all commands are made here.

use std::env;
use std::fs;
use std::io;

use crate::command::CommandLine;

/// With failpoints, real nodes die at a disk operation if a test tells them to.
const TEST: &str =
    "cargo test --profile sim -p quorate -p quorate-sim --features failpoints,planted-bugs";
pub(crate) const PROCESSES: &str = "--test processes";

/// The path of the program `name` in this build.
pub(crate) fn program(name: &str) -> String {
    format!("{}/sim/{name}", env::var("CARGO_TARGET_DIR").as_deref().unwrap_or("target"))
}

/// The command that runs the tests which `options` select.
pub(crate) fn tests(options: &str) -> String {
    format!("{TEST} {options}")
}

/// Builds the tests that `options` select, and the binary of their package.
pub(crate) fn build(options: &str) -> CommandLine {
    CommandLine::new(&tests(&format!("--quiet --no-run {options}")))
}

/// The options that select all tests of the simulator.
pub(crate) fn of_simulator() -> io::Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/sim/tests"))? {
        names.extend(entry?.path().file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort_unstable();
    Ok(format!("--lib --bin quorate-sim --test {}", names.join(" --test ")))
}
