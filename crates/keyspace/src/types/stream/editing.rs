//! Modifies a stream during a write command. The handler opens the stream, changes it, and closes
//! it, which writes the key's record once.

use std::ops::ControlFlow;

use quorate_api::Kind;
use quorate_engine::EngineError;

use super::group::Groups;
use super::id::{Range, StreamId};
use super::view::{self, FIGURES_BYTES, Order, StreamMetadata, StreamView, decode};
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::codec::Decoder;
use crate::layout::record::{RecordHeader, RecordSummary};
use crate::layout::space::damaged;
use crate::store::KeyLocation;
use crate::types::packed;

pub(crate) struct StreamEditor<'k> {
    place: KeyLocation<'k>,
    old: Option<RecordSummary>,
    head: RecordHeader,
    pub(super) figures: StreamMetadata,
    form: Storage,
    changed: bool,
}

enum Storage {
    Packed(Vec<u8>),
    Spread(u64),
}

impl<'k> StreamEditor<'k> {
    /// Opens the stream at `key`. A missing key gives an empty stream, and a key of another type
    /// gives the WRONGTYPE error.
    pub(crate) fn open(on: &mut WriteContext<'_>, key: &'k [u8]) -> Result<Self, EarlyExit> {
        let place = on.place(key);
        let mut bytes = on.store.take_elements();
        let found = on.find_collection(&place, Kind::Stream, |record| {
            Ok(match decode(record)? {
                (figures, view::Storage::Packed(entries)) => {
                    bytes.extend_from_slice(entries);
                    (figures, None)
                }
                (figures, view::Storage::Spread(object)) => (figures, Some(object)),
            })
        })?;
        let Some((old, head, (figures, object))) = found else {
            return Ok(Self { form: Storage::Packed(bytes), ..Self::new(on, place, None) });
        };
        let form = if let Some(object) = object {
            on.store.keep_elements(bytes);
            Storage::Spread(object)
        } else {
            Storage::Packed(bytes)
        };
        Ok(Self { place, old: Some(old), head, figures, form, changed: false })
    }

    /// An empty stream that will replace `old`.
    pub(crate) fn new(
        on: &WriteContext<'_>,
        place: KeyLocation<'k>,
        old: Option<RecordSummary>,
    ) -> Self {
        let head = RecordHeader::new(Kind::Stream, on.revision);
        let (figures, form) = (StreamMetadata::default(), Storage::Packed(Vec::new()));
        Self { place, old, head, figures, form, changed: false }
    }

