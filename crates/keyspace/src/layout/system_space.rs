//! Defines the records of the system space, which holds the replicated state other than user keys.
//!
//! System records are included in the same write batches, snapshots and digest as user keys.
//!
//! ```text
//! [01][01]                        state: format, applied index, timestamp, digest
//! [01][02]                        databases, see `database`
//! [01][03]                        housekeeping: tombstone floor, checkpoint, sweep
//! [01][04]                        idempotency table: count, bytes, next number
//! [01][10][db u8][bucket u16]     -> tombstone: revision u64
//! [01][11][physical db u32]       -> empty; a flushed database with records left
//! [01][12][object id u64]         -> empty; a deleted collection with elements left
//! [01][13][len u8][client][sequence u64]  -> fingerprint, number, reply; see `once`
//! [01][14][number u64]            -> timestamp u64, bytes u64, the key of the [13] record
//! [01][15][object id u64]         -> pieces u64, timestamp u64, [bytes u64]; see `staging`
//! [01][20][name]                  -> the node's own
//! [01][21]...                     scripts, see `scripts`
//! [01][22][name]                  -> a user, see `users`
//! [01][23]...                     libraries of functions, see `functions`
//! [01][24]                        revisions of the roles, see `roles`
//! [01][25][name]                  -> a role
//! [01][28]                        which notifications are published, see `events`
//! [01][29]                        the memory limit by which requests and scripts get their shares
//! [01][2a]                        the latest step of the wall clock; see `clock_offset`
//! [01][2b]                        the first revision of cluster format 7, after an upgrade
//! [01][2e]                        the settings of eviction
//! [01][2f]                        the cache list, unless it is empty; see `caches`
//! [01][30]                        the import that is under way: step u64, position; see `import`
//! [01][31]                        scheduled backups: version u64, content; see `backups`
//! [01][32]                        the counters of the versioned keys; see `versioned`
//! [01][33]                        the alarms that operators have raised; see `versioned`
//! [01][34][name]                  -> the arguments of FT.CREATE; see `search_index`
//! [01][35][name]                  -> the state of a search index
//! [01][38]                        in a shard: how far it has copied from the root; see `shared`
//! ```

use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_engine::{EngineError, Reader};

use crate::layout::codec::{Decoder, numbers};
use crate::layout::space::{KeyBuf, SYSTEM, damaged};

/// Kinds of system records.
const STATE: u8 = 0x01;
const DATABASES: u8 = 0x02;
const HOUSEKEEPING: u8 = 0x03;
const ONCE_TABLE: u8 = 0x04;
const TOMBSTONE: u8 = 0x10;
const GARBAGE: u8 = 0x11;
const ORPHAN: u8 = 0x12;
const ONCE: u8 = 0x13;
const ONCE_ORDER: u8 = 0x14;
const STAGED: u8 = 0x15;
const NODE: u8 = 0x20;
const SCRIPTS: u8 = 0x21;
const USERS: u8 = 0x22;
const FUNCTIONS: u8 = 0x23;
const ROLE_REVISIONS: u8 = 0x24;
const ROLES: u8 = 0x25;
const KEY_EVENTS: u8 = 0x28;
const MEMORY_LIMIT: u8 = 0x29;
const CLOCK_OFFSET: u8 = 0x2a;
const CONVERTED_FROM: u8 = 0x2b;
const EVICTION: u8 = 0x2e;
const CACHES: u8 = 0x2f;
const IMPORT: u8 = 0x30;
const BACKUPS: u8 = 0x31;
const VERSIONED: u8 = 0x32;
const ALARMS: u8 = 0x33;
const INDEX_SCHEMA: u8 = 0x34;
const INDEX_STATE: u8 = 0x35;
const COPIED: u8 = 0x38;

/// The layout that this version reads and writes.
const FORMAT: u8 = 1;

fn kind(kind: u8) -> KeyBuf {
    let mut key = KeyBuf::new(SYSTEM);
    key.push(&[kind]);
    key
}

/// Key of [`State`].
pub(crate) fn state_key() -> KeyBuf {
    kind(STATE)
}

/// Key of [`crate::layout::database::Databases`].
pub(crate) fn databases_key() -> KeyBuf {
    kind(DATABASES)
}

