//! Modifies a list during a write command. The handler opens the list, changes its elements, and
//! closes it, which writes the key's record once.

use std::ops::Range;

use bytes::Bytes;
use quorate_api::{Kind, Reply};
use quorate_engine::EngineError;

use super::ListEnd;
use super::large::ElementRun;
use super::large_editing::LargeEditor;
use super::small::SmallEditor;
use super::view::{self, CostMeter, ListView};
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::copies::{COPY_BYTES_MAX, ELEMENT_BYTES};
use crate::layout::record::{Record, RecordHeader, RecordSummary};
use crate::store::KeyLocation;
use crate::store::event::KeyspaceEvent;
use crate::store::meter::MeteredEngine;
use crate::types::packed;
use crate::types::returns::remove_emptied;

pub(crate) struct ListEditor<'k> {
    place: KeyLocation<'k>,
    old: Option<RecordSummary>,
    head: RecordHeader,
    form: Storage,
    changed: bool,
}

enum Storage {
    Small(SmallEditor),
    Large(LargeEditor),
}

impl<'k> ListEditor<'k> {
    /// Opens the list at `key`. A missing key gives an empty list, and a key of another type gives
    /// the WRONGTYPE error.
    pub(crate) fn open(on: &mut WriteContext<'_>, key: &'k [u8]) -> Result<Self, EarlyExit> {
        let place = on.place(key);
        let found = on.find_collection(&place, Kind::List, |record| {
            let payload = record.payload();
            if record.head().is_spread {
                LargeEditor::open(payload).map(Storage::Large)
            } else {
                SmallEditor::open(payload).map(Storage::Small)
            }
        })?;
        let Some((old, head, form)) = found else { return Ok(Self::new(on, place, None)) };
        Ok(Self { place, old: Some(old), head, form, changed: false })
    }

    /// An empty list that will replace `old`.
    pub(crate) fn new(
        on: &WriteContext<'_>,
        place: KeyLocation<'k>,
        old: Option<RecordSummary>,
    ) -> Self {
        let head = RecordHeader::new(Kind::List, on.revision);
        let changed = old.is_some();
        Self { place, old, head, form: Storage::Small(SmallEditor::default()), changed }
    }

