//! Converts an entire stream to and from a list of byte strings, called words, for DUMP and
//! RESTORE.
//!
//! ```text
//! last ID | highest deleted ID | entries added u64                 the first word
//! 00 | ID | fields                                                 an entry, as in its record
//! 01 | last delivered ID | entries read u64 | name                 a group
//! 02 | last seen ms u64 | last active ms u64 | name                a consumer of the group before it
//! 03 | ID | delivered ms u64 | how often u64                       what is pending for the consumer before it
//! ```
//!
//! A number with all bits set represents an unknown value or an event that has never occurred. When
//! a stream is restored in several pieces, the first word of a piece may be empty.

use quorate_api::{Args, Reply, stream_fields};
use quorate_engine::EngineError;

use super::editing::StreamEditor;
use super::group::PendingEntry;
use super::id::{Range, StreamId};
use super::sharing::{self, GroupEditor};
use super::view::{Order, StreamMetadata, StreamView};
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::codec::Decoder;
use crate::layout::copies::ReplyArena;

const UNKNOWN: u64 = u64::MAX;

/// A decoded word of a dumped stream, other than the first word.
#[derive(Clone, Copy, Debug)]
enum DumpItem<'a> {
    Entry(StreamId, &'a [u8]),
    Group { last: StreamId, read: Option<u64>, name: &'a [u8] },
    Consumer { seen_ms: u64, active_ms: Option<u64>, name: &'a [u8] },
    Pending { id: StreamId, delivered_ms: u64, count: u64 },
}

fn known(number: u64) -> Option<u64> {
    Some(number).filter(|number| *number != UNKNOWN)
}

impl<'a> DumpItem<'a> {
    fn decode(word: &'a [u8]) -> Option<Self> {
        let mut decoder = Decoder::new(word);
        Some(match decoder.u8()? {
            0 => Self::Entry(StreamId::take(&mut decoder)?, decoder.rest()),
            1 => {
                let (last, read) = (StreamId::take(&mut decoder)?, known(decoder.u64()?));
                Self::Group { last, read, name: decoder.rest() }
            }
            2 => {
                let (seen_ms, active_ms) = (decoder.u64()?, known(decoder.u64()?));
                Self::Consumer { seen_ms, active_ms, name: decoder.rest() }
            }
            3 => {
                let (id, delivered_ms) = (StreamId::take(&mut decoder)?, decoder.u64()?);
                Self::Pending { id, delivered_ms, count: decoder.u64()? }
            }
            _ => return None,
        })
    }

    fn encode(self) -> Reply {
        let (tag, front, rest) = match self {
            Self::Entry(id, fields) => (0, id.to_bytes().to_vec(), fields),
            Self::Group { last, read, name } => {
                let read = read.unwrap_or(UNKNOWN).to_be_bytes();
                (1, [&last.to_bytes()[..], &read].concat(), name)
            }
            Self::Consumer { seen_ms, active_ms, name } => {
                let times = [seen_ms, active_ms.unwrap_or(UNKNOWN)];
                (2, times.map(u64::to_be_bytes).concat(), name)
            }
            Self::Pending { id, delivered_ms, count } => {
                let numbers = [delivered_ms, count].map(u64::to_be_bytes).concat();
                (3, [&id.to_bytes()[..], &numbers].concat(), &b""[..])
            }
        };
        Reply::Bulk([&[tag], &front[..], rest].concat().into())
    }
}

/// The words of a stream, after its type.
pub(crate) fn content(stream: &StreamView<'_>, copies: &ReplyArena) -> Result<Reply, EngineError> {
    let StreamMetadata { last, deleted, added, .. } = stream.figures;
    let first = [&last.to_bytes()[..], &deleted.to_bytes(), &added.to_be_bytes()].concat();
    let mut words = vec![Reply::Simple("stream".into()), Reply::Bulk(first.into())];
    for entry in stream.entries(Range::ALL, Order::Forwards, usize::MAX, copies)? {
        words.push(DumpItem::Entry(entry.id, &entry.fields).encode());
    }
    let Some(groups) = stream.groups() else { return Ok(Reply::Array(words)) };
    for (name, group) in groups.all()? {
        words.push(DumpItem::Group { last: group.last, read: group.read, name: &name }.encode());
        for consumer in groups.consumers(group.number)? {
            let (seen_ms, active_ms) = (consumer.seen_ms, consumer.active_ms);
            words.push(DumpItem::Consumer { seen_ms, active_ms, name: &consumer.name }.encode());
            let (of, all) = (consumer.number, Range::ALL);
            for (id, pending) in groups.pending_of(group.number, of, all, usize::MAX, |_| true)? {
                let PendingEntry { delivered_ms, count, .. } = pending;
                words.push(DumpItem::Pending { id, delivered_ms, count }.encode());
            }
        }
    }
    Ok(Reply::Array(words))
}

/// The first word: the last ID, the highest deleted ID, and how many entries were added.
fn counters(word: &[u8]) -> Option<(StreamId, StreamId, u64)> {
    let mut decoder = Decoder::new(word);
    Some((StreamId::take(&mut decoder)?, StreamId::take(&mut decoder)?, decoder.u64()?))
}

/// True if each entry among the words from `first` on has names and values. Commands rely on that.
pub(crate) fn are_valid(args: Args<'_>, first: usize) -> bool {
    args.iter_from(first + 1).all(|word| match DumpItem::decode(word) {
        Some(DumpItem::Entry(_, fields)) => stream_fields::read(fields, |_| ())
            .is_some_and(|all| !all.is_empty() && all.len().is_multiple_of(2)),
        _ => true,
    })
}

/// Adds the words from `first` on to a stream.
pub(crate) fn restore(
    on: &mut WriteContext<'_>,
    mut stream: StreamEditor<'_>,
    args: Args<'_>,
    first: usize,
) -> Result<(), EarlyExit> {
    let counters = match args.at(first) {
        b"" => None,
        word => Some(counters(word).ok_or_else(Reply::syntax)?),
    };
    let words: Option<Vec<_>> = args.iter_from(first + 1).map(DumpItem::decode).collect();
    let before = stream.figures;
    let ids = Range { first: before.last, last: counters.map_or(StreamId::MAX, |it| it.0) };
    // Order matters: errors must be found before anything is written.
    let words = words.filter(|words| are_in_order(words, ids)).ok_or_else(Reply::syntax)?;
    let old_object = stream.object().map(|object| (stream.key(), object));
    let mut group: Option<GroupEditor<'_>> = None;
    let mut consumer = 0;
    for word in words {
        match (word, &mut group) {
            (DumpItem::Entry(id, fields), _) => stream.append(on, id, fields)?,
            (DumpItem::Group { last, read, name }, group) => {
                group.take().map_or(Ok(()), |group| group.close(on))?;
                let object = sharing::place(on, &mut stream)?;
                let old = old_object.map_or(Ok(None), |of| GroupEditor::open(on, of, name))?;
                let new =
                    old.map_or_else(|| GroupEditor::create(on, object, name, last, read), Ok)?;
                let new = &mut group.insert(new).group;
                (new.last, new.read) = (last, read);
            }
            (DumpItem::Consumer { seen_ms, active_ms, name }, Some(group)) => {
                consumer = group.see(on, name)?;
                let consumer = group.consumer(on, consumer)?;
                (consumer.seen_ms, consumer.active_ms) = (seen_ms, active_ms);
            }
            (DumpItem::Pending { id, delivered_ms, count }, Some(group)) => {
                let old = group.pending(on, id)?;
                group.give(on, id, old, PendingEntry { consumer, delivered_ms, count })?;
            }
            (DumpItem::Consumer { .. } | DumpItem::Pending { .. }, None) => {}
        }
    }
    group.map_or(Ok(()), |group| group.close(on))?;
    let figures = stream.change();
    let added = before.added.wrapping_add(figures.count - before.count);
    (figures.last, figures.deleted, figures.added) =
        counters.unwrap_or((figures.last, figures.deleted, added));
    Ok(stream.close(on)?)
}

/// True if the items of a dumped stream are in the right order. Entries come first, with ascending
/// IDs above `ids.first` and up to `ids.last`. Groups follow in the order of their names, with each
/// consumer after its group and each pending entry after its consumer.
fn are_in_order(words: &[DumpItem<'_>], ids: Range) -> bool {
    let (mut before, last, mut last_name, mut depth) = (ids.first, ids.last, None, 0);
    before <= last
        && words.iter().all(|word| match word {
            DumpItem::Entry(id, _) => {
                let follows = depth == 0 && before < *id && *id <= last;
                before = *id;
                follows
            }
            DumpItem::Group { name, .. } => {
                depth = 1;
                last_name.replace(name).is_none_or(|before| before < name)
            }
            DumpItem::Consumer { .. } => {
                let is_in_group = depth > 0;
                depth = 2;
                is_in_group
            }
            DumpItem::Pending { .. } => depth == 2,
        })
}
