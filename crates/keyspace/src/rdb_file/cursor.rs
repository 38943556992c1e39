//! The pieces of a value, one at a time.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, Found, Reader};
use quorate_rdb::{self as rdb, Field, Fill, GroupPart, Outline, Piece};

use crate::layout::kind::Kind;
use crate::layout::record::Record;
use crate::types::dictionary::{self, Dictionary, Form};
use crate::types::hash::expiry;
use crate::types::sorted_set::score;
use crate::types::{list, stream};

/// Where the next piece begins.
#[derive(Default)]
pub(super) struct Cursor {
    /// A place in a list, or the hash of an element's name.
    at: u64,
    stream: stream::Cursor,
    is_over: bool,
}

pub(super) fn kind(record: &Record<'_>) -> rdb::Kind {
    match record.kind() {
        Kind::String => rdb::Kind::String,
        Kind::List => rdb::Kind::List,
        Kind::Set => rdb::Kind::Set,
        Kind::Zset => rdb::Kind::Zset,
        Kind::Hash => rdb::Kind::Hash,
        Kind::Stream => rdb::Kind::Stream,
    }
}

/// The outline of a value, if the record of its key tells it.
pub(super) fn outline(
    reader: &dyn Reader,
    record: &Record<'_>,
) -> Result<Option<Outline>, EngineError> {
    let elements = match record.kind() {
        Kind::Stream => return Ok(None),
        Kind::Hash if record.head().fields_expire_ms.is_some() => return Ok(None),
        Kind::String => 1,
        Kind::List => list::View::of(reader, record)?.len(),
        Kind::Set | Kind::Zset | Kind::Hash => Dictionary::of(reader, record)?.len(),
    };
    Ok(Some(Outline::plain(kind(record), elements)))
}

impl Cursor {
    /// The next piece of the value with this `record`, without the fields that have expired at
    /// `now_ms`.
    pub(super) fn next(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
        now_ms: u64,
    ) -> Result<Option<Piece>, EngineError> {
        while !self.is_over {
            let piece = match record.kind() {
                Kind::Stream => return self.stream.next_piece(&stream::View::of(reader, record)?),
                Kind::String => {
                    self.is_over = true;
                    Piece::String(record.payload().to_vec())
                }
                Kind::List => self.of_list(&list::View::of(reader, record)?)?,
                Kind::Set => {
                    let all = self.by_name(reader, record)?;
                    Piece::Set(all.into_iter().map(|it| it.name).collect())
                }
                Kind::Zset => {
                    let member = |it: Field| Ok((it.name, score::decode(&it.value)?));
                    let all = self.by_name(reader, record)?.into_iter().map(member);
                    Piece::Zset(all.collect::<Result<_, EngineError>>()?)
                }
                Kind::Hash => self.of_hash(reader, record, now_ms)?,
            };
            if piece.elements() > 0 {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// After the last piece: the next part of a consumer group.
    pub(super) fn next_group_part(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
    ) -> Result<Option<GroupPart>, EngineError> {
        match record.kind() {
            Kind::Stream => self.stream.next_group_part(&stream::View::of(reader, record)?),
            _ => Ok(None),
        }
    }

    fn of_list(&mut self, list: &list::View<'_>) -> Result<Piece, EngineError> {
        let (mut elements, mut fill) = (Vec::new(), Fill::default());
        list.visit(self.at, list.len().saturating_sub(self.at), &mut |element| {
            elements.push(element.to_vec());
            fill.add(element.len());
            if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        self.at += elements.len() as u64;
        self.is_over = !fill.is_full();
        Ok(Piece::List(elements))
    }

    fn of_hash(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
        now_ms: u64,
    ) -> Result<Piece, EngineError> {
        let mut fields = self.by_name(reader, record)?;
        if let Some(object) = record.head().fields_expire_ms.and(record.brief().object()) {
            for field in &mut fields {
                field.deadline_ms = expiry::time(reader, object, &field.name)?;
            }
            fields.retain(|field| field.deadline_ms.is_none_or(|ms| ms > now_ms));
        }
        Ok(Piece::Hash(fields))
    }

    /// The next names and values. Those whose names have the same hash stay together.
    fn by_name(
        &mut self,
        reader: &dyn Reader,
        record: &Record<'_>,
    ) -> Result<Vec<Field>, EngineError> {
        let (mut all, mut fill, mut next) = (Vec::<Field>::new(), Fill::default(), None);
        let dictionary = Dictionary::of(reader, record)?;
        let is_spread = record.head().is_spread;
        let mut take = |name: &[u8], value: &Found<'_>| {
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
            Form::Packed { .. } => dictionary.visit(&mut take)?,
            Form::Spread(spread) => {
                let first = u32::try_from(self.at).unwrap_or(u32::MAX);
                spread.visit(reader, first, u32::MAX, &mut take)?;
            }
        }
        (self.at, self.is_over) = (next.unwrap_or_default().into(), next.is_none());
        Ok(all)
    }
}
