//! Caches the results of PFCOUNT. The cache is local to the node and is not part of the replicated
//! state.

use std::sync::{Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of cached estimates. Each key has one slot, which it shares with other keys.
const SLOTS: usize = 8192;
/// The estimates of longer keys are not cached, which bounds the cache to about 2 MiB.
const KEY_BYTES_MAX: usize = 200;

/// Identifies one value of a key. Every write gives the key a new revision, so a cached estimate
/// never needs to be invalidated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueVersion<'a> {
    /// The physical database, which stays the same in a SWAPDB.
    pub(crate) physical: u32,
    pub(crate) key: &'a [u8],
    pub(crate) revision: u64,
}

impl ValueVersion<'_> {
    fn slot(self) -> usize {
        let hash = xxh3_64_with_seed(self.key, self.physical.into());
        usize::try_from(hash % SLOTS as u64).unwrap_or_default()
    }
}

#[derive(Debug)]
struct CachedEstimate {
    physical: u32,
    key: Box<[u8]>,
    revision: u64,
    estimate: i64,
}

/// The slots, which are allocated on first use. The event loop and the worker threads share them.
#[derive(Debug, Default)]
pub(crate) struct EstimateCache(Mutex<Vec<Option<CachedEstimate>>>);

impl EstimateCache {
    fn slots(&self) -> MutexGuard<'_, Vec<Option<CachedEstimate>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, version: ValueVersion<'_>) -> Option<i64> {
        let slots = self.slots();
        let known = slots.get(version.slot())?.as_ref()?;
        let is_same = (known.revision, known.physical, &*known.key)
            == (version.revision, version.physical, version.key);
        is_same.then_some(known.estimate)
    }

    pub(crate) fn put(&self, version: ValueVersion<'_>, estimate: i64) {
        let ValueVersion { physical, key, revision } = version;
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        let mut slots = self.slots();
        slots.resize_with(SLOTS, || None);
        if let Some(slot) = slots.get_mut(version.slot()) {
            *slot = Some(CachedEstimate { physical, key: key.into(), revision, estimate });
        }
    }
}
