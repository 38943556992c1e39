//! Defines the interface that the import sources (files, replication and SCAN) implement.

use std::sync::Arc;

use quorate_client::halt::Outcome;

use super::blocks::Blocks;
use super::board::Shard;
use super::compare::Comparison;
use super::record::{Position, Record};
use super::servers::Servers;
use super::survey::Survey;
use super::target::Target;

/// The methods are called in this order.
pub(crate) trait Source: Sync {
    /// What is imported, in words that are equal only if one can go on where the other was.
    fn identity(&self) -> String;

    fn shards(&self) -> &[Arc<Shard>];

    /// `None` if the source is a file.
    fn servers(&self) -> Option<&Servers> {
        None
    }

    /// Gets ready to go on from `record`, and tells `survey` what it can know before the copy.
    fn prepare(&mut self, record: &Record, survey: &mut Survey) -> Outcome<()>;

    /// True if commands are replayed. They rely on keys whose deadlines may pass before they
    /// arrive.
    fn holds_expiry(&self) -> bool;

    /// True if the cluster has even the expired keys that the source still counts.
    fn has_exact_counts(&self) -> bool {
        self.holds_expiry()
    }

    /// Copies the shard at `at`. If it is followed, this returns only after [`Source::cut_over`].
    fn copy(&self, at: usize, from: Position, blocks: &mut Blocks) -> Outcome<()>;

    /// Pauses the source's writes, and waits until the cluster has them all. Returns what the user
    /// must know about the pause. To shorten the pause, it may compare keys with `target` first.
    fn cut_over(&self, _target: &Target) -> Outcome<Vec<String>> {
        Ok(Vec::new())
    }

    /// Gives `comparison` what the cluster must have now.
    fn compare(&self, survey: &Survey, comparison: &mut Comparison) -> Outcome<()>;
}
