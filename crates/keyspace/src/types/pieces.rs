//! Reads a value of any type in successive pieces, for export to an RDB file.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, FoundValue, Reader};
use quorate_rdb::{Field, GroupPart, PieceSize, ValuePiece, ValueSummary};

use super::data_type::TypeOps;
use super::dictionary::{self, CollectionView, Storage};
use super::stream;
use crate::context::expiry::CommandTime;
use crate::layout::record::Record;

/// Where the next piece begins.
pub(crate) struct Cursor {
    /// An index in a list, or the hash of an element's name.
    pub(super) at: u64,
    pub(super) stream: stream::Cursor,
    pub(super) is_over: bool,
    /// Fields that have expired at this time are left out.
    pub(super) now: CommandTime,
}

/// Returns the type and counts that an RDB file stores before a value's elements, or `None` if they
/// can be computed only by reading the whole value.
pub(crate) fn outline(
    reader: &dyn Reader,
    record: &Record<'_>,
) -> Result<Option<ValueSummary>, EngineError> {
    let of = TypeOps::of(record.kind());
    Ok((of.rdb_elements)(reader, record)?.map(|elements| ValueSummary::plain(of.rdb, elements)))
}

impl Cursor {
    pub(crate) fn new(now: CommandTime) -> Self {
        Self { at: 0, stream: stream::Cursor::default(), is_over: false, now }
    }

    /// The next piece of the value with this `record`.
    pub(crate) fn next(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
    ) -> Result<Option<ValuePiece>, EngineError> {
        while !self.is_over {
            match (TypeOps::of(record.kind()).next_piece)(self, reader, record)? {
                // Skip empty pieces, except a stream's counters, which never have elements.
                Some(piece)
                    if piece.elements() == 0 && !matches!(piece, ValuePiece::Counters(_)) => {}
                piece => return Ok(piece),
            }
        }
        Ok(None)
    }

    /// Returns the next part of a stream's consumer groups. Call this after the value's last piece.
    pub(crate) fn next_group_part(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
    ) -> Result<Option<GroupPart>, EngineError> {
        (TypeOps::of(record.kind()).next_group_part)(self, reader, record)
    }

    /// Returns the next names and values. Elements whose names have the same hash are returned
    /// together.
    pub(super) fn by_name(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
    ) -> Result<Vec<Field>, EngineError> {
        let (mut all, mut fill, mut next) = (Vec::<Field>::new(), PieceSize::default(), None);
        let dictionary = CollectionView::of(reader, record)?;
        let is_spread = record.head().is_spread;
        let mut take = |name: &[u8], value: &FoundValue<'_>| {
            if is_spread && fill.is_full() {
                let last = all.last().map(|last| dictionary::hash(&last.name));
                next = Some(dictionary::hash(name)).filter(|hash| Some(*hash) != last);
            }
            if next.is_some() {
                return ControlFlow::Break(());
            }
            all.push(Field { name: name.to_vec(), value: value.to_vec(), deadline_ms: None });
            fill.add(name.len() + value.len());
            ControlFlow::Continue(())
        };
        match dictionary.form {
            Storage::Packed { .. } => dictionary.visit(&mut take)?,
            Storage::Spread(spread) => {
                let first = u32::try_from(self.at).unwrap_or(u32::MAX);
                spread.visit(reader, first, u32::MAX, &mut take)?;
            }
        }
        (self.at, self.is_over) = (next.unwrap_or_default().into(), next.is_none());
        Ok(all)
    }
}
