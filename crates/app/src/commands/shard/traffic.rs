//! Asks the cluster to watch its traffic, and finds the requests that a split would break.

use std::time::Duration;

use quorate_api::duration::{MILLISECOND, SECOND, parse, show};
use quorate_client::http::{NodeEndpoint, Operation, Response};
use quorate_client::progress;
use quorate_cluster::documents::plan::{Plan, UnobservedNode};
use quorate_cluster::plan::WATCH_MAX;
use quorate_env::Env;

use super::changes::plain;
use crate::failure::Failure;
use crate::settings::layers::Layers;

/// The time that the request may take in addition to the `--watch` duration, for the node to start
/// observing the traffic and to collect the results.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(90);

/// Reads `--watch`.
pub(super) fn duration(layers: &Layers) -> Result<Duration, Failure> {
    let read = |text: &str| parse(text, Some(SECOND), MILLISECOND..=WATCH_MAX);
    layers.require("watch", read, "specify how long to watch the traffic")
}

/// Runs an `operation` that watches every node for `duration`.
///
/// # Errors
/// A node could not be watched.
pub(super) async fn watch(
    env: &Env,
    server: &NodeEndpoint,
    operation: &Operation<Plan>,
    duration: Duration,
) -> Result<Response<Plan>, Failure> {
    progress::say(&format!("watching the traffic of every node for {}", show(duration)));
    let response = server.call_within(env, operation, duration + COLLECTION_TIMEOUT).await?;
    require_all_nodes(&response.document.unwatched)?;
    Ok(response)
}

fn require_all_nodes(unwatched: &[UnobservedNode]) -> Result<(), Failure> {
    let describe = |it: &UnobservedNode| {
        format!("{} could not be watched: {}", plain(&it.node), plain(&it.reason))
    };
    let missing = Vec::from_iter(unwatched.iter().map(describe));
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Other(format!(
        "{} A split could break requests that were not seen, so retry when every member can be \
         watched. If a member is permanently lost, remove it with `quorate member remove`",
        missing.join(" ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By default, a replaced voter stays a member forever even if it is unreachable, so advice to
    /// only retry would never help.
    #[test]
    fn traffic_sampling_that_misses_an_unreachable_node_suggests_member_remove() {
        let lost =
            UnobservedNode { node: "n1".to_owned(), reason: "it is unreachable.".to_owned() };
        let result = require_all_nodes(&[lost]);
        assert!(matches!(result, Err(Failure::Other(it)) if it.contains("quorate member remove")));
    }
}
