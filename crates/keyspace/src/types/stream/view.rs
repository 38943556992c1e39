//! Provides read access to the entries and metadata of a stream, in both its small and its large
//! representation.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, FoundValue, Reader};

use super::entry::Entry;
use super::group::Groups;
use super::id::{Range, StreamId};
use crate::layout::codec::Decoder;
use crate::layout::copies::ReplyArena;
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::types::packed;

/// The tag of records with entries, among all records of a stream.
const ENTRIES: u8 = 0;
/// How many bytes come before the ID in an entry's key.
const ID_AT: usize = 10;
/// The size of the metadata before the entries of a small stream.
pub(super) const FIGURES_BYTES: usize = 40;

/// The metadata of a stream, which is available without reading its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamMetadata {
    /// The number of entries.
    pub(super) count: u64,
    /// The ID of the first entry; the lowest ID if there is none.
    pub(super) first: StreamId,
    /// The last ID that was given to an entry.
    pub(super) last: StreamId,
    /// The highest ID of a deleted entry.
    pub(super) deleted: StreamId,
    /// How many entries have ever been added.
    pub(super) added: u64,
}

/// How the entries are stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Storage<'a> {
    /// The entries are packed into the key's record.
    Packed(&'a [u8]),
    /// Each entry is stored in a separate record, under this object ID.
    Spread(u64),
}

/// Decodes the record of a stream's key.
pub(super) fn decode<'a>(
    record: &'a Record<'_>,
) -> Result<(StreamMetadata, Storage<'a>), EngineError> {
    let mut decoder = Decoder::new(record.payload());
    let decoded = (|| {
        let take = StreamId::take;
        if record.head().is_spread {
            let (object, count) = (decoder.u64()?, decoder.u64()?);
            let (last, deleted) = (take(&mut decoder)?, take(&mut decoder)?);
            let (added, first) = (decoder.u64()?, take(&mut decoder)?);
            let figures = StreamMetadata { count, first, last, deleted, added };
            return decoder.is_empty().then_some((figures, Storage::Spread(object)));
        }
        let (last, deleted) = (take(&mut decoder)?, take(&mut decoder)?);
        let (added, entries) = (decoder.u64()?, decoder.rest());
        let count = packed::count(entries).ok()? as u64;
        let first = packed::elements(entries)
            .next()
            .map_or(Some(StreamId::MIN), |first| take(&mut Decoder::new(first.name)))?;
        Some((StreamMetadata { count, first, last, deleted, added }, Storage::Packed(entries)))
    })();
    decoded.ok_or_else(|| damaged("stream"))
}

/// The key of an entry's record.
pub(super) fn key(object: u64, id: StreamId) -> KeyBuf {
    let mut key = space::sub(object, &[ENTRIES]);
    key.push(&id.to_bytes());
    key
}

/// The order in which entries are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Forwards,
    Backwards,
}

/// Receives entries, each with its ID and its fields; `Break` ends the visit.
type Visitor<'a> = &'a mut dyn FnMut(StreamId, &FoundValue<'_>) -> ControlFlow<()>;

pub(crate) struct StreamView<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) figures: StreamMetadata,
    pub(super) form: Storage<'a>,
}

impl<'a> StreamView<'a> {
    /// The stream with this record.
    pub(crate) fn of(reader: &'a dyn Reader, record: &'a Record<'_>) -> Result<Self, EngineError> {
        let (figures, form) = decode(record)?;
        Ok(Self { reader, figures, form })
    }

    /// Returns the stream's consumer groups, or `None` for a packed stream, which has none.
    pub(super) fn groups(&self) -> Option<Groups<'a>> {
        match self.form {
            Storage::Packed(_) => None,
            Storage::Spread(object) => Some(Groups { reader: self.reader, object }),
        }
    }

    /// Visits the entries in `range`.
    pub(super) fn visit(
        &self,
        range: Range,
        order: Order,
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        // Start at the first entry, because many deleted records may come before it.
        let first = range.first.max(self.figures.first);
        let last = range.last.min(self.figures.last);
        if self.figures.count == 0 || first > last {
            return Ok(());
        }
        let mut malformed = false;
        let mut show = |id: &[u8], value: &FoundValue<'_>| {
            let Some(id) = StreamId::take(&mut Decoder::new(id)) else {
                malformed = true;
                return ControlFlow::Break(());
            };
            if id < first || id > last { ControlFlow::Continue(()) } else { visitor(id, value) }
        };
        match self.form {
            Storage::Packed(entries) => {
                let mut elements: Vec<_> = packed::elements(entries).collect();
                if order == Order::Backwards {
                    elements.reverse();
                }
                for element in elements {
                    if show(element.name, &FoundValue::Small(element.value)).is_break() {
                        break;
                    }
                }
            }
            Storage::Spread(object) => {
                let (from, mut to) = (key(object, first), key(object, last));
                to.push(&[0]);
                let mut show = |key: &[u8], value: &FoundValue<'_>| {
                    show(key.get(ID_AT..).unwrap_or_default(), value)
                };
                match order {
                    Order::Forwards => {
                        self.reader.visit(from.as_slice(), to.as_slice(), &mut show)?;
                    }
                    Order::Backwards => {
                        self.reader.visit_back(from.as_slice(), to.as_slice(), &mut show)?;
                    }
                }
            }
        }
        if malformed { Err(damaged("entry of a stream")) } else { Ok(()) }
    }

    /// Up to `count` entries in `range`.
    pub(super) fn entries(
        &self,
        range: Range,
        order: Order,
        count: usize,
        copies: &ReplyArena,
    ) -> Result<Vec<Entry>, EngineError> {
        let mut entries = Vec::new();
        if count > 0 {
            self.visit(range, order, &mut |id, value| {
                entries.push(Entry { id, fields: copies.keep(value) });
                if entries.len() < count {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
        }
        Ok(entries)
    }

    /// The ID of the last entry; the lowest ID if there is none.
    pub(super) fn last(&self) -> Result<StreamId, EngineError> {
        self.last_in(Range::ALL)
    }

    /// The ID of the last entry in `range`; the lowest ID if there is none.
    pub(super) fn last_in(&self, range: Range) -> Result<StreamId, EngineError> {
        let mut last = StreamId::MIN;
        self.visit(range, Order::Backwards, &mut |id, _| {
            last = id;
            ControlFlow::Break(())
        })?;
        Ok(last)
    }

    /// True when there is an entry with this ID.
    pub(super) fn has(&self, id: StreamId) -> Result<bool, EngineError> {
        Ok(match self.form {
            Storage::Packed(entries) => packed::find(entries, &id.to_bytes()).is_some(),
            Storage::Spread(object) => self.reader.get(key(object, id).as_slice())?.is_some(),
        })
    }

    /// The entry with this ID.
    pub(super) fn get(
        &self,
        id: StreamId,
        copies: &ReplyArena,
    ) -> Result<Option<Entry>, EngineError> {
        match self.form {
            Storage::Packed(_) => {
                Ok(self.entries(Range::only(id), Order::Forwards, 1, copies)?.pop())
            }
            Storage::Spread(object) => {
                let found = self.reader.get(key(object, id).as_slice())?;
                Ok(found.map(|value| Entry { id, fields: copies.keep(&value) }))
            }
        }
    }
}
