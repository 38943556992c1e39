//! Defines the interface that the import sources (files, replication and SCAN) implement.

use std::sync::Arc;

use quorate_client::halt::Outcome;

use super::blocks::BlockBuilder;
use super::board::SourceShard;
use super::compare::KeyComparer;
use super::record::{Position, ProgressRecord};
use super::servers::SourceTopology;
use super::survey::SourceStats;
use super::target::TargetClient;

/// A source of data to import. The methods are called in the order of their declaration.
pub(crate) trait Source: Sync {
    /// Describes the source. An import can resume another only if both have the same description.
    fn identity(&self) -> String;

    fn shards(&self) -> &[Arc<SourceShard>];

    /// `None` if the source is a file.
    fn servers(&self) -> Option<&SourceTopology> {
        None
    }

    /// Prepares to continue from `record`, and adds what is known before the copy to
    /// `source_stats`.
    fn prepare(&mut self, record: &ProgressRecord, source_stats: &mut SourceStats) -> Outcome<()>;

    /// True if the cluster must suspend expiry because commands are replayed. A command may depend
    /// on a key whose expiry time passes before the command arrives.
    fn holds_expiry(&self) -> bool;

    /// True if the cluster also keeps the expired keys that the source still counts, so that the
    /// key counts of both must match.
    fn has_exact_counts(&self) -> bool {
        self.holds_expiry()
    }

    /// Copies the shard at `at`. If it is followed, this returns only after [`Source::cut_over`].
    fn copy(&self, at: usize, from: Position, blocks: &mut BlockBuilder) -> Outcome<()>;

    /// Pauses the source's writes, and waits until the cluster has them all. Returns what the user
    /// must know about the pause. To shorten the pause, it may compare keys with `target` first.
    fn cut_over(&self, _target: &TargetClient) -> Outcome<Vec<String>> {
        Ok(Vec::new())
    }

    /// Passes the data that the cluster should now contain to `comparison`.
    fn compare(&self, source_stats: &SourceStats, comparison: &mut KeyComparer) -> Outcome<()>;
}
