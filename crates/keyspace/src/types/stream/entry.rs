//! An entry of a stream. Its fields come one after the other, each after its length, which has
//! seven bits per byte.

use std::ops::Range;

use bytes::Bytes;
use quorate_api::Reply;
use quorate_engine::EngineError;

use super::id::StreamId;
use crate::copies::Copies;
use crate::space::damaged;

/// See the top of this file.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: StreamId,
    pub(super) fields: Bytes,
}

/// Appends a field's name, or its value.
pub(super) fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    let mut rest = field.len();
    while rest >= 0x80 {
        out.push(0x80 | u8::try_from(rest % 0x80).unwrap_or_default());
        rest /= 0x80;
    }
    out.push(u8::try_from(rest).unwrap_or_default());
    out.extend_from_slice(field);
}

impl Entry {
    /// The entry for clients.
    pub(super) fn reply(&self, copies: &Copies) -> Result<Reply, EngineError> {
        Ok(Reply::Array(vec![self.id.reply_in(copies), Reply::Array(self.fields()?)]))
    }

    /// The names and values of its fields, in turn.
    fn fields(&self) -> Result<Vec<Reply>, EngineError> {
        let places = || std::iter::successors(self.field_at(0), |field| self.field_at(field.end));
        // Counted first, so that the reply takes no more memory than it needs.
        let (count, end) = places().fold((0, 0), |(count, _), field| (count + 1, field.end));
        if end != self.fields.len() {
            return Err(damaged("entry of a stream"));
        }
        let mut fields = Vec::with_capacity(count);
        fields.extend(places().map(|field| Reply::Bulk(self.fields.slice(field))));
        Ok(fields)
    }

    /// Where the name or value is whose length begins at `at`.
    fn field_at(&self, mut at: usize) -> Option<Range<usize>> {
        let (mut length, mut shift) = (0_usize, 0);
        loop {
            let byte = usize::from(*self.fields.get(at)?);
            at += 1;
            length |= (byte % 0x80).checked_shl(shift)?;
            shift += 7;
            if byte < 0x80 {
                break;
            }
        }
        Some(at..at.checked_add(length).filter(|end| *end <= self.fields.len())?)
    }
}

/// Entries for clients.
pub(super) fn replies(entries: &[Entry], copies: &Copies) -> Result<Reply, EngineError> {
    let mut replies = Vec::with_capacity(entries.len());
    for entry in entries {
        replies.push(entry.reply(copies)?);
    }
    Ok(Reply::Array(replies))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(fields: &[&[u8]]) -> Entry {
        let mut bytes = Vec::new();
        fields.iter().for_each(|field| put_field(&mut bytes, field));
        Entry { id: StreamId::MAX, fields: bytes.into() }
    }

    #[test]
    fn the_reply_has_the_id_and_fields_of_any_length() {
        let fields: [&[u8]; 4] = [b"", &[7; 127], &[8; 128], &[9; 20_000]];
        let id = Reply::bulk(b"18446744073709551615-18446744073709551615");
        let expected = Reply::Array(vec![id, Reply::Array(fields.map(Reply::bulk).into())]);
        assert_eq!(entry(&fields).reply(&Copies::default()).unwrap(), expected);
    }

    #[test]
    fn an_entry_that_ends_within_a_field_is_damaged() {
        // Within the two bytes of the value's length, and within the value.
        for len in [6, 100] {
            let mut entry = entry(&[b"name", &[1; 200]]);
            entry.fields.truncate(len);
            assert!(matches!(entry.reply(&Copies::default()), Err(EngineError::Damage(_))));
        }
    }
}
