//! Looks up and iterates over the elements of a hash, set or sorted set by their names.
//!
//! A small collection stores its elements in the key's record ([`packed`]). A large collection
//! stores each element in a separate record, ordered by the hash of the element's name, and the
//! key's record contains the element count:
//!
//! ```text
//! the key's payload                    object u64 | count u64 | of a sorted set: fences u32 | top level u8
//! 03 | object u64 | 00 | hash u32 | name  -> value
//! ```
//!
//! As in SCAN, the order depends only on names, so an HSCAN cursor remains valid on any node and
//! after any write.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, FoundValue, Reader};
use xxhash_rust::xxh3::xxh3_64;

use super::packed;
use crate::layout::codec::Decoder;
use crate::layout::copies::ReplyArena;
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::store::hint;

/// The tag of records with elements by name, among all records of a collection.
const BY_NAME: u8 = 0;

/// The metadata of a large collection, which stores each element in a separate record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CollectionMeta {
    /// The object ID of the element records.
    pub(crate) object: u64,
    /// The number of elements.
    pub(crate) count: u64,
    /// How many fences a sorted set has on level 0, see `sorted_set`.
    pub(crate) fences: u32,
    /// The highest level that has fences.
    pub(crate) top_level: u8,
}

impl CollectionMeta {
    /// Encodes the payload of the key's record.
    pub(crate) fn encode(&self) -> KeyBuf {
        let mut payload = KeyBuf::EMPTY;
        payload.push([self.object, self.count].map(u64::to_be_bytes).as_flattened());
        if self.fences > 0 {
            payload.push(&self.fences.to_be_bytes());
            if self.top_level > 0 {
                payload.push(&[self.top_level]);
            }
        }
        payload
    }

    /// The reverse of [`CollectionMeta::encode`].
    pub(crate) fn decode(payload: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(payload);
        let decoded = (|| {
            let (object, count) = (decoder.u64()?, decoder.u64()?);
            let fences = if decoder.is_empty() { 0 } else { decoder.u32()? };
            let top_level = if decoder.is_empty() { 0 } else { decoder.u8()? };
            decoder.is_empty().then_some(Self { object, count, fences, top_level })
        })();
        decoded.ok_or_else(|| damaged("large collection"))
    }

    /// The key of the record of the element called `name`.
    #[inline]
    pub(crate) fn key(&self, name: &[u8]) -> KeyBuf {
        let mut key = self.from(hash(name));
        key.push(name);
        key
    }

    /// The key prefix of the elements whose names have this hash.
    #[inline]
    pub(super) fn from(&self, hash: u32) -> KeyBuf {
        let mut key = space::sub(self.object, &[BY_NAME]);
        key.push(&hash.to_be_bytes());
        key
    }

    /// The key after all elements whose names have hashes up to this one.
    fn after(&self, hash: u32) -> KeyBuf {
        let end = || space::sub(self.object, &[BY_NAME + 1]);
        hash.checked_add(1).map_or_else(end, |next| self.from(next))
    }

    /// Skips `before` elements and returns the next, among those whose name hashes are in this
    /// range.
    pub(crate) fn nth(
        &self,
        reader: &dyn Reader,
        [first, last]: [u32; 2],
        before: u64,
    ) -> Result<Option<Element>, EngineError> {
        let (from, before) = (self.from(first), usize::try_from(before).unwrap_or(usize::MAX));
        let mut found = reader.nth(from.as_slice(), self.after(last).as_slice(), before)?;
        if let Some((key, _)) = &mut found {
            key.drain(..from.as_slice().len().min(key.len()));
        }
        Ok(found)
    }

    /// Visits the elements whose names have hashes from `first` to `last`.
    pub(crate) fn visit(
        &self,
        reader: &dyn Reader,
        first: u32,
        last: u32,
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        self.visit_keys(reader, &self.from(first), &self.after(last), visitor)
    }

    /// Visits the elements that follow the one called `name`.
    pub(crate) fn visit_after(
        &self,
        reader: &dyn Reader,
        name: &[u8],
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        self.visit_keys(reader, self.key(name).push(b"\0"), &self.after(u32::MAX), visitor)
    }

    fn visit_keys(
        &self,
        reader: &dyn Reader,
        from: &KeyBuf,
        to: &KeyBuf,
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        let head = self.from(0).as_slice().len();
        reader.visit(from.as_slice(), to.as_slice(), &mut |key, value| {
            visitor(key.get(head..).unwrap_or_default(), value)
        })
    }

    /// How many elements have hashes from `first` to `last`, if the hashes are evenly distributed.
    pub(crate) fn expected_between(&self, first: u32, last: u32) -> u64 {
        let share = u128::from(self.count) * u128::from(last - first);
        u64::try_from(share >> u32::BITS).unwrap_or(u64::MAX)
    }
}

/// Returns the hash of an element's name, which determines the order of the element records.
pub(crate) fn hash(name: &[u8]) -> u32 {
    (xxh3_64(name) >> 32) as u32
}