    pub(super) fn key(&self) -> &'k [u8] {
        self.place.key
    }

    /// True if the stream existed before this command.
    pub(super) fn exists(&self) -> bool {
        self.old.is_some()
    }

    /// Returns the object ID of the stream's entries and groups, if they are stored in separate
    /// records.
    pub(super) fn object(&self) -> Option<u64> {
        match &self.form {
            Storage::Packed(_) => None,
            Storage::Spread(object) => Some(*object),
        }
    }

    /// Sets the key's expiry.
    pub(crate) fn expire_at(&mut self, expire_ms: Option<u64>) {
        self.head.expire_ms = expire_ms;
        self.changed = true;
    }

    /// Marks the stream as changed, and returns its metadata for editing.
    pub(super) fn change(&mut self) -> &mut StreamMetadata {
        self.changed = true;
        &mut self.figures
    }

    /// Returns a read-only view of the stream.
    pub(super) fn view<'a>(&'a self, on: &'a WriteContext<'_>) -> StreamView<'a> {
        let form = match &self.form {
            Storage::Packed(entries) => view::Storage::Packed(entries),
            Storage::Spread(object) => view::Storage::Spread(*object),
        };
        StreamView { reader: on.store.engine(), figures: self.figures, form }
    }

    /// Adds an entry at the end.
    pub(super) fn append(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
        fields: &[u8],
    ) -> Result<(), EngineError> {
        let name = id.to_bytes();
        let count = usize::try_from(self.figures.count).unwrap_or(usize::MAX);
        let fits = |entries: &[u8]| {
            let bytes = FIGURES_BYTES + entries.len() + packed::weight(&name, fields);
            packed::is_small(count.saturating_add(1), bytes)
        };
        match &mut self.form {
            Storage::Packed(entries) if fits(entries) => packed::put(entries, &name, fields),
            _ => {
                let object = self.make_spread(on)?;
                on.store.put_copy(view::key(object, id).as_slice(), fields)?;
            }
        }
        let figures = self.change();
        if figures.count == 0 {
            figures.first = id;
        }
        figures.count += 1;
        figures.last = id;
        Ok(())
    }

    /// As [`StreamEditor::remove`], but also updates the stream's highest deleted ID.
    pub(super) fn delete(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
    ) -> Result<bool, EngineError> {
        let was_there = self.remove(on, id)?;
        if was_there {
            self.figures.deleted = self.figures.deleted.max(id);
        }
        Ok(was_there)
    }

    /// Removes the entry with this ID; false when there is none.
    pub(super) fn remove(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
    ) -> Result<bool, EngineError> {
        match &mut self.form {
            Storage::Packed(entries) => {
                let Some(entry) = packed::find(entries, &id.to_bytes()) else { return Ok(false) };
                let range = entry.range();
                entries.drain(range);
            }
            Storage::Spread(object) => {
                let key = view::key(*object, id);
                if on.store.engine().get(key.as_slice())?.is_none() {
                    return Ok(false);
                }
                on.store.delete(key.as_slice())?;
            }
        }
        self.change().count -= 1;
        if id == self.figures.first {
            self.find_first(on, Range::behind(id))?;
        }
        Ok(true)
    }

    /// Removes the first `count` entries.
    pub(super) fn remove_first(
        &mut self,
        on: &mut WriteContext<'_>,
        count: u64,
    ) -> Result<(), EngineError> {
        if count == 0 {
            return Ok(());
        }
        if count >= self.figures.count && self.is_replaceable(on)? {
            // All entries are removed at once, and housekeeping removes their records later.
            self.form = Storage::Packed(Vec::new());
            *self.change() = StreamMetadata { count: 0, first: StreamId::MIN, ..self.figures };
            return Ok(());
        }
        let mut removed = Vec::new();
        self.view(on).visit(Range::ALL, Order::Forwards, &mut |id, _| {
            removed.push(id);
            let is_last = removed.len() as u64 == count;
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let Some(last) = removed.last().copied() else { return Ok(()) };
        match &mut self.form {
            Storage::Packed(entries) => {
                let end = packed::find(entries, &last.to_bytes()).map_or(0, |it| it.range().end);
                entries.drain(..end);
            }
            Storage::Spread(object) => {
                for id in &removed {
                    on.store.delete(view::key(*object, *id).as_slice())?;
                }
            }
        }
        self.change().count -= removed.len() as u64;
        self.find_first(on, Range::behind(last))
    }

    /// True when all of the stream's records can be left to housekeeping: there are only entries,
    /// and they existed before this command.
    fn is_replaceable(&self, on: &WriteContext<'_>) -> Result<bool, EngineError> {
        let before = self.old.as_ref().and_then(RecordSummary::object);
        match self.object() {
            Some(object) if before == Some(object) => {
                Groups { reader: on.store.engine(), object }.are_none()
            }
            _ => Ok(false),
        }
    }

    /// Updates `figures.first` to the stream's first entry, which must be in `range`.
    fn find_first(&mut self, on: &WriteContext<'_>, range: Range) -> Result<(), EngineError> {
        let mut first = StreamId::MIN;
        self.view(on).visit(range, Order::Forwards, &mut |id, _| {
            first = id;
            ControlFlow::Break(())
        })?;
        self.change().first = first;
        Ok(())
    }

    /// Moves the entries to separate records, unless they are already stored that way. Returns the
    /// object ID.
    pub(super) fn make_spread(&mut self, on: &mut WriteContext<'_>) -> Result<u64, EngineError> {
        let entries = match &self.form {
            Storage::Packed(entries) => entries,
            Storage::Spread(object) => return Ok(*object),
        };
        // One command never creates two large collections, so its revision is a unique id for this
        // one.
        let object = on.revision;
        for entry in packed::elements(entries) {
            let id = StreamId::take(&mut Decoder::new(entry.name));
            let id = id.ok_or_else(|| damaged("entry of a stream"))?;
            on.store.put_copy(view::key(object, id).as_slice(), entry.value)?;
        }
        self.form = Storage::Spread(object);
        self.changed = true;
        Ok(object)
    }

    /// Writes the key's record, if anything has changed. A stream without entries still exists.
    pub(crate) fn close(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        if !self.changed {
            return Ok(());
        }
        let Self { place, old, head, figures, form, .. } = self;
        let head = RecordHeader { revision: on.revision, ..head };
        let StreamMetadata { count, first, last, deleted, added } = figures;
        let put_figures = |out: &mut Vec<u8>| {
            out.extend_from_slice(&last.to_bytes());
            out.extend_from_slice(&deleted.to_bytes());
            out.extend_from_slice(&added.to_be_bytes());
        };
        match form {
            Storage::Packed(entries) => {
                on.store.write_small(
                    &place,
                    old.as_ref(),
                    RecordHeader { is_spread: false, ..head },
                    |out| {
                        put_figures(out);
                        out.extend_from_slice(&entries);
                    },
                )?;
                on.store.keep_elements(entries);
                Ok(())
            }
            Storage::Spread(object) => on.store.write_small(
                &place,
                old.as_ref(),
                RecordHeader { is_spread: true, ..head },
                |out| {
                    out.extend_from_slice(&object.to_be_bytes());
                    out.extend_from_slice(&count.to_be_bytes());
                    put_figures(out);
                    out.extend_from_slice(&first.to_bytes());
                },
            ),
        }
    }
}
