//! Decides what a first start does if the data needs more memory in Quorate than it did in Redis.
//!
//! A cache that was full in Redis was losing keys anyway, so the import omits some keys. For any
//! other data, the start fails unless a tenth of the limit stays free. The application would
//! otherwise get `OOM`, or lose keys that Redis never evicted.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use quorate_api::EvictionPolicy;
use quorate_rdb::{Item, Reader};

use super::data_files::DataFiles;

const MB: u64 = 1 << 20;
/// Redis counts as full from this percentage of the limit on.
const FULL_PERCENT: u64 = 95;
/// Imported data may use this percentage of the limit.
const USABLE_PERCENT: u64 = 90;
/// If a full cache must omit keys, the import aims to fill this percentage of the limit. The margin
/// is needed because the size of the data is only an estimate.
const SAMPLE_PERCENT: u64 = 80;

/// The memory limits of a first start.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryLimits {
    /// `maxmemory`, or else `host_bytes`.
    limit_bytes: u64,
    /// The default limit for the memory of this host or container.
    host_bytes: u64,
    /// The import may omit keys.
    pub(super) is_full_cache: bool,
}

impl MemoryLimits {
    /// `redis_bytes` is Redis' memory usage, if that is known and Redis had a limit.
    pub(super) fn new(
        node: &quorate_node::Config,
        host_bytes: u64,
        redis_bytes: Option<u64>,
    ) -> Self {
        let limit_bytes = node.max_memory_bytes;
        let was_full = redis_bytes.is_some_and(|used| used >= limit_bytes / 100 * FULL_PERCENT);
        let is_cache = matches!(node.eviction_policy, EvictionPolicy::AllKeys(_));
        Self { limit_bytes, host_bytes, is_full_cache: is_cache && was_full }
    }

    /// Returns the limit during the import, which lets the import measure data above `maxmemory`.
    pub(super) fn import_limit(self) -> u64 {
        self.limit_bytes.max(self.host_bytes)
    }

    /// Returns the percentage of a full cache's keys to import, given that all keys together would
    /// need `estimated_bytes`.
    pub(super) fn kept_percent(self, estimated_bytes: u64) -> u64 {
        let limit = self.limit_bytes.min(self.host_bytes);
        if estimated_bytes <= limit { 100 } else { limit * SAMPLE_PERCENT / estimated_bytes }
    }

    /// Checks that imported data of `used_bytes` leaves enough of the memory limit free for new
    /// writes. A full cache always passes.
    pub(super) fn check(self, used_bytes: u64) -> Result<(), String> {
        if self.is_full_cache || used_bytes <= self.limit_bytes / 100 * USABLE_PERCENT {
            return Ok(());
        }
        Err(format!(
            "the data needs {}mb in Quorate, which leaves too little of the memory limit of {}mb \
             for new writes. {}",
            used_bytes.div_ceil(MB),
            self.limit_bytes / MB,
            self.advice(used_bytes)
        ))
    }

    /// Returns the error for an import that has reached [`MemoryLimits::import_limit`].
    pub(super) fn overflow(self, estimated_bytes: u64) -> String {
        // The estimate omits the commands of an append-only file, and can be a quarter too low.
        let needed_bytes = estimated_bytes.max(self.import_limit()) / 3 * 4;
        format!(
            "the data needs more than the memory limit of {}mb in Quorate. {}",
            self.import_limit() / MB,
            self.advice(needed_bytes)
        )
    }

    fn advice(self, needed_bytes: u64) -> String {
        let limit_mb = (needed_bytes / 3 * 4).div_ceil(MB);
        let memory = if limit_mb * MB <= self.host_bytes {
            String::new()
        } else {
            format!(", and give the server at least {}mb of memory", limit_mb.div_ceil(3) * 4)
        };
        format!(
            "Set maxmemory {limit_mb}mb{memory}. Alternatively, set QUORATE_ENGINE=disk, which \
             limits the data only by disk space, and never evicts keys"
        )
    }
}

/// Returns the highest memory usage that Redis has recorded in its files.
pub(super) fn used_by_redis(files: &DataFiles, source: &Path) -> Option<u64> {
    let base = files.loaded_files(source).and_then(|all| all.into_iter().next());
    base.into_iter().chain([files.dump()]).filter_map(|file| recorded_usage(&file)).max()
}

fn recorded_usage(file: &Path) -> Option<u64> {
    let mut reader = Reader::new(BufReader::new(File::open(file).ok()?)).ok()?;
    while let Item::Aux { name, value } = reader.next_item().ok()?? {
        if name == b"used-mem" {
            return String::from_utf8(value).ok()?.parse().ok();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(policy: &str, redis_mb: Option<u64>) -> MemoryLimits {
        let mut node = quorate_node::Config::new("n1", "data");
        node.max_memory_bytes = 200 * MB;
        node.eviction_policy = EvictionPolicy::parse(policy.as_bytes()).unwrap();
        MemoryLimits::new(&node, 192 * MB, redis_mb.map(|mb| mb * MB))
    }

    #[test]
    fn loading_may_drop_keys_only_if_redis_was_a_full_cache_with_an_allkeys_policy() {
        for (policy, redis_mb, may_lose_keys) in [
            ("allkeys-lru", Some(199), true),
            ("allkeys-lfu", None, false),
            ("allkeys-lru", Some(172), false),
            ("volatile-lru", Some(199), false),
            ("noeviction", None, false),
        ] {
            let fit = fit(policy, redis_mb);
            assert_eq!(fit.check(190 * MB).is_ok(), may_lose_keys, "{policy} {redis_mb:?}");
            assert_eq!(fit.check(170 * MB), Ok(()));
        }
        assert_eq!([100, 384].map(|mb| fit("allkeys-lru", None).kept_percent(mb * MB)), [100, 40]);
    }

    #[test]
    fn the_advice_includes_the_memory_of_the_host_if_that_is_too_small() {
        let error = fit("noeviction", None).check(198 * MB).unwrap_err();
        assert!(error.contains("maxmemory 264mb, and give the server at least 352mb"), "{error}");
    }
}