/// Receives elements, each with its name and value; `Break` ends the visit.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &FoundValue<'_>) -> ControlFlow<()>;

pub(crate) struct CollectionView<'a> {
    reader: &'a dyn Reader,
    pub(crate) form: Storage<'a>,
}

/// How the elements are stored.
pub(crate) enum Storage<'a> {
    /// The elements are packed into the key's record.
    Packed {
        /// The packed elements.
        bytes: &'a [u8],
        /// The number of elements.
        count: u64,
    },
    /// Each element is stored in a separate record.
    Spread(CollectionMeta),
}

impl<'a> CollectionView<'a> {
    /// The elements of the collection with this record.
    pub(crate) fn of(reader: &'a dyn Reader, record: &'a Record<'_>) -> Result<Self, EngineError> {
        let bytes = record.payload();
        let form = if record.head().is_spread {
            Storage::Spread(CollectionMeta::decode(bytes)?)
        } else {
            Storage::Packed { bytes, count: packed::count(bytes)? as u64 }
        };
        Ok(Self { reader, form })
    }

    pub(crate) fn new(reader: &'a dyn Reader, form: Storage<'a>) -> Self {
        Self { reader, form }
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Storage::Packed { count, .. } => *count,
            Storage::Spread(spread) => spread.count,
        }
    }

    /// The value of the element called `name`.
    pub(crate) fn get(&self, name: &[u8]) -> Result<Option<FoundValue<'a>>, EngineError> {
        match &self.form {
            Storage::Packed { bytes, .. } => {
                Ok(packed::find(bytes, name).map(|element| FoundValue::Small(element.value)))
            }
            Storage::Spread(spread) => self.reader.get(spread.key(name).as_slice()),
        }
    }

    /// Every few elements, tells the engine which records the command will read next. The command
    /// has reached its `nth` element, and `names` are the elements from there on.
    #[inline]
    pub(crate) fn expect(&self, nth: usize, names: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        if let Storage::Spread(spread) = &self.form
            && nth.is_multiple_of(hint::EXPECTED_MAX)
            && names.len() > 2
        {
            hint::give(self.reader, names.map(|name| spread.key(name.as_ref())));
        }
    }

    /// Visits all elements.
    pub(crate) fn visit(&self, visitor: Visitor<'_>) -> Result<(), EngineError> {
        match &self.form {
            Storage::Packed { bytes, .. } => {
                for element in packed::elements(bytes) {
                    if visitor(element.name, &FoundValue::Small(element.value)).is_break() {
                        break;
                    }
                }
                Ok(())
            }
            Storage::Spread(spread) => spread.visit(self.reader, 0, u32::MAX, visitor),
        }
    }

    /// At least `count` elements from `cursor` on, and the next cursor; 0 after the last one.
    /// Elements whose names have the same hash are returned together, so none is left out or
    /// returned twice.
    pub(crate) fn page(
        &self,
        cursor: u64,
        count: usize,
        take: &mut dyn FnMut(&[u8], &FoundValue<'_>),
    ) -> Result<u64, EngineError> {
        let Storage::Spread(spread) = &self.form else {
            // A packed collection is returned all at once. A cursor into it would become invalid if
            // the elements moved to separate records.
            self.visit(&mut |name, value| {
                take(name, value);
                ControlFlow::Continue(())
            })?;
            return Ok(0);
        };
        let Ok(first) = u32::try_from(cursor) else { return Ok(0) };
        let (mut taken, mut last, mut next) = (0, 0, 0);
        spread.visit(self.reader, first, u32::MAX, &mut |name, value| {
            let here = hash(name);
            if taken >= count && here != last {
                next = u64::from(last) + 1;
                return ControlFlow::Break(());
            }
            (taken, last) = (taken + 1, here);
            take(name, value);
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }

    pub(crate) fn reader(&self) -> &'a dyn Reader {
        self.reader
    }
}

/// Returns an array with one reply for each name from argument 2 on. `reply` gets the name and the
/// element's value, which is `None` if the element or the whole `collection` is missing.
pub(crate) fn reply_each(
    collection: Option<&CollectionView<'_>>,
    args: Args<'_>,
    reply: impl Fn(&[u8], Option<FoundValue<'_>>) -> Result<Reply, EngineError>,
) -> Result<Reply, EngineError> {
    let mut replies = Vec::with_capacity(args.len() - 2);
    for (nth, name) in args.iter_from(2).enumerate() {
        collection.inspect(|all| all.expect(nth, args.iter_from(2 + nth)));
        replies.push(reply(name, collection.map_or(Ok(None), |all| all.get(name))?)?);
    }
    Ok(Reply::Array(replies))
}

/// An element's value as a reply. A small one is copied, as in [`Record::reply`].
pub(crate) fn reply(value: &FoundValue<'_>, copies: &ReplyArena) -> Reply {
    copies.count_element(value.len());
    Reply::Bulk(copies.keep(value))
}

/// An owned copy of an element's name and value.
pub(crate) type Element = (Vec<u8>, Bytes);
