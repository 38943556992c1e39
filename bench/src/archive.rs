//! Runs the `archive` benchmark, which measures how much CPU time `--archive-every` adds to a
//! write.

use std::time::Duration;

use crate::fault::{BenchError, Context};
use crate::fleet::Node;
use crate::pairs::{self, Case};
use crate::place::TempDir;

const ABOUT: &str = "Sends SET at 50x1, and 8 times as many at 50x16, to three nodes with an archive in \
                     a directory,\nand to three without, in turns.";

/// The maximum ratio of the three nodes' CPU time with an archive to their CPU time without one.
const TARGET: f64 = 1.05;
/// The pause after each run, for both clusters. The run's last archive file is due after one
/// second.
const REST: Duration = Duration::from_secs(2);

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = pairs::parse(ABOUT, args)? else { return Ok(()) };
    let place = TempDir::new(options.dir.as_deref())?;
    let backups = place.subdirectory("backups")?;
    let to = backups.display().to_string();
    let flags = ["--backup-to", &to, "--backup-every", "999999d"];
    let without = options.start(&place.subdirectory("without")?, &flags)?;
    let flags = [&flags[..], &["--archive-every", "1s"]].concat();
    let with = options.start(&place.subdirectory("with")?, &flags)?;
    let files =
        || Ok::<_, BenchError>(std::fs::read_dir(&backups).context("list the archive")?.count());
    std::thread::sleep(REST);
    let seen = std::cell::Cell::new(files()?);
    let after = |nodes: &[Node]| {
        std::thread::sleep(REST);
        let has_grown = seen.replace(files()?) < seen.get();
        // Check that the archive has grown, because a failing archive would look cheap.
        if std::ptr::eq(nodes, with.as_slice()) && !has_grown {
            return Err(BenchError::new("the archive has not grown"));
        }
        Ok(())
    };
    for (pipeline, times) in [(1, 1), (16, 8)] {
        let case = Case { requests: options.requests * times, pipeline, after: &after };
        let [_, _, of_all, _] = options.compare([&without, &with], case)?;
        pairs::judge("all three", of_all, TARGET);
        println!();
    }
    Ok(())
}
