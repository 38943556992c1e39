//! Provides the value constructors that the tests of RDB files and DUMP payloads share.

mod compact_hashes;
mod dumps;
mod files;
mod mutations;

use crate::{Consumer, Entry, EntryId, Field, Group, PendingEntry, StreamMeta, ValuePiece};

fn words(words: &[&str]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

fn field(name: &str, value: &str, deadline_ms: Option<u64>) -> Field {
    Field { name: name.into(), value: value.into(), deadline_ms }
}

fn hash(fields: &[(&str, &str)]) -> ValuePiece {
    ValuePiece::Hash(fields.iter().map(|(name, value)| field(name, value, None)).collect())
}

fn zset(members: &[(&str, f64)]) -> ValuePiece {
    ValuePiece::Zset(
        members.iter().map(|(name, score)| (name.as_bytes().to_vec(), *score)).collect(),
    )
}

fn id(ms: u64, seq: u64) -> EntryId {
    EntryId { ms, seq }
}

/// A stream of `count` entries, all of which are pending for one consumer.
fn stream(count: u64) -> Vec<ValuePiece> {
    let ids = || (1..=count).map(|ms| id(ms, ms % 3));
    let fields = |id: EntryId| words(&[if id.seq == 0 { "other" } else { "f" }, &id.to_string()]);
    let last = ids().next_back().unwrap_or_default();
    let pending = ids().map(|id| PendingEntry { id, delivered_ms: 70 + id.ms, count: 2 }).collect();
    let consumer = Consumer { name: b"c".into(), seen_ms: 9, active_ms: Some(9), pending };
    vec![
        ValuePiece::Entries(ids().map(|id| Entry { id, fields: fields(id) }).collect()),
        ValuePiece::Counters(StreamMeta { last, deleted: id(0, 7), added: count + 1 }),
        ValuePiece::Group(Group { name: b"g".into(), last, read: None, consumers: vec![consumer] }),
    ]
}
