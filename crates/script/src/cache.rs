//! Caches the most recently used compiled scripts or libraries, within limits on their number and
//! size.

use std::collections::BTreeMap;

/// The maximum number of cache entries. Applications typically have a few dozen scripts.
const ENTRIES_MAX: usize = 500;
/// The maximum size of a cache's keys and code, regardless of the memory limit for scripts.
pub(crate) const BYTES_MAX: usize = 16 * 1024 * 1024;

struct Entry<T> {
    value: T,
    bytes: usize,
    used: u64,
}

pub(crate) struct Cache<T> {
    /// Indexed by key length first, and then by key. An application's scripts often begin with the
    /// same kilobytes, which a search by key alone would compare again and again.
    entries: BTreeMap<usize, BTreeMap<Box<[u8]>, Entry<T>>>,
    count: usize,
    bytes: usize,
    bytes_max: usize,
    uses: u64,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), count: 0, bytes: 0, bytes_max: BYTES_MAX, uses: 0 }
    }
}

impl<T> Cache<T> {
    /// Limits the cache to `bytes` from now on, and evicts entries to fit.
    pub(crate) fn fit(&mut self, bytes: usize) {
        self.bytes_max = BYTES_MAX.min(bytes);
        self.evict(self.bytes_max, ENTRIES_MAX);
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Option<&T> {
        self.uses += 1;
        let entry = self.entries.get_mut(&key.len())?.get_mut(key)?;
        entry.used = self.uses;
        Some(&entry.value)
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: T, value_bytes: usize) {
        let bytes = key.len() + value_bytes;
        let Some(others) = self.bytes_max.checked_sub(bytes) else { return };
        self.evict(others, ENTRIES_MAX - 1);
        let entry = Entry { value, bytes, used: self.uses };
        let replaced = self.entries.entry(key.len()).or_default().insert(key.into(), entry);
        self.count += usize::from(replaced.is_none());
        self.bytes = self.bytes + bytes - replaced.map_or(0, |entry| entry.bytes);
    }

    fn evict(&mut self, bytes_max: usize, entries_max: usize) {
        while self.count > entries_max || self.bytes > bytes_max {
            let oldest = self.entries.values().flatten().min_by_key(|(_, entry)| entry.used);
            let Some(key) = oldest.map(|(key, _)| key.clone()) else { break };
            let Some(alike) = self.entries.get_mut(&key.len()) else { break };
            self.bytes -= alike.remove(&key).map_or(0, |entry| entry.bytes);
            self.count -= 1;
            if alike.is_empty() {
                self.entries.remove(&key.len());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_script_is_evicted_first() {
        let mut cache = Cache::default();
        for number in 0..ENTRIES_MAX {
            cache.insert(number.to_string().as_bytes(), (), 0);
            assert!(cache.get(b"0").is_some());
        }
        cache.insert(b"one more", (), 0);
        assert!(cache.get(b"0").is_some() && cache.get(b"one more").is_some());
        assert!(cache.get(b"1").is_none());
    }

    #[test]
    fn an_oversized_script_is_not_cached_and_evicts_no_other_script() {
        let mut cache = Cache::default();
        cache.fit(1000);
        cache.insert(b"small", (), 20);
        cache.insert(b"small", (), 10);
        cache.insert(b"large", (), 1000);
        assert!(cache.get(b"large").is_none());
        assert!(cache.get(b"small").is_some());
        assert_eq!(cache.bytes, 15);
        cache.fit(10);
        assert!(cache.get(b"small").is_none());
    }
}
