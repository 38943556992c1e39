//! Defines the layout of a large list, and reads its elements in runs.
//!
//! ```text
//! the key's payload                          object u64 | count u64 | first position u64
//!                                            | records u64 | left chunk | right chunk
//! 03 | object u64 | 00 | position u64        -> one element
//! 03 | object u64 | 00 | position u64 | 01   -> a chunk, whose last element has this position
//! ```
//!
//! The list consists of the left chunk, the elements in records, and the right chunk. The two end
//! chunks are part of the key's record, so a push reads no other record, and most pushes and pops
//! write no other record. The elements in records have consecutive positions, so one seek finds any
//! index.
//!
//! The second line of the payload is omitted if each element has its own record. Before cluster
//! format 7, that is true of every list, so older lists need no conversion.

use std::ops::{ControlFlow, Range};

use quorate_engine::{EngineError, FoundValue, Reader};

use super::ListEnd;
use super::chunk::{self, Chunk};
use crate::layout::codec::Decoder;
use crate::layout::space::{self, KeyBuf, damaged};

/// The tag of records with elements, among all records of a collection.
pub(super) const ELEMENTS: u8 = 0;
/// The last byte of a chunk's key.
const CHUNK: u8 = 1;
/// The length of a key up to and including the tag.
const PREFIX_BYTES: usize = 10;
/// The size of the payload's fixed fields: the object ID, the count and the first position.
const FIXED_BYTES: usize = 3 * size_of::<u64>();

/// Consecutive elements that are stored together.
#[derive(Clone, Copy)]
pub(super) enum ElementRun<'a> {
    /// An element that is not part of a chunk.
    One(&'a FoundValue<'a>),
    Chunk(Chunk<'a>),
}

impl ElementRun<'_> {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::One(_) => 1,
            Self::Chunk(chunk) => chunk.len(),
        }
    }
}

/// Whether a visit continues.
pub(super) type VisitResult = Result<ControlFlow<()>, EngineError>;
pub(super) const CONTINUE: VisitResult = Ok(ControlFlow::Continue(()));

/// Describes the records that hold the elements between the two end chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MiddleChunks {
    pub(super) object: u64,
    /// The positions of the elements.
    pub(super) positions: Range<u64>,
    pub(super) records: u64,
}

impl MiddleChunks {
    /// The number of elements.
    pub(super) fn len(&self) -> u64 {
        self.positions.end - self.positions.start
    }

    pub(super) fn has_chunks(&self) -> bool {
        self.records < self.len()
    }

    /// Returns the key of the record that holds the elements at `positions`.
    pub(super) fn key(&self, positions: &Range<u64>) -> KeyBuf {
        let mut key = self.key_of_one(positions.end - 1);
        if positions.end - positions.start > 1 {
            key.push(&[CHUNK]);
        }
        key
    }

    fn key_of_one(&self, position: u64) -> KeyBuf {
        let mut key = space::sub(self.object, &[ELEMENTS]);
        key.push(&position.to_be_bytes());
        key
    }

    /// Visits the records that hold the positions `wanted`, starting at `end`. The visitor receives
    /// all elements of a record, with their positions. A visit from the right must start at the
    /// last element of a record.
    pub(super) fn visit(
        &self,
        reader: &dyn Reader,
        end: ListEnd,
        wanted: &Range<u64>,
        visitor: &mut dyn FnMut(Range<u64>, ElementRun<'_>) -> VisitResult,
    ) -> Result<(), EngineError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut next = end.pick(wanted.start, wanted.end - 1);
        // `result` stays `None`, which is reported as an error, if a record is missing or damaged.
        let mut result = None;
        let mut visit_record = |key: &[u8], value: &FoundValue<'_>| {
            let record = decode_record(key, value).filter(|(held, _)| held.contains(&next));
            let Some((held, run)) = record else { return ControlFlow::Break(()) };
            next = end.pick(held.end, held.start.wrapping_sub(1));
            match visitor(held, run) {
                Ok(ControlFlow::Continue(())) if wanted.contains(&next) => {
                    return ControlFlow::Continue(());
                }
                ended => result = Some(ended.map(drop)),
            }
            ControlFlow::Break(())
        };
        if let Some((key, value)) = self.look_up(reader, end, wanted)? {
            let flow = visit_record(key.as_slice(), &value);
            debug_assert!(flow.is_break(), "only one position is wanted");
        } else if end == ListEnd::Left {
            // The chunk with the last wanted element is stored under a later position.
            let beyond = if self.has_chunks() { chunk::ELEMENTS_MAX as u64 } else { 0 };
            let until = self.positions.end.min(wanted.end.saturating_add(beyond));
            let [from, to] = [wanted.start, until].map(|it| self.key_of_one(it));
            reader.visit(from.as_slice(), to.as_slice(), &mut visit_record)?;
        } else {
            let [from, to] = [wanted.start, wanted.end].map(|it| self.key_of_one(it));
            reader.visit_back(from.as_slice(), to.as_slice(), &mut visit_record)?;
        }
        result.unwrap_or_else(|| Err(damaged("elements of a list")))
    }

    /// Tries to find the record of a single wanted position without a range scan, which is much
    /// slower on disk.
    fn look_up<'r>(
        &self,
        reader: &'r dyn Reader,
        end: ListEnd,
        wanted: &Range<u64>,
    ) -> Result<Option<(KeyBuf, FoundValue<'r>)>, EngineError> {
        if wanted.end - wanted.start > 1 {
            return Ok(None);
        }
        let mut key = self.key_of_one(wanted.start);
        let mut found = reader.get(key.as_slice())?;
        if found.is_none() && end == ListEnd::Right {
            found = reader.get(key.push(&[CHUNK]).as_slice())?;
        }
        Ok(found.map(|value| (key, value)))
    }
}

