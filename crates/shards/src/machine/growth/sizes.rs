//! How much data a split of each shard would divide. Its reported size won't do: the files of the
//! disk engine shrink long after a split, and the databases 1 to 15 stay whole. A growth would
//! halve the same shard again and again, and shards are never merged.

use std::collections::BTreeMap;

use quorate_api::Error;
use quorate_api::shards::{ShardId, Slots};

use crate::machine::overview::ClusterOverview;
use crate::machine::requests::{ShardRequest, codec};
use crate::machine::{Machine, Work};

/// A shard with less than this is judged and halved by its slots. Its keys say little about those
/// that will come.
const SMALL_BYTES: u64 = 1 << 20;

/// The bytes that the root's leader has found in this growth, or why it could not, by a shard and
/// the number of its slots. So only the two halves of a split are asked again.
pub(in crate::machine) type Samples = BTreeMap<(ShardId, usize), Result<u64, Error>>;

/// The bytes of the shards that are not small.
pub(super) type Sizes = BTreeMap<ShardId, u64>;

/// `None` while shards are asked.
pub(super) fn of(machine: &Machine, overview: &ClusterOverview) -> Result<Option<Sizes>, String> {
    let (mut sizes, mut lacking, mut failure) = (Sizes::new(), Vec::new(), None);
    let status = |shard| overview.table.shards.get(&shard).map(|row| &row.status);
    for (shard, slots) in overview.layout.map.iter().filter(|(_, slots)| slots.count() > 1) {
        match machine.0.samples.borrow().get(&(shard, slots.count())) {
            Some(&Ok(bytes)) => sizes.extend((bytes >= SMALL_BYTES).then_some((shard, bytes))),
            Some(Err(error)) => {
                failure = Some(format!("the size of shard {shard} can't be found: {error}"));
                lacking.push((shard, slots.clone()));
            }
            None if status(shard).is_some_and(|it| it.engine_payload_bytes < SMALL_BYTES) => {}
            None => lacking.push((shard, slots.clone())),
        }
    }
    if lacking.is_empty() {
        return Ok(Some(sizes));
    }
    let mut shards = lacking.iter().map(|(shard, _)| *shard);
    let leaderless = shards.find(|shard| status(*shard).is_none_or(|it| it.leader == 0));
    let theirs = machine.clone();
    machine.begin(Work::Sample, async move {
        for (shard, slots) in lacking {
            let found = theirs.middle(shard, &slots).await;
            tracing::debug!(?found, "the middle and the size of shard {shard}");
            let has_failed = found.is_err();
            let bytes = found.map(|(_, bytes)| bytes);
            theirs.0.samples.borrow_mut().insert((shard, slots.count()), bytes);
            if has_failed {
                return false;
            }
        }
        true
    });
    let leaderless = leaderless.map(|shard| format!("shard {shard} has no leader"));
    leaderless.or(failure).map_or(Ok(None), Err)
}

impl Machine {
    /// The highest of `slots` that have about half of the data of `shard`.
    pub(super) async fn upper_half(&self, shard: ShardId, slots: Slots) -> Result<Slots, Error> {
        let (middle, _) = self.middle(shard, &slots).await?;
        Ok(slots.filter(|slot| slot >= middle))
    }

    async fn middle(&self, shard: ShardId, slots: &Slots) -> Result<(u16, u64), Error> {
        codec::decode_middle(self.ask_for_piece(shard, ShardRequest::Middle(slots.clone())).await?)
    }
}
