//! Provides the sorted set operations that generic commands such as DUMP and RESTORE require.

use quorate_engine::Reader;
use quorate_rdb::{self as rdb, Field, Piece};

use super::{change, order, read, score};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{EarlyExit, Outcome};
use crate::layout::record::{Encoding, Record};
use crate::types::data_type::{DataType, ReadResult};
use crate::types::dictionary::Dictionary;
use crate::types::pieces::Cursor;
use crate::types::restoring::{Elements, Target};

pub(crate) const TYPE: DataType = DataType {
    read: Some(read),
    encoding: |record| {
        if record.head().encoding == Encoding::Raw { "skiplist" } else { "listpack" }
    },
    records_beside: |_, record, _| Ok(Vec::from_iter(order::records_beside(record)?)),
    content,
    rdb: rdb::Kind::Zset,
    rdb_elements: |reader, record| Ok(Some(Dictionary::of(reader, record)?.len())),
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| true,
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> Outcome {
    on.budgeted.keep_all();
    read::content(&Dictionary::of(on.reader, record)?)
}

fn next_piece(
    cursor: &mut Cursor,
    reader: &dyn Reader,
    record: &Record<'_>,
) -> ReadResult<Option<Piece>> {
    let member = |it: Field| Ok((it.name, score::decode(&it.value)?));
    let all = cursor.by_name(reader, record)?.into_iter().map(member);
    Ok(Some(Piece::Zset(all.collect::<ReadResult<_>>()?)))
}

fn restore(
    on: &mut WriteContext<'_>,
    target: Target<'_>,
    elements: Elements<'_>,
) -> Result<(), EarlyExit> {
    let set = target.edit(on, elements)?;
    change::restore(on, set, elements.args, elements.first).map(drop)
}