/// Returns the positions and the elements of a record, or `None` if the record is damaged.
fn decode_record<'a>(
    key: &[u8],
    value: &'a FoundValue<'a>,
) -> Option<(Range<u64>, ElementRun<'a>)> {
    let mut key = Decoder::new(key.get(PREFIX_BYTES..)?);
    let end = key.u64()?.checked_add(1)?;
    let run = match key.rest() {
        [] => ElementRun::One(value),
        [CHUNK] => {
            let mut value = Decoder::new(value);
            ElementRun::Chunk(
                Chunk::decode(&mut value).filter(|it| value.is_empty() && it.len() > 1)?,
            )
        }
        _ => return None,
    };
    Some((end.checked_sub(run.len())?..end, run))
}

/// The payload of a large list's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LargeList<'a> {
    pub(super) left: Chunk<'a>,
    pub(super) middle: MiddleChunks,
    pub(super) right: Chunk<'a>,
}

impl<'a> LargeList<'a> {
    pub(super) fn decode(payload: &'a [u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(payload);
        let decoded = (|| {
            let (object, count, first) = (decoder.u64()?, decoder.u64()?, decoder.u64()?);
            let (records, left, right) = if decoder.is_empty() {
                (count, Chunk::default(), Chunk::default())
            } else {
                (decoder.u64()?, Chunk::decode(&mut decoder)?, Chunk::decode(&mut decoder)?)
            };
            let end = first.checked_add(count.checked_sub(left.len() + right.len())?)?;
            let middle = MiddleChunks { object, positions: first..end, records };
            (decoder.is_empty() && records <= middle.len()).then_some(Self { left, middle, right })
        })();
        decoded.ok_or_else(|| damaged("large list"))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let fixed = [self.middle.object, self.len(), self.middle.positions.start];
        out.extend_from_slice(fixed.map(u64::to_be_bytes).as_flattened());
        if self.has_chunks() {
            out.extend_from_slice(&self.middle.records.to_be_bytes());
            self.left.encode(out);
            self.right.encode(out);
        }
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let chunks = size_of::<u64>() + self.left.encoded_bytes() + self.right.encoded_bytes();
        FIXED_BYTES + if self.has_chunks() { chunks } else { 0 }
    }

    fn has_chunks(&self) -> bool {
        self.middle.records < self.len()
    }

    pub(super) fn len(&self) -> u64 {
        self.left.len() + self.middle.len() + self.right.len()
    }

    /// Visits the elements at the indexes `wanted` in runs, starting at `end`. A visit from the
    /// right must start at the last element.
    pub(super) fn visit(
        &self,
        reader: &dyn Reader,
        end: ListEnd,
        wanted: &Range<u64>,
        visitor: &mut dyn FnMut(ElementRun<'_>) -> VisitResult,
    ) -> Result<(), EngineError> {
        let left = self.left.clip(0, wanted);
        let right = self.right.clip(self.len() - self.right.len(), wanted);
        let (near, far) = end.pick((left, right), (right, left));
        if near.len() > 0 && visitor(ElementRun::Chunk(near))?.is_break() {
            return Ok(());
        }
        let position = |index: u64| {
            let offset = index.saturating_sub(self.left.len()).min(self.middle.len());
            self.middle.positions.start + offset
        };
        let positions = position(wanted.start)..position(wanted.end);
        let mut flow = ControlFlow::Continue(());
        self.middle.visit(reader, end, &positions, &mut |held, run| {
            flow = visitor(match run {
                ElementRun::Chunk(chunk) => ElementRun::Chunk(chunk.clip(held.start, &positions)),
                one @ ElementRun::One(_) => one,
            })?;
            Ok(flow)
        })?;
        if flow.is_continue() && far.len() > 0 {
            return visitor(ElementRun::Chunk(far)).map(drop);
        }
        Ok(())
    }
}
