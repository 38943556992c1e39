//! A cache of the most recently used compiled scripts or libraries.

use std::collections::BTreeMap;

/// Entries of a cache. Applications have some dozens of scripts.
const ENTRIES_MAX: usize = 500;
/// The memory of their keys and their code, however much a script may use.
const BYTES_MAX: usize = 16 * 1024 * 1024;

struct Entry<T> {
    value: T,
    bytes: usize,
    used: u64,
}

pub(crate) struct Cache<T> {
    entries: BTreeMap<Box<[u8]>, Entry<T>>,
    bytes: usize,
    bytes_max: usize,
    uses: u64,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), bytes: 0, bytes_max: BYTES_MAX, uses: 0 }
    }
}

impl<T> Cache<T> {
    /// From now on it takes at most `bytes`.
    pub(crate) fn fit(&mut self, bytes: usize) {
        self.bytes_max = BYTES_MAX.min(bytes);
        self.evict(self.bytes_max, ENTRIES_MAX);
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Option<&T> {
        self.uses += 1;
        let entry = self.entries.get_mut(key)?;
        entry.used = self.uses;
        Some(&entry.value)
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: T, value_bytes: usize) {
        let bytes = key.len() + value_bytes;
        let Some(others) = self.bytes_max.checked_sub(bytes) else { return };
        self.evict(others, ENTRIES_MAX - 1);
        let replaced = self.entries.insert(key.into(), Entry { value, bytes, used: self.uses });
        self.bytes = self.bytes + bytes - replaced.map_or(0, |entry| entry.bytes);
    }

    fn evict(&mut self, bytes_max: usize, entries_max: usize) {
        while self.entries.len() > entries_max || self.bytes > bytes_max {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used);
            let oldest = oldest.map(|(key, _)| key.clone());
            let Some(entry) = oldest.and_then(|key| self.entries.remove(&key)) else { break };
            self.bytes -= entry.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_that_was_not_used_for_longest_goes_first() {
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
    fn a_script_that_is_too_large_is_not_kept_and_drives_no_other_out() {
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
