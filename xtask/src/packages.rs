//! Runs clients that are not written in Rust on three optimized nodes of this checkout.

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};
use crate::release::{BUILD, BUILT};

/// Job queues, which speak the Redis protocol.
pub(crate) fn run(options: &[&str]) -> Outcome {
    let trial = ["python3", "-B", "tests/processes/packages/jobs/trial.py", BUILT];
    build_and_run(&CommandLine::of(&[&trial, options].concat()))
}

/// BullMQ's jobs after a FLUSHALL.
pub(crate) fn flushed_jobs(options: &[&str]) -> Outcome {
    let trial = ["python3", "-B", "tests/processes/packages/jobs/flushed.py", BUILT];
    build_and_run(&CommandLine::of(&[&trial, options].concat()))
}

/// The clients of etcd.
pub(crate) fn etcd(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/etcd/run"], options].concat());
    build_and_run(&line.variable("QUORATE_TEST_BINARY", BUILT))
}

/// The test suites of two of etcd's clients.
pub(crate) fn etcd_suites(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["python3", "-B", "tests/etcd/suites.py"], options].concat());
    build_and_run(&line.variable("QUORATE_TEST_BINARY", BUILT))
}

/// Requests at every stated limit.
pub(crate) fn limits(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/limits/run"], options].concat());
    build_and_run(&line.variable("QUORATE_TEST_BINARY", BUILT))
}

/// Clients of both protocols, while the clocks of the nodes jump through a month.
pub(crate) fn month(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/month/run"], options].concat());
    build_and_run(&line.variable("QUORATE_TEST_BINARY", BUILT))
}

/// Clients, while three machines grow to nine and back.
pub(crate) fn growth(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/growth/run"], options].concat());
    build_and_run(&line.variable("QUORATE_TEST_BINARY", BUILT))
}

fn build_and_run(trial: &CommandLine) -> Outcome {
    let build = CommandLine::new(BUILD);
    println!("$ {build}");
    if build.run()? == Verdict::Failed {
        return Ok(Verdict::Failed);
    }
    println!("$ {trial}");
    trial.run()
}