    /// Sets the key's expiry.
    pub(crate) fn expire_at(&mut self, expire_ms: Option<u64>) {
        self.head.expire_ms = expire_ms;
        self.changed = true;
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Storage::Small(small) => small.len(),
            Storage::Large(large) => large.len(),
        }
    }

    /// Returns a read-only view of the list.
    pub(super) fn view<'a>(&'a self, on: &'a WriteContext<'_>) -> ListView<'a> {
        let form = match &self.form {
            Storage::Small(small) => {
                view::Storage::Small { bytes: small.bytes(), count: small.len() }
            }
            Storage::Large(large) => view::Storage::Large(large.as_large()),
        };
        ListView { reader: on.store.engine(), payer: CostMeter::Write(on.store.meter()), form }
    }

    /// Adds an element at an end.
    pub(crate) fn push(
        &mut self,
        on: &mut WriteContext<'_>,
        end: ListEnd,
        element: &[u8],
    ) -> Result<(), EngineError> {
        self.changed = true;
        if let Storage::Small(small) = &mut self.form
            && small.push(end, element)
        {
            return Ok(());
        }
        self.make_large(on)?.push(on.store, end, element)
    }

    /// Removes the element at an end.
    pub(super) fn pop(
        &mut self,
        on: &mut WriteContext<'_>,
        end: ListEnd,
    ) -> Result<Option<Bytes>, EngineError> {
        let mut popped = None;
        self.take(on, (end, 1), |element| popped = Some(element))?;
        Ok(popped)
    }

    /// Removes up to `count` elements at an end, and returns them, the outermost first.
    pub(super) fn pop_many(
        &mut self,
        on: &mut WriteContext<'_>,
        end: ListEnd,
        count: u64,
    ) -> Result<Vec<Reply>, EngineError> {
        let mut popped = Vec::new();
        self.take(on, (end, count), |element| popped.push(Reply::Bulk(element)))?;
        Ok(popped)
    }

    fn take(
        &mut self,
        on: &mut WriteContext<'_>,
        (end, count): (ListEnd, u64),
        mut receive: impl FnMut(Bytes),
    ) -> Result<(), EngineError> {
        let (count, copies) = (count.min(self.len()), on.copies);
        self.changed |= count > 0;
        let large = match &mut self.form {
            Storage::Small(small) => {
                small.remove(end, count, |element| receive(copies.copy(element)));
                return Ok(());
            }
            Storage::Large(large) => large,
        };
        let mut receive_run = |engine: &MeteredEngine, run: ElementRun<'_>| {
            match run {
                ElementRun::One(element) => receive(copies.keep(element)),
                ElementRun::Chunk(chunk) => {
                    // The engine has counted one record, but each element becomes a reply.
                    engine.meter.spend(chunk.len())?;
                    engine.keep_reply(chunk.count() * ELEMENT_BYTES)?;
                    chunk.elements(end).for_each(|element| receive(copies.copy(element)));
                }
            }
            Ok(())
        };
        large.remove(on.store, end, count, Some(&mut receive_run))
    }

    /// Replaces the element at `index`, which must exist.
    pub(super) fn set(
        &mut self,
        on: &mut WriteContext<'_>,
        index: u64,
        element: &[u8],
    ) -> Result<(), EngineError> {
        self.changed = true;
        if let Storage::Small(small) = &mut self.form
            && small.set(index, element)
        {
            return Ok(());
        }
        self.make_large(on)?.set(on.store, index, element)
    }

    /// Keeps only `count` elements from `first` on.
    pub(super) fn keep(
        &mut self,
        on: &mut WriteContext<'_>,
        first: u64,
        count: u64,
    ) -> Result<(), EngineError> {
        self.changed = true;
        // If no element is left, the list is removed as a whole, and housekeeping removes its
        // elements later.
        if count == 0 && self.old.is_some() {
            self.form = Storage::Small(SmallEditor::default());
            return Ok(());
        }
        for (end, count) in [(ListEnd::Left, first), (ListEnd::Right, self.len() - first - count)] {
            match &mut self.form {
                Storage::Small(small) => small.remove(end, count, |_| ()),
                Storage::Large(large) => large.remove(on.store, end, count, None)?,
            }
        }
        Ok(())
    }

    /// Inserts an element so that it has the index `index`. The shorter side of the list is moved.
    pub(super) fn insert(
        &mut self,
        on: &mut WriteContext<'_>,
        index: u64,
        element: &[u8],
    ) -> Result<(), EngineError> {
        self.changed = true;
        let behind = self.len() - index;
        let (end, outside) =
            if index < behind { (ListEnd::Left, index) } else { (ListEnd::Right, behind) };
        if let Storage::Large(large) = &mut self.form {
            return large.insert(on.store, (end, outside), element);
        }
        // Any of these pushes may convert the list to the large representation. The digest depends
        // on which push does so.
        let mut moved = Vec::new();
        self.take(on, (end, outside), |element| moved.push(element))?;
        self.push(on, end, element)?;
        moved.iter().rev().try_for_each(|element| self.push(on, end, element))
    }

    /// Removes the elements at `indexes`, which ascend. `stays` is a range between two of these
    /// indexes, or between one of them and an end, whose elements are not moved.
    pub(super) fn remove_at(
        &mut self,
        on: &mut WriteContext<'_>,
        indexes: &[u64],
        stays: &Range<u64>,
    ) -> Result<(), EngineError> {
        self.changed = true;
        match &mut self.form {
            Storage::Small(small) => small.remove_at(indexes),
            Storage::Large(large) => large.remove_at(on.store, indexes, stays)?,
        }
        Ok(())
    }

    /// Moves the elements to separate records, unless they are already stored that way.
    fn make_large(&mut self, on: &mut WriteContext<'_>) -> Result<&mut LargeEditor, EngineError> {
        if let Storage::Small(small) = &self.form {
            let elements = packed::elements(small.bytes()).map(|element| element.name);
            // One command never creates two large collections, so its revision is a unique id for
            // this one.
            self.form = Storage::Large(LargeEditor::create(on.store, on.revision, elements)?);
        }
        match &mut self.form {
            Storage::Large(large) => Ok(large),
            Storage::Small(_) => unreachable!("it was just changed"),
        }
    }

    /// Writes the key's record, if anything has changed, or deletes the key if the list is empty.
    /// The caller must emit the keyspace event.
    pub(crate) fn close(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        self.close_with(on, &[])
    }

    /// Like `close`, and emits `event` if anything has changed.
    #[inline]
    pub(super) fn close_as(
        self,
        on: &mut WriteContext<'_>,
        event: KeyspaceEvent,
    ) -> Result<(), EngineError> {
        self.close_with(on, &[event])
    }

    /// Like `close`, and emits all `events` if anything has changed.
    pub(super) fn close_with(
        self,
        on: &mut WriteContext<'_>,
        events: &[KeyspaceEvent],
    ) -> Result<(), EngineError> {
        if !self.changed {
            return Ok(());
        }
        let is_empty = self.len() == 0;
        let Self { place, old, head, form, .. } = self;
        let is_spread = matches!(form, Storage::Large(_));
        let head = RecordHeader { revision: on.revision, is_spread, ..head };
        match form {
            _ if is_empty => {}
            Storage::Small(small) => {
                on.store.write_whole(&place, old.as_ref(), head, small.bytes())?;
            }
            Storage::Large(large) => {
                let large = large.as_large();
                let (bytes, encode) = (large.encoded_bytes(), |out: &mut _| large.encode(out));
                if bytes > COPY_BYTES_MAX {
                    on.store.write(&place, old.as_ref(), Record::build(head, bytes, encode))?;
                } else {
                    on.store.write_small(&place, old.as_ref(), head, encode)?;
                }
            }
        }
        if on.store.tells_any() {
            events.iter().for_each(|event| on.notify(&place, *event));
        }
        match old {
            Some(old) if is_empty => remove_emptied(on, &place, &old, head.kind),
            _ => Ok(()),
        }
    }
}
