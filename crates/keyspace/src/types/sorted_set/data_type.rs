//! Provides the sorted set operations that generic commands such as DUMP and RESTORE require.

use quorate_engine::Reader;
use quorate_rdb::{self as rdb, Field, ValuePiece};

use super::{change, order, read, score};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::types::data_type::{ReadResult, TypeOps};
use crate::types::dictionary::CollectionView;
use crate::types::pieces::Cursor;
use crate::types::restoring::{TargetKey, ValueArgs};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: Some(read),
    encoding: |record| {
        if record.head().encoding == Encoding::Raw { "skiplist" } else { "listpack" }
    },
    records_beside: |_, record, _| Ok(Vec::from_iter(order::records_beside(record)?)),
    content,
    rdb: rdb::Kind::Zset,
    rdb_elements: |reader, record| Ok(Some(CollectionView::of(reader, record)?.len())),
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| true,
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> CommandResult {
    on.budgeted.keep_all();
    read::content(&CollectionView::of(on.reader, record)?)
}

fn next_piece(
    cursor: &mut Cursor,
    reader: &dyn Reader,
    record: &Record<'_>,
) -> ReadResult<Option<ValuePiece>> {
    let member = |it: Field| Ok((it.name, score::decode(&it.value)?));
    let all = cursor.by_name(reader, record)?.into_iter().map(member);
    Ok(Some(ValuePiece::Zset(all.collect::<ReadResult<_>>()?)))
}

fn restore(
    on: &mut WriteContext<'_>,
    target: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    let set = target.edit(on, elements)?;
    change::restore(on, set, elements.args, elements.first).map(drop)
}
