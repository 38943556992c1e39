//! Streams in dumps. First come nodes of up to a hundred entries, each a listpack under the ID of
//! its first entry. The stream's counters and groups follow.
//!
//! ```text
//! nodes | { ID, 16 bytes as a string | listpack } ... | length | last ID
//!   | first ID | highest deleted ID | entries added                                     since Redis 7
//!   | groups | { name | last delivered ID | entries read (since Redis 7)
//!       | pending | { ID, 16 bytes | delivered ms u64 | how often } ...
//!       | consumers | { name | last seen ms u64 | last active ms u64 (since Redis 7.2)
//!           | pending | { ID, 16 bytes } ... } ... } ...
//!
//! listpack   entries | deleted ones | fields | { name } ... | 0
//!              | { 1: deleted, 2: the fields are those | ms and sequence after the node's ID | [fields] | names and values
//!              | elements } ...
//! ```

use std::collections::BTreeMap;

use quorate_api::{Reply, stream_fields};

use super::compact::{Listpack, listpack};
use super::content::DecodingBudget;
use super::lengths::{array, number, put_number, put_string, string};

/// Time and sequence.
type Id = (u64, u64);

/// Entries of a node.
const NODE: usize = 100;
/// Marks an unknown number or a missing time.
const UNKNOWN: u64 = u64::MAX;

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Stream {
    last: Id,
    deleted: Id,
    added: u64,
    /// Each with the names and values of its fields.
    entries: Vec<(Id, Vec<Vec<u8>>)>,
    groups: Vec<Group>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Group {
    name: Vec<u8>,
    last: Id,
    read: u64,
    consumers: Vec<Consumer>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Consumer {
    name: Vec<u8>,
    seen_ms: u64,
    active_ms: u64,
    /// When each was delivered, and how often.
    pending: Vec<(Id, u64, u64)>,
}

/// The forms that versions of Redis write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    /// 5.0.
    First,
    /// 7.0.
    Second,
    /// 7.2.
    Third,
}

fn put_id(out: &mut Vec<u8>, (ms, seq): Id) {
    put_number(out, ms);
    put_number(out, seq);
}

fn id(bytes: &mut &[u8]) -> Option<Id> {
    Some((number(bytes)?, number(bytes)?))
}

fn raw_id((ms, seq): Id) -> Vec<u8> {
    [ms, seq].map(u64::to_be_bytes).concat()
}

fn take_raw_id(bytes: &mut &[u8]) -> Option<Id> {
    Some((u64::from_be_bytes(array(bytes)?), u64::from_be_bytes(array(bytes)?)))
}

fn time(bytes: &mut &[u8]) -> Option<u64> {
    array(bytes).map(u64::from_le_bytes)
}

impl Stream {
    pub(super) fn decode(
        bytes: &mut &[u8],
        version: Version,
        room: &mut DecodingBudget,
    ) -> Option<Self> {
        let mut stream = Self::default();
        for _ in 0..number(bytes)? {
            let first = take_raw_id(&mut string(bytes)?.as_slice())?;
            stream.entries.extend(node(first, listpack(&string(bytes)?)?, room)?);
        }
        let count = number(bytes)?;
        stream.last = id(bytes)?;
        stream.added = count;
        if version >= Version::Second {
            id(bytes)?;
            stream.deleted = id(bytes)?;
            stream.added = number(bytes)?;
        }
        for _ in 0..number(bytes)? {
            let mut group = Group::decode(bytes, version, room)?;
            if version == Version::First {
                group.read = stream.read_up_to(group.last);
            }
            stream.groups.push(group);
        }
        stream.groups.sort_by(|one, other| one.name.cmp(&other.name));
        let ids = || stream.entries.iter().map(|(id, _)| *id);
        let names = stream.groups.iter().map(|group| &group.name);
        let is_valid = count == stream.entries.len() as u64
            && ids().is_sorted_by(|one, other| one < other)
            && ids().next_back().is_none_or(|last| last <= stream.last)
            && ids().next().is_none_or(|first| first > (0, 0))
            && names.is_sorted_by(|one, other| one < other);
        is_valid.then_some(stream)
    }

    /// How many entries a group at `id` has read, if that is known without counting.
    fn read_up_to(&self, id: Id) -> u64 {
        match self.entries.first() {
            Some((first, _)) if id != self.last && id <= *first => u64::from(id == *first),
            Some(_) if id != self.last => UNKNOWN,
            _ => self.added,
        }
    }

    /// As Redis 7.0 writes it, and later ones read it.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let nodes = self.entries.chunks(NODE);
        put_number(out, nodes.len() as u64);
        for node in nodes {
            let first = node.first().map_or((0, 0), |(id, _)| *id);
            put_string(out, &raw_id(first));
            put_string(out, &packed(first, node));
        }
        put_number(out, self.entries.len() as u64);
        put_id(out, self.last);
        put_id(out, self.entries.first().map_or((0, 0), |(id, _)| *id));
        put_id(out, self.deleted);
        put_number(out, self.added);
        put_number(out, self.groups.len() as u64);
        self.groups.iter().for_each(|group| group.encode(out));
    }

    /// As KV.RESTORE takes it.
    pub(super) fn into_words(self) -> Vec<Vec<u8>> {
        let Self { last, deleted, added, entries, groups } = self;
        let first = [raw_id(last), raw_id(deleted), added.to_be_bytes().to_vec()].concat();
        let mut words = vec![first];
        for (id, fields) in entries {
            let mut word = [vec![0], raw_id(id)].concat();
            fields.iter().for_each(|field| stream_fields::put(&mut word, field));
            words.push(word);
        }
        for Group { name, last, read, consumers } in groups {
            words.push([vec![1], raw_id(last), read.to_be_bytes().to_vec(), name].concat());
            for Consumer { name, seen_ms, active_ms, pending } in consumers {
                let times = [seen_ms, active_ms].map(u64::to_be_bytes).concat();
                words.push([vec![2], times, name].concat());
                words.extend(pending.into_iter().map(|(id, delivered_ms, count)| {
                    let numbers = [delivered_ms, count].map(u64::to_be_bytes).concat();
                    [vec![3], raw_id(id), numbers].concat()
                }));
            }
        }
        words
    }

    /// Reads the words after the type in the reply to KV.CONTENT.
    pub(super) fn of_words(words: &[Reply]) -> Option<Self> {
        let mut stream = Self::default();
        for (nth, word) in words.iter().enumerate() {
            let Reply::Bulk(word) = word else { return None };
            let mut word = &word[..];
            let number = |word: &mut &[u8]| array(word).map(u64::from_be_bytes);
            if nth == 0 {
                stream.last = take_raw_id(&mut word)?;
                stream.deleted = take_raw_id(&mut word)?;
                stream.added = number(&mut word)?;
                continue;
            }
            match array(&mut word)? {
                [0] => stream.entries.push((take_raw_id(&mut word)?, fields(word)?)),
                [1] => {
                    let (last, read) = (take_raw_id(&mut word)?, number(&mut word)?);
                    let (name, consumers) = (word.to_vec(), Vec::new());
                    stream.groups.push(Group { name, last, read, consumers });
                }
                [2] => {
                    let (seen_ms, active_ms) = (number(&mut word)?, number(&mut word)?);
                    let (name, pending) = (word.to_vec(), Vec::new());
                    let consumer = Consumer { name, seen_ms, active_ms, pending };
                    stream.groups.last_mut()?.consumers.push(consumer);
                }
                [3] => {
                    let consumer = stream.groups.last_mut()?.consumers.last_mut()?;
                    let id = take_raw_id(&mut word)?;
                    consumer.pending.push((id, number(&mut word)?, number(&mut word)?));
                }
                _ => return None,
            }
        }
        Some(stream)
    }
}

