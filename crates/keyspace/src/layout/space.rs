//! Builds the engine keys of all records. The first byte of an engine key selects a *space*, which
//! contains one category of records.
//!
//! ```text
//! 0x01 system   [01][kind u8][...]                                       see `system`
//! 0x02 meta     [02][physical db u32][user key]                          -> record
//! 0x03 sub      [03][object id u64][...]                                 -> a collection's element
//! 0x04 slot     [04][physical db u32][slot u16][hash48][user key]        -> empty
//! 0x05 expiry   [05][expire ms u64][physical db u32][user key]           -> empty
//! 0x06 fields   [06][expire ms u64][physical db u32][user key]           -> empty
//! 0x07 to 0x0c  the versioned keys and their leases                      see `versioned`
//! ```
//!
//! Integers are big-endian, so that their byte order matches their numeric order.

use quorate_engine::EngineError;

use crate::layout::codec::Decoder;

/// Records of the replica itself; FLUSHALL does not change them.
pub(crate) const SYSTEM: u8 = 0x01;
/// One record per user key.
pub(crate) const META: u8 = 0x02;
/// Elements of collections.
pub(crate) const SUB: u8 = 0x03;
/// The keys of a database by hash slot and hash.
pub(crate) const SLOT: u8 = 0x04;
/// The keys with an expiry by time.
pub(crate) const EXPIRY: u8 = 0x05;

/// The hashes with expiring fields, by their earliest deadline.
pub(crate) const FIELDS: u8 = 0x06;

/// The current versions of versioned keys.
pub(crate) const PRESENT: u8 = 0x07;
/// Earlier versions of versioned keys, by key.
pub(crate) const PAST: u8 = 0x08;
/// The changes of versioned keys, by revision.
pub(crate) const CHANGES: u8 = 0x09;
/// The keys of each lease.
pub(crate) const LEASE_KEYS: u8 = 0x0a;
/// Leases by id.
pub(crate) const LEASES: u8 = 0x0b;
/// Leases by deadline.
pub(crate) const DEADLINES: u8 = 0x0c;

/// All spaces. A snapshot that contains a record of any other space is refused.
pub(crate) const ALL: std::ops::RangeInclusive<u8> = SYSTEM..=DEADLINES;

/// Bytes that a [`KeyBuf`] holds without an allocation.
const INLINE_BYTES: usize = 56;

/// A record's key while it is being built. Short ones are on the stack, so that encoding a key
/// needs no allocation.
#[derive(Debug)]
pub(crate) struct KeyBuf {
    inline: [u8; INLINE_BYTES],
    len: usize,
    /// The whole key, if it is longer than `inline`.
    heap: Vec<u8>,
}

impl KeyBuf {
    pub(crate) const EMPTY: Self = Self { inline: [0; INLINE_BYTES], len: 0, heap: Vec::new() };

    /// Starts an engine key in `space`.
    #[inline]
    pub(crate) fn new(space: u8) -> Self {
        debug_assert!(ALL.contains(&space), "no snapshot with such a record could be read");
        let mut key = Self::EMPTY;
        (key.inline[0], key.len) = (space, 1);
        key
    }

    #[inline]
    pub(crate) fn push(&mut self, bytes: &[u8]) -> &mut Self {
        let end = self.len + bytes.len();
        match self.inline.get_mut(self.len..end) {
            Some(target) => target.copy_from_slice(bytes),
            None => self.spill(bytes),
        }
        self.len = end;
        self
    }

    /// Builds the key of [`meta`] in place, because moving a key that was just written stalls the
    /// processor until its stores complete.
    #[inline]
    pub(crate) fn set_meta(&mut self, physical: u32, key: &[u8]) {
        self.len = 0;
        self.heap.clear();
        self.push(&[META]).push(&physical.to_be_bytes()).push(key);
    }

    #[cold]
    fn spill(&mut self, bytes: &[u8]) {
        if let Some(inline) = self.inline.get(..self.len) {
            self.heap.reserve_exact(self.len + bytes.len());
            self.heap.extend_from_slice(inline);
        }
        self.heap.extend_from_slice(bytes);
    }

    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        self.inline.get(..self.len).unwrap_or(&self.heap)
    }

    /// The first key after all keys that start with this one.
    pub(crate) fn end(&self) -> Vec<u8> {
        let mut end = self.as_slice().to_vec();
        while let Some(last) = end.pop() {
            if last < u8::MAX {
                end.push(last + 1);
                break;
            }
        }
        end
    }
}

/// Returns the engine key of the record of the user key `key`.
#[inline]
pub(crate) fn meta(physical: u32, key: &[u8]) -> KeyBuf {
    let mut buf = KeyBuf::new(META);
    buf.push(&physical.to_be_bytes()).push(key);
    buf
}

/// Returns the bounds of the records of the keys from `start` up to `end`, which defaults to the
/// end of the database.
pub(crate) fn meta_range(physical: u32, start: &[u8], end: Option<&[u8]>) -> (KeyBuf, Vec<u8>) {
    let end = match end {
        Some(key) => meta(physical, key).as_slice().to_vec(),
        None => meta(physical, b"").end(),
    };
    (meta(physical, start), end)
}

/// Element `rest` of the collection `object`. With an empty `rest`, the prefix of all its elements.
#[inline]
pub(crate) fn sub(object: u64, rest: &[u8]) -> KeyBuf {
    let mut buf = KeyBuf::new(SUB);
    buf.push(&object.to_be_bytes()).push(rest);
    buf
}

