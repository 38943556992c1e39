//! Defines the records that store versioned keys, their history and their leases.
//!
//! ```text
//! [07][key]                          -> create, mod, version, lease (8 bytes each), value
//! [08][escaped key][revision]        -> the 07 record that this revision replaced; empty: none
//! [09][revision][number u32]         -> a change, see `Change`
//! [0a][lease][key]                   -> empty
//! [0b][lease]                        -> TTL in seconds, deadline
//! [0c][deadline][lease]              -> empty
//! ```
//!
//! The state of a key at revision R is in the key's first `08` record with a revision above R. If
//! there is no such record, the state is in the key's `07` record. An escaped key encodes the byte
//! `00` as `00 ff` and ends with `00 01`. Escaping therefore preserves the order of keys, and all
//! history records of one key are adjacent.

use bytes::Bytes;
use quorate_api::versioned::{KeyRange, KeyValue};
use quorate_engine::{EngineError, FoundValue};

use crate::context::counts::KeySpan;
use crate::layout::codec::numbers;
use crate::layout::codec::{Decoder, put_slice};
use crate::layout::space::{
    CHANGES, DEADLINES, KeyBuf, LEASE_KEYS, LEASES, PAST, PRESENT, damaged,
};

/// The bytes of a `07` record before the value.
const HEAD_BYTES: usize = 32;

fn key_of(space: u8, parts: &[&[u8]]) -> KeyBuf {
    let mut key = KeyBuf::new(space);
    for part in parts {
        key.push(part);
    }
    key
}

/// Returns the engine key of the current record of `key`.
pub(super) fn present(key: &[u8]) -> KeyBuf {
    key_of(PRESENT, &[key])
}

/// The prefix of the history of `key`.
pub(super) fn past_of(key: &[u8]) -> KeyBuf {
    let mut record = KeyBuf::new(PAST);
    for part in key.split_inclusive(|byte| *byte == 0) {
        record.push(part);
        if part.ends_with(&[0]) {
            record.push(&[0xff]);
        }
    }
    record.push(&[0, 1]);
    record
}

/// Returns the engine key of the history record for the version of `key` that `revision` has
/// replaced.
pub(super) fn past(key: &[u8], revision: i64) -> KeyBuf {
    let mut record = past_of(key);
    record.push(&revision.to_be_bytes());
    record
}

/// Splits the key of a `08` record into its [`past_of`] prefix and its revision.
pub(super) fn parts_of_past(record: &[u8]) -> Result<(&[u8], i64), EngineError> {
    let (prefix, revision) = record.split_last_chunk().ok_or_else(|| damaged("history key"))?;
    Ok((prefix, i64::from_be_bytes(*revision)))
}

/// The reverse of [`past_of`].
pub(super) fn key_of_past(prefix: &[u8]) -> Vec<u8> {
    let escaped = prefix.get(1..prefix.len().saturating_sub(2)).unwrap_or_default();
    let (mut key, mut bytes) = (Vec::with_capacity(escaped.len()), escaped.iter());
    while let Some(byte) = bytes.next() {
        key.push(*byte);
        if *byte == 0 {
            bytes.next();
        }
    }
    key
}

/// The key of the change with this `number` in `revision`.
pub(super) fn change(revision: i64, number: u32) -> KeyBuf {
    key_of(CHANGES, &[&revision.to_be_bytes(), &number.to_be_bytes()])
}

/// The key of the record that attaches `key` to `lease`. With an empty `key`, the prefix of all
/// such records of the lease.
pub(super) fn lease_key(lease: i64, key: &[u8]) -> KeyBuf {
    key_of(LEASE_KEYS, &[&lease.to_be_bytes(), key])
}

/// The record of a lease.
pub(super) fn lease(id: i64) -> KeyBuf {
    key_of(LEASES, &[&id.to_be_bytes()])
}

/// The entry of a lease in the order of deadlines.
pub(super) fn deadline(deadline_ms: i64, id: i64) -> KeyBuf {
    key_of(DEADLINES, &[&deadline_ms.to_be_bytes(), &id.to_be_bytes()])
}

/// Decodes the first `N` numbers that follow the one-byte record type in the engine key `key`.
pub(super) fn numbers_of_key<const N: usize>(key: &[u8]) -> Result<[i64; N], EngineError> {
    numbers(key.get(1..).unwrap_or_default())
}

impl KeySpan {
    pub(super) fn of(range: &KeyRange) -> Self {
        Self { from: range.key.clone(), to: range.end() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && self.to.as_ref().is_none_or(|to| *key < **to)
    }

    /// Returns the key bounds of the span's current (`07`) records.
    pub(super) fn present(&self) -> [KeyBuf; 2] {
        [present(&self.from), self.to.as_deref().map_or_else(|| KeyBuf::new(PAST), present)]
    }

    /// Returns the key bounds of the span's history (`08`) records.
    pub(super) fn past(&self) -> [KeyBuf; 2] {
        [past_of(&self.from), self.to.as_deref().map_or_else(|| KeyBuf::new(CHANGES), past_of)]
    }
}

/// The lowest key above `key`.
pub(super) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The metadata of a key, stored before its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyHeader {
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
}

impl KeyHeader {
    /// Decodes the head of a `07` record.
    pub(super) fn of(record: &FoundValue<'_>) -> Result<Self, EngineError> {
        let [create_revision, mod_revision, version, lease] = numbers(record.front())?;
        Ok(Self { create_revision, mod_revision, version, lease })
    }

