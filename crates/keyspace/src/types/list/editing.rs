//! Modifies a list during a write command. The handler opens the list, changes its elements, and
//! closes it, which writes the key's record once.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::Kind;
use quorate_engine::EngineError;

use super::End;
use super::view::{self, LargeMeta, View};
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::{Head, RecordSummary};
use crate::store::KeyLocation;
use crate::store::event::Event;
use crate::types::packed;
use crate::types::returns::remove_emptied;

/// The initial position of the first element of a large list, so that there is space on both sides.
const MIDDLE: u64 = 1 << 63;

pub(crate) struct ListEditor<'k> {
    place: KeyLocation<'k>,
    old: Option<RecordSummary>,
    head: Head,
    form: Form,
    changed: bool,
}

enum Form {
    Packed { bytes: Vec<u8>, count: u64 },
    Spread(LargeMeta),
}

impl<'k> ListEditor<'k> {
    /// Opens the list at `key`. A missing key gives an empty list, and a key of another type gives
    /// the WRONGTYPE error.
    pub(crate) fn open(on: &mut WriteContext<'_>, key: &'k [u8]) -> Result<Self, EarlyExit> {
        let place = on.place(key);
        let found = on.find_collection(&place, Kind::List, |record| {
            let payload = record.payload();
            Ok(if record.head().is_spread {
                Form::Spread(LargeMeta::decode(payload)?)
            } else {
                Form::Packed { bytes: payload.to_vec(), count: packed::count(payload)? as u64 }
            })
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
        let head = Head::new(Kind::List, on.revision);
        let changed = old.is_some();
        Self { place, old, head, form: Form::Packed { bytes: Vec::new(), count: 0 }, changed }
    }

    /// Sets the key's expiry.
    pub(crate) fn expire_at(&mut self, expire_ms: Option<u64>) {
        self.head.expire_ms = expire_ms;
        self.changed = true;
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Form::Packed { count, .. } => *count,
            Form::Spread(spread) => spread.count,
        }
    }

    /// Returns a read-only view of the list.
    pub(super) fn view<'a>(&'a self, on: &'a WriteContext<'_>) -> View<'a> {
        let form = match &self.form {
            Form::Packed { bytes, count } => view::Form::Packed { bytes, count: *count },
            Form::Spread(spread) => view::Form::Spread(*spread),
        };
        View::new(on.store.engine(), form)
    }

    /// Adds an element at an end.
    pub(crate) fn push(
        &mut self,
        on: &mut WriteContext<'_>,
        end: End,
        value: &[u8],
    ) -> Result<(), EngineError> {
        self.changed = true;
        if let Form::Packed { bytes, count } = &mut self.form {
            let fits = bytes.len() + packed::weight(value, b"") <= packed::BYTES_MAX;
            if fits && *count < packed::ELEMENTS_MAX as u64 {
                let at = if end == End::Left { 0 } else { bytes.len() };
                let mut element = Vec::with_capacity(packed::weight(value, b""));
                packed::put(&mut element, value, b"");
                bytes.splice(at..at, element);
                *count += 1;
                return Ok(());
            }
        }
        let spread = self.make_spread(on)?;
        let place = if end == End::Left { -1 } else { i128::from(spread.count) };
        on.store.put_copy(spread.key(place).as_slice(), value)?;
        spread.count += 1;
        if end == End::Left {
            spread.first -= 1;
        }
        Ok(())
    }

    /// Removes the element at an end.
    pub(super) fn pop(
        &mut self,
        on: &mut WriteContext<'_>,
        end: End,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(last) = self.len().checked_sub(1) else { return Ok(None) };
        let place = if end == End::Left { 0 } else { last };
        let value = self.view(on).get(place)?.map(|value| value.into_bytes());
        self.discard(on, end)?;
        Ok(value)
    }

    /// Removes the element at an end without reading it. The list must not be empty.
    fn discard(&mut self, on: &mut WriteContext<'_>, end: End) -> Result<(), EngineError> {
        let place = if end == End::Left { 0 } else { self.len() - 1 };
        self.changed = true;
        match &mut self.form {
            Form::Packed { bytes, count } => {
                let nth = usize::try_from(place).unwrap_or(usize::MAX);
                let range = packed::elements(bytes).nth(nth).map(|element| element.range());
                if let Some(range) = range {
                    bytes.drain(range);
                }
                *count -= 1;
            }
            Form::Spread(spread) => {
                on.store.delete(spread.key(place.into()).as_slice())?;
                spread.count -= 1;
                if end == End::Left {
                    spread.first += 1;
                }
            }
        }
        Ok(())
    }

    /// Replaces one element.
    pub(super) fn set(
        &mut self,
        on: &mut WriteContext<'_>,
        place: u64,
        value: &[u8],
    ) -> Result<(), EngineError> {
        self.changed = true;
        if let Form::Packed { bytes, .. } = &mut self.form {
            let nth = usize::try_from(place).unwrap_or(usize::MAX);
            let Some(range) = packed::elements(bytes).nth(nth).map(|element| element.range())
            else {
                return Ok(());
            };
            if bytes.len() - range.len() + packed::weight(value, b"") <= packed::BYTES_MAX {
                let mut element = Vec::new();
                packed::put(&mut element, value, b"");
                bytes.splice(range, element);
                return Ok(());
            }
        }
        let spread = self.make_spread(on)?;
        on.store.put_copy(spread.key(place.into()).as_slice(), value)
    }

    /// Keeps only `count` elements from `first` on.
    pub(super) fn keep(
        &mut self,
        on: &mut WriteContext<'_>,
        first: u64,
        count: u64,
    ) -> Result<(), EngineError> {
        let behind = self.len() - first - count;
        // If no element is left, the list is removed as a whole, and housekeeping removes its
        // elements later.
        if count == 0 && self.old.is_some() {
            self.form = Form::Packed { bytes: Vec::new(), count: 0 };
            self.changed = true;
            return Ok(());
        }
        for _ in 0..first {
            self.discard(on, End::Left)?;
        }
        for _ in 0..behind {
            self.discard(on, End::Right)?;
        }
        Ok(())
    }

    /// Removes `count` elements at `end`, and returns them, the innermost first. Pushing them in
    /// this order puts them back.
    pub(super) fn lift(
        &mut self,
        on: &mut WriteContext<'_>,
        end: End,
        count: u64,
    ) -> Result<Vec<Bytes>, EngineError> {
        let (mut elements, first) =
            (Vec::new(), if end == End::Left { 0 } else { self.len() - count });
        let mut kept = Ok(());
        self.view(on).visit(first, count, &mut |element| {
            let element = element.to_bytes();
            kept = on.store.metered().keep_reply(element.len());
            elements.push(element);
            if kept.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        kept?;
        if end == End::Left {
            elements.reverse();
        }
        (0..count).try_for_each(|_| self.discard(on, end))?;
        Ok(elements)
    }

    /// Moves the elements to separate records, unless they are already stored that way.
    fn make_spread(&mut self, on: &mut WriteContext<'_>) -> Result<&mut LargeMeta, EngineError> {
        if let Form::Packed { bytes, count } = &self.form {
            // One command never creates two large collections, so its revision is a unique id for
            // this one.
            let spread = LargeMeta { object: on.revision, count: *count, first: MIDDLE };
            for (place, element) in (0..).zip(packed::elements(bytes)) {
                on.store.put_copy(spread.key(place).as_slice(), element.name)?;
            }
            self.form = Form::Spread(spread);
        }
        match &mut self.form {
            Form::Spread(spread) => Ok(spread),
            Form::Packed { .. } => unreachable!("it was just changed"),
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
        event: Event,
    ) -> Result<(), EngineError> {
        self.close_with(on, &[event])
    }

    /// Like `close`, and emits all `events` if anything has changed.
    pub(super) fn close_with(
        self,
        on: &mut WriteContext<'_>,
        events: &[Event],
    ) -> Result<(), EngineError> {
        if !self.changed {
            return Ok(());
        }
        let Self { place, old, head, form, .. } = self;
        let head = Head { revision: on.revision, ..head };
        let removed = match form {
            Form::Packed { count: 0, .. } | Form::Spread(LargeMeta { count: 0, .. }) => old,
            Form::Packed { bytes, .. } => {
                let head = Head { is_spread: false, ..head };
                on.store.write_whole(&place, old.as_ref(), head, &bytes)?;
                None
            }
            Form::Spread(spread) => {
                let head = Head { is_spread: true, ..head };
                on.store.write_whole(&place, old.as_ref(), head, spread.encode().as_flattened())?;
                None
            }
        };
        if on.store.tells_any() {
            events.iter().for_each(|event| on.notify(&place, *event));
        }
        removed.map_or(Ok(()), |old| remove_emptied(on, &place, &old, head.kind))
    }
}
