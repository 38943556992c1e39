//! A bit set of Raft group IDs.

use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::ShardId;

/// A set of Raft groups, with one bit for the root group and one for each possible shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupSet([u64; SHARDS_MAX / 64 + 1]);

impl GroupSet {
    pub(super) const ALL: Self = Self([u64::MAX; SHARDS_MAX / 64 + 1]);

    #[inline]
    pub(super) fn contains(self, shard: ShardId) -> bool {
        self.0.get(usize::from(shard.0 / 64)).is_some_and(|word| word >> (shard.0 % 64) & 1 == 1)
    }

    #[inline]
    pub(super) fn add(&mut self, shard: ShardId) {
        if let Some(word) = self.0.get_mut(usize::from(shard.0 / 64)) {
            *word |= 1 << (shard.0 % 64);
        }
    }
}

impl FromIterator<ShardId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = ShardId>>(shards: I) -> Self {
        let mut set = Self::default();
        shards.into_iter().for_each(|shard| set.add(shard));
        set
    }
}
