//! The tracking table, which records the connections that have read each key. As in Redis, keys are
//! tracked by name, regardless of their database.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_api::tracking::{TRACKED_BYTES_MAX, TRACKED_KEYS_DEFAULT};

use super::ClientId;

/// The memory overhead of a tracked key, excluding its name and its list of readers.
const KEY_BYTES: usize = 128;

/// The number of keys in a tracking table, and its estimated memory use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    keys: usize,
    bytes: usize,
}

pub(super) struct Table {
    /// The IDs of the clients that have read each key, in ascending order.
    readers: BTreeMap<Bytes, Vec<ClientId>>,
    /// The total number of readers, summed over all keys.
    items: usize,
    name_bytes: usize,
    /// The most recently evicted key. Eviction continues after this key and wraps around, so that
    /// the same key is not always evicted first.
    last_evicted: Bytes,
    /// The maximum number of tracked keys. With 0, only the memory limit applies.
    pub(super) keys_max: usize,
    pub(super) bytes_max: usize,
}

impl Default for Table {
    fn default() -> Self {
        Self::new(TRACKED_KEYS_DEFAULT, TRACKED_BYTES_MAX)
    }
}

impl Table {
    pub(super) fn new(keys_max: usize, bytes_max: usize) -> Self {
        Self {
            readers: BTreeMap::new(),
            items: 0,
            name_bytes: 0,
            last_evicted: Bytes::new(),
            keys_max,
            bytes_max,
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.readers.len()
    }

    pub(super) fn items(&self) -> usize {
        self.items
    }

    pub(super) fn size(&self) -> Size {
        // Count each reader twice, because half of a list's capacity may be unused.
        let readers = 2 * size_of::<ClientId>() * self.items;
        Size { keys: self.keys(), bytes: self.name_bytes + KEY_BYTES * self.keys() + readers }
    }

    /// Returns true if the key count or the memory use exceeds both its limit and the corresponding
    /// value in `allowed`.
    pub(super) fn is_over_limit(&self, allowed: Size) -> bool {
        let Size { keys, bytes } = self.size();
        (self.keys_max > 0 && keys > self.keys_max.max(allowed.keys))
            || bytes > self.bytes_max.max(allowed.bytes)
    }

    /// Records that client `id` has read `key`. If the key's list of readers is at capacity,
    /// disconnected clients are removed before the list grows.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        id: ClientId,
        is_connected: impl Fn(ClientId) -> bool,
    ) {
        let Some(readers) = self.readers.get_mut(key) else {
            return self.insert(Bytes::copy_from_slice(key), id);
        };
        if readers.binary_search(&id).is_ok() {
            return;
        }
        self.items -= readers.len();
        if readers.len() == readers.capacity() {
            readers.retain(|id| is_connected(*id));
            // Leave spare capacity. Otherwise each new reader would cause another scan of the whole
            // list.
            readers.reserve(readers.len());
        }
        readers.insert(readers.partition_point(|other| *other < id), id);
        self.items += readers.len();
    }

    fn insert(&mut self, key: Bytes, id: ClientId) {
        self.items += 1;
        self.name_bytes += key.len();
        self.readers.insert(key, vec![id]);
    }

    /// Removes and returns the readers of `key`, except `author`. The author of a write (with
    /// `NOLOOP`) receives no invalidation, so it may still cache the key and must stay tracked.
    pub(super) fn take(
        &mut self,
        key: &[u8],
        author: Option<ClientId>,
    ) -> Option<(Bytes, Vec<ClientId>)> {
        let (key, mut readers) = self.readers.remove_entry(key)?;
        self.items -= readers.len();
        self.name_bytes -= key.len();
        if let Some(at) = author.and_then(|author| readers.binary_search(&author).ok()) {
            self.insert(key.clone(), readers.remove(at));
        }
        Some((key, readers))
    }

    /// Evicts one key, and returns it with its readers. The caller must send them an invalidation.
    pub(super) fn evict(&mut self) -> Option<(Bytes, Vec<ClientId>)> {
        let after = (Bound::Excluded(&self.last_evicted[..]), Bound::Unbounded);
        let next = self.readers.range::<[u8], _>(after).next();
        self.last_evicted = next.or_else(|| self.readers.first_key_value())?.0.clone();
        self.take(&self.last_evicted.clone(), None)
    }
}
