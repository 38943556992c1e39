//! Provides the document operations that generic commands such as DUMP and RESTORE require.

use quorate_api::{Kind, Reply};
use quorate_json::Value;
use quorate_rdb::{self as rdb, ValuePiece};

use super::work;
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::RecordHeader;
use crate::types::data_type::TypeOps;
use crate::types::restoring::{ReplaceMode, TargetKey, ValueArgs};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: None,
    encoding: |_| "raw",
    records_beside: |_, _, _| Ok(Vec::new()),
    content: |on, record| {
        Ok(Reply::Array(vec![Reply::Simple(Kind::Json.name().into()), record.reply(on.copies)]))
    },
    rdb: rdb::Kind::Json,
    rdb_elements: |_, _| Ok(Some(1)),
    next_piece: |cursor, _, record| {
        cursor.is_over = true;
        Ok(Some(ValuePiece::Json(Value::from_trusted(record.payload()).to_document())))
    },
    next_group_part: |_, _, _| Ok(None),
    are_valid: |elements| elements.args.len() == elements.first + 1,
    restore,
};

fn restore(
    on: &mut WriteContext<'_>,
    TargetKey { place, old, expire_ms }: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    // A document has only one piece, so nothing can be appended.
    let ReplaceMode::Replaced(old) = old else { return Err(Reply::syntax().into()) };
    let bytes = elements.args.at(elements.first);
    work::in_write(on, |_, budget| Ok(quorate_json::validate(bytes, budget)?))?;
    let head = RecordHeader { expire_ms, ..RecordHeader::new(Kind::Json, on.revision) };
    Ok(on.store.write_whole(&place, old.as_ref(), head, bytes)?)
}
