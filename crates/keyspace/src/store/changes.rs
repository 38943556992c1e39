//! Records the changes that log entries make to keys, in log order. This change stream drives
//! blocked clients, client tracking and keyspace events.
//!
//! ```text
//!   Store, for each record of a key  -> Written, Removed, Expired --+--> blocked clients
//!   Store, for a whole database      -> Flush, Swap ----------------+--> client tracking
//!   handlers, where they act         -> Event("lpush") -------------+--> keyspace events
//! ```
//!
//! The stream is not part of the replicated state. It contains only changes that have a listener on
//! this node, so without listeners it costs one branch per write. A listener never misses a change
//! silently: a [`Change::Gap`] replaces changes that did not fit or were not recorded.

use std::collections::BTreeMap;

use quorate_api::CommandId;

/// A logical database and a key in it.
pub type DbKey = (u8, Box<[u8]>);

/// One item of the change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// One key has changed.
    Key {
        /// The revision of the command, or the entry's highest revision for a change made by
        /// housekeeping.
        revision: u64,
        /// The database and the key.
        key: DbKey,
        /// The kind of change.
        kind: KeyChange,
    },
    /// A database was emptied.
    Flush {
        /// The revision of the command.
        revision: u64,
        /// The database.
        db: u8,
    },
    /// Two databases have exchanged their keys.
    Swap {
        /// The revision of the command.
        revision: u64,
        /// The databases.
        dbs: [u8; 2],
    },
    /// A snapshot has replaced the state. Any key may have changed.
    Snapshot,
    /// Changes are missing here. Any key may have changed.
    Gap {
        /// How many of the missing items were keyspace events.
        events: usize,
    },
}

impl Change {
    /// True if this change does not identify which keys have changed.
    #[must_use]
    pub fn concerns_any_key(&self) -> bool {
        !matches!(self, Self::Key { .. })
    }

    /// The key whose record was written or removed.
    #[must_use]
    pub fn record(&self) -> Option<&DbKey> {
        use KeyChange::{Expired, Removed, Written};
        match self {
            Self::Key { key, kind: Written | Removed | Expired, .. } => Some(key),
            _ => None,
        }
    }
}

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// The key's value or expiry was written.
    Written,
    /// The key was removed.
    Removed,
    /// The key was removed because it had expired.
    Expired,
    /// A consumer group of this stream has changed. The key keeps its revision.
    Groups,
    /// A keyspace event, by its name in Redis. The change that caused it is a separate item.
    Event(&'static str),
}

/// A FLUSHALL, FLUSHDB or SWAPDB. It is recorded for operators, even if the change stream has no
/// listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlushEvent {
    /// The command: FLUSHALL, FLUSHDB or SWAPDB.
    pub command: CommandId,
    /// The affected databases, each with its previous number of keys. FLUSHALL omits empty
    /// databases.
    pub databases: Vec<(u8, u64)>,
}

