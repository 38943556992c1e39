//! Caches recently read or written records by key, so that a GET of a hot key is as fast as with
//! the memory engine.
//!
//! Invariant: a cached record is always current. Every put and delete updates the cache, and a
//! record that another thread has read is admitted only if it can't be stale.

use std::hash::{BuildHasher, Hasher, RandomState};

use bytes::Bytes;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Memory that a record takes besides its bytes: its slot, its handle, two allocations.
const OVERHEAD_BYTES: u64 = 160;
/// The expected size of a record. The cache allocates its hash tables up front for records of this
/// size, so that the tables never grow in the middle of a command.
const EXPECTED_BYTES: u64 = 384;
/// The maximum size of a cached record, as a divisor of the cache size.
const SHARE: u64 = 16;
/// Values shorter than this are copied, because a value may be a slice of a table block and would
/// keep the whole block alive.
const COPIED_BYTES: usize = 4096;

/// A full cache puts new records into a probation queue, and evicts records that pass through the
/// queue unused. Prefetched records are unused until their log entry is applied, so they are read
/// from the disk twice unless they all fit. This size is twice the target size of a log entry.
const PROBATION_BYTES: u64 = 2 * 1024 * 1024;
/// The default of `quick_cache`, which is sufficient for large caches.
const PROBATION_PERCENT_MIN: u64 = 3;
/// Reserves most of a small cache for records that are in use.
const PROBATION_PERCENT_MAX: u64 = 25;

/// Hashes keys with a seed of this process, so that nobody can choose keys that collide.
#[derive(Clone)]
struct SeededHasher(u64);

impl BuildHasher for SeededHasher {
    type Hasher = KeyHasher;

    fn build_hasher(&self) -> KeyHasher {
        KeyHasher(self.0)
    }
}

struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    /// The length of a slice is not hashed: the bytes that follow are enough.
    fn write_usize(&mut self, _length: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone)]
struct RecordWeigher;

impl Weighter<Box<[u8]>, Option<Bytes>> for RecordWeigher {
    fn weight(&self, key: &Box<[u8]>, value: &Option<Bytes>) -> u64 {
        (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64 + OVERHEAD_BYTES
    }
}

type InnerCache = Cache<
    Box<[u8]>,
    Option<Bytes>,
    RecordWeigher,
    SeededHasher,
    DefaultLifecycle<Box<[u8]>, Option<Bytes>>,
>;

/// A size-limited cache of records, which also caches the absence of keys.
pub(super) struct RecordCache {
    records: InnerCache,
    value_bytes_max: usize,
}

impl RecordCache {
    /// A cache of `bytes` bytes.
    pub(super) fn new(bytes: u64) -> Self {
        let expected = usize::try_from(bytes / EXPECTED_BYTES).unwrap_or(usize::MAX).max(1);
        let seed = SeededHasher(RandomState::new().hash_one(0));
        let probation_percent = (100 * PROBATION_BYTES / bytes.max(1))
            .clamp(PROBATION_PERCENT_MIN, PROBATION_PERCENT_MAX);
        let options = OptionsBuilder::new()
            .estimated_items_capacity(expected)
            .weight_capacity(bytes)
            .hot_allocation((100 - probation_percent) as f64 / 100.0)
            .build()
            .expect("both capacities are set");
        let mut records =
            Cache::with_options(options, RecordWeigher, seed, DefaultLifecycle::default());
        records.reserve(expected);
        Self { records, value_bytes_max: usize::try_from(bytes / SHARE).unwrap_or(usize::MAX) }
    }

    /// Returns the cached value of `key`, `Some(None)` if the key is known to be absent, or `None`
    /// on a cache miss.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.records.get(key)
    }

    /// Returns true if the cache has the value or the absence of `key`.
    pub(super) fn knows(&self, key: &[u8]) -> bool {
        self.records.contains_key(key)
    }

    /// Sets the value of `key`, if it is in the cache, to what `value` returns, which is `len`
    /// bytes long. Keys that nobody has read are not added: a load of new keys would drive out
    /// records that are in use, and new keys are in the overlay for a while anyway.
    pub(super) fn put(&mut self, key: &[u8], len: usize, value: impl FnOnce() -> Bytes) {
        // Records with an empty value are index entries, which are scanned but never looked up.
        if len > 0 && len <= self.value_bytes_max {
            let Some(mut known) = self.records.get_mut(key) else { return };
            if known.is_some() {
                *known = Some(value());
                return;
            }
        }
        self.forget(key);
    }

    /// Removes `key` from the cache.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.records.remove(key);
    }

    /// Caches the result of reading `key` from the tree.
    pub(super) fn admit(&mut self, key: Box<[u8]>, value: Option<Bytes>) {
        let value = value.map(|value| {
            if value.len() < COPIED_BYTES { Bytes::copy_from_slice(&value) } else { value }
        });
        if value.as_ref().is_none_or(|value| value.len() <= self.value_bytes_max) {
            self.records.insert(key, value);
        }
    }

    /// Records that `key` is absent. Returns true if a record was evicted, or if `key` was not
    /// admitted.
    pub(super) fn admit_absent(&mut self, key: &[u8]) -> bool {
        if self.knows(key) {
            return false;
        }
        let before = self.records.len();
        self.admit(key.into(), None);
        self.records.len() <= before
    }

    /// Forgets everything.
    pub(super) fn clear(&mut self) {
        self.records.clear();
    }

    /// Returns the size of the cached records in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.records.weight()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(cache: &mut RecordCache, key: &[u8], value: &Bytes) {
        cache.put(key, value.len(), || value.clone());
    }

    #[test]
    fn a_put_updates_or_invalidates_a_cached_record_but_never_adds_one() {
        let mut cache = RecordCache::new(1024 * 1024);
        let value = Bytes::from_static(b"value");
        put(&mut cache, b"k", &value);
        assert_eq!(cache.get(b"k"), None, "nobody has asked for it");
        cache.admit((*b"k").into(), Some(value.clone()));
        assert_eq!(cache.get(b"k"), Some(&Some(value)));
        let longer = Bytes::from_static(b"longer value");
        put(&mut cache, b"k", &longer);
        assert_eq!(cache.get(b"k"), Some(&Some(longer.clone())));
        cache.admit((*b"absent").into(), None);
        assert_eq!((cache.get(b"absent"), cache.get(b"other")), (Some(&None), None));
        put(&mut cache, b"absent", &longer);
        assert!(!cache.knows(b"absent"), "what was known is wrong");
        cache.forget(b"k");
        assert!(!cache.knows(b"k"));
        cache.admit((*b"k").into(), Some(longer));
        put(&mut cache, b"k", &Bytes::new());
        assert!(!cache.knows(b"k"), "an index record is not kept, and what was known is wrong");
    }

    #[test]
    fn the_cache_stays_within_its_size_and_keeps_hot_records() {
        let mut cache = RecordCache::new(1024 * 1024);
        let value = Bytes::from(vec![1; 1000]);
        for n in 0..100_000_u32 {
            cache.admit(Box::from(n.to_be_bytes()), Some(value.clone()));
            assert!(cache.bytes() <= 1024 * 1024);
            if n > 0 {
                cache.get(&0_u32.to_be_bytes());
            }
        }
        assert!(cache.knows(&0_u32.to_be_bytes()), "what is asked for stays");
        put(&mut cache, &0_u32.to_be_bytes(), &Bytes::from(vec![1; 100_000]));
        assert!(!cache.knows(&0_u32.to_be_bytes()), "too large now");
    }
}
