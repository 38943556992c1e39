//! Maintains tombstones, which store the revision of the latest deletion in each hash bucket of
//! keys. WATCH uses them to detect that an absent key was created and then deleted again.

use bytes::Bytes;
use quorate_engine::EngineError;
use xxhash_rust::xxh3::xxh3_64;

use crate::layout::codec::Decoder;
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::system_space;
use crate::store::Store;

/// The bucket of `key`: there are 65,536 per logical database. They are chosen by hash, not by
/// slot, so that keys with the same hash tag are in different buckets.
#[expect(clippy::cast_possible_truncation, reason = "the low 16 bits of a hash are what is wanted")]
fn bucket(key: &[u8]) -> u16 {
    xxh3_64(key) as u16
}

/// The revision in a tombstone record.
pub(crate) fn tombstone_of(bytes: &[u8]) -> Result<u64, EngineError> {
    Decoder::new(bytes).u64().ok_or_else(|| damaged("tombstone"))
}

/// The key of the record that remembers deletions in `key`'s bucket.
pub(crate) fn tombstone_key(db: u8, key: &[u8]) -> KeyBuf {
    system_space::tombstone_key(db, bucket(key))
}

/// The highest remembered revision at which a key in `key`'s bucket was deleted.
pub(crate) fn tombstone(store: &Store, db: u8, key: &[u8]) -> Result<u64, EngineError> {
    let stored = store.engine().get(tombstone_key(db, key).as_slice())?;
    stored.map_or(Ok(0), |stored| tombstone_of(&stored))
}

/// Remembers that `key` was deleted at `revision`.
pub(crate) fn bury(
    store: &mut Store,
    db: u8,
    key: &[u8],
    revision: u64,
) -> Result<(), EngineError> {
    if tombstone(store, db, key)? >= revision {
        return Ok(());
    }
    let value = Bytes::copy_from_slice(&revision.to_be_bytes());
    store.put(tombstone_key(db, key).as_slice(), value)
}
