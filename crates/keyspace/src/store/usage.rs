//! Tracks how recently and how often keys are used, for LRU and LFU eviction. Reads must not modify
//! records, so each node keeps this data in a separate in-memory table with these cells:
//!
//! ```text
//! LRU   hash of the key u32 | time of the last use, in steps of 16 ms u32
//! LFU   hash of the key u32 | the upper 24 bits of that time | counter u8
//! ```
//!
//! Each key hashes to a bucket of eight cells. When a bucket is full, the key that would be evicted
//! first loses its cell, and a key without a cell counts as never used. Cells are atomic because
//! worker threads also serve reads. A race between two threads can lose one access, which is
//! harmless.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::time::Duration;

use quorate_api::EvictionSettings;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::store::chance::SplitMix;

const BUCKET_CELLS: usize = 8;
const CELLS_MIN: usize = 1024;
const CELLS_MAX: usize = 1 << 26;

const STEP_MS: u64 = 16;
/// Under LRU, a key's reads are reported to other members at most once per 2 to the power of this
/// many time steps.
const NEWS_STEPS_SHIFT: u32 = 3;
/// The maximum number of reads queued for other members. Further reads are dropped, and are
/// reported if the key is read again.
const NEWS_MAX: usize = 8192;
/// The size of one reported read: the hash of the key, and its counter.
const NEWS_BYTES: usize = 5;

/// The initial LFU counter of a key. It is above 0, or a new key would be evicted first. The
/// counter then grows with the logarithm of the number of accesses, as in Redis.
const COUNTER_NEW: u8 = 5;
const MINUTE_STEPS: u64 = 60_000 / STEP_MS;

/// Identifies a key in the table. It is the same on all members, and never 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHash(u32);

impl KeyHash {
    /// Hashes `key` with its `physical` database, so that SWAPDB does not change the hash.
    pub(crate) fn of(physical: u32, key: &[u8]) -> Self {
        Self(((xxh3_64_with_seed(key, physical.into()) >> 32) as u32).max(1))
    }
}

/// The table of access times and LFU counters from which eviction chooses its victims.
#[derive(Debug)]
pub struct AccessTable {
    cells: Box<[AtomicU64]>,
    /// True for LFU, false for LRU.
    counts: bool,
    log_factor: AtomicU32,
    decay_minutes: AtomicU32,
    /// The time since the table was created.
    now_ms: AtomicU64,
    draws: AtomicU64,
    /// The cells of recent reads that have yet to be reported to other members, up to `news_len`.
    news: Box<[AtomicU64]>,
    news_len: AtomicUsize,
}

/// The content of a cell. No key has the hash 0.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AccessEntry {
    hash: u32,
    used: u32,
}

impl AccessEntry {
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    fn load(cell: &AtomicU64) -> Self {
        let bits = cell.load(Relaxed);
        Self { hash: (bits >> 32) as u32, used: bits as u32 }
    }

    fn store(self, cell: &AtomicU64) {
        cell.store(u64::from(self.hash) << 32 | u64::from(self.used), Relaxed);
    }
}

fn zeros(count: usize) -> Box<[AtomicU64]> {
    std::iter::repeat_with(AtomicU64::default).take(count).collect()
}

impl AccessTable {
    /// An empty table: for LFU if `counts` is true, otherwise for LRU.
    pub(crate) fn new(counts: bool) -> Self {
        Self::with(counts, CELLS_MIN)
    }

    fn with(counts: bool, cells: usize) -> Self {
        Self {
            cells: zeros(cells),
            counts,
            log_factor: AtomicU32::default(),
            decay_minutes: AtomicU32::default(),
            now_ms: AtomicU64::default(),
            draws: AtomicU64::default(),
            news: zeros(NEWS_MAX),
            news_len: AtomicUsize::default(),
        }
    }

    /// True for an LFU table, false for an LRU table.
    pub(crate) fn counts(&self) -> bool {
        self.counts
    }

    /// Applies the LFU settings.
    pub(crate) fn tune(&self, settings: &EvictionSettings) {
        self.log_factor.store(settings.lfu_log_factor, Relaxed);
        self.decay_minutes.store(settings.lfu_decay_minutes, Relaxed);
    }

    /// Advances the table's clock by `time`.
    pub fn advance(&self, time: Duration) {
        self.now_ms.fetch_add(u64::try_from(time.as_millis()).unwrap_or_default(), Relaxed);
    }

