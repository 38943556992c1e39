//! Runs the simulator in the optimized build, and checks that it detects the bugs that are
//! deliberately planted to test it.

use std::io;

use crate::command::CommandLine;
use crate::optimized;
use crate::outcome::{Outcome, Verdict};

/// The options of `cargo test` that search for every planted bug, and run many seeds of every
/// profile without a planted bug.
pub(crate) const PLANTED: &str = "--test planted -- --ignored --nocapture";

pub(crate) fn run(options: &[&str]) -> Outcome {
    if optimized::build("quorate-sim")? == Verdict::Failed {
        return Ok(Verdict::Failed);
    }
    command(options)?.run()
}

pub(crate) fn command(options: &[&str]) -> io::Result<CommandLine> {
    let program = optimized::program("quorate-sim")?;
    Ok(CommandLine::of(&[&[program.as_str()], options].concat()))
}

pub(crate) fn planted() -> Outcome {
    optimized::test(PLANTED).run()
}
