//! Maintains tombstones, which store the revision of the latest deletion in each hash bucket of
//! keys. WATCH uses them to detect that an absent key was created and then deleted again.
//!
//! A tombstone can also store the expiry time of one list or sorted set that lost its last element,
//! so that an undelivered element returns with its key's TTL.

use bytes::Bytes;
use quorate_api::delivery::DELIVERY_FORMAT;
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

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Tombstone {
    revision: u64,
    /// The hash and the expiry time of the bucket's last emptied key that had a TTL.
    emptied: Option<(u64, u64)>,
}

impl Tombstone {
    fn load(store: &Store, db: u8, key: &[u8]) -> Result<Self, EngineError> {
        let Some(stored) = store.engine().get(tombstone_key(db, key).as_slice())? else {
            return Ok(Self::default());
        };
        let mut decoder = Decoder::new(&stored);
        let revision = decoder.u64().ok_or_else(|| damaged("tombstone"))?;
        Ok(Self { revision, emptied: decoder.u64().zip(decoder.u64()) })
    }

    fn save(self, store: &mut Store, db: u8, key: &[u8]) -> Result<(), EngineError> {
        let value = match self.emptied {
            None => Bytes::copy_from_slice(&self.revision.to_be_bytes()),
            Some((hash, expire_ms)) => {
                [self.revision, hash, expire_ms].map(u64::to_be_bytes).concat().into()
            }
        };
        store.put(tombstone_key(db, key).as_slice(), value)
    }
}

/// The highest remembered revision at which a key in `key`'s bucket was deleted.
pub(crate) fn tombstone(store: &Store, db: u8, key: &[u8]) -> Result<u64, EngineError> {
    Ok(Tombstone::load(store, db, key)?.revision)
}

/// Remembers that `key` was deleted at `revision`, and forgets the expiry time of any earlier key
/// with this name.
pub(crate) fn bury(
    store: &mut Store,
    db: u8,
    key: &[u8],
    revision: u64,
) -> Result<(), EngineError> {
    let old = Tombstone::load(store, db, key)?;
    let emptied = old.emptied.filter(|(hash, _)| *hash != xxh3_64(key));
    let new = Tombstone { revision: old.revision.max(revision), emptied };
    if new == old { Ok(()) } else { new.save(store, db, key) }
}

/// Stores the expiry time of `key`, which was just deleted because it lost its last element.
pub(crate) fn remember_expiry(
    store: &mut Store,
    db: u8,
    key: &[u8],
    expire_ms: u64,
) -> Result<(), EngineError> {
    if store.format() < DELIVERY_FORMAT {
        return Ok(());
    }
    let emptied = Some((xxh3_64(key), expire_ms));
    Tombstone { emptied, ..Tombstone::load(store, db, key)? }.save(store, db, key)
}

/// Returns the time that [`remember_expiry`] has stored for the last deletion of `key`.
pub(crate) fn former_expiry(store: &Store, db: u8, key: &[u8]) -> Result<Option<u64>, EngineError> {
    let emptied = Tombstone::load(store, db, key)?.emptied;
    Ok(emptied.filter(|(hash, _)| *hash == xxh3_64(key)).map(|(_, expire_ms)| expire_ms))
}
