//! Runs `jobs.py`, a real job queue, and reads its times.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::fault::{Context, Fault};
use crate::redis_benchmark::{Load, Seen};

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/jobs.py");

/// Each connection of the load is a producer that waits for its job to be completed.
pub(crate) fn run(load: Load) -> Result<Seen, Fault> {
    let output = Command::new("python3")
        .args([PROGRAM, &load.port.to_string(), &load.requests.to_string()])
        .arg(load.connections.to_string())
        .stdin(Stdio::null())
        .output()
        .context("run python3")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(Fault::new(format!("jobs.py: {}: {}", output.status, said.trim())));
    }
    let said = String::from_utf8_lossy(&output.stdout);
    let times = said.split_whitespace().map(|word| word.parse().map(Duration::from_secs_f64));
    let times = times.collect::<Result<Vec<_>, _>>().context("the output of jobs.py")?;
    match times.split_first() {
        Some((all, each)) if each.len() as u64 == load.requests => {
            Ok(Seen::of(load.requests, *all, each.to_vec()))
        }
        _ => Err(Fault::new("jobs.py has not completed every job")),
    }
}
