//! Runs the test suites that use non-Rust clients, such as job queues and etcd clients, against an
//! optimized build of this checkout.

use crate::command::CommandLine;
use crate::optimized::{self, run_with_binary};
use crate::outcome::Outcome;

/// Job queues, which speak the Redis protocol.
pub(crate) fn run(options: &[&str]) -> Outcome {
    let binary = optimized::program("quorate")?;
    let trial = ["python3", "-B", "tests/processes/packages/jobs/trial.py", &binary];
    run_with_binary(CommandLine::of(&[&trial, options].concat()))
}

/// BullMQ's jobs after a FLUSHALL.
pub(crate) fn flushed_jobs(options: &[&str]) -> Outcome {
    let binary = optimized::program("quorate")?;
    let trial = ["python3", "-B", "tests/processes/packages/jobs/flushed.py", &binary];
    run_with_binary(CommandLine::of(&[&trial, options].concat()))
}

/// Ray and Valkey Glide, which inspect the role of their server.
pub(crate) fn any_node(options: &[&str]) -> Outcome {
    let binary = optimized::program("quorate")?;
    let trial = ["python3", "-B", "tests/processes/packages/jobs/any_node.py", &binary];
    run_with_binary(CommandLine::of(&[&trial, options].concat()))
}

/// The clients of etcd.
pub(crate) fn etcd(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/etcd/run"], options].concat());
    run_with_binary(line)
}

/// The test suites of two of etcd's clients.
pub(crate) fn etcd_suites(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["python3", "-B", "tests/etcd/suites.py"], options].concat());
    run_with_binary(line)
}

/// Servers that store their data in Redis or etcd.
pub(crate) fn products(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/products/run"], options].concat());
    run_with_binary(line)
}

/// Requests at every stated limit.
pub(crate) fn limits(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/limits/run"], options].concat());
    run_with_binary(line)
}

/// Clients of both protocols, while the clocks of the nodes jump through a month.
pub(crate) fn month(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/month/run"], options].concat());
    run_with_binary(line)
}

/// Clients, while three machines grow to nine and back.
pub(crate) fn growth(options: &[&str]) -> Outcome {
    let line = CommandLine::of(&[&["tests/growth/run"], options].concat());
    run_with_binary(line)
}
