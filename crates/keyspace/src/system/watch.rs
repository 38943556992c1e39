//! Checks for WATCH whether a key has changed since the client started watching it.
//!
//! If the key existed, the check compares its revision, because revisions are never reused. An
//! *absent* key has no revision, so each deletion leaves a tombstone, which stores the revision of
//! the deletion for a hash bucket of keys. If the bucket's tombstone is newer than the watch, the
//! key may have been created and deleted in the meantime, and the transaction aborts. In rare
//! cases, the deletion of another key in the same bucket causes an unnecessary abort, but a change
//! is never missed.

use quorate_api::Watch;
use quorate_api::limits::DATABASES;
use quorate_engine::EngineError;

use crate::store::Store;
use crate::store::tombstones::tombstone;
use crate::versioned;

/// A watched key, borrowed.
#[derive(Clone, Copy, Debug)]
pub struct WatchRef<'a> {
    /// The logical database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// The key's revision when it was watched, or 0 if the key did not exist.
    pub revision: u64,
    /// The revision of the state in which the key's revision was read.
    pub seen: u64,
}

impl<'a> From<&'a Watch> for WatchRef<'a> {
    fn from(watch: &'a Watch) -> Self {
        Self { db: watch.db, key: &watch.key, revision: watch.revision, seen: watch.seen }
    }
}

/// True when the watched key has not changed since it was watched.
pub(crate) fn holds(store: &Store, now_ms: u64, watch: WatchRef<'_>) -> Result<bool, EngineError> {
    if watch.db == Watch::OF_LOCK && store.format() >= Watch::LOCK_FORMAT {
        return versioned::is_lock_held(store, watch.key, watch.revision.cast_signed());
    }
    if watch.db >= DATABASES {
        return Ok(false);
    }
    if watch.seen == Watch::OF_IMPORT && store.format() >= 3 {
        return Ok(crate::system::import::last_step(store.engine())? == watch.revision);
    }
    if store.system.databases.get().row(watch.db).changed > watch.seen {
        return Ok(false);
    }
    let place = store.place(watch.db, watch.key);
    let now_ms = store.system.databases.get().expiry_clock(now_ms);
    match store.record(&place)? {
        Some(record) if !record.expired_at(now_ms) => Ok(record.revision() == watch.revision),
        // The key has expired but was not yet removed, so it has no tombstone. Its revision shows
        // that it was written after the watch began.
        Some(record) if record.revision() > watch.seen => Ok(false),
        _ if watch.revision != 0 => Ok(false),
        _ if watch.seen < store.system.housekeeping.get().floor => Ok(false),
        _ => Ok(tombstone(store, watch.db, watch.key)? <= watch.seen),
    }
}

#[cfg(test)]
mod tests;
