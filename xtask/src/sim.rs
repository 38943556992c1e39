//! The command lines of the simulator. Its seeds and the planted bugs share one optimized build.
//!
//! No build for users contains the planted bugs, and only tests can switch them on.

use crate::command::CommandLine;
use crate::outcome::Outcome;

const BUILD: &str = "--profile sim -p quorate-sim --features planted-bugs";

/// Runs seeds.
fn seeds(options: &str) -> String {
    format!("cargo run --quiet {BUILD} -- {options}")
}

/// Runs the tests, including those that search for the planted bugs that are found soon.
fn tests(options: &str) -> String {
    format!("cargo test {BUILD} {options}")
}

pub(crate) fn run(options: &[&str]) -> Outcome {
    CommandLine::new(&seeds(&options.join(" "))).run()
}

/// Searches for every planted bug, and runs many seeds of every profile without one.
pub(crate) fn planted() -> Outcome {
    CommandLine::new(&tests("--test planted -- --ignored --nocapture")).run()
}
