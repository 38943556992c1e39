//! Schedules flushes for an engine that persists its own state and so needs no snapshot files.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus::{Index, MembershipConfig, SnapshotMetadata};
use quorate_env::Mono;

use crate::context::disk_share::RETRY;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;

/// The engine flushes when the log that a restart would replay exceeds `snapshot_log_bytes` divided
/// by this. Flushing earlier makes restarts faster, but merging the many small sorted runs costs
/// much CPU time.
const REPLAYED_SHARE: u64 = 2;

/// Flushing for fewer bytes of log than this is not worth the syncs.
const REPLAYED_BYTES_MIN: u64 = 1024 * 1024;

/// How often the engine checks for disk space that it can reclaim.
const TIDIED_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct FlushScheduler {
    /// The Raft configuration after each membership change that the engine has not yet made
    /// durable.
    pub(super) configurations: VecDeque<(Index, MembershipConfig)>,
    pub(super) durable: Index,
    /// The applied index at the last request for a flush.
    checkpoint: Index,
    /// The earliest time at which a flush is retried on a full disk.
    retry_at: Mono,
    /// When the engine was last asked to reclaim disk space.
    tidied_at: Option<Mono>,
    /// The work of applying the entries since the last flush, converted to the size of an ordinary
    /// log that would take as long to replay.
    pub(super) replay_bytes: u64,
}

impl FlushScheduler {
    /// Compacts the Raft log if the engine's durable index has advanced.
    pub(super) fn engine_worked(&mut self, on: &mut ReplicaContext) -> Result<(), FatalError> {
        let index = Index(on.keyspace().engine().durable_applied());
        if index <= self.durable {
            return Ok(());
        }
        self.durable = index;
        let at = self.configurations.partition_point(|(changed_at, _)| *changed_at <= index);
        let changed = self.configurations.drain(..at).next_back().map(|(_, it)| it);
        let Some(group) = on.group() else { return Ok(()) };
        let configuration = changed.or_else(|| group.snapshot().map(|it| it.configuration.clone()));
        if let (Some(term), Some(configuration)) = (group.term_at(index), configuration) {
            on.offer_to_members(&SnapshotMetadata { index, term, configuration });
            on.cut_log(index)?;
            tracing::debug!(index = index.0, "engine flushed");
        }
        Ok(())
    }

    /// On each tick: flushes if the log has grown, offers the current state to a follower that
    /// needs a snapshot, and retries after a full disk. `is_busy` is true while a worker thread is
    /// applying entries to the engine.
    pub(super) fn on_tick(
        &mut self,
        on: &mut ReplicaContext,
        is_busy: bool,
    ) -> Result<(), FatalError> {
        on.cut_what_is_kept(self.durable)?;
        let (now, full) = (on.now(), on.keyspace().engine().stats().disk_full);
        let Some(group) = &mut on.group else { return Ok(()) };
        // Count only the log after the last requested flush, because that flush covers the earlier
        // entries.
        let log_bytes = group.log_bytes_since(self.durable.max(self.checkpoint));
        let pauses = !is_busy && full && now < self.retry_at;
        // The follower is sent a view of the current state, so no flush is needed first.
        if group.take_snapshot_wanted()
            && !pauses
            && let Some(mark) = on.present_mark()
        {
            on.offer_to_members(&mark);
        }
        if is_busy || pauses {
            return Ok(());
        }
        let (most, share, applied) = (on.settings.snapshot_log_bytes, &on.disk_share, on.applied());
        let limit =
            (most.min(share.log_bytes()) / REPLAYED_SHARE).max(most.min(REPLAYED_BYTES_MIN));
        // Deleted and overwritten data free their space only after a flush, and so does the log.
        let is_time = now >= self.retry_at || share.is_sparing;
        let needs_space = share.takes_too_much()
            || on.log.borrow().is_limited()
            || on.snapshot_asked_after().is_some_and(|index| index >= self.durable);
        let frees = needs_space && is_time && applied > self.checkpoint;
        if full || log_bytes.max(self.replay_bytes) > limit || frees {
            (self.checkpoint, self.replay_bytes, self.retry_at) = (applied, 0, now + RETRY);
            on.machine.flush_soon();
            on.start_engine_work();
        }
        if self.tidied_at.is_none_or(|at| now.since(at) >= TIDIED_EVERY) {
            self.tidied_at = Some(now);
            if let Some(background) = on.machine.background() {
                background.keep_to(on.settings.share.members());
                background.tidy(on.disk_share.free_bytes);
            }
            on.start_engine_work();
        }
        Ok(())
    }
}