impl Group {
    fn decode(bytes: &mut &[u8], version: Version, room: &mut DecodingBudget) -> Option<Self> {
        let (name, last) = (room.string(bytes)?, id(bytes)?);
        let read = if version >= Version::Second { number(bytes)? } else { UNKNOWN };
        let mut delivered = BTreeMap::new();
        for _ in 0..number(bytes)? {
            let id = take_raw_id(bytes)?;
            delivered.insert(id, (time(bytes)?, number(bytes)?));
        }
        let mut consumers = Vec::new();
        for _ in 0..number(bytes)? {
            let (name, seen_ms) = (room.string(bytes)?, time(bytes)?);
            let active_ms = if version >= Version::Third { time(bytes)? } else { seen_ms };
            let mut pending = Vec::new();
            for _ in 0..number(bytes)? {
                let id = take_raw_id(bytes)?;
                // An entry can be pending for only one consumer.
                let (delivered_ms, count) = delivered.remove(&id)?;
                room.take(0, 1)?;
                pending.push((id, delivered_ms, count));
            }
            consumers.push(Consumer { name, seen_ms, active_ms, pending });
        }
        Some(Self { name, last, read, consumers })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_string(out, &self.name);
        put_id(out, self.last);
        put_number(out, self.read);
        let mut all: Vec<_> = self.consumers.iter().flat_map(|it| it.pending.iter()).collect();
        all.sort_unstable();
        put_number(out, all.len() as u64);
        for (id, delivered_ms, count) in all {
            out.extend(raw_id(*id));
            out.extend(delivered_ms.to_le_bytes());
            put_number(out, *count);
        }
        put_number(out, self.consumers.len() as u64);
        for consumer in &self.consumers {
            put_string(out, &consumer.name);
            out.extend(consumer.seen_ms.to_le_bytes());
            put_number(out, consumer.pending.len() as u64);
            consumer.pending.iter().for_each(|(id, ..)| out.extend(raw_id(*id)));
        }
    }
}

