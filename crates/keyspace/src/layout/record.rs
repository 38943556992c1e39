//! Encodes and decodes the record of a key. The record consists of a header, which is the same for
//! all data types, and a type-specific payload.
//!
//! ```text
//! [type u8][flags u8][revision u64][expire ms u64, only if flagged][fields expire ms u64, only if
//! flagged][payload]
//! ```
//!
//! A long string without an expiry may have an expiry field that is filled with zeros. An expiry
//! can then be added without moving the payload ([`RecordHeader::keeps_expiry_space`]).
//!
//! The payload of a string is its value, and the payload of a small collection contains all its
//! elements. A large collection is marked by a flag and stores its elements in separate records.
//! Its payload contains the object ID (u64) under which these records are stored.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use quorate_api::{Kind, Reply};
use quorate_engine::{EngineError, FoundValue};

use crate::layout::codec::Decoder;
use crate::layout::copies::{COPY_BYTES_MAX, ReplyArena};
use crate::layout::space::damaged;

/// Flag: an expiry follows the revision.
const EXPIRES: u8 = 1;
/// Flag: the elements are stored in separate records.
const SPREAD: u8 = 1 << 3;
/// Flag: the header includes the time at which the first field of a hash expires.
const FIELDS_EXPIRE: u8 = 1 << 4;
/// Flag: there is no expiry, but its field is present and holds zeros.
const EXPIRY_SPACE: u8 = 1 << 5;
/// The position of the encoding among the flags.
const ENCODING_SHIFT: u32 = 1;
const ENCODING_MASK: u8 = 0b11;

/// The size of a record header without an expiry.
const HEAD_BYTES: usize = 10;
/// The size of the expiry field.
const EXPIRE_BYTES: usize = 8;

/// The encoding that OBJECT ENCODING reports. Quorate stores values in its own formats, so this
/// only records what Redis would report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Encoding {
    /// The reported encoding follows from the value: an integer, a short string, a long string or a
    /// small collection.
    #[default]
    Auto = 0,
    /// Never reported as an integer encoding, even if the value looks like an integer. An example
    /// is the result of INCRBYFLOAT.
    Text = 1,
    /// A string that was changed in place, by APPEND or SETRANGE; or a collection that was once
    /// large.
    Raw = 2,
}

/// The header with which every key's record starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// The key's data type.
    pub(crate) kind: Kind,
    pub(crate) encoding: Encoding,
    /// The revision at which the key was last written.
    pub(crate) revision: u64,
    /// The key's expiry time, in Unix milliseconds.
    pub(crate) expire_ms: Option<u64>,
    /// The expiry field is kept even when unused, so a long string need not move to get or lose an
    /// expiry.
    pub(crate) keeps_expiry_space: bool,
    /// Whether the collection's elements are stored in separate records.
    pub(crate) is_spread: bool,
    /// When the first field of a hash expires, if any field does.
    pub(crate) fields_expire_ms: Option<u64>,
}

impl RecordHeader {
    /// Creates the header of a new collection.
    pub(crate) fn new(kind: Kind, revision: u64) -> Self {
        Self {
            kind,
            encoding: Encoding::Auto,
            revision,
            expire_ms: None,
            keeps_expiry_space: false,
            is_spread: false,
            fields_expire_ms: None,
        }
    }

    /// True if the header has an expiry field, whether or not the field is used.
    pub(crate) fn has_space(&self) -> bool {
        self.keeps_expiry_space || self.expire_ms.is_some()
    }

    /// Returns the expiry times that follow the revision in the header.
    fn times(&self) -> impl Iterator<Item = u64> {
        self.expire_ms
            .or(self.keeps_expiry_space.then_some(0))
            .into_iter()
            .chain(self.fields_expire_ms)
    }

    /// Starts a record whose payload will have `payload_bytes`. This is the only allocation of a
    /// write.
    fn start(&self, payload_bytes: usize) -> Vec<u8> {
        let times = self.times().count();
        let mut bytes = Vec::with_capacity(HEAD_BYTES + times * EXPIRE_BYTES + payload_bytes);
        self.put(&mut bytes);
        bytes
    }

