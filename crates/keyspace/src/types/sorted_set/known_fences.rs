//! Caches the *fences* of a large sorted set for the duration of one command. A fence is a record
//! that counts the members in one range of the score index.
//!
//! Adding or removing a member requires a search for its fence. In the disk engine, that search
//! consults every sorted run of tables and takes much longer than writing the member. Once a
//! command has performed more searches than there are fences, it therefore loads all fences and
//! searches the in-memory copy instead.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use quorate_engine::EngineError;

use super::order::{Direction, END, RankFence, START, ScoreIndex, fence_key};
use crate::context::applying::WriteContext;
use crate::layout::space::{KeyBuf, damaged};
use crate::types::dictionary::CollectionMeta;

/// With fewer searches than this, loading all fences into memory is not worthwhile.
const SEARCHES_MIN: u64 = 16;
/// A fence's key can be as long as a member. If the fences total more bytes than this, no copy is
/// made.
const COPY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Looks up and changes fences. Every change must go through this type, or its copy would be stale.
#[derive(Default)]
pub(super) struct FenceCache {
    searches: u64,
    copy: CacheState,
}

#[derive(Default)]
enum CacheState {
    #[default]
    NotYet,
    /// The count of every fence, by its key.
    Whole(BTreeMap<Vec<u8>, u64>),
    TooLarge,
}

impl FenceCache {
    /// Returns the last fence of `level` at or before the index position `place`.
    pub(super) fn fence_of(
        &mut self,
        on: &WriteContext<'_>,
        set: &CollectionMeta,
        level: u8,
        place: &[u8],
    ) -> Result<RankFence, EngineError> {
        let order = ScoreIndex { reader: on.store.engine(), set };
        self.searches += 1;
        if matches!(self.copy, CacheState::NotYet)
            && self.searches > SEARCHES_MIN + u64::from(set.fences)
        {
            self.copy = copy_of(order)?;
        }
        let CacheState::Whole(all) = &self.copy else { return order.fence_of(level, place) };
        let (first, last) = (fence_key(set, level, START), fence_key(set, level, place));
        let bounds = (Bound::Included(first.as_slice()), Bound::Included(last.as_slice()));
        let found = all.range::<[u8], _>(bounds).next_back();
        let (key, count) = found.ok_or_else(|| damaged("fences of a sorted set"))?;
        let mut fence = KeyBuf::EMPTY;
        fence.push(key);
        Ok((fence, *count))
    }

    /// Sets the count of the fence with this key.
    pub(super) fn put(
        &mut self,
        on: &mut WriteContext<'_>,
        key: &KeyBuf,
        count: u64,
    ) -> Result<(), EngineError> {
        if let CacheState::Whole(all) = &mut self.copy {
            all.insert(key.as_slice().to_vec(), count);
        }
        on.store.put_copy(key.as_slice(), &count.to_be_bytes())
    }

    pub(super) fn delete(
        &mut self,
        on: &mut WriteContext<'_>,
        key: &KeyBuf,
    ) -> Result<(), EngineError> {
        if let CacheState::Whole(all) = &mut self.copy {
            all.remove(key.as_slice());
        }
        on.store.delete(key.as_slice())
    }
}

fn copy_of(order: ScoreIndex<'_>) -> Result<CacheState, EngineError> {
    let (mut all, mut bytes) = (BTreeMap::new(), 0);
    for level in 0..=order.set.top_level {
        order.fences(level, [START, END], Direction::Up, &mut |place, count| {
            bytes += place.len();
            all.insert(fence_key(order.set, level, place).as_slice().to_vec(), count);
            if bytes > COPY_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(if bytes > COPY_BYTES_MAX { CacheState::TooLarge } else { CacheState::Whole(all) })
}