/// Key of [`crate::system::housekeep::HousekeepingState`].
pub(crate) fn housekeeping_key() -> KeyBuf {
    kind(HOUSEKEEPING)
}

/// Key of [`crate::store::once::DedupTable`].
pub(crate) fn once_table_key() -> KeyBuf {
    kind(ONCE_TABLE)
}

/// Prefix of all tombstones.
pub(crate) fn tombstone_prefix() -> KeyBuf {
    kind(TOMBSTONE)
}

/// Key of a tombstone.
pub(crate) fn tombstone_key(db: u8, bucket: u16) -> KeyBuf {
    let mut key = kind(TOMBSTONE);
    key.push(&[db]).push(&bucket.to_be_bytes());
    key
}

/// Prefix of all flushed databases that wait for clearing.
pub(crate) fn garbage_prefix() -> KeyBuf {
    kind(GARBAGE)
}

/// Key of the marker for a flushed database that waits to be cleared.
pub(crate) fn garbage_key(physical: u32) -> KeyBuf {
    let mut key = kind(GARBAGE);
    key.push(&physical.to_be_bytes());
    key
}

/// The physical database in a garbage key.
pub(crate) fn garbage_of_key(key: &[u8]) -> Result<u32, EngineError> {
    let mut decoder = Decoder::new(key);
    let physical = decoder.u16().and_then(|_| decoder.u32());
    physical.ok_or_else(|| damaged("garbage key"))
}

/// Prefix of all deleted collections that wait for clearing.
pub(crate) fn orphan_prefix() -> KeyBuf {
    kind(ORPHAN)
}

/// Key of the marker for a deleted collection whose elements wait to be cleared.
pub(crate) fn orphan_key(object: u64) -> KeyBuf {
    let mut key = kind(ORPHAN);
    key.push(&object.to_be_bytes());
    key
}

/// Splits an orphan's key into the object id and the key prefix of the elements that wait for
/// clearing. The prefix is empty if all elements do.
pub(crate) fn parts_of_orphan_key(key: &[u8]) -> Result<(u64, &[u8]), EngineError> {
    let mut decoder = Decoder::new(key);
    let object = decoder.u16().and_then(|_| decoder.u64());
    object.map(|object| (object, decoder.rest())).ok_or_else(|| damaged("orphan key"))
}

/// Prefix of all collections that are being written and have no key yet.
pub(crate) fn staged_prefix() -> KeyBuf {
    kind(STAGED)
}

/// Key of a collection that is being staged.
pub(crate) fn staged_key(object: u64) -> KeyBuf {
    let mut key = kind(STAGED);
    key.push(&object.to_be_bytes());
    key
}

/// The object id in the key of a staged collection.
pub(crate) fn object_of_staged_key(key: &[u8]) -> Result<u64, EngineError> {
    let mut decoder = Decoder::new(key);
    decoder.u16().and_then(|_| decoder.u64()).ok_or_else(|| damaged("key of a staged object"))
}

/// Key of a request's stored reply.
///
/// # Panics
/// When the client's name is longer than [`quorate_api::limits::IDEMPOTENCY_KEY_BYTES_MAX`].
pub(crate) fn once_key(client: &[u8], sequence: u64) -> KeyBuf {
    let len = u8::try_from(client.len()).expect("front-ends refuse longer idempotency keys");
    let mut key = kind(ONCE);
    key.push(&[len]).push(client).push(&sequence.to_be_bytes());
    key
}

/// Key of the idempotency table's entry `number`.
pub(crate) fn once_order_key(number: u64) -> KeyBuf {
    let mut key = kind(ONCE_ORDER);
    key.push(&number.to_be_bytes());
    key
}

/// Key of the memory limit that the system's tables are sized for.
pub(crate) fn memory_limit_key() -> KeyBuf {
    kind(MEMORY_LIMIT)
}

/// Key of the offset between the log's time and the wall clock.
pub(crate) fn clock_offset_key() -> KeyBuf {
    kind(CLOCK_OFFSET)
}

/// Key of [`crate::layout::database::Databases::converted_from`].
pub(crate) fn converted_from_key() -> KeyBuf {
    kind(CONVERTED_FROM)
}

/// Key of the record of the import in progress.
pub(crate) fn import_key() -> KeyBuf {
    kind(IMPORT)
}

