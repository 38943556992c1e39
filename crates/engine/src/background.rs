//! Defines the interface for the background work of disk-backed engines: prefetching, flushing and
//! compaction on other threads.

use crate::engine::EngineError;
use crate::work::{BackgroundJob, FetchJob, FetchResult, PrefetchRequest};

/// Defines ranges of keys that are mostly read together. The keys of a range share their first
/// byte, `space`, and the big-endian number in their next eight bytes. New ranges should get rising
/// numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeGrouping {
    /// The first byte of every key in these ranges. It must be below 255.
    pub space: u8,
    /// The keys of a range whose next byte is at least this high form the range's *tail*. If a
    /// range is too large for the cache, its tail is cached alone.
    pub tail: u8,
}

impl RangeGrouping {
    /// The length of the prefix that all keys of a range share.
    pub(crate) const PREFIX_BYTES: usize = 1 + size_of::<u64>();

    /// The number of the range that `key` is in.
    #[inline]
    pub(crate) fn number_of(self, key: &[u8]) -> Option<u64> {
        let (_, rest) = key.split_first().filter(|(space, _)| **space == self.space)?;
        rest.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Returns the first key of range `number`, and the first key after that range.
    pub(crate) fn range(self, number: u64) -> (Vec<u8>, Vec<u8>) {
        let from = [&[self.space][..], &number.to_be_bytes()].concat();
        let mut to = from.clone();
        while to.pop_if(|last| *last == u8::MAX).is_some() {}
        to.last_mut().into_iter().for_each(|last| *last += 1);
        (from, to)
    }

    /// True if all keys from `from` to `to` (excluded; empty: to the end) are in one range.
    pub(crate) fn is_one_range(self, from: &[u8], to: &[u8]) -> bool {
        let Some(number) = self.number_of(from).filter(|_| !to.is_empty()) else { return false };
        if self.number_of(to) == Some(number) {
            return true;
        }
        to <= self.range(number).1.as_slice()
    }
}

/// The background work of an engine; see [`crate::Engine::background`]. The default methods suit an
/// engine without background work.
pub trait BackgroundOps {
    /// Returns the disk reads that bring all of `needs` into memory. Returns `None` if no read is
    /// needed, or if the engine already holds too much prefetched data. The engine may cache
    /// whatever it determines without a disk read.
    fn fetch(&mut self, _needs: &[PrefetchRequest]) -> Option<FetchJob> {
        None
    }

    /// Lets the engine cache the frequently used ranges of `grouping` in full. Called before the
    /// first batch, and may block on the disk.
    ///
    /// # Errors
    /// The data is corrupt, or a disk operation failed.
    fn group_keys(&mut self, _grouping: RangeGrouping) -> Result<(), EngineError> {
        Ok(())
    }

    /// True if the range of `key` is in memory from `key` on: see [`BackgroundOps::group_keys`].
    fn has_range_of(&self, _key: &[u8]) -> bool {
        false
    }

    /// Caches records that another thread has read, unless they may have become stale.
    fn admit(&mut self, _fetched: FetchResult) {}

    /// Pins records that another thread has prefetched for the next batch. They stay in memory
    /// until [`BackgroundOps::release`], even if the caches evict them. Returns false, and keeps
    /// nothing, if they may be stale.
    fn hold(&mut self, fetched: FetchResult) -> bool {
        self.admit(fetched);
        true
    }

    /// Drops the records kept by [`BackgroundOps::hold`]. Call it once their batch is written.
    fn release(&mut self) {}

    /// Returns a blocking job to run on another thread. Call this until it returns `None`. Jobs of
    /// the same kind must run sequentially, while different kinds should run concurrently.
    fn take_work(&mut self) -> Option<BackgroundJob> {
        None
    }

    /// Processes the results of background jobs. Call this whenever a job has finished.
    ///
    /// # Errors
    /// The data is corrupt or a disk operation failed, so the replica must stop. A full disk is not
    /// an error: see [`crate::EngineStats::disk_full`].
    fn settle(&mut self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns false if the next batch should wait for background work, because memory is full of
    /// records that are not yet durable. A batch that is written anyway is accepted.
    fn has_space(&self) -> bool {
        true
    }

    /// Asks the engine to make everything applied so far durable soon, and to retry work that
    /// failed on a full disk.
    fn checkpoint(&mut self) {}

    /// Tells the engine whether the disk is nearly full. While it is, the engine reclaims the space
    /// of deleted data as soon as the deletion is durable, however much rewriting that takes.
    fn save_space(&mut self, is_short: bool) {
        let _ = is_short;
    }

    /// Limits the engine's caches to one of `parts` equal shares of the process's cache memory.
    /// Call this between batches.
    fn keep_to(&mut self, parts: u16) {
        let _ = parts;
    }

    /// Lets the engine reclaim the space of deleted and overwritten data even when there are hardly
    /// any writes. Call this about once a second with the free bytes on the disk.
    fn tidy(&mut self, free_bytes: u64) {
        let _ = free_bytes;
    }
}
