//! Runs job queues of other projects on three nodes, while leaders are killed:
//! `tests/processes/packages/jobs/trial.py` with the binary of this checkout.

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::release::{BUILD, BUILT};

pub(crate) fn run(options: &[&str]) -> Outcome {
    let trial = ["python3", "-B", "tests/processes/packages/jobs/trial.py", BUILT];
    for line in [CommandLine::new(BUILD), CommandLine::of(&[&trial, options].concat())] {
        println!("$ {line}");
        if line.run()? == Verdict::Failed {
            return Ok(Verdict::Failed);
        }
    }
    Ok(Verdict::Passed)
}
