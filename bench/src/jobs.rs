//! Runs the BullMQ job queue workload in `jobs/load.js` and parses the timings that it prints.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::case::Workload;
use crate::fault::{BenchError, Context};
use crate::redis_benchmark::{Load, LoadResult};

pub(crate) const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/jobs");
const READY: &[u8] = b"ready\n";

/// A client that has connected, warmed up and filled its backlog, none of which is measured.
/// Dropping the client closes its input, which ends the process.
#[derive(Debug)]
pub(crate) struct Client {
    process: Child,
    jobs: u64,
}

impl Client {
    /// Returns `None` if the load is not a job queue.
    pub(crate) fn prepare(load: Load) -> Result<Option<Self>, BenchError> {
        let mode = match load.work {
            Workload::Jobs => "producers",
            Workload::Backlog => "backlog",
            _ => return Ok(None),
        };
        let mut process = Command::new("node")
            .args([&format!("{FOLDER}/load.js"), mode])
            .args([load.port.to_string(), load.requests.to_string()])
            .args([load.connections.to_string(), load.pipeline.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("run node")?;
        let mut said = [0; READY.len()];
        let read = process.stdout.as_mut().map(|output| output.read_exact(&mut said));
        if matches!(read, Some(Ok(()))) && said == READY {
            return Ok(Some(Self { process, jobs: load.requests }));
        }
        Err(BenchError::new(format!("load.js is not ready: {}", output(process)?)))
    }

    pub(crate) fn run(mut self) -> Result<LoadResult, BenchError> {
        // Waiting for the process would close its input.
        let mut input = self.process.stdin.take().ok_or_else(|| BenchError::new("no input"))?;
        let started = input.write_all(b"start\n");
        // If the process has ended, its own error says more than a broken pipe.
        let said = output(self.process)?;
        started.context("start load.js")?;
        let times = said.split_whitespace().map(|word| word.parse().map(Duration::from_secs_f64));
        let times = times.collect::<Result<Vec<_>, _>>().context("the output of load.js")?;
        match times.split_first() {
            Some((all, each)) if each.len() as u64 == self.jobs => {
                Ok(LoadResult::of(self.jobs, *all, each.to_vec()))
            }
            _ => Err(BenchError::new("load.js has not completed every job")),
        }
    }
}

fn output(process: Child) -> Result<String, BenchError> {
    let output = process.wait_with_output().context("wait for load.js")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(BenchError::new(format!("load.js: {}: {}", output.status, said.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