    #[expect(clippy::cast_possible_truncation, reason = "it wraps after two years")]
    fn now(&self) -> u32 {
        (self.now_ms.load(Relaxed) / STEP_MS) as u32
    }

    fn bucket(&self, hash: u32) -> &[AtomicU64] {
        let first = (hash as usize * BUCKET_CELLS) & (self.cells.len() - 1);
        self.cells.get(first..first + BUCKET_CELLS).unwrap_or_default()
    }

    fn find(&self, hash: u32) -> Option<AccessEntry> {
        self.bucket(hash).iter().map(AccessEntry::load).find(|cell| cell.hash == hash)
    }

    fn put(&self, new: AccessEntry) {
        let bucket = self.bucket(new.hash);
        let own = bucket.iter().find(|cell| AccessEntry::load(cell).hash == new.hash);
        let coldest = || bucket.iter().max_by_key(|cell| self.coldness_of(AccessEntry::load(cell)));
        own.or_else(coldest).into_iter().for_each(|cell| new.store(cell));
    }

    fn counter_of(&self, cell: AccessEntry) -> u8 {
        // The counter decays at the end of each period, even while the key is being used.
        let period = u64::from(self.decay_minutes.load(Relaxed)) * MINUTE_STEPS;
        let now = (self.now_ms.load(Relaxed) / STEP_MS) & !0xff;
        let then = now.saturating_sub((self.now().wrapping_sub(cell.used & !0xff) & !0xff).into());
        let decay = now.checked_div(period).map_or(0, |periods| periods - then / period);
        let [.., counter] = cell.used.to_be_bytes();
        counter.saturating_sub(u8::try_from(decay).unwrap_or(u8::MAX))
    }

    fn coldness_of(&self, cell: AccessEntry) -> u64 {
        match cell {
            AccessEntry { hash: 0, .. } => u64::MAX,
            AccessEntry { used, .. } if self.counts => {
                let age = self.now().wrapping_sub(used & !0xff);
                u64::from(u8::MAX - self.counter_of(cell)) << 32 | u64::from(age)
            }
            AccessEntry { used, .. } => self.now().wrapping_sub(used).into(),
        }
    }

    /// The cell of a key that is used now.
    fn used_now(&self, hash: u32, counter: u8) -> AccessEntry {
        let now = self.now();
        AccessEntry { hash, used: if self.counts { now & !0xff | u32::from(counter) } else { now } }
    }

    /// Adds a newly created key to the table.
    pub(crate) fn begin(&self, KeyHash(hash): KeyHash) {
        self.put(self.used_now(hash, COUNTER_NEW));
    }

    /// Records a use of the key. With `is_news`, the use is also queued for the other members.
    pub(crate) fn note(&self, KeyHash(hash): KeyHash, is_news: bool) {
        let old = self.find(hash);
        let counter = old.filter(|_| self.counts).map_or(COUNTER_NEW, |old| {
            let counter = self.counter_of(old);
            let factor = u64::from(self.log_factor.load(Relaxed));
            let odds = u64::from(counter.saturating_sub(COUNTER_NEW)) * factor + 1;
            let mut chance = SplitMix::new(self.draws.fetch_add(1, Relaxed));
            counter.saturating_add(u8::from(chance.below(odds) == 0))
        });
        let new = self.used_now(hash, counter);
        if old == Some(new) {
            return;
        }
        self.put(new);
        let shift = if self.counts { 0 } else { NEWS_STEPS_SHIFT };
        if is_news
            && old.is_none_or(|old| old.used >> shift != new.used >> shift)
            && let Some(place) = self.news.get(self.news_len.fetch_add(1, Relaxed))
        {
            new.store(place);
        }
    }

    /// Sets the key's idle time to `seconds` under LRU, or its counter to `counter` under LFU.
    pub(crate) fn restore(
        &self,
        KeyHash(hash): KeyHash,
        seconds: Option<u64>,
        counter: Option<u8>,
    ) {
        // The maximum idle time that is restored. It is half of the greatest age that a cell can
        // hold, so that the key can age further without wrapping around.
        const STEPS_MAX: u32 = u32::MAX / 2;
        match (self.counts, seconds, counter) {
            (true, _, Some(counter)) => self.put(self.used_now(hash, counter)),
            (false, Some(seconds), _) => {
                let steps = u32::try_from(seconds.saturating_mul(1000).div_ceil(STEP_MS));
                let steps = steps.map_or(STEPS_MAX, |steps| steps.min(STEPS_MAX));
                self.put(AccessEntry { hash, used: self.now().wrapping_sub(steps) });
            }
            _ => {}
        }
    }

