//! Provides read access to the elements of a list, in both its small and its large representation.

use std::ops::{ControlFlow, Range};

use quorate_engine::{EngineError, FoundValue, Reader};

use super::ListEnd;
use super::large::{ElementRun, LargeList};
use crate::context::budget::BudgetedReader;
use crate::context::reading::ReadContext;
use crate::layout::record::Record;
use crate::store::meter::WorkMeter;
use crate::types::packed;

/// Comparing this many elements of a chunk takes about as long as visiting one record.
const COMPARED_PER_RECORD: u64 = 8;

/// How the elements are stored.
pub(super) enum Storage<'a> {
    Small { bytes: &'a [u8], count: u64 },
    Large(LargeList<'a>),
}

/// The budget or meter that is charged for the work on the elements inside chunks. The reader
/// itself counts only whole records.
#[derive(Clone, Copy)]
pub(super) enum CostMeter<'a> {
    Read(&'a BudgetedReader<'a>),
    Write(&'a WorkMeter),
    Nobody,
}

impl CostMeter<'_> {
    fn spend(self, records: u64) -> Result<(), EngineError> {
        match self {
            Self::Read(reader) => reader.spend_bytes(records, 0),
            Self::Write(meter) => meter.spend(records),
            Self::Nobody => Ok(()),
        }
    }
}

pub(crate) struct ListView<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) payer: CostMeter<'a>,
    pub(super) form: Storage<'a>,
}

impl<'a> ListView<'a> {
    /// The list with this record, for a read command.
    pub(crate) fn of(on: &ReadContext<'a>, record: &'a Record<'_>) -> Result<Self, EngineError> {
        Ok(Self { payer: CostMeter::Read(on.budgeted), ..Self::unlimited(on.reader, record)? })
    }

    /// The list with this record, for a caller that limits its own work.
    pub(super) fn unlimited(
        reader: &'a dyn Reader,
        record: &'a Record<'_>,
    ) -> Result<Self, EngineError> {
        let bytes = record.payload();
        let form = if record.head().is_spread {
            Storage::Large(LargeList::decode(bytes)?)
        } else {
            Storage::Small { bytes, count: packed::count(bytes)? as u64 }
        };
        Ok(Self { reader, payer: CostMeter::Nobody, form })
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Storage::Small { count, .. } => *count,
            Storage::Large(large) => large.len(),
        }
    }

    /// Searches up to `count` elements, starting at `end`, and calls `found` with the index of each
    /// element that equals `wanted`.
    pub(super) fn search(
        &self,
        (end, count): (ListEnd, u64),
        wanted: &[u8],
        found: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let (len, mut passed) = (self.len(), 0);
        let count = count.min(len);
        let compare = |element: &FoundValue<'_>| {
            let element: &[u8] = element;
            passed += 1;
            // Similar elements mostly differ in their last byte, so testing it saves a call.
            if element.last() == wanted.last() && element == wanted {
                return found(end.pick(passed - 1, len - passed));
            }
            ControlFlow::Continue(())
        };
        let indexes = end.pick(0..count, len - count..len);
        self.visit_from((end, indexes), COMPARED_PER_RECORD, compare)
    }

    /// Visits `count` elements from `first` on.
    pub(crate) fn visit(
        &self,
        first: u64,
        count: u64,
        visitor: &mut dyn FnMut(&FoundValue<'_>) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        self.visit_from((ListEnd::Left, first..first + count), 1, visitor)
    }

    /// Visits the elements at `indexes`, starting at `end`. A visit from the right must start at
    /// the last element. In a chunk, `per_record` elements are charged as one record.
    #[inline]
    fn visit_from(
        &self,
        (end, indexes): (ListEnd, Range<u64>),
        per_record: u64,
        mut visitor: impl FnMut(&FoundValue<'_>) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        match &self.form {
            Storage::Small { bytes, .. } => {
                let [start, after] = [indexes.start, indexes.end]
                    .map(|it| usize::try_from(it).unwrap_or(usize::MAX));
                let mut elements = packed::elements(bytes).take(after).skip(start);
                let goes_on =
                    |it: packed::Element<'_>| visitor(&FoundValue::Small(it.name)).is_continue();
                match end {
                    ListEnd::Left => elements.all(goes_on),
                    ListEnd::Right => Vec::from_iter(elements).into_iter().rev().all(goes_on),
                };
                Ok(())
            }
            Storage::Large(large) => {
                large.visit(self.reader, end, &indexes, &mut |run| match run {
                    ElementRun::One(element) => Ok(visitor(element)),
                    ElementRun::Chunk(chunk) => {
                        self.payer.spend(chunk.len() / per_record)?;
                        Ok(chunk.elements(end).try_for_each(|it| visitor(&FoundValue::Small(it))))
                    }
                })
            }
        }
    }
}
