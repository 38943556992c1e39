//! Provides the stream operations that generic commands such as DUMP and RESTORE require.

use quorate_rdb::{self as rdb};

use super::{StreamEditor, StreamView, content, group};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::types::data_type::TypeOps;
use crate::types::restoring::{ReplaceMode, TargetKey, ValueArgs};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: Some(super::read),
    encoding: |_| "stream",
    records_beside: |reader, _, object| Ok(Vec::from_iter(group::records_beside(reader, object)?)),
    content,
    rdb: rdb::Kind::Stream,
    rdb_elements: |_, _| Ok(None),
    next_piece: |cursor, reader, record| cursor.stream.next_piece(&StreamView::of(reader, record)?),
    next_group_part: |cursor, reader, record| {
        cursor.stream.next_group_part(&StreamView::of(reader, record)?)
    },
    are_valid: |elements| content::are_valid(elements.args, elements.first),
    restore,
};

fn content(on: &ReadContext<'_>, record: &Record<'_>) -> CommandResult {
    on.budgeted.keep_all();
    Ok(content::content(&StreamView::of(on.reader, record)?, on.copies)?)
}

fn restore(
    on: &mut WriteContext<'_>,
    target: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    let mut stream = match target.old {
        ReplaceMode::Replaced(old) => StreamEditor::new(on, target.place, old),
        ReplaceMode::Kept => StreamEditor::open(on, target.place.key)?,
    };
    stream.expire_at(target.expire_ms);
    content::restore(on, stream, elements.args, elements.first)
}