    /// Encodes a current (`07`) record with this header and `value`.
    pub(super) fn record(&self, value: &[u8]) -> Bytes {
        let head = [self.create_revision, self.mod_revision, self.version, self.lease];
        [head.map(i64::to_be_bytes).as_flattened(), value].concat().into()
    }

    pub(super) fn key_value(&self, key: &[u8], value: Bytes) -> KeyValue {
        let Self { create_revision, mod_revision, version, lease } = *self;
        let key = Bytes::copy_from_slice(key);
        KeyValue { key, value, create_revision, mod_revision, version, lease }
    }
}

/// The value in a `07` record.
pub(super) fn value_of(record: &[u8]) -> &[u8] {
    record.get(HEAD_BYTES..).unwrap_or_default()
}

/// Builds the `KeyValue` of `key` from its `07` record. A long value is shared with the engine
/// instead of copied.
pub(super) fn key_value(key: &[u8], record: &FoundValue<'_>) -> Result<KeyValue, EngineError> {
    Ok(KeyHeader::of(record)?.key_value(key, record.to_bytes().slice(HEAD_BYTES..)))
}

/// What a change has done to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Deleted = 0,
    Updated = 1,
    Created = 2,
}

/// A `09` record: `[action u8][is last u8][timestamp u64][bytes u64][key length u32][key][record]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change<'a> {
    pub(super) action: ChangeKind,
    /// True for the last change of its revision. This lets readers fetch the newest changes one by
    /// one, without a scan, and the disk engine serves such lookups from memory.
    pub(super) is_last: bool,
    pub(super) timestamp_ms: u64,
    /// The bytes that the change adds to the size of the history.
    pub(super) bytes: u64,
    pub(super) key: &'a [u8],
    /// The `07` record that a put wrote, if the same revision then deleted the key. Otherwise
    /// empty.
    pub(super) record: &'a [u8],
}

impl<'a> Change<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.action as u8, self.is_last.into()]);
        out.extend_from_slice([self.timestamp_ms, self.bytes].map(u64::to_be_bytes).as_flattened());
        put_slice(out, self.key);
        out.extend_from_slice(self.record);
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let decoded = (|| {
            let actions = [ChangeKind::Deleted, ChangeKind::Updated, ChangeKind::Created];
            Some(Self {
                action: *actions.get(usize::from(decoder.u8()?))?,
                is_last: decoder.u8()? != 0,
                timestamp_ms: decoder.u64()?,
                bytes: decoder.u64()?,
                key: decoder.slice()?,
                record: decoder.rest(),
            })
        })();
        decoded.ok_or_else(|| damaged("change of a versioned key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_have_their_documented_bytes() {
        assert_eq!(present(b"k").as_slice(), b"\x07k");
        assert_eq!(past(b"a\0b", 5).as_slice(), b"\x08a\0\xffb\0\x01\0\0\0\0\0\0\0\x05");
        assert_eq!(change(5, 1).as_slice(), b"\x09\0\0\0\0\0\0\0\x05\0\0\0\x01");
        assert_eq!(lease_key(5, b"k").as_slice(), b"\x0a\0\0\0\0\0\0\0\x05k");
        assert_eq!(lease(-1).as_slice(), b"\x0b\xff\xff\xff\xff\xff\xff\xff\xff");
        assert_eq!(deadline(4, 5).as_slice(), b"\x0c\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05");
        let head = KeyHeader { create_revision: 1, mod_revision: 2, version: 3, lease: 4 };
        let expected = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04v";
        assert_eq!(head.record(b"v"), expected.as_slice());
        let (action, mut bytes) = (ChangeKind::Created, Vec::new());
        Change { action, is_last: true, timestamp_ms: 6, bytes: 7, key: b"k", record: b"r" }
            .encode(&mut bytes);
        assert_eq!(bytes, b"\x02\x01\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\0\0\0\x01kr");
    }

    #[test]
    fn history_records_sort_by_key_before_revision() {
        let keys: [&[u8]; 7] = [b"\0", b"\0\0", b"\0\x01", b"a", b"a\0", b"a\0\xff", b"a\x01"];
        for pair in keys.windows(2) {
            assert!(past(pair[0], i64::MAX).as_slice() < past_of(pair[1]).as_slice(), "{pair:?}");
            assert_eq!(key_of_past(past_of(pair[0]).as_slice()), pair[0]);
        }
    }
}
