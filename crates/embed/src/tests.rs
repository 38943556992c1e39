//! Tests the library's API against real nodes, each of which runs on its own thread in the test
//! process.

mod backups;
mod bulk;
mod calls;
mod changes;
mod channels;
mod cluster;
mod collections;
mod dependent;
mod errors;
mod life;
mod members;
mod once;
mod pubsub_timeouts;
mod replies;
mod retries;
mod settings;
mod streams;
mod versioned;

use std::time::Duration;

use crate::{Builder, Node, Pace};

/// A time limit for everything that needs an election or two on a busy machine.
const LONG: Duration = Duration::from_secs(60);

/// Returns `limit` if `QUORATE_TEST_TIMING=1`, which the full CI run sets, and otherwise [`LONG`].
fn time_limit(limit: Duration) -> Duration {
    if std::env::var("QUORATE_TEST_TIMING").is_ok_and(|it| it == "1") { limit } else { LONG }
}

/// Sets an election timeout of 1.8 s. Use it if an unplanned election on a busy machine would fail
/// the test.
fn stable_leader(builder: Builder) -> Builder {
    builder.pace(Pace { tick: Duration::from_millis(150), ..Pace::default() })
}

fn run<F: Future>(future: F) -> F::Output {
    crate::blocking::run(future)
}

async fn alone() -> Node {
    Builder::new("n1").in_memory().start().await.expect("a node on its own starts")
}
