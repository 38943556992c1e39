//! Decodes the consumer groups of a stream.
//!
//! ```text
//! name | last delivered ID | entries read (since Redis 7.0)
//!   | pending | { ID, 16 bytes | delivered ms u64 | how often } ...
//!   | consumers | { name | last seen ms u64 | last active ms u64 (since Redis 7.2)
//!       | pending | { ID, 16 bytes } ... } ...
//!   | released | { ID, 16 bytes } ...                                      since Redis 8.8
//! ```
//!
//! Pending entries precede the consumers that own them, so the reader holds all pending entries of
//! one group in memory.

use std::io::BufRead;

use super::id;
use crate::error::Cause;
use crate::format::{form, known};
use crate::piece::{Consumer, EntryId, Group, PendingEntry, PieceSize, StreamMeta};
use crate::read::input::Input;

/// The groups that are being read.
#[derive(Debug)]
pub(super) struct GroupsReader {
    form: u8,
    counters: StreamMeta,
    /// The ID of the stream's first entry.
    first: Option<EntryId>,
    left: u64,
    open: Option<CurrentGroup>,
}

/// A group whose consumers are being read.
#[derive(Debug)]
struct CurrentGroup {
    /// The group's metadata, without its consumers.
    group: Group,
    /// The pending entries in ID order, each with a flag that is true once its consumer was read.
    pending: Vec<(PendingEntry, bool)>,
    consumers_left: u64,
    /// True if the list of entries released by XNACK has yet to be read.
    has_released: bool,
    /// A partially read consumer, and the number of its pending entries that remain to be read.
    consumer: Option<(Consumer, u64)>,
}

impl GroupsReader {
    pub(super) fn begin(
        form: u8,
        counters: StreamMeta,
        first: Option<EntryId>,
        input: &mut Input<impl BufRead>,
    ) -> Result<Self, Cause> {
        Ok(Self { form, counters, first, left: input.number()?, open: None })
    }

    pub(super) fn next_piece(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<Group>, Cause> {
        let mut open = match (self.open.take(), self.left.checked_sub(1)) {
            (Some(open), _) => open,
            (None, None) => return Ok(None),
            (None, Some(left)) => {
                self.left = left;
                self.open_group(input)?
            }
        };
        if input.flaw.is_some() {
            // The value has an error and is being skipped, so clear the names. Nothing would limit
            // the cost of copying long names into each discarded piece.
            open.group.name.clear();
            open.consumer.iter_mut().for_each(|(consumer, _)| consumer.name.clear());
        }
        let (mut group, mut fill) = (open.group.clone(), PieceSize::default());
        while let Some((consumer, mut left)) = open.next_consumer(self.form, input)? {
            let mut part = consumer.clone();
            fill.add(part.name.len());
            while left > 0 && (part.pending.is_empty() || !fill.is_full()) {
                part.pending.extend(open.claim(input)?);
                fill.add(0);
                left -= 1;
            }
            group.consumers.push(part);
            open.consumer = (left > 0).then_some((consumer, left));
            if fill.is_full() {
                self.open = Some(open);
                return Ok(Some(group));
            }
        }
        if open.pending.iter().any(|(_, is_owned)| !is_owned) {
            input.spoil(Cause::Damaged("a pending entry has no consumer"));
        }
        Ok(Some(group))
    }

    fn open_group(&self, input: &mut Input<impl BufRead>) -> Result<CurrentGroup, Cause> {
        let (name, last) = (input.text()?, id(input)?);
        let read = if self.form >= form::STREAM_2 {
            known(input.number()?)
        } else {
            self.read_up_to(last)
        };
        let mut pending = Vec::new();
        for _ in 0..input.number()? {
            let id = EntryId::from_bytes(input.array()?);
            pending.push((
                PendingEntry { id, delivered_ms: input.u64()?, count: input.number()? },
                false,
            ));
        }
        pending.sort_unstable_by_key(|(pending, _)| pending.id);
        Ok(CurrentGroup {
            group: Group { name, last, read, consumers: Vec::new() },
            pending,
            consumers_left: input.number()?,
            has_released: self.form >= form::STREAM_5,
            consumer: None,
        })
    }

    /// Derives `entries-read` for a group whose last delivered ID is `id`, if that is possible
    /// without counting entries.
    fn read_up_to(&self, id: EntryId) -> Option<u64> {
        match self.first {
            Some(first) if id != self.counters.last => (id <= first).then(|| (id == first).into()),
            _ => Some(self.counters.added),
        }
    }
}

impl CurrentGroup {
    /// Returns the next consumer, and the number of pending entry IDs that follow it.
    fn next_consumer(
        &mut self,
        form: u8,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<(Consumer, u64)>, Cause> {
        if let Some(begun) = self.consumer.take() {
            return Ok(Some(begun));
        }
        let pending = Vec::new();
        if let Some(left) = self.consumers_left.checked_sub(1) {
            self.consumers_left = left;
            let (name, seen_ms) = (input.text()?, input.u64()?);
            let active_ms = known(if form >= form::STREAM_3 { input.u64()? } else { seen_ms });
            return Ok(Some((Consumer { name, seen_ms, active_ms, pending }, input.number()?)));
        }
        let released = if std::mem::take(&mut self.has_released) { input.number()? } else { 0 };
        let nobody = Consumer { name: Vec::new(), seen_ms: 0, active_ms: None, pending };
        Ok((released > 0).then_some((nobody, released)))
    }

    /// Reads the ID of a pending entry, which must have no other owner.
    fn claim(&mut self, input: &mut Input<impl BufRead>) -> Result<Option<PendingEntry>, Cause> {
        let id = EntryId::from_bytes(input.array()?);
        let at = self.pending.binary_search_by_key(&id, |(pending, _)| pending.id);
        if let Some((pending, is_owned @ false)) = at.ok().and_then(|at| self.pending.get_mut(at)) {
            *is_owned = true;
            return Ok(Some(*pending));
        }
        input.spoil(Cause::Damaged("a consumer has an entry that is not pending for it"));
        Ok(None)
    }
}