    /// Appends the encoded header.
    pub(crate) fn put(&self, bytes: &mut Vec<u8>) {
        let space = if self.keeps_expiry_space { EXPIRY_SPACE } else { 0 };
        let expires = if self.expire_ms.is_some() { EXPIRES } else { space };
        bytes.push(self.kind as u8);
        let spread = if self.is_spread { SPREAD } else { 0 };
        let fields = if self.fields_expire_ms.is_some() { FIELDS_EXPIRE } else { 0 };
        bytes.push(expires | spread | fields | ((self.encoding as u8) << ENCODING_SHIFT));
        bytes.extend_from_slice(&self.revision.to_be_bytes());
        for expire_ms in self.times() {
            bytes.extend_from_slice(&expire_ms.to_be_bytes());
        }
    }

    #[inline]
    fn decode(decoder: &mut Decoder<'_>) -> Option<Self> {
        let kind = Kind::from_u8(decoder.u8()?)?;
        let flags = decoder.u8()?;
        let encoding = match (flags >> ENCODING_SHIFT) & ENCODING_MASK {
            0 => Encoding::Auto,
            1 => Encoding::Text,
            2 => Encoding::Raw,
            _ => return None,
        };
        let known =
            EXPIRES | EXPIRY_SPACE | SPREAD | FIELDS_EXPIRE | (ENCODING_MASK << ENCODING_SHIFT);
        let is_spread = flags & SPREAD != 0;
        let fields_expire = flags & FIELDS_EXPIRE != 0;
        (flags & !known == 0 && !(is_spread && kind == Kind::String)).then_some(())?;
        (!fields_expire || (is_spread && kind == Kind::Hash)).then_some(())?;
        let revision = decoder.u64()?;
        let expire_ms = if flags & EXPIRES == 0 { None } else { Some(decoder.u64()?) };
        let keeps_expiry_space = flags & EXPIRY_SPACE != 0;
        if keeps_expiry_space {
            (kind == Kind::String && expire_ms.is_none() && decoder.u64()? == 0).then_some(())?;
        }
        let fields_expire_ms = if fields_expire { Some(decoder.u64()?) } else { None };
        Some(Self {
            kind,
            encoding,
            revision,
            expire_ms,
            keeps_expiry_space,
            is_spread,
            fields_expire_ms,
        })
    }
}

/// Splits a stored record into its header, its `RecordSummary` and the offset of its payload.
#[inline]
fn split(record: &FoundValue<'_>) -> Option<(RecordHeader, RecordSummary, usize)> {
    let bytes = record.front();
    let mut decoder = Decoder::new(bytes);
    let head = RecordHeader::decode(&mut decoder)?;
    let payload = decoder.rest();
    // If the payload is too short for an object id, the record is damaged.
    let object = if head.is_spread { Some(Decoder::new(payload).u64()?) } else { None };
    let brief = RecordSummary::of(&head, object);
    Some((head, brief, bytes.len() - payload.len()))
}

/// What a write must know about a record that it replaces or removes: the expiry times and the
/// object ID, which locate the associated index and element records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordSummary {
    expire_ms: Option<u64>,
    object: Option<u64>,
    fields_expire_ms: Option<u64>,
}

impl RecordSummary {
    /// The summary of a record that has neither expiring fields nor separate element records.
    pub(crate) fn plain(expire_ms: Option<u64>) -> Self {
        Self { expire_ms, object: None, fields_expire_ms: None }
    }

    fn of(head: &RecordHeader, object: Option<u64>) -> Self {
        Self { expire_ms: head.expire_ms, object, fields_expire_ms: head.fields_expire_ms }
    }

    /// The summary of a record with this header and without separate element records.
    pub(crate) fn of_whole(head: RecordHeader) -> Self {
        Self::of(&head, None)
    }

    /// The summary of a record with this header and payload.
    #[inline]
    pub(crate) fn of_parts(head: &RecordHeader, payload: &[u8]) -> Self {
        Self::of(head, head.is_spread.then(|| Decoder::new(payload).u64()).flatten())
    }

    /// Reads the summary from a stored record.
    #[inline]
    pub(crate) fn decode(bytes: &FoundValue<'_>) -> Result<Self, EngineError> {
        split(bytes).map(|(_, brief, _)| brief).ok_or_else(|| damaged("record"))
    }

    /// When the record expires.
    pub(crate) fn expire_ms(&self) -> Option<u64> {
        self.expire_ms
    }