/// The entry of `key` in the slot index, at `position` (see [`crate::layout::slot::position`]).
pub(crate) fn slot(physical: u32, position: u64, key: &[u8]) -> KeyBuf {
    let mut buf = KeyBuf::new(SLOT);
    buf.push(&physical.to_be_bytes()).push(&position.to_be_bytes()).push(key);
    buf
}

/// The prefix of one database's entries in the slot index.
pub(crate) fn slot_prefix(physical: u32) -> KeyBuf {
    let mut buf = KeyBuf::new(SLOT);
    buf.push(&physical.to_be_bytes());
    buf
}

/// The entry of `key` in the expiry index.
pub(crate) fn expiry(expire_ms: u64, physical: u32, key: &[u8]) -> KeyBuf {
    let mut buf = KeyBuf::new(EXPIRY);
    buf.push(&expire_ms.to_be_bytes()).push(&physical.to_be_bytes()).push(key);
    buf
}

/// The entry of a hash whose first field expires at `expire_ms`.
pub(crate) fn fields(expire_ms: u64, physical: u32, key: &[u8]) -> KeyBuf {
    let mut buf = KeyBuf::new(FIELDS);
    buf.push(&expire_ms.to_be_bytes()).push(&physical.to_be_bytes()).push(key);
    buf
}

/// The first possible key at `expire_ms` in the expiry index `space`.
pub(crate) fn expiry_from(space: u8, expire_ms: u64) -> KeyBuf {
    let mut buf = KeyBuf::new(space);
    buf.push(&expire_ms.to_be_bytes());
    buf
}

/// The user key in a meta record's key.
pub(crate) fn user_key_of_meta(record: &[u8]) -> Result<&[u8], EngineError> {
    let mut decoder = Decoder::new(record);
    let decoded = (|| {
        (decoder.u8()? == META).then_some(())?;
        decoder.u32()?;
        Some(decoder.rest())
    })();
    decoded.ok_or_else(|| damaged("meta key"))
}

/// Physical database and user key in a meta record's key.
pub(crate) fn parts_of_meta(record: &[u8]) -> Result<(u32, &[u8]), EngineError> {
    let mut decoder = Decoder::new(record);
    let physical = decoder.u8().and_then(|_| decoder.u32());
    physical.map(|physical| (physical, decoder.rest())).ok_or_else(|| damaged("meta key"))
}

/// Object ID and element in the key of an element's record.
pub(crate) fn parts_of_sub(record: &[u8]) -> Result<(u64, &[u8]), EngineError> {
    let mut decoder = Decoder::new(record);
    let object = decoder.u8().and_then(|_| decoder.u64());
    object.map(|object| (object, decoder.rest())).ok_or_else(|| damaged("element key"))
}

/// Position and user key in a slot index entry's key.
pub(crate) fn parts_of_slot(record: &[u8]) -> Result<(u64, &[u8]), EngineError> {
    let mut decoder = Decoder::new(record);
    let decoded = (|| {
        (decoder.u8()? == SLOT).then_some(())?;
        decoder.u32()?;
        Some((decoder.u64()?, decoder.rest()))
    })();
    decoded.ok_or_else(|| damaged("slot index key"))
}

/// Expiry, physical database and user key in the key of an entry of either expiry index.
pub(crate) fn parts_of_expiry(record: &[u8]) -> Result<(u64, u32, &[u8]), EngineError> {
    let mut decoder = Decoder::new(record);
    let decoded = (|| {
        matches!(decoder.u8()?, EXPIRY | FIELDS).then_some(())?;
        Some((decoder.u64()?, decoder.u32()?, decoder.rest()))
    })();
    decoded.ok_or_else(|| damaged("expiry index key"))
}

/// The error for a record that no version of this code could have written.
pub(crate) fn damaged(what: &str) -> EngineError {
    EngineError::Damage(format!("malformed {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::slot::position;

    #[test]
    fn keys_have_their_documented_bytes() {
        assert_eq!(meta(7, b"foo").as_slice(), b"\x02\0\0\0\x07foo");
        assert_eq!(sub(0x0102, b"f").as_slice(), b"\x03\0\0\0\0\0\0\x01\x02f");
        assert_eq!(
            slot(7, position(b"foo"), b"foo").as_slice(),
            b"\x04\0\0\0\x07\x2f\x96\x5f\x64\x07\x7e\x7d\x8afoo".as_slice()
        );
        assert_eq!(
            expiry(0x0102_0304, 7, b"foo").as_slice(),
            b"\x05\0\0\0\0\x01\x02\x03\x04\0\0\0\x07foo"
        );
    }

    #[test]
    fn user_keys_of_any_length_round_trip_through_their_engine_key() {
        for len in 0..300 {
            let key: Vec<u8> = (0..=u8::MAX).cycle().take(len).collect();
            let buf = meta(0x0102_0304, &key);
            assert_eq!(buf.as_slice(), [b"\x02\x01\x02\x03\x04", key.as_slice()].concat());
            assert_eq!(user_key_of_meta(buf.as_slice()).unwrap(), key);
        }
    }

    #[test]
    fn the_end_of_a_prefix_sorts_after_all_its_keys_and_before_the_next() {
        assert_eq!(meta(7, b"").end(), b"\x02\0\0\0\x08");
        assert_eq!(meta(u32::MAX, b"").end(), b"\x03");
        assert_eq!(meta(0xff, b"").end(), b"\x02\0\0\x01");
    }
}
