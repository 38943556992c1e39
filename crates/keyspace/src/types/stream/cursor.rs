//! Reads the entries and consumer groups of a stream in successive pieces, for export to an RDB
//! file.

use std::ops::ControlFlow;

use quorate_api::stream_fields;
use quorate_engine::EngineError;
use quorate_rdb::{self as rdb, GroupPart, PieceSize, ValuePiece};

use super::group::{Consumer, Group};
use super::id::{Range, StreamId};
use super::view::{Order, StreamMetadata, StreamView};
use crate::layout::space::damaged;

/// The progress of reading a stream. It holds the names of the stream's groups, and of one group's
/// consumers.
#[derive(Default)]
pub(crate) struct Cursor {
    next: Stage,
    groups: std::vec::IntoIter<(Vec<u8>, Group)>,
    /// The number of the current group. `consumers` holds the group's consumers that have not been
    /// read yet.
    group: u32,
    consumers: std::vec::IntoIter<Consumer>,
}

#[derive(Clone, Copy)]
enum Stage {
    Entries(StreamId),
    Counters,
    Group,
    Pending(StreamId),
    Consumers,
    Consumer,
    /// The pending entries of the consumer with this number.
    Owned(u32, StreamId),
}

impl Default for Stage {
    fn default() -> Self {
        Self::Entries(StreamId::MIN)
    }
}

fn id(StreamId { ms, seq }: StreamId) -> rdb::EntryId {
    rdb::EntryId { ms, seq }
}

/// Returns the ID at which to continue after `found`, or `None` if there are no more entries.
fn after<T>(found: &[(StreamId, T)]) -> Option<StreamId> {
    found.get(PieceSize::ELEMENTS_MAX - 1)?.0.next()
}

impl Cursor {
    /// Returns the next batch of entries, then the stream's counters, and then `None`.
    pub(crate) fn next_piece(
        &mut self,
        stream: &StreamView<'_>,
    ) -> Result<Option<ValuePiece>, EngineError> {
        if let Stage::Entries(first) = self.next {
            let entries = entries(stream, first)?;
            let last = entries.last().map(|it| StreamId { ms: it.id.ms, seq: it.id.seq });
            let next = last.filter(|last| *last < stream.figures.last).and_then(StreamId::next);
            self.next = next.map_or(Stage::Counters, Stage::Entries);
            if !entries.is_empty() {
                return Ok(Some(ValuePiece::Entries(entries)));
            }
        }
        let Stage::Counters = self.next else { return Ok(None) };
        self.groups = stream.groups().map_or(Ok(Vec::new()), |groups| groups.all())?.into_iter();
        self.next = Stage::Group;
        let StreamMetadata { last, deleted, added, .. } = stream.figures;
        Ok(Some(ValuePiece::Counters(rdb::StreamMeta {
            last: id(last),
            deleted: id(deleted),
            added,
        })))
    }

    /// Returns the next part of the stream's consumer groups. Call this after `next_piece` has
    /// returned `None`.
    pub(crate) fn next_group_part(
        &mut self,
        stream: &StreamView<'_>,
    ) -> Result<Option<GroupPart>, EngineError> {
        let Some(groups) = stream.groups() else { return Ok(None) };
        let count = PieceSize::ELEMENTS_MAX;
        Ok(match self.next {
            Stage::Entries(_) | Stage::Counters | Stage::Group => self.begin_group(stream),
            Stage::Pending(first) => {
                let found = groups.pending_in(self.group, Range::from(first), count, |_| true)?;
                self.next = after(&found).map_or(Stage::Consumers, Stage::Pending);
                let all = found.iter().map(|(at, it)| rdb::PendingEntry {
                    id: id(*at),
                    delivered_ms: it.delivered_ms,
                    count: it.count,
                });
                Some(GroupPart::Pending(all.collect()))
            }
            Stage::Consumers => {
                (self.consumers, self.next) =
                    (groups.consumers(self.group)?.into_iter(), Stage::Consumer);
                Some(GroupPart::Consumers(self.consumers.len() as u64))
            }
            Stage::Consumer => self.begin_consumer().or_else(|| self.begin_group(stream)),
            Stage::Owned(of, first) => {
                let found =
                    groups.pending_of(self.group, of, Range::from(first), count, |_| true)?;
                self.next = after(&found).map_or(Stage::Consumer, |next| Stage::Owned(of, next));
                Some(GroupPart::Owned(found.iter().map(|(at, _)| id(*at)).collect()))
            }
        })
    }

    fn begin_group(&mut self, stream: &StreamView<'_>) -> Option<GroupPart> {
        let (name, Group { number, last, read, pending, .. }) = self.groups.next()?;
        (self.group, self.next) = (number, Stage::Pending(StreamId::MIN));
        // XSETID and ENTRIESREAD can make `read` exceed the number of entries ever added, and Redis
        // would then refuse the whole file.
        let read = read.map(|read| read.min(stream.figures.added));
        let group = rdb::Group { name, last: id(last), read, consumers: Vec::new() };
        Some(GroupPart::Head(group, pending))
    }

    fn begin_consumer(&mut self) -> Option<GroupPart> {
        let Consumer { number, seen_ms, active_ms, pending, name } = self.consumers.next()?;
        self.next = Stage::Owned(number, StreamId::MIN);
        let consumer = rdb::Consumer { name, seen_ms, active_ms, pending: Vec::new() };
        Some(GroupPart::Consumer(consumer, pending))
    }
}

fn entries(stream: &StreamView<'_>, first: StreamId) -> Result<Vec<rdb::Entry>, EngineError> {
    let (mut entries, mut fill) = (Vec::new(), PieceSize::default());
    stream.visit(Range::from(first), Order::Forwards, &mut |at, value| {
        let fields = stream_fields::read(value, |at| value.get(at).unwrap_or_default().to_vec());
        entries.push(fields.map(|fields| rdb::Entry { id: id(at), fields }));
        fill.add(value.len());
        if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    entries.into_iter().map(|entry| entry.ok_or_else(|| damaged("entry of a stream"))).collect()
}