    /// When the first field of a hash expires, if any field does.
    pub(crate) fn fields_expire_ms(&self) -> Option<u64> {
        self.fields_expire_ms
    }

    /// True if the record has expired at `now_ms`.
    pub(crate) fn expired_at(&self, now_ms: u64) -> bool {
        self.expire_ms.is_some_and(|expire_ms| expire_ms <= now_ms)
    }

    /// The object id of a collection whose elements are stored in separate records.
    pub(crate) fn object(&self) -> Option<u64> {
        self.object
    }
}

/// A decoded record: one that the engine has in memory, or one that will be written.
#[derive(Debug)]
pub(crate) struct Record<'a> {
    head: RecordHeader,
    brief: RecordSummary,
    payload_at: usize,
    bytes: FoundValue<'a>,
}

impl Record<'static> {
    /// A record with a payload of `payload_bytes`, which `fill` appends.
    pub(crate) fn build(
        head: RecordHeader,
        payload_bytes: usize,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Self {
        let mut bytes = head.start(payload_bytes);
        let payload_at = bytes.len();
        fill(&mut bytes);
        debug_assert_eq!(bytes.len(), payload_at + payload_bytes, "the payload's announced length");
        Self {
            head,
            brief: RecordSummary::of_parts(&head, bytes.get(payload_at..).unwrap_or_default()),
            payload_at,
            bytes: FoundValue::Given(bytes.into()),
        }
    }

    /// A record with this payload.
    pub(crate) fn new(head: RecordHeader, payload: &[u8]) -> Self {
        Self::build(head, payload.len(), |bytes| bytes.extend_from_slice(payload))
    }
}

impl<'a> Record<'a> {
    /// Decodes a stored record.
    pub(crate) fn decode(bytes: FoundValue<'a>) -> Result<Self, EngineError> {
        let (head, brief, payload_at) = split(&bytes).ok_or_else(|| damaged("record"))?;
        Ok(Self { head, brief, payload_at, bytes })
    }

