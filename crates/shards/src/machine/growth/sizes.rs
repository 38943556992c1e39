//! Estimates how much data a split of each shard would divide, by sampling the shard's keys.
//!
//! A shard's reported size is unsuitable: the disk engine's files shrink only long after a split,
//! and the default namespace is divided only in database 0. With reported sizes, the planner would
//! split the same shard repeatedly, which cannot be undone.

use std::collections::BTreeMap;

use quorate_api::Error;
use quorate_api::shards::{ShardId, Slots};

use crate::machine::overview::ClusterOverview;
use crate::machine::requests::{ShardRequest, codec};
use crate::machine::{OperationKey, ShardHost};

/// A shard with less data than this is ranked and split by slot count instead of by data size,
/// because so few keys do not predict the distribution of future keys.
const SMALL_BYTES: u64 = 1 << 20;

/// Caches each shard's sampled size in bytes, or the sampling error, while shards are being added.
/// The key includes the shard's slot count, so only the two halves of a split are sampled again.
pub(in crate::machine) type Samples = BTreeMap<(ShardId, usize), Result<u64, Error>>;

/// The sampled size in bytes of each shard that contains at least [`SMALL_BYTES`] of data.
pub(super) type ShardSizes = BTreeMap<ShardId, u64>;

/// Returns the sampled shard sizes. If samples are missing, requests them in the background and
/// returns `None`, or an error message if a shard cannot be sampled.
pub(super) fn of(
    machine: &ShardHost,
    overview: &ClusterOverview,
) -> Result<Option<ShardSizes>, String> {
    let mut sizes = ShardSizes::new();
    let mut unsampled = Vec::new();
    let mut failure = None;
    let status = |shard| overview.table.shards.get(&shard).map(|row| &row.status);
    for (shard, slots) in super::target::divisible(&overview.layout) {
        match machine.0.samples.borrow().get(&(shard, slots.count())) {
            Some(&Ok(bytes)) if bytes < SMALL_BYTES => {}
            Some(&Ok(bytes)) => {
                sizes.insert(shard, bytes);
            }
            Some(Err(error)) => {
                failure = Some(format!("the size of shard {shard} can't be determined: {error}"));
                unsampled.push((shard, slots.clone()));
            }
            None if status(shard)
                .is_some_and(|reported| reported.engine_payload_bytes < SMALL_BYTES) => {}
            None => unsampled.push((shard, slots.clone())),
        }
    }
    if unsampled.is_empty() {
        return Ok(Some(sizes));
    }
    let mut shards = unsampled.iter().map(|(shard, _)| *shard);
    let leaderless =
        shards.find(|shard| status(*shard).is_none_or(|reported| reported.leader == 0));
    let sampler = machine.clone();
    machine.spawn_exclusive(OperationKey::Sample, async move {
        for (shard, slots) in unsampled {
            let found = sampler.sample_median(shard, &slots).await;
            tracing::debug!(?found, "the middle and the size of shard {shard}");
            let has_failed = found.is_err();
            let bytes = found.map(|(_, bytes)| bytes);
            sampler.0.samples.borrow_mut().insert((shard, slots.count()), bytes);
            if has_failed {
                return false;
            }
        }
        true
    });
    let leaderless = leaderless.map(|shard| format!("shard {shard} has no leader"));
    leaderless.or(failure).map_or(Ok(None), Err)
}

impl ShardHost {
    /// Returns the highest-numbered slots of `slots` that together contain about half of the data
    /// in `shard`.
    pub(super) async fn upper_half(&self, shard: ShardId, slots: Slots) -> Result<Slots, Error> {
        let (median, _) = self.sample_median(shard, &slots).await?;
        Ok(slots.filter(|slot| slot >= median))
    }

    /// Asks `shard` for the slot that divides the data of `slots` in half, and for the total size
    /// of that data in bytes.
    async fn sample_median(&self, shard: ShardId, slots: &Slots) -> Result<(u16, u64), Error> {
        codec::decode_median(
            self.request_first_piece(shard, ShardRequest::Median(slots.clone())).await?,
        )
    }
}
