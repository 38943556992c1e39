//! Provides the list operations that generic commands such as DUMP and RESTORE require.

use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_engine::Reader;
use quorate_rdb::{self as rdb, Fill, Piece};

use super::{Editing, End, View};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{Outcome, Stop};
use crate::layout::record::Record;
use crate::types::data_type::{DataType, Read};
use crate::types::dictionary::{self};
use crate::types::pieces::Cursor;
use crate::types::restoring::{Elements, Old, Target};

pub(crate) const TYPE: DataType = DataType {
    read: Some(super::read),
    encoding: |record| if record.head().is_spread { "quicklist" } else { "listpack" },
    records_beside: |_, _, _| Ok(Vec::new()),
    content,
    rdb: rdb::Kind::List,
    rdb_elements: |reader, record| Ok(Some(View::of(reader, record)?.len())),
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| true,
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> Outcome {
    let list = View::of(on.reader, record)?;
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
) -> Read<Option<Piece>> {
    let list = View::of(reader, record)?;
    let (mut elements, mut fill) = (Vec::new(), Fill::default());
    list.visit(cursor.at, list.len().saturating_sub(cursor.at), &mut |element| {
        elements.push(element.to_vec());
        fill.add(element.len());
        if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    cursor.at += elements.len() as u64;
    cursor.is_over = !fill.is_full();
    Ok(Some(Piece::List(elements)))
}

fn restore(
    on: &mut WriteContext<'_>,
    target: Target<'_>,
    elements: Elements<'_>,
) -> Result<(), Stop> {
    let mut list = match target.old {
        Old::Replaced(old) => Editing::new(on, target.place, old),
        Old::Kept => Editing::open(on, target.place.key)?,
    };
    list.expire_at(target.expire_ms);
    let mut all = elements.args.iter_from(elements.first);
    all.try_for_each(|element| list.push(on, End::Right, element))?;
    Ok(list.close(on)?)
}
