//! An entry of a stream, and its reply.

use bytes::Bytes;
use quorate_api::{Reply, stream_fields};
use quorate_engine::EngineError;

use super::id::StreamId;
use crate::copies::Copies;
use crate::space::damaged;

/// See the top of this file.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: StreamId,
    /// As [`stream_fields`] encodes them.
    pub(super) fields: Bytes,
}

impl Entry {
    /// The entry for clients.
    pub(super) fn reply(&self, copies: &Copies) -> Result<Reply, EngineError> {
        let fields = stream_fields::read(&self.fields, |at| Reply::Bulk(self.fields.slice(at)));
        let fields = fields.ok_or_else(|| damaged("entry of a stream"))?;
        Ok(Reply::Array(vec![self.id.reply_in(copies), Reply::Array(fields)]))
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
        fields.iter().for_each(|field| stream_fields::put(&mut bytes, field));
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
