//! Notices a move or a split whose copy makes no progress, whatever the cause. The root's leader
//! reports that as the obstacle if it knows no more specific one.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::duration;
use quorate_api::shards::ShardId;
use quorate_env::Mono;

use super::overview::ClusterOverview;

const BLOCKED_AFTER: Duration = Duration::from_secs(60);

/// One copy of a shard's data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Transfer {
    /// The version of the layout that started the operation.
    version: u64,
    shard: ShardId,
    target: String,
}

/// What was last reported about a [`Transfer`].
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// How much of the log the target lacks; `u64::MAX` until it has its snapshot.
    missing: u64,
    /// The snapshot bytes that the target is receiving, for all its shards.
    arriving_bytes: u64,
    progressed_at: Mono,
}

#[derive(Debug, Default)]
pub(super) struct Watchdog(BTreeMap<Transfer, Sample>);

impl Watchdog {
    /// Samples all copies. Returns an obstacle if one of them has not progressed for too long.
    pub(super) fn observe(&mut self, overview: &ClusterOverview, now: Mono) -> Option<String> {
        let before = std::mem::take(&mut self.0);
        for (transfer, missing) in transfers(overview) {
            let missing = missing.unwrap_or(u64::MAX);
            let load = overview.table.loads.get(&transfer.target);
            let arriving_bytes = load.map_or(0, |load| load.arriving_bytes);
            let unchanged = before.get(&transfer).filter(|last| {
                missing > 0 && missing >= last.missing && arriving_bytes == last.arriving_bytes
            });
            let progressed_at = unchanged.map_or(now, |last| last.progressed_at);
            self.0.insert(transfer, Sample { missing, arriving_bytes, progressed_at });
        }
        let (Transfer { shard, target, .. }, _) =
            self.0.iter().find(|(_, it)| now.since(it.progressed_at) >= BLOCKED_AFTER)?;
        Some(format!(
            "the copy of shard {shard} to {target} has made no progress for {}; check the log, the \
             disk and the network of {target}",
            duration::show(BLOCKED_AFTER)
        ))
    }
}

/// The copies in progress, and how much of the log each target lacks.
fn transfers(overview: &ClusterOverview) -> Vec<(Transfer, Option<u64>)> {
    let mut all = Vec::new();
    for begun in overview.layout.moves.iter().filter(|it| it.has_begun()) {
        let Some(target) = begun.to.clone() else { continue };
        let row = overview.table.shards.get(&begun.shard).and_then(|row| row.member(&target));
        // The promotion counts as one more entry, so a learner that is never promoted is noticed.
        let lag = row.filter(|row| row.matched > 0).map(|row| row.lag + u64::from(!row.voter));
        all.push((Transfer { version: begun.begun_in, shard: begun.shard, target }, lag));
    }
    if let Some((plan, progress)) =
        overview.layout.split.as_ref().zip(overview.table.progress.as_ref())
        && plan.number == progress.number
    {
        for (target, missing) in progress.learners.iter().cloned() {
            all.push((Transfer { version: plan.number, shard: plan.child, target }, missing));
        }
    }
    all
}
