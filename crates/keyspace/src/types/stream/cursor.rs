//! A stream in pieces, for an RDB file.

use std::ops::ControlFlow;

use quorate_api::stream_fields;
use quorate_engine::EngineError;
use quorate_rdb::{self as rdb, Fill, Piece};

use super::group::{Group, Groups};
use super::id::{Range, StreamId};
use super::view::{Figures, Order, View};
use crate::space::damaged;

/// What comes next.
pub(crate) struct Cursor(Next);

enum Next {
    Entries(StreamId),
    Counters,
    Groups(std::vec::IntoIter<(Vec<u8>, Group)>),
}

impl Default for Cursor {
    fn default() -> Self {
        Self(Next::Entries(StreamId::MIN))
    }
}

fn id(StreamId { ms, seq }: StreamId) -> rdb::Id {
    rdb::Id { ms, seq }
}

impl Cursor {
    /// The next piece. A group is one piece, because the writer needs it whole.
    pub(crate) fn next(&mut self, stream: &View<'_>) -> Result<Option<Piece>, EngineError> {
        if let Next::Entries(first) = self.0 {
            let entries = entries(stream, first)?;
            let last = entries.last().map(|it| StreamId { ms: it.id.ms, seq: it.id.seq });
            let next = last.filter(|last| *last < stream.figures.last).and_then(StreamId::next);
            self.0 = next.map_or(Next::Counters, Next::Entries);
            if !entries.is_empty() {
                return Ok(Some(Piece::Entries(entries)));
            }
        }
        let Next::Groups(rest) = &mut self.0 else {
            let groups = stream.groups().map_or(Ok(Vec::new()), |groups| groups.all())?;
            self.0 = Next::Groups(groups.into_iter());
            let Figures { last, deleted, added, .. } = stream.figures;
            let counters = rdb::Counters { last: id(last), deleted: id(deleted), added };
            return Ok(Some(Piece::Counters(counters)));
        };
        let next = stream.groups().zip(rest.next());
        next.map(|(groups, (name, it))| group(groups, name, &it).map(Piece::Group)).transpose()
    }
}

fn entries(stream: &View<'_>, first: StreamId) -> Result<Vec<rdb::Entry>, EngineError> {
    let (mut entries, mut fill) = (Vec::new(), Fill::default());
    stream.visit(Range::from(first), Order::Forwards, &mut |at, value| {
        let fields = stream_fields::read(value, |at| value.get(at).unwrap_or_default().to_vec());
        entries.push(fields.map(|fields| rdb::Entry { id: id(at), fields }));
        fill.add(value.len());
        if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    entries.into_iter().map(|entry| entry.ok_or_else(|| damaged("entry of a stream"))).collect()
}

fn group(groups: Groups<'_>, name: Vec<u8>, group: &Group) -> Result<rdb::Group, EngineError> {
    let mut consumers = groups.consumers(group.number)?;
    consumers.sort_unstable_by_key(|consumer| consumer.number);
    let mut owned = vec![Vec::new(); consumers.len()];
    // One pass over all of them needs no lookup for each.
    for (at, pending) in groups.pending_in(group.number, Range::ALL, usize::MAX, |_| true)? {
        let owner = consumers.binary_search_by_key(&pending.consumer, |consumer| consumer.number);
        let owner = owner.ok().and_then(|owner| owned.get_mut(owner));
        let (delivered_ms, count) = (pending.delivered_ms, pending.count);
        let pending = rdb::Pending { id: id(at), delivered_ms, count };
        owner.ok_or_else(|| damaged("group: a consumer is missing"))?.push(pending);
    }
    let consumers = consumers.into_iter().zip(owned).map(|(it, pending)| rdb::Consumer {
        name: it.name,
        seen_ms: it.seen_ms,
        active_ms: it.active_ms,
        pending,
    });
    Ok(rdb::Group { name, last: id(group.last), read: group.read, consumers: consumers.collect() })
}
