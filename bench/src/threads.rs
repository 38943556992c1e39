//! Runs the `threads` benchmark, which measures how much CPU time `--io-threads` saves on the
//! leader's event loop, and how much it adds across all threads.

use crate::fault::BenchError;
use crate::pairs::{self, Case};
use crate::place::TempDir;

const ABOUT: &str =
    "Sends SET at 50x1 to three nodes with an I/O thread each, and to three without, in turns.";

/// The maximum ratio of the event loop's CPU time with an I/O thread to its CPU time without one.
const TARGET: f64 = 0.65;

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = pairs::parse(ABOUT, args)? else { return Ok(()) };
    let place = TempDir::new(options.dir.as_deref())?;
    let start = |threads| options.start(&place.subdirectory(threads)?, &["--io-threads", threads]);
    let (without, with) = (start("0")?, start("1")?);
    let case = Case { requests: options.requests, pipeline: 1, after: &|_| Ok(()) };
    let [of_loop, ..] = options.compare([&without, &with], case)?;
    pairs::judge("the loop", of_loop, TARGET);
    Ok(())
}