/// The maximum number of uncollected items, and the maximum size of their keys. The event loop
/// processes all of them in one step.
const ITEMS_MAX: usize = 128 * 1024;
const KEY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A position in the stream, see [`ChangeStream::mark`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangePosition {
    items: usize,
    key_bytes: usize,
    lost: Option<usize>,
}

/// The registered listeners, and the recorded changes that have not been collected yet.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "two flags cache tests for every write")]
pub(crate) struct ChangeStream {
    /// The revision of the current command.
    pub(crate) revision: u64,
    /// The flushes of the current entry that have not been collected yet.
    pub(crate) flushes: Vec<FlushEvent>,
    /// True while any key has a listener.
    is_heard: bool,
    /// Set once the store has a search index, and never reset.
    has_indexes: bool,
    /// Whether `is_heard` or `has_indexes` is set, so that a write tests only one flag.
    is_observed: bool,
    /// True if a listener is registered for all keys.
    hears_all: bool,
    /// The number of listeners of single keys, by database.
    heard: BTreeMap<u8, BTreeMap<Box<[u8]>, usize>>,
    items: Vec<Change>,
    key_bytes: usize,
    /// Set once an item did not fit: the number of keyspace events lost since then.
    lost: Option<usize>,
}

impl ChangeStream {
    pub(crate) fn listen(&mut self, db: u8, key: &[u8]) {
        *self.heard.entry(db).or_default().entry(key.into()).or_default() += 1;
        self.is_heard = true;
        self.is_observed = true;
    }

    pub(crate) fn unlisten(&mut self, db: u8, key: &[u8]) {
        let Some(keys) = self.heard.get_mut(&db) else { return };
        let Some(count) = keys.get_mut(key) else { return };
        *count -= 1;
        if *count == 0 {
            keys.remove(key);
            if keys.is_empty() {
                self.heard.remove(&db);
                self.listen_to_all(self.hears_all);
            }
        }
    }

    pub(crate) fn listen_to_all(&mut self, hears_all: bool) {
        self.hears_all = hears_all;
        self.is_heard = hears_all || !self.heard.is_empty();
        self.is_observed = self.is_heard || self.has_indexes;
    }

    /// Makes [`Self::is_observed`] true from now on, because an index must see every write.
    pub(super) fn observe_for_indexes(&mut self) {
        self.has_indexes = true;
        self.is_observed = true;
    }

    /// Returns false if neither a listener nor a search index depends on the changes of keys.
    #[inline]
    pub(super) fn is_observed(&self) -> bool {
        self.is_observed
    }

    pub(crate) fn hears_all(&self) -> bool {
        self.hears_all
    }

    pub(crate) fn hears(&self, key: &[u8]) -> bool {
        self.heard.values().any(|keys| keys.contains_key(key))
    }

    /// Records a change of `key`, if the key has a listener.
    #[inline]
    pub(crate) fn key(&mut self, db: u8, key: &[u8], kind: KeyChange) {
        if self.is_heard {
            self.key_if_heard(db, key, kind);
        }
    }

    #[inline(never)]
    fn key_if_heard(&mut self, db: u8, key: &[u8], kind: KeyChange) {
        if self.hears_all || self.heard.get(&db).is_some_and(|keys| keys.contains_key(key)) {
            self.push_key(db, key, kind);
        }
    }

    /// Records a change of `key`, even if the key has no listener.
    #[inline(never)]
    pub(crate) fn push_key(&mut self, db: u8, key: &[u8], kind: KeyChange) {
        if self.has_space(key.len()) {
            self.key_bytes += key.len();
            self.items.push(Change::Key { revision: self.revision, key: (db, key.into()), kind });
        } else {
            *self.lost.get_or_insert(0) += usize::from(matches!(kind, KeyChange::Event(_)));
        }
    }

    /// Records a change that may affect any key, if there is any listener.
    pub(crate) fn any_key(&mut self, change: Change) {
        if !self.is_heard {
            return;
        }
        if self.has_space(0) {
            self.items.push(change);
        } else {
            self.lost.get_or_insert(0);
        }
    }

    /// True if another item fits. After an item was lost, this stays false until the items and
    /// their `Gap` are collected. Otherwise later items would come before the `Gap`.
    fn has_space(&self, key_bytes: usize) -> bool {
        self.lost.is_none()
            && self.items.len() < ITEMS_MAX
            && self.key_bytes + key_bytes <= KEY_BYTES_MAX
    }

    /// The current end of the stream. The mark is valid until items are taken.
    pub(crate) fn mark(&self) -> ChangePosition {
        ChangePosition { items: self.items.len(), key_bytes: self.key_bytes, lost: self.lost }
    }

    /// Forgets the items since `mark`.
    pub(crate) fn roll_back(&mut self, mark: ChangePosition) {
        self.items.truncate(mark.items);
        (self.key_bytes, self.lost) = (mark.key_bytes, mark.lost);
    }

    /// Moves the items recorded since `second` in front of the items between `first` and `second`.
    /// This is for a command whose writes happen in a different order than Redis publishes its
    /// events.
    pub(crate) fn exchange(&mut self, first: ChangePosition, second: ChangePosition) {
        if let Some(both) = self.items.get_mut(first.items..) {
            both.rotate_left(second.items - first.items);
        }
    }

    /// The items since the last call.
    #[inline]
    pub(crate) fn take(&mut self) -> Vec<Change> {
        if let Some(events) = self.lost.take() {
            self.items.push(Change::Gap { events });
        }
        self.key_bytes = 0;
        std::mem::take(&mut self.items)
    }

    /// Takes over the listeners of `other`, and puts the items of `other` before this stream's
    /// items.
    fn take_over(&mut self, other: &mut Self) {
        self.key_bytes += other.key_bytes;
        self.items.splice(..0, other.take());
        self.heard = std::mem::take(&mut other.heard);
        self.listen_to_all(other.hears_all);
    }

    /// Hands the listeners to `copy`, which stands in while this state applies an entry on a worker
    /// thread. Listeners may come and go meanwhile, so if there are any now, this state records all
    /// keys.
    pub(crate) fn lend_listeners(&mut self, copy: &mut Self) {
        copy.take_over(self);
        self.listen_to_all(copy.is_heard);
    }

    /// Takes back the listeners that [`ChangeStream::lend_listeners`] has handed to `copy`.
    pub(crate) fn take_listeners_back(&mut self, copy: &mut Self) {
        let has_recorded = self.hears_all;
        self.take_over(copy);
        if !has_recorded {
            self.any_key(Change::Gap { events: 0 });
        }
    }

    /// Takes over the listeners of `old` when this state from a snapshot replaces it, and tells
    /// them that any key may have changed.
    pub(crate) fn replace(&mut self, old: &mut Self) {
        self.take_over(old);
        self.any_key(Change::Snapshot);
    }
}

#[cfg(test)]
mod tests;