/// Key of the record of scheduled backups.
pub(crate) fn backups_key() -> KeyBuf {
    kind(BACKUPS)
}

/// Key of the counters of the versioned keys.
pub(crate) fn versioned_key() -> KeyBuf {
    kind(VERSIONED)
}

/// The name of the node's record with the cluster format. Without it the format is 1.
pub const CLUSTER_FORMAT: &[u8] = b"format";

/// Returns the active cluster format in the state of `reader`.
pub(crate) fn cluster_format(reader: &dyn Reader) -> Result<u64, EngineError> {
    let Some(stored) = reader.get(node_key(CLUSTER_FORMAT).as_slice())? else { return Ok(1) };
    // A varint: the lowest seven bits come first.
    let format = stored.iter().rev().fold(0, |high, byte| high << 7 | u64::from(byte & 0x7f));
    if format == 0 { Err(damaged("cluster format")) } else { Ok(format) }
}

/// Key of a record of the node's own metadata.
pub(crate) fn node_key(name: &[u8]) -> KeyBuf {
    let mut key = kind(NODE);
    key.push(name);
    key
}

/// Key of the setting for keyspace notifications.
pub(crate) fn key_events_key() -> KeyBuf {
    kind(KEY_EVENTS)
}

/// Key of the counts of stored scripts.
pub(crate) fn scripts_key() -> KeyBuf {
    kind(SCRIPTS)
}

/// Key of the script `sha`.
pub(crate) fn script_key(sha: &[u8]) -> KeyBuf {
    let mut key = kind(SCRIPTS);
    key.push(&[1]).push(sha);
    key
}

/// Key of the entry `number` in the ordered list of the scripts with this `origin`.
pub(crate) fn script_order_key(origin: u8, number: u64) -> KeyBuf {
    let mut key = kind(SCRIPTS);
    key.push(&[2, origin]).push(&number.to_be_bytes());
    key
}

/// Key of the counts of functions, and prefix of their other records.
pub(crate) fn functions_key() -> KeyBuf {
    kind(FUNCTIONS)
}

/// Key of the eviction policy.
pub(crate) fn eviction_key() -> KeyBuf {
    kind(EVICTION)
}

/// Key of the cache list.
pub(crate) fn caches_key() -> KeyBuf {
    kind(CACHES)
}

/// Reads the cache list.
pub(crate) fn caches(reader: &dyn Reader) -> Result<PrefixSet, EngineError> {
    let Some(stored) = reader.get(caches_key().as_slice())? else { return Ok(PrefixSet::EMPTY) };
    Prefix::decode_all(&stored)
        .and_then(|all| PrefixSet::new(all.into_iter().map(|prefix| (prefix, ()))))
        .ok_or_else(|| damaged("cache list"))
}

/// Prefix of all users.
pub(crate) fn users_prefix() -> KeyBuf {
    kind(USERS)
}

/// Key of a user.
pub(crate) fn user_key(name: &[u8]) -> KeyBuf {
    let mut key = kind(USERS);
    key.push(name);
    key
}

/// Key of the revisions of the roles.
pub(crate) fn role_revisions_key() -> KeyBuf {
    kind(ROLE_REVISIONS)
}

/// Key of a role. With an empty name, the prefix of all roles.
pub(crate) fn role_key(name: &[u8]) -> KeyBuf {
    let mut key = kind(ROLES);
    key.push(name);
    key
}

/// Key of the alarms that operators have raised.
pub(crate) fn alarms_key() -> KeyBuf {
    kind(ALARMS)
}

/// Key of the schema of a search index.
pub(crate) fn index_schema_key(name: &[u8]) -> KeyBuf {
    let mut key = kind(INDEX_SCHEMA);
    key.push(name);
    key
}

/// Key of the state of a search index.
pub(crate) fn index_state_key(name: &[u8]) -> KeyBuf {
    let mut key = kind(INDEX_STATE);
    key.push(name);
    key
}

/// Key of [`RootSyncProgress`].
pub(crate) fn copied_key() -> KeyBuf {
    kind(COPIED)
}

/// How far a shard has copied users, functions and settings from the root group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RootSyncProgress {
    /// The number of diffs that the shard has applied.
    pub(crate) copies: u64,
    /// The root group's revision from which the last diff was made.
    pub(crate) begun: u64,
    /// The root group's revision up to which the shard has copied every change.
    pub(crate) whole: u64,
}

