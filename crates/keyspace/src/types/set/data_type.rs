//! Provides the set operations that generic commands such as DUMP and RESTORE require.

use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_engine::Reader;
use quorate_rdb::{self as rdb, ValuePiece};

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::types::data_type::{ReadResult, TypeOps};
use crate::types::dictionary::CollectionView;
use crate::types::pieces::Cursor;
use crate::types::restoring::{TargetKey, ValueArgs};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: Some(super::read),
    encoding: |record| match record.head().encoding {
        Encoding::Auto => "intset",
        Encoding::Text => "listpack",
        Encoding::Raw => "hashtable",
    },
    records_beside: |_, _, _| Ok(Vec::new()),
    content,
    rdb: rdb::Kind::Set,
    rdb_elements: |reader, record| Ok(Some(CollectionView::of(reader, record)?.len())),
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| true,
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> CommandResult {
    let mut members = Vec::new();
    CollectionView::of(on.reader, record)?.visit(&mut |name, _| {
        members.push(on.copies.reply(name));
        ControlFlow::Continue(())
    })?;
    Ok(Reply::Set(members))
}

fn next_piece(
    cursor: &mut Cursor,
    reader: &dyn Reader,
    record: &Record<'_>,
) -> ReadResult<Option<ValuePiece>> {
    let all = cursor.by_name(reader, record)?;
    Ok(Some(ValuePiece::Set(all.into_iter().map(|it| it.name).collect())))
}

fn restore(
    on: &mut WriteContext<'_>,
    target: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    let mut set = target.edit(on, elements)?;
    for name in elements.args.iter_from(elements.first).step_by(2) {
        super::add(on, &mut set, name)?;
    }
    Ok(set.close(on)?)
}