    /// Removes a deleted key from the table.
    pub(crate) fn forget(&self, KeyHash(hash): KeyHash) {
        let own = self.bucket(hash).iter().filter(|cell| AccessEntry::load(cell).hash == hash);
        own.for_each(|cell| cell.store(0, Relaxed));
    }

    /// The higher this is, the sooner the key should be evicted.
    pub(crate) fn coldness(&self, KeyHash(hash): KeyHash) -> u64 {
        self.find(hash).map_or(u64::MAX, |cell| self.coldness_of(cell))
    }

    /// The time since the last use of the key; `None` under LFU.
    pub(crate) fn idle_time(&self, KeyHash(hash): KeyHash) -> Option<Duration> {
        let steps = self.now().wrapping_sub(self.find(hash).map_or(0, |cell| cell.used));
        (!self.counts).then(|| Duration::from_millis(u64::from(steps) * STEP_MS))
    }

    /// The counter of the key; `None` under LRU.
    pub(crate) fn frequency(&self, KeyHash(hash): KeyHash) -> Option<u8> {
        self.counts.then(|| self.find(hash).map_or(0, |cell| self.counter_of(cell)))
    }

    /// Returns the key's LFU counter. A key without a cell counts as created with the table.
    pub(crate) fn presumed_frequency(&self, KeyHash(hash): KeyHash) -> u8 {
        self.counter_of(self.find(hash).unwrap_or(AccessEntry { hash, used: COUNTER_NEW.into() }))
    }

    /// The reads since the last call, for [`AccessTable::hear`] on other members.
    pub fn take_news(&self) -> Vec<u8> {
        let cells = self.news.iter().take(self.news_len.swap(0, Relaxed)).map(AccessEntry::load);
        let encode = |cell: AccessEntry| -> [u8; NEWS_BYTES] {
            let [a, b, c, d] = cell.hash.to_be_bytes();
            [a, b, c, d, if self.counts { self.counter_of(cell) } else { 0 }]
        };
        cells.flat_map(encode).collect()
    }

    /// Records reads that another member has just served. They get this node's current time, so
    /// clocks need not agree.
    pub fn hear(&self, news: &[u8]) {
        for &[a, b, c, d, counter] in news.as_chunks::<NEWS_BYTES>().0.iter().take(NEWS_MAX) {
            let hash = u32::from_be_bytes([a, b, c, d]);
            let own = self.find(hash).map_or(0, |cell| self.counter_of(cell));
            self.put(self.used_now(hash, own.max(counter)));
        }
    }

    /// False if the table should be resized for `keys` keys, because too many buckets would be full
    /// or most cells would stay empty.
    pub fn fits(&self, keys: u64) -> bool {
        let cells = self.cells.len();
        (cells == CELLS_MAX || keys <= cells as u64 * 5 / 8)
            && (cells == CELLS_MIN || keys >= cells as u64 / 8)
    }

    /// A copy of the table with space for `keys`. This is slow, so do not call it on the event
    /// loop.
    #[must_use]
    pub fn resized_for(&self, keys: u64) -> Self {
        let cells = usize::try_from(keys.saturating_mul(8) / 5).unwrap_or(CELLS_MAX);
        let cells = cells.clamp(CELLS_MIN, CELLS_MAX).next_power_of_two();
        let grown = Self::with(self.counts, cells);
        // Copy the time first, because it decides which key loses its cell in a full bucket.
        grown.succeed(self);
        let cells = self.cells.iter().map(AccessEntry::load);
        cells.filter(|cell| cell.hash != 0).for_each(|cell| grown.put(cell));
        grown
    }

    /// Takes over the clock and the settings of `old`, which this table replaces.
    pub(crate) fn succeed(&self, old: &Self) {
        self.now_ms.store(old.now_ms.load(Relaxed), Relaxed);
        self.log_factor.store(old.log_factor.load(Relaxed), Relaxed);
        self.decay_minutes.store(old.decay_minutes.load(Relaxed), Relaxed);
    }
}
