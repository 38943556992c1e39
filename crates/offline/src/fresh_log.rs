//! Creates the empty Raft log that follows the initial snapshot of a restored or recovered cluster.

use std::future::poll_fn;
use std::path::Path;

use quorate_consensus::log::{HardState, Log, LogBatch, LogConfig};
use quorate_consensus::{NodeId, ResourceShare, SnapshotMetadata};
use quorate_env::Env;
use quorate_node::directory::GROUP;

/// Durably writes an empty log to `dir` that continues after the snapshot `mark`. `shards` is the
/// cluster's number of shards.
///
/// # Errors
/// Returns a message if the log cannot be opened or written.
pub(crate) async fn write(
    env: &Env,
    dir: &Path,
    mark: &SnapshotMetadata,
    shards: u16,
) -> Result<(), String> {
    let config = LogConfig { share: ResourceShare::with_shards(shards), ..LogConfig::default() };
    let (mut log, _) = Log::open(env, dir, config).map_err(|error| error.to_string())?;
    let batch = LogBatch {
        group: GROUP,
        reset_to: Some((mark.index, mark.term)),
        hard_state: Some(HardState { term: mark.term, vote: NodeId(0), commit: mark.index }),
        sync: true,
        ..LogBatch::default()
    };
    log.submit(batch).map_err(|error| error.to_string())?;
    let done = poll_fn(|cx| log.poll_done(cx)).await;
    done.result.map_err(|error| error.to_string())
}