    /// Converts the record into a form that stays valid when the engine changes. A small record is
    /// copied.
    pub(crate) fn into_owned(self) -> Record<'static> {
        let Self { head, brief, payload_at, bytes } = self;
        Record { head, brief, payload_at, bytes: bytes.into_owned() }
    }

    /// Returns the summary that a write needs in order to replace this record.
    pub(crate) fn brief(&self) -> &RecordSummary {
        &self.brief
    }

    pub(crate) fn head(&self) -> &RecordHeader {
        &self.head
    }

    pub(crate) fn kind(&self) -> Kind {
        self.head.kind
    }

    /// Returns the revision at which the key was last written.
    pub(crate) fn revision(&self) -> u64 {
        self.head.revision
    }

    /// Returns the key's expiry time, if it has one.
    pub(crate) fn expire_ms(&self) -> Option<u64> {
        self.brief.expire_ms()
    }

    /// True if the key has expired at `now_ms`.
    pub(crate) fn expired_at(&self, now_ms: u64) -> bool {
        self.brief.expired_at(now_ms)
    }

    /// Returns the type-specific data. For a long string that a dry run has changed, this makes a
    /// full copy; [`Record::payload_len`] and [`Record::part`] avoid that.
    pub(crate) fn payload(&self) -> &[u8] {
        self.bytes.get(self.payload_at..).unwrap_or_default()
    }

    pub(crate) fn payload_len(&self) -> usize {
        self.bytes.len() - self.payload_at
    }

    /// Returns the bytes of the payload in `range`, truncated at the end of the payload.
    pub(crate) fn part(&self, range: Range<usize>) -> Cow<'_, [u8]> {
        let [start, end] = [range.start, range.end].map(|at| at.saturating_add(self.payload_at));
        self.bytes.part(start..end)
    }

    /// Returns the payload as a reply. A small payload in the engine's memory is copied, which is
    /// cheaper than updating a reference count that is not in the CPU cache.
    pub(crate) fn reply(&self, copies: &ReplyArena) -> Reply {
        match &self.bytes {
            FoundValue::Small(_) | FoundValue::Lent(_)
                if self.payload().len() <= COPY_BYTES_MAX =>
            {
                Reply::Bulk(copies.copy(self.payload()))
            }
            _ => Reply::Bulk(self.value()),
        }
    }

    /// Returns the payload as owned bytes. A small payload is copied.
    pub(crate) fn value(&self) -> Bytes {
        match &self.bytes {
            FoundValue::Small(_) => Bytes::copy_from_slice(self.payload()),
            FoundValue::Lent(bytes) => bytes.slice(self.payload_at..),
            FoundValue::Given(bytes) => bytes.slice(self.payload_at..),
            FoundValue::Patched(_) => self.bytes.to_bytes().slice(self.payload_at..),
        }
    }

    /// Returns the number of elements of a large collection, or 0 for any other value. Every type
    /// stores this number after the object ID. A list may have fewer records than elements.
    pub(crate) fn elements_in_records(&self) -> u64 {
        let count = || Decoder::new(self.payload().get(size_of::<u64>()..)?).u64();
        self.brief.object().and_then(|_| count()).unwrap_or_default()
    }

    /// The bytes to store.
    pub(crate) fn into_bytes(self) -> Bytes {
        self.bytes.into_bytes()
    }

    /// Returns the same large collection with another header and another object ID.
    pub(crate) fn with_object(&self, head: RecordHeader, object: u64) -> Record<'static> {
        let rest = self.payload().get(size_of::<u64>()..).unwrap_or_default();
        Record::new(head, &[&object.to_be_bytes(), rest].concat())
    }

    /// Returns a record with the same payload and another header.
    pub(crate) fn with_head(&self, head: RecordHeader) -> Record<'static> {
        Record::new(head, self.payload())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(expire_ms: Option<u64>, encoding: Encoding) -> RecordHeader {
        RecordHeader { encoding, expire_ms, ..RecordHeader::new(Kind::String, 0x0102) }
    }

    #[test]
    fn a_string_record_has_its_documented_bytes() {
        let plain = Record::new(head(None, Encoding::Auto), b"hi").into_bytes();
        assert_eq!(plain.as_ref(), b"\x01\x00\0\0\0\0\0\0\x01\x02hi");
        let expiring = Record::new(head(Some(0x0304), Encoding::Raw), b"hi").into_bytes();
        assert_eq!(expiring.as_ref(), b"\x01\x05\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x03\x04hi");
        let spacious = RecordHeader { keeps_expiry_space: true, ..head(None, Encoding::Auto) };
        let bytes = Record::new(spacious, b"hi").into_bytes();
        assert_eq!(bytes.as_ref(), b"\x01\x20\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\0hi");
        let record = Record::decode(FoundValue::Lent(&bytes)).unwrap();
        assert_eq!((*record.head(), record.payload()), (spacious, &b"hi"[..]));
        let text = Record::new(head(None, Encoding::Text), b"").into_bytes();
        assert_eq!(text.as_ref(), b"\x01\x02\0\0\0\0\0\0\x01\x02");
    }

    #[test]
    fn a_record_survives_encoding_and_its_value_shares_the_bytes() {
        for expire_ms in [None, Some(u64::MAX)] {
            let bytes = Record::new(head(expire_ms, Encoding::Auto), b"value").into_bytes();
            let record = Record::decode(FoundValue::Lent(&bytes)).unwrap();
            assert_eq!(*record.head(), head(expire_ms, Encoding::Auto));
            assert_eq!(record.payload(), b"value");
            let offset = bytes.len() - 5;
            assert_eq!(record.value().as_ptr(), bytes[offset..].as_ptr());
        }
    }

    #[test]
    fn malformed_records_are_reported_as_damaged() {
        let malformed: [&[u8]; 8] = [
            b"",
            b"\x01",
            b"\x01\x00\0\0\0\0\0\0\x01",
            b"\x01\x01\0\0\0\0\0\0\x01\x02\0\0",
            b"\x63\x00\0\0\0\0\0\0\x01\x02",
            b"\x01\x08\0\0\0\0\0\0\x01\x02",
            b"\x05\x08\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x01",
            b"\x05\x10\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x07",
        ];
        for bytes in malformed {
            let decoded = Record::decode(FoundValue::Given(Bytes::copy_from_slice(bytes)));
            assert!(matches!(decoded, Err(EngineError::Damage(_))), "{bytes:?}");
        }
    }

    #[test]
    fn a_key_expires_exactly_at_its_deadline() {
        let record = Record::new(head(Some(100), Encoding::Auto), b"");
        assert!(!record.expired_at(99));
        assert!(record.expired_at(100));
    }
}
