//! Provides read access to the elements of a list, in both its small and its large representation.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, FoundValue, Reader};

use super::End;
use crate::layout::codec::Decoder;
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::types::packed;

/// The tag of records with elements, among all records of a collection.
const ELEMENTS: u8 = 0;

/// The metadata of a large list, which stores each element in a separate record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LargeMeta {
    pub(super) object: u64,
    pub(super) count: u64,
    /// The position of element 0.
    pub(super) first: u64,
}

impl LargeMeta {
    pub(super) fn encode(&self) -> [[u8; 8]; 3] {
        [self.object, self.count, self.first].map(u64::to_be_bytes)
    }

    pub(super) fn decode(payload: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(payload);
        let decoded = (|| {
            let (object, count, first) = (decoder.u64()?, decoder.u64()?, decoder.u64()?);
            decoder.is_empty().then_some(Self { object, count, first })
        })();
        decoded.ok_or_else(|| damaged("large list"))
    }

    /// Returns the engine key of the element at the index `place`, which may be one step outside
    /// the list.
    pub(super) fn key(&self, place: i128) -> KeyBuf {
        let position = i128::from(self.first) + place;
        let mut key = space::sub(self.object, &[ELEMENTS]);
        key.push(&u64::try_from(position).unwrap_or_default().to_be_bytes());
        key
    }
}

/// How the elements are stored.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    Packed { bytes: &'a [u8], count: u64 },
    Spread(LargeMeta),
}

pub(crate) struct View<'a> {
    reader: &'a dyn Reader,
    form: Form<'a>,
}

impl<'a> View<'a> {
    /// The list with this record.
    pub(crate) fn of(reader: &'a dyn Reader, record: &'a Record<'_>) -> Result<Self, EngineError> {
        let bytes = record.payload();
        let form = if record.head().is_spread {
            Form::Spread(LargeMeta::decode(bytes)?)
        } else {
            Form::Packed { bytes, count: packed::count(bytes)? as u64 }
        };
        Ok(Self { reader, form })
    }

    pub(super) fn new(reader: &'a dyn Reader, form: Form<'a>) -> Self {
        Self { reader, form }
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Form::Packed { count, .. } => *count,
            Form::Spread(spread) => spread.count,
        }
    }

    /// The element at `place`, which must exist.
    pub(super) fn get(&self, place: u64) -> Result<Option<FoundValue<'a>>, EngineError> {
        match &self.form {
            Form::Packed { bytes, .. } => {
                let nth = usize::try_from(place).unwrap_or(usize::MAX);
                Ok(packed::elements(bytes).nth(nth).map(|element| FoundValue::Small(element.name)))
            }
            Form::Spread(spread) => self.reader.get(spread.key(place.into()).as_slice()),
        }
    }

    /// Searches up to `count` elements, starting at `end`, and calls `found` with the index of each
    /// element that equals `wanted`.
    pub(super) fn search(
        &self,
        (end, count): (End, u64),
        wanted: &[u8],
        found: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let (len, mut passed) = (self.len(), 0);
        let count = count.min(len);
        let mut compare = |element: &[u8]| {
            let place = if end == End::Left { passed } else { len - 1 - passed };
            passed += 1;
            if element == wanted { found(place) } else { ControlFlow::Continue(()) }
        };
        match (&self.form, end) {
            (_, End::Left) => self.visit(0, count, &mut |element| compare(element)),
            (Form::Packed { bytes, .. }, End::Right) => {
                let elements: Vec<_> = packed::elements(bytes).collect();
                for (element, _) in elements.iter().rev().zip(0..count) {
                    if compare(element.name).is_break() {
                        break;
                    }
                }
                Ok(())
            }
            (Form::Spread(spread), End::Right) => {
                let [from, to] = [len - count, len].map(|place| spread.key(place.into()));
                self.reader.visit_back(from.as_slice(), to.as_slice(), &mut |_, it| compare(it))
            }
        }
    }

    /// Visits `count` elements from `first` on.
    pub(crate) fn visit(
        &self,
        first: u64,
        count: u64,
        visitor: &mut dyn FnMut(&FoundValue<'_>) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        if count == 0 {
            return Ok(());
        }
        match &self.form {
            Form::Packed { bytes, .. } => {
                let [first, count] =
                    [first, count].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
                for element in packed::elements(bytes).skip(first).take(count) {
                    if visitor(&FoundValue::Small(element.name)).is_break() {
                        break;
                    }
                }
                Ok(())
            }
            Form::Spread(spread) => {
                let from = spread.key(first.into());
                let mut last = spread.key(i128::from(first) + i128::from(count) - 1);
                last.push(&[0]);
                self.reader.visit(from.as_slice(), last.as_slice(), &mut |_, value| visitor(value))
            }
        }
    }
}
