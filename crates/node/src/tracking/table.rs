//! Which connections have read which keys. As in Redis, a key is its name in any database.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_api::tracking::{TRACKED_BYTES_MAX, TRACKED_KEYS_DEFAULT};

use super::ClientId;

/// The memory that a key takes besides its name and its readers.
const KEY_BYTES: usize = 128;

/// How full a table is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    keys: usize,
    bytes: usize,
}

pub(super) struct Table {
    /// The readers of each key, in ascending order.
    readers: BTreeMap<Bytes, Vec<ClientId>>,
    items: usize,
    name_bytes: usize,
    /// The key that was evicted last. Eviction goes round, so that no key is always the first.
    hand: Bytes,
    /// The most keys in the table. With 0, only memory limits them.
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
            hand: Bytes::new(),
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
        // A list of readers may be half empty.
        let readers = 2 * size_of::<ClientId>() * self.items;
        Size { keys: self.keys(), bytes: self.name_bytes + KEY_BYTES * self.keys() + readers }
    }

    /// True when it exceeds a limit, and is also larger than `allowed` in that respect.
    pub(super) fn is_over_limit(&self, allowed: Size) -> bool {
        let Size { keys, bytes } = self.size();
        (self.keys_max > 0 && keys > self.keys_max.max(allowed.keys))
            || bytes > self.bytes_max.max(allowed.bytes)
    }

    /// Adds a reader of `key`. Before a full list grows, readers that fail `is_there` are removed.
    pub(super) fn add(&mut self, key: &[u8], id: ClientId, is_there: impl Fn(ClientId) -> bool) {
        let Some(readers) = self.readers.get_mut(key) else {
            return self.insert(Bytes::copy_from_slice(key), id);
        };
        if readers.binary_search(&id).is_ok() {
            return;
        }
        self.items -= readers.len();
        if readers.len() == readers.capacity() {
            readers.retain(|id| is_there(*id));
            // Leave spare capacity, or each new reader would scan the whole list again.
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

    /// Removes the readers of `key`, except `author`: it is not told, so it may still have the key
    /// in its cache.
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

    /// Removes one key. Its readers must be told.
    pub(super) fn evict(&mut self) -> Option<(Bytes, Vec<ClientId>)> {
        let after = (Bound::Excluded(&self.hand[..]), Bound::Unbounded);
        let next = self.readers.range::<[u8], _>(after).next();
        self.hand = next.or_else(|| self.readers.first_key_value())?.0.clone();
        self.take(&self.hand.clone(), None)
    }
}
