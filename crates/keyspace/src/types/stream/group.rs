//! Defines and reads the records of consumer groups, their consumers and their pending entries. An
//! entry is pending if it has been delivered but not yet acknowledged.
//!
//! ```text
//! 03 | object u64 | 01 | name                 -> group u32 | last delivered ID | entries read u64 | pending u64 | consumers u32
//! 03 | object u64 | 02                        -> the number of the next group or consumer u32
//! 03 | object u64 | 03 | consumer u32         -> last seen ms u64 | last active ms u64 | pending u64 | name
//! 03 | object u64 | 04 | group u32 | name     -> consumer u32
//! 03 | object u64 | 05 | group u32 | ID       -> consumer u32 | delivered ms u64 | how often u64
//! 03 | object u64 | 06 | consumer u32 | ID    -> empty
//! ```
//!
//! A number with all bits set represents an unknown value or an event that has never occurred. The
//! numeric IDs of groups and consumers are never reused, because the records of a removed group or
//! consumer are deleted lazily.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, Reader};

use super::id::{Range, StreamId};
use crate::layout::codec::Decoder;
use crate::layout::space::{self, KeyBuf, damaged};

const GROUPS: u8 = 1;
const NEXT: u8 = 2;
const CONSUMERS: u8 = 3;
const NAMES: u8 = 4;
const PENDING: u8 = 5;
const OF_CONSUMER: u8 = 6;

/// The length of a record key up to and including the tag.
const TAGGED: usize = 10;
/// The length of a record key up to and including the group or consumer number after the tag.
const NUMBERED: usize = 14;
/// Stands for an unknown number.
const UNKNOWN: u64 = u64::MAX;

/// The data of a group, besides its consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) number: u32,
    /// Entries after this one are new to the group.
    pub(super) last: StreamId,
    /// The number of entries that the group has read, if known.
    pub(super) read: Option<u64>,
    pub(super) pending: u64,
    pub(super) consumers: u32,
}

impl Group {
    fn decode(bytes: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let decoded = (|| {
            let (number, last) = (decoder.u32()?, StreamId::take(&mut decoder)?);
            let (read, pending, consumers) = (decoder.u64()?, decoder.u64()?, decoder.u32()?);
            let read = Some(read).filter(|read| *read != UNKNOWN);
            decoder.is_empty().then_some(Self { number, last, read, pending, consumers })
        })();
        decoded.ok_or_else(|| damaged("group of consumers"))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_be_bytes());
        out.extend_from_slice(&self.last.to_bytes());
        out.extend_from_slice(&self.read.unwrap_or(UNKNOWN).to_be_bytes());
        out.extend_from_slice(&self.pending.to_be_bytes());
        out.extend_from_slice(&self.consumers.to_be_bytes());
    }
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Consumer {
    pub(super) number: u32,
    /// When the consumer last sent a request.
    pub(super) seen_ms: u64,
    /// When the consumer last received an entry.
    pub(super) active_ms: Option<u64>,
    pub(super) pending: u64,
    pub(super) name: Vec<u8>,
}

impl Consumer {
    fn decode(number: u32, bytes: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let decoded = (|| {
            let (seen_ms, active_ms, pending) = (decoder.u64()?, decoder.u64()?, decoder.u64()?);
            let active_ms = Some(active_ms).filter(|active| *active != UNKNOWN);
            Some(Self { number, seen_ms, active_ms, pending, name: decoder.rest().to_vec() })
        })();
        decoded.ok_or_else(|| damaged("consumer of a group"))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.seen_ms, self.active_ms.unwrap_or(UNKNOWN), self.pending] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(&self.name);
    }
}

/// An entry that was delivered and not yet acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingEntry {
    /// The number of the consumer that owns the entry.
    pub(super) consumer: u32,
    /// The time of the last delivery.
    pub(super) delivered_ms: u64,
    /// The number of times that the entry was delivered.
    pub(super) count: u64,
}

impl PendingEntry {
    fn decode(bytes: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let decoded = (|| {
            let (consumer, delivered_ms) = (decoder.u32()?, decoder.u64()?);
            let count = decoder.u64()?;
            decoder.is_empty().then_some(Self { consumer, delivered_ms, count })
        })();
        decoded.ok_or_else(|| damaged("pending entry"))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.consumer.to_be_bytes());
        out.extend_from_slice(&self.delivered_ms.to_be_bytes());
        out.extend_from_slice(&self.count.to_be_bytes());
    }

    /// How long ago the last delivery was, at `now_ms`.
    pub(super) fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.delivered_ms)
    }
}