/// The entries of a node that were not deleted.
fn node(
    first: Id,
    pack: Vec<Vec<u8>>,
    room: &mut DecodingBudget,
) -> Option<Vec<(Id, Vec<Vec<u8>>)>> {
    let mut words = pack.into_iter();
    let number =
        |word: Option<Vec<u8>>| -> Option<i64> { std::str::from_utf8(&word?).ok()?.parse().ok() };
    let count = |number: i64| usize::try_from(number).ok();
    let (there, deleted) = (number(words.next())?, number(words.next())?);
    let names = count(number(words.next())?)?;
    let names: Vec<_> = words.by_ref().take(names).collect();
    number(words.next())?;
    let mut entries = Vec::new();
    for _ in 0..there.checked_add(deleted)? {
        let flags = number(words.next())?;
        let [ms, seq] = [number(words.next())?, number(words.next())?].map(i64::cast_unsigned);
        let id = (first.0.wrapping_add(ms), first.1.wrapping_add(seq));
        let fields: Vec<_> = if flags & SAME_FIELDS != 0 {
            let values = words.by_ref().take(names.len());
            names.iter().cloned().zip(values).flat_map(|(name, value)| [name, value]).collect()
        } else {
            let fields = count(number(words.next())?)?;
            words.by_ref().take(fields.checked_mul(2)?).collect()
        };
        number(words.next())?;
        if flags & DELETED == 0 {
            (!fields.is_empty()).then_some(())?;
            room.take(fields.iter().map(Vec::len).sum(), 1)?;
            entries.push((id, fields));
        }
    }
    (words.next().is_none() && count(there)? == entries.len()).then_some(entries)
}

/// Packs entries into a node, without common fields.
fn packed(first: Id, entries: &[(Id, Vec<Vec<u8>>)]) -> Vec<u8> {
    let mut pack = Listpack::default();
    let length = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    for number in [length(entries.len()), 0, 0, 0] {
        pack.number(number);
    }
    for ((ms, seq), fields) in entries {
        pack.number(0);
        pack.number(ms.wrapping_sub(first.0).cast_signed());
        pack.number(seq.wrapping_sub(first.1).cast_signed());
        pack.number(length(fields.len() / 2));
        fields.iter().for_each(|field| pack.text(field));
        pack.number(length(fields.len() + 4));
    }
    pack.finish()
}

/// Reads all fields of an entry's record.
fn fields(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    stream_fields::read(bytes, |at| bytes.get(at).unwrap_or_default().to_vec())
}

#[cfg(test)]
mod tests;
