//! Runs the simulator in the optimized build, and checks that it detects the bugs that are
//! deliberately planted to test it.

use crate::command::CommandLine;
use crate::optimized;
use crate::outcome::{Outcome, Verdict};

pub(crate) fn run(options: &[&str]) -> Outcome {
    if optimized::build("quorate-sim")? == Verdict::Failed {
        return Ok(Verdict::Failed);
    }
    let program = optimized::program("quorate-sim")?;
    CommandLine::of(&[&[program.as_str()], options].concat()).run()
}

/// Searches for every planted bug, and runs many seeds of every profile without one.
pub(crate) fn planted() -> Outcome {
    optimized::test("--test planted -- --ignored --nocapture").run()
}
