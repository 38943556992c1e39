//! Detects a move or a split whose data transfer makes no progress, whatever the cause. The root
//! group's leader reports the stall to the operator unless it knows a more specific cause.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::duration;
use quorate_api::shards::ShardId;
use quorate_env::Mono;

use super::overview::ClusterOverview;

const BLOCKED_AFTER: Duration = Duration::from_secs(60);
/// Once a snapshot transfer has restarted this many times, received bytes count as progress only
/// when they exceed the furthest earlier attempt.
const RESTARTS_MAX: u64 = 3;

/// Identifies one transfer of a shard's data to a target node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TransferKey {
    /// The version of the layout that started the operation.
    version: u64,
    shard: ShardId,
    target: String,
}

/// The most recently reported progress of a [`TransferKey`].
#[derive(Clone, Copy, Debug)]
struct ProgressSample {
    /// How far the target node lags behind the log: in entries for a move, and in bytes for a
    /// split. `u64::MAX` until the target has received its snapshot.
    missing: u64,
    /// The bytes that the target node has received so far of all its incoming shard snapshots.
    arriving_bytes: u64,
    /// The highest value of `arriving_bytes` so far.
    peak_bytes: u64,
    /// How often `arriving_bytes` has decreased.
    restarts: u64,
    progressed_at: Mono,
}

impl ProgressSample {
    fn first(now: Mono) -> Self {
        Self {
            missing: u64::MAX,
            arriving_bytes: 0,
            peak_bytes: 0,
            restarts: 0,
            progressed_at: now,
        }
    }

    fn update(&mut self, missing: u64, arriving_bytes: u64, now: Mono) {
        if arriving_bytes < self.arriving_bytes {
            self.restarts += 1;
        }
        let is_receiving = if self.restarts < RESTARTS_MAX {
            arriving_bytes != self.arriving_bytes
        } else {
            arriving_bytes > self.peak_bytes
        };
        if is_receiving || missing == 0 || missing < self.missing {
            self.progressed_at = now;
        }
        self.missing = missing;
        self.arriving_bytes = arriving_bytes;
        self.peak_bytes = self.peak_bytes.max(arriving_bytes);
    }
}

#[derive(Debug, Default)]
pub(super) struct Watchdog(BTreeMap<TransferKey, ProgressSample>);

impl Watchdog {
    /// Samples the progress of all data transfers. Returns a message for the operator if a transfer
    /// has made no progress for [`BLOCKED_AFTER`].
    pub(super) fn observe(&mut self, overview: &ClusterOverview, now: Mono) -> Option<String> {
        let before = std::mem::take(&mut self.0);
        let transfers = transfers(overview);
        let awaited = transfers.iter().filter(|(_, missing)| missing.is_none()).count();
        let awaited_before = before.values().filter(|sample| sample.missing == u64::MAX).count();
        for (transfer, missing) in transfers {
            let missing = missing.unwrap_or(u64::MAX);
            let load = overview.table.loads.get(&transfer.target);
            let arriving_bytes = load.map_or(0, |load| load.arriving_bytes);
            let mut sample = before.get(&transfer).copied().unwrap_or(ProgressSample::first(now));
            sample.update(missing, arriving_bytes, now);
            if awaited < awaited_before {
                // A completed snapshot of another shard also lowers the target's byte count.
                sample.restarts = 0;
                sample.peak_bytes = 0;
            }
            self.0.insert(transfer, sample);
        }
        let (TransferKey { shard, target, .. }, _) =
            self.0.iter().find(|(_, sample)| now.since(sample.progressed_at) >= BLOCKED_AFTER)?;
        Some(format!(
            "the copy of shard {shard} to {target} has made no progress for {}; check the log, the \
             disk and the network of {target}",
            duration::show(BLOCKED_AFTER)
        ))
    }
}

/// Returns the data transfers in progress, each with its target's replication lag if that is known.
fn transfers(overview: &ClusterOverview) -> Vec<(TransferKey, Option<u64>)> {
    let mut all = Vec::new();
    for begun in overview.layout.moves.iter().filter(|it| it.has_begun()) {
        let Some(target) = begun.to.clone() else { continue };
        let row = overview.table.shards.get(&begun.shard).and_then(|row| row.member(&target));
        // Count a pending promotion as one entry of lag, so that the watchdog also detects a
        // learner that has caught up but is never promoted.
        let lag = row.filter(|row| row.matched > 0).map(|row| row.lag + u64::from(!row.voter));
        all.push((TransferKey { version: begun.begun_in, shard: begun.shard, target }, lag));
    }
    if let Some((plan, progress)) =
        overview.layout.split.as_ref().zip(overview.table.progress.as_ref())
        && plan.number == progress.number
    {
        for (target, missing) in progress.learners.iter().cloned() {
            all.push((TransferKey { version: plan.number, shard: plan.child, target }, missing));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_keeps_restarting_stops_counting_as_progress() {
        let second = |second| Mono(Duration::from_secs(second));
        let mut sample = ProgressSample::first(second(0));
        for time in 1..100 {
            sample.update(u64::MAX, time % 10, second(time));
        }
        assert_eq!(sample.progressed_at, second(29));
        sample.update(u64::MAX, 10, second(100));
        assert_eq!(sample.progressed_at, second(100));
    }
}
