//! Provides the list operations that generic commands such as DUMP and RESTORE require.

use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_engine::Reader;
use quorate_rdb::{self as rdb, PieceSize, ValuePiece};

use super::large::{self, LargeList};
use super::{ListEditor, ListEnd, ListView};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::types::data_type::{ReadResult, TypeOps};
use crate::types::dictionary::{self};
use crate::types::pieces::Cursor;
use crate::types::restoring::{ReplaceMode, TargetKey, ValueArgs};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: Some(super::read),
    encoding: |record| if record.head().is_spread { "quicklist" } else { "listpack" },
    records_beside: |_, record, _| {
        Ok(vec![(large::ELEMENTS, LargeList::decode(record.payload())?.middle.records)])
    },
    content,
    rdb: rdb::Kind::List,
    rdb_elements: |reader, record| Ok(Some(ListView::unlimited(reader, record)?.len())),
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| true,
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> CommandResult {
    let list = ListView::of(on, record)?;
    let mut elements = Vec::new();
    list.visit(0, list.len(), &mut |element| {
        elements.push(dictionary::reply(element, on.copies));
        ControlFlow::Continue(())
    })?;
    Ok(Reply::Array(elements))
}

fn next_piece(
    cursor: &mut Cursor,
    reader: &dyn Reader,
    record: &Record<'_>,
) -> ReadResult<Option<ValuePiece>> {
    let list = ListView::unlimited(reader, record)?;
    let (mut elements, mut fill) = (Vec::new(), PieceSize::default());
    list.visit(cursor.at, list.len().saturating_sub(cursor.at), &mut |element| {
        elements.push(element.to_vec());
        fill.add(element.len());
        if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    cursor.at += elements.len() as u64;
    cursor.is_over = !fill.is_full();
    Ok(Some(ValuePiece::List(elements)))
}

fn restore(
    on: &mut WriteContext<'_>,
    target: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    let mut list = match target.old {
        ReplaceMode::Replaced(old) => ListEditor::new(on, target.place, old),
        ReplaceMode::Kept => ListEditor::open(on, target.place.key)?,
    };
    list.expire_at(target.expire_ms);
    let mut all = elements.args.iter_from(elements.first);
    all.try_for_each(|element| list.push(on, ListEnd::Right, element))?;
    Ok(list.close(on)?)
}
