//! Encodes the listpack nodes and consumer groups of a stream. `read/stream` documents the layout.

use super::listpack::Listpack;
use super::{put_number, put_string};
use crate::format::{UNKNOWN, form};
use crate::piece::{Consumer, Entry, EntryId, Group, PendingEntry, PieceSize};

/// The most entries of a node, as in Redis.
const NODE_ENTRIES_MAX: usize = 100;
const SAME_FIELDS: i64 = 2;

pub(super) fn put_id(out: &mut Vec<u8>, id: EntryId) {
    put_number(out, id.ms);
    put_number(out, id.seq);
}

/// Cuts `entries` into nodes.
pub(super) fn nodes(mut entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    std::iter::from_fn(move || {
        let mut fill = PieceSize::default();
        let fits = |entry: &&Entry| {
            let has_space = !fill.is_full();
            fill.add(entry.fields.iter().map(Vec::len).sum());
            has_space
        };
        let count = entries.iter().take(NODE_ENTRIES_MAX).take_while(fits).count();
        entries.split_off(..count).filter(|node| !node.is_empty())
    })
}

/// Appends a node. Entries with the same field names as the first entry store only their values.
pub(super) fn put_node(out: &mut Vec<u8>, entries: &[Entry], mut pack: Listpack) {
    let Some(first) = entries.first() else { return };
    let length = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let names = first.fields.iter().step_by(2);
    [length(entries.len()), 0, length(names.len())].into_iter().for_each(|it| pack.number(it));
    names.clone().for_each(|name| pack.text(name));
    pack.number(0);
    for Entry { id, fields } in entries {
        let is_same = fields.iter().step_by(2).eq(names.clone());
        pack.number(if is_same { SAME_FIELDS } else { 0 });
        pack.number(id.ms.wrapping_sub(first.id.ms).cast_signed());
        pack.number(id.seq.wrapping_sub(first.id.seq).cast_signed());
        if is_same {
            fields.iter().skip(1).step_by(2).for_each(|value| pack.text(value));
            pack.number(length(fields.len() / 2 + 3));
        } else {
            pack.number(length(fields.len() / 2));
            fields.iter().for_each(|field| pack.text(field));
            pack.number(length(fields.len() + 4));
        }
    }
    put_string(out, &first.id.to_bytes());
    put_string(out, &pack.finish());
}

/// Merges the next `piece` of a consumer group into `group`.
pub(super) fn merge(group: &mut Group, piece: &Group) {
    for consumer in &piece.consumers {
        match group.consumers.last_mut().filter(|last| last.name == consumer.name) {
            Some(last) => last.pending.extend(&consumer.pending),
            None => group.consumers.push(consumer.clone()),
        }
    }
}

/// A part of a consumer group. Parts are written in file order, so that a whole group need not be
/// held in memory, as it must with [`crate::ValuePiece::Group`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupPart {
    /// A group without its consumers, and the number of its pending entries.
    Head(Group, u64),
    /// The group's next pending entries, in ID order.
    Pending(Vec<PendingEntry>),
    /// The number of consumers in the group.
    Consumers(u64),
    /// A consumer without its pending entries, and the number of those entries.
    Consumer(Consumer, u64),
    /// The IDs of the current consumer's next pending entries.
    Owned(Vec<EntryId>),
}

/// Appends a whole group.
pub(super) fn put_group(out: &mut Vec<u8>, mut group: Group, form: u8) {
    let consumers = std::mem::take(&mut group.consumers);
    let mut all: Vec<_> = consumers.iter().flat_map(|it| &it.pending).copied().collect();
    all.sort_unstable_by_key(|pending| pending.id);
    let mut put = |part| put_group_part(out, &part, form);
    put(GroupPart::Head(group, all.len() as u64));
    put(GroupPart::Pending(all));
    put(GroupPart::Consumers(consumers.len() as u64));
    for mut consumer in consumers {
        let owned: Vec<_> = consumer.pending.drain(..).map(|pending| pending.id).collect();
        put(GroupPart::Consumer(consumer, owned.len() as u64));
        put(GroupPart::Owned(owned));
    }
}

pub(super) fn put_group_part(out: &mut Vec<u8>, part: &GroupPart, form: u8) {
    match part {
        GroupPart::Head(group, pending) => {
            put_string(out, &group.name);
            put_id(out, group.last);
            put_number(out, group.read.unwrap_or(UNKNOWN));
            put_number(out, *pending);
        }
        GroupPart::Pending(all) => all.iter().for_each(|pending| {
            out.extend(pending.id.to_bytes());
            out.extend(pending.delivered_ms.to_le_bytes());
            put_number(out, pending.count);
        }),
        GroupPart::Consumers(count) => put_number(out, *count),
        GroupPart::Consumer(consumer, pending) => {
            put_string(out, &consumer.name);
            out.extend(consumer.seen_ms.to_le_bytes());
            if form >= form::STREAM_3 {
                out.extend(consumer.active_ms.unwrap_or(UNKNOWN).to_le_bytes());
            }
            put_number(out, *pending);
        }
        GroupPart::Owned(ids) => out.extend(ids.iter().flat_map(|id| id.to_bytes())),
    }
}
