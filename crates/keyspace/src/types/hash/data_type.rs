//! Provides the hash operations that generic commands such as DUMP and RESTORE require.

use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_engine::Reader;
use quorate_rdb::{self as rdb, ValuePiece};

use super::expiry::{self, ExpiredFields};
use crate::context::applying::WriteContext;
use crate::context::expiry::{CommandTime, TimeBase};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::types::data_type::{ReadResult, TypeOps};
use crate::types::dictionary::{self, CollectionView};
use crate::types::pieces::Cursor;
use crate::types::restoring::{ReplaceMode, TargetKey, ValueArgs, has_passed};

pub(crate) const TYPE: TypeOps = TypeOps {
    read: Some(super::read),
    encoding: |record| {
        if record.head().encoding == Encoding::Raw { "hashtable" } else { "listpack" }
    },
    records_beside: |reader, record, object| {
        Ok(Vec::from_iter(expiry::records_beside(reader, record, object)?))
    },
    content,
    rdb: rdb::Kind::Hash,
    rdb_elements: |reader, record| match record.head().fields_expire_ms {
        Some(_) => Ok(None),
        None => Ok(Some(CollectionView::of(reader, record)?.len())),
    },
    next_piece,
    next_group_part: |_, _, _| Ok(None),
    are_valid,
    restore,
};

/// The reply of KV.CONTENT. A field that expires is returned with its expiry time.
fn content(on: &ReadContext<'_>, record: &Record<'_>) -> CommandResult {
    let gone = ExpiredFields::of(on, record).all()?;
    let (mut elements, mut failed) = (Vec::new(), None);
    CollectionView::of(on.reader, record)?.visit(&mut |name, value| {
        if gone.contains(name) {
            return ControlFlow::Continue(());
        }
        let value = dictionary::reply(value, on.copies);
        match expiry::time_at(on, record, name) {
            Ok(None) => elements.push((on.copies.reply(name), value)),
            Ok(Some(time)) => {
                let time = Reply::Int(on.report(time, record.revision(), TimeBase::Epoch));
                elements.push((on.copies.reply(name), Reply::Array(vec![value, time])));
            }
            Err(error) => {
                failed = Some(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    // If all fields have expired, the hash no longer exists.
    let content = if elements.is_empty() { Reply::Nil } else { Reply::Map(elements) };
    failed.map_or(Ok(content), |error| Err(error.into()))
}

fn next_piece(
    cursor: &mut Cursor,
    reader: &dyn Reader,
    record: &Record<'_>,
) -> ReadResult<Option<ValuePiece>> {
    let mut fields = cursor.by_name(reader, record)?;
    if let Some(object) = record.head().fields_expire_ms.and(record.brief().object()) {
        for field in &mut fields {
            field.deadline_ms = expiry::time(reader, object, &field.name)?;
        }
        let CommandTime { log_ms, offset } = cursor.now;
        fields.retain(|field| field.deadline_ms.is_none_or(|ms| ms > log_ms));
        for field in &mut fields {
            field.deadline_ms = field.deadline_ms.map(|ms| offset.to_wall(ms));
        }
    }
    Ok(Some(ValuePiece::Hash(fields)))
}

fn are_valid(ValueArgs { has_times, args, first, .. }: ValueArgs<'_>) -> bool {
    let is_time = |time| number::parse_u64(time).is_some_and(|ms| i64::try_from(ms).is_ok());
    !has_times || args.iter_from(first + 2).step_by(3).all(is_time)
}

fn restore(
    on: &mut WriteContext<'_>,
    target: TargetKey<'_>,
    elements: ValueArgs<'_>,
) -> Result<(), EarlyExit> {
    let (old, mut hash) = (target.old, target.edit(on, elements)?);
    let mut rest = elements.args.iter_from(elements.first);
    while let (Some(name), Some(value)) = (rest.next(), rest.next()) {
        let time = if elements.has_times { rest.next() } else { None };
        let time = time.and_then(number::parse_u64).filter(|time| *time > 0);
        let time = time.map(|time| on.now().offset.to_log(time));
        if has_passed(on, time) {
            continue;
        }
        hash.put(on, name, value)?;
        match (time, old) {
            (Some(time), _) => expiry::set(on, &mut hash, name, time)?,
            (None, ReplaceMode::Kept) => drop(expiry::forget(on, &mut hash, name)?),
            (None, ReplaceMode::Replaced(_)) => {}
        }
    }
    Ok(hash.close(on)?)
}