impl RootSyncProgress {
    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let stored = reader.get(copied_key().as_slice())?;
        let words = stored.map_or(Ok([0; 3]), |stored| numbers(&stored));
        let [copies, begun, whole] =
            words.map_err(|_| damaged("record of copies"))?.map(i64::cast_unsigned);
        Ok(Self { copies, begun, whole })
    }

    pub(crate) fn encode(self) -> [[u8; 8]; 3] {
        [self.copies, self.begun, self.whole].map(u64::to_be_bytes)
    }
}

/// The state that every log entry changes. It is written once per entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// Index of the last entry applied.
    pub(crate) applied: u64,
    /// The timestamp of the last applied entry.
    pub(crate) timestamp_ms: u64,
    /// The digest after the last applied entry.
    pub(crate) digest: u64,
}

impl State {
    /// The bytes of the record: format, applied, timestamp, digest.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(25);
        bytes.push(FORMAT);
        for word in [self.applied, self.timestamp_ms, self.digest] {
            bytes.extend_from_slice(&word.to_be_bytes());
        }
        bytes
    }

    /// The reverse of [`State::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let format = decoder.u8().ok_or_else(|| damaged("state record"))?;
        if format != FORMAT {
            let text = format!("record format {format}, this version knows only {FORMAT}");
            return Err(EngineError::Damage(text));
        }
        let state = (|| {
            let state = Self {
                applied: decoder.u64()?,
                timestamp_ms: decoder.u64()?,
                digest: decoder.u64()?,
            };
            decoder.is_empty().then_some(state)
        })();
        state.ok_or_else(|| damaged("state record"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_their_documented_bytes() {
        let keys: [(KeyBuf, &[u8]); 15] = [
            (state_key(), b"\x01\x01"),
            (databases_key(), b"\x01\x02"),
            (housekeeping_key(), b"\x01\x03"),
            (once_table_key(), b"\x01\x04"),
            (tombstone_key(3, 0x0102), b"\x01\x10\x03\x01\x02"),
            (garbage_key(5), b"\x01\x11\0\0\0\x05"),
            (orphan_key(5), b"\x01\x12\0\0\0\0\0\0\0\x05"),
            (once_key(b"me", 5), b"\x01\x13\x02me\0\0\0\0\0\0\0\x05"),
            (once_order_key(5), b"\x01\x14\0\0\0\0\0\0\0\x05"),
            (staged_key(5), b"\x01\x15\0\0\0\0\0\0\0\x05"),
            (node_key(b"members"), b"\x01\x20members"),
            (scripts_key(), b"\x01\x21"),
            (script_key(b"sha"), b"\x01\x21\x01sha"),
            (user_key(b"ann"), b"\x01\x22ann"),
            (script_order_key(2, 5), b"\x01\x21\x02\x02\0\0\0\0\0\0\0\x05"),
        ];
        for (key, bytes) in keys {
            assert_eq!(key.as_slice(), bytes);
        }
    }

    #[test]
    fn ids_are_decoded_from_their_keys() {
        assert_eq!(garbage_of_key(garbage_key(7).as_slice()).unwrap(), 7);
        assert_eq!(parts_of_orphan_key(orphan_key(7).as_slice()).unwrap(), (7, &b""[..]));
        assert_eq!(parts_of_orphan_key(orphan_key(7).push(b"ab").as_slice()).unwrap().1, b"ab");
        assert!(garbage_of_key(b"\x01\x11\0").is_err());
        assert!(parts_of_orphan_key(b"\x01").is_err());
    }

    #[test]
    fn the_state_record_has_its_documented_bytes() {
        let state = State { applied: 1, timestamp_ms: 2, digest: 3 };
        let bytes = state.encode();
        assert_eq!(bytes, b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(State::decode(&bytes).unwrap(), state);
    }

    #[test]
    fn a_state_record_of_an_unknown_format_is_refused_with_its_format_number() {
        let refused = State::decode(b"\x02").unwrap_err().to_string();
        assert!(refused.contains("record format 2"), "{refused}");
        assert!(State::decode(b"\x01\0").is_err());
    }
}