fn numbered(object: u64, tag: u8, number: u32) -> KeyBuf {
    let mut key = space::sub(object, &[tag]);
    key.push(&number.to_be_bytes());
    key
}

fn with_id(object: u64, tag: u8, number: u32, id: StreamId) -> KeyBuf {
    let mut key = numbered(object, tag, number);
    key.push(&id.to_bytes());
    key
}

/// The groups of a stream.
#[derive(Clone, Copy)]
pub(super) struct Groups<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) object: u64,
}

impl Groups<'_> {
    pub(super) fn key(object: u64, name: &[u8]) -> KeyBuf {
        let mut key = space::sub(object, &[GROUPS]);
        key.push(name);
        key
    }

    pub(super) fn next_key(object: u64) -> KeyBuf {
        space::sub(object, &[NEXT])
    }

    pub(super) fn consumer_key(object: u64, consumer: u32) -> KeyBuf {
        numbered(object, CONSUMERS, consumer)
    }

    pub(super) fn name_key(object: u64, group: u32, name: &[u8]) -> KeyBuf {
        let mut key = numbered(object, NAMES, group);
        key.push(name);
        key
    }

    pub(super) fn pending_key(object: u64, group: u32, id: StreamId) -> KeyBuf {
        with_id(object, PENDING, group, id)
    }

    pub(super) fn of_consumer_key(object: u64, consumer: u32, id: StreamId) -> KeyBuf {
        with_id(object, OF_CONSUMER, consumer, id)
    }

    /// The key prefixes, after the object id, of a removed group's records that must still be
    /// deleted.
    pub(super) fn leftovers(group: u32, consumers: &[Consumer]) -> Vec<Vec<u8>> {
        let part = |tag: u8, number: u32| [&[tag][..], &number.to_be_bytes()].concat();
        let of_group = [part(NAMES, group), part(PENDING, group)];
        let of_consumers = consumers.iter().map(|consumer| part(OF_CONSUMER, consumer.number));
        of_group.into_iter().chain(of_consumers).collect()
    }

    /// The group with this name.
    pub(super) fn find(&self, name: &[u8]) -> Result<Option<Group>, EngineError> {
        let found = self.reader.get(Self::key(self.object, name).as_slice())?;
        found.map(|bytes| Group::decode(&bytes)).transpose()
    }

    /// All groups, by name.
    pub(super) fn all(&self) -> Result<Vec<(Vec<u8>, Group)>, EngineError> {
        let (all, mut groups) = (space::sub(self.object, &[GROUPS]), Vec::new());
        self.reader.visit(all.as_slice(), &all.end(), &mut |key, value| {
            groups.push((key.get(TAGGED..).unwrap_or_default().to_vec(), Group::decode(value)));
            ControlFlow::Continue(())
        })?;
        groups.into_iter().map(|(name, group)| Ok((name, group?))).collect()
    }

    /// True if the stream has no consumer groups.
    pub(super) fn are_none(&self) -> Result<bool, EngineError> {
        let all = space::sub(self.object, &[GROUPS]);
        Ok(self.reader.first(all.as_slice(), &all.end())?.is_none())
    }

    /// The consumer with this number, which must exist.
    pub(super) fn consumer(&self, number: u32) -> Result<Consumer, EngineError> {
        let found = self.reader.get(Self::consumer_key(self.object, number).as_slice())?;
        let bytes = found.ok_or_else(|| damaged("group: a consumer is missing"))?;
        Consumer::decode(number, &bytes)
    }

    /// The number of the consumer with this name.
    pub(super) fn number_of(&self, group: u32, name: &[u8]) -> Result<Option<u32>, EngineError> {
        let found = self.reader.get(Self::name_key(self.object, group, name).as_slice())?;
        let number = |bytes: &[u8]| Decoder::new(bytes).u32().ok_or_else(|| damaged("consumer"));
        found.map(|bytes| number(&bytes)).transpose()
    }

    /// All consumers of a group, by name.
    pub(super) fn consumers(&self, group: u32) -> Result<Vec<Consumer>, EngineError> {
        let (all, mut numbers) = (numbered(self.object, NAMES, group), Vec::new());
        self.reader.visit(all.as_slice(), &all.end(), &mut |_, value| {
            numbers.push(Decoder::new(value).u32());
            ControlFlow::Continue(())
        })?;
        let consumer = |number: Option<u32>| {
            self.consumer(number.ok_or_else(|| damaged("name of a consumer"))?)
        };
        numbers.into_iter().map(consumer).collect()
    }

    /// The pending entry with this ID.
    pub(super) fn pending(
        &self,
        group: u32,
        id: StreamId,
    ) -> Result<Option<PendingEntry>, EngineError> {
        let found = self.reader.get(Self::pending_key(self.object, group, id).as_slice())?;
        found.map(|bytes| PendingEntry::decode(&bytes)).transpose()
    }

    /// Up to `count` pending entries of a group in `range` for which `wanted` is true.
    pub(super) fn pending_in(
        &self,
        group: u32,
        range: Range,
        count: usize,
        wanted: impl Fn(&PendingEntry) -> bool,
    ) -> Result<Vec<(StreamId, PendingEntry)>, EngineError> {
        let (mut found, mut failed) = (Vec::new(), None);
        self.visit(PENDING, group, range, count, &mut |id, value| {
            match PendingEntry::decode(value) {
                Ok(pending) if wanted(&pending) => found.push((id, pending)),
                Ok(_) => {}
                Err(error) => failed = Some(error),
            }
            failed.is_none() && found.len() < count
        })?;
        failed.map_or(Ok(found), Err)
    }

    /// Like `pending_in`, but only the entries of one consumer.
    pub(super) fn pending_of(
        &self,
        group: u32,
        consumer: u32,
        range: Range,
        count: usize,
        wanted: impl Fn(&PendingEntry) -> bool,
    ) -> Result<Vec<(StreamId, PendingEntry)>, EngineError> {
        let (mut found, mut failed) = (Vec::new(), None);
        self.visit(OF_CONSUMER, consumer, range, count, &mut |id, _| {
            match self.pending(group, id) {
                Ok(Some(pending)) if wanted(&pending) => found.push((id, pending)),
                Ok(_) => {}
                Err(error) => failed = Some(error),
            }
            failed.is_none() && found.len() < count
        })?;
        failed.map_or(Ok(found), Err)
    }

    /// The last pending entry of a group.
    pub(super) fn last_pending(&self, group: u32) -> Result<Option<StreamId>, EngineError> {
        let all = numbered(self.object, PENDING, group);
        let found = self.reader.last(all.as_slice(), &all.end())?;
        let id = |key: &[u8]| StreamId::take(&mut Decoder::new(key.get(NUMBERED..)?));
        let malformed = || damaged("key of a pending entry");
        found.map(|(key, _)| id(&key).ok_or_else(malformed)).transpose()
    }

    /// Visits the entry IDs in the record keys with this `tag` and `number`, until `visitor`
    /// breaks.
    fn visit(
        &self,
        tag: u8,
        number: u32,
        range: Range,
        count: usize,
        visitor: &mut dyn FnMut(StreamId, &[u8]) -> bool,
    ) -> Result<(), EngineError> {
        if count == 0 || range.first > range.last {
            return Ok(());
        }
        let from = with_id(self.object, tag, number, range.first);
        let mut to = with_id(self.object, tag, number, range.last);
        to.push(&[0]);
        let mut malformed = false;
        self.reader.visit(from.as_slice(), to.as_slice(), &mut |key, value| {
            let id = key.get(NUMBERED..).and_then(|id| StreamId::take(&mut Decoder::new(id)));
            malformed = id.is_none();
            if id.is_some_and(|id| visitor(id, value)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if malformed { Err(damaged("key of a pending entry")) } else { Ok(()) }
    }
}

/// The tags of the records of groups, each with how many of them the stream `object` has.
pub(crate) fn records_beside(
    reader: &dyn Reader,
    object: u64,
) -> Result<[(u8, u64); 6], EngineError> {
    let groups = Groups { reader, object }.all()?;
    let consumers = groups.iter().map(|(_, group)| u64::from(group.consumers)).sum();
    let pending = groups.iter().map(|(_, group)| group.pending).sum();
    Ok([
        (GROUPS, groups.len() as u64),
        (NEXT, 1),
        (CONSUMERS, consumers),
        (NAMES, consumers),
        (PENDING, pending),
        (OF_CONSUMER, pending),
    ])
}

/// True if the stream with this object id has groups, or had any.
pub(crate) fn has_had_groups(reader: &dyn Reader, object: u64) -> Result<bool, EngineError> {
    Ok(reader.get(Groups::next_key(object).as_slice())?.is_some())
}
