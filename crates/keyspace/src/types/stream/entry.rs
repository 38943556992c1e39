//! Converts stream entries to replies. A short field needs many times more memory in a reply than
//! in storage, so each field is counted against the command's limits while the reply is built.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::encoded::ReplyShape;
use quorate_api::{Reply, stream_fields};
use quorate_engine::{EngineError, FoundValue};

use super::id::{Range, StreamId};
use super::view::{Order, StreamView};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::layout::copies::{ELEMENT_BYTES, ReplyArena};
use crate::layout::list_reply::ListReplyBuilder;
use crate::layout::space::damaged;

/// Replying with this many fields and values takes about as long as reading a record. Fewer are not
/// counted: their memory is about what is counted for each record anyway.
const ELEMENTS_PER_RECORD: usize = 8;
/// A write adds no further stream entry to its reply once the reply has this many fields and
/// values.
const RETURNED_MAX: usize = 2 * 1024 * 1024;
const RETURNED_MAX_FORMAT: u64 = 3;

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: StreamId,
    /// The entry's fields and values, as encoded by [`stream_fields`].
    pub(super) fields: Bytes,
}

impl Entry {
    /// Returns the entry's reply, and the number of its fields and values.
    fn reply(&self, copies: &ReplyArena) -> Result<(Reply, usize), EngineError> {
        let fields = stream_fields::read(&self.fields, |at| Reply::Bulk(self.fields.slice(at)));
        let fields = fields.ok_or_else(|| damaged("entry of a stream"))?;
        let count = fields.len();
        Ok((Reply::Array(vec![self.id.reply_in(copies), Reply::Array(fields)]), count))
    }

    /// Builds the entry's reply for a read, and charges it to the read's budget.
    pub(super) fn read(&self, on: &ReadContext<'_>) -> Result<Reply, EngineError> {
        let (reply, count) = self.reply(on.copies)?;
        charge_fields(on, count).map(|()| reply)
    }
}

/// Charges a read for an entry with `count` fields and values.
fn charge_fields(on: &ReadContext<'_>, count: usize) -> Result<(), EngineError> {
    if count < ELEMENTS_PER_RECORD {
        return Ok(());
    }
    on.budgeted.spend_bytes((count / ELEMENTS_PER_RECORD) as u64, 0)?;
    on.budgeted.keep(count * ELEMENT_BYTES)
}

/// Builds the reply of a read from up to `count` entries of `stream` in `range`.
pub(super) fn replies<'a>(
    on: &ReadContext<'a>,
    stream: &StreamView<'_>,
    (range, order): (Range, Order),
    count: usize,
) -> Result<ListReplyBuilder<'a>, EngineError> {
    let (mut list, mut left, mut added) = (on.list_reply(ReplyShape::Array), count, Ok(()));
    if count > 0 {
        stream.visit(range, order, &mut |id, fields| {
            (left, added) = (left - 1, add(on, &mut list, id, fields));
            if left > 0 && added.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    added.map(|()| list)
}

fn add(
    on: &ReadContext<'_>,
    list: &mut ListReplyBuilder<'_>,
    id: StreamId,
    fields: &FoundValue<'_>,
) -> Result<(), EngineError> {
    let Some(encoder) = list.encoder_for(fields.len()) else {
        list.push_reply(Entry { id, fields: on.copies.keep(fields) }.read(on)?);
        return Ok(());
    };
    let fields: &[u8] = fields;
    let count = stream_fields::count(fields).ok_or_else(|| damaged("entry of a stream"))?;
    let items = stream_fields::places(fields).map(|at| fields.get(at).unwrap_or_default());
    id.with_text(|id| encoder.named(id, count, items));
    charge_fields(on, count)
}

/// The fields and values that one write has put into its reply.
#[derive(Debug, Default)]
pub(super) struct ReplyBudget(usize);

impl ReplyBudget {
    /// True when the write must leave further stream entries to the next call. The limit is checked
    /// here because the number of fields can't be bounded before the command is proposed, and every
    /// member builds the reply.
    pub(super) fn is_enough(&self, on: &WriteContext<'_>) -> bool {
        self.0 >= RETURNED_MAX && on.store.format() >= RETURNED_MAX_FORMAT
    }

    /// Builds the reply for `entry`, and counts its fields against the write's limits.
    pub(super) fn add(
        &mut self,
        on: &WriteContext<'_>,
        entry: &Entry,
    ) -> Result<Reply, EngineError> {
        let (reply, count) = entry.reply(on.copies)?;
        self.0 += count;
        if count >= ELEMENTS_PER_RECORD {
            on.store.meter().spend((count / ELEMENTS_PER_RECORD) as u64)?;
            on.store.metered().keep_reply(count * ELEMENT_BYTES)?;
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(fields: &[&[u8]]) -> Entry {
        let mut bytes = Vec::new();
        fields.iter().for_each(|field| stream_fields::put(&mut bytes, field));
        Entry { id: StreamId::MAX, fields: bytes.into() }
    }

    #[test]
    fn a_stream_entry_reply_contains_the_id_and_fields_of_any_length() {
        let fields: [&[u8]; 4] = [b"", &[7; 127], &[8; 128], &[9; 20_000]];
        let id = Reply::bulk(b"18446744073709551615-18446744073709551615");
        let expected = Reply::Array(vec![id, Reply::Array(fields.map(Reply::bulk).into())]);
        assert_eq!(entry(&fields).reply(&ReplyArena::default()).unwrap(), (expected, 4));
    }

    #[test]
    fn an_entry_that_ends_within_a_field_is_damaged() {
        // Truncate within the two bytes of the value's length, and within the value.
        for len in [6, 100] {
            let mut entry = entry(&[b"name", &[1; 200]]);
            entry.fields.truncate(len);
            assert!(matches!(entry.reply(&ReplyArena::default()), Err(EngineError::Damage(_))));
        }
    }
}
