//! Implements *placed* reads, which are pipelined reads that execute between the writes of a batch.
//!
//! The pipeline `SET k 1`, `GET k`, `SET k 2` becomes a batch of two writes, with a read placed
//! after the first. Only the writes are sent and logged. The session's node executes the read at
//! that position while it applies the entry. A read of many keys, such as SCAN, only takes a view
//! at that position, and runs on a worker thread.
//!
//! ```text
//!   batch   | SET k 1 |         | SET k 2 |        the entry, on every node
//!                      | GET k |                   beside it, on this node
//! ```
//!
//! A read is placed only in a batch that has not been sent yet. The read is then invoked before the
//! proposal and answered after the commit, as linearizability requires. A batch that was sent may
//! already be committed, and so may later writes that have been acknowledged
//! (`docs/design/replication.md`). A batch that the leader returned was certainly not applied, so
//! resending it is as safe for its reads as for its writes.
//!
//! A placed read has no revision, and does not affect the state digest. It evaluates expiry at the
//! entry's timestamp. Scripts and reads with very many arguments are never placed. Neither are
//! reads with large replies between commands such as APPEND, because each reply would retain
//! another version of a large value.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::slice::Iter;
use std::sync::Arc;

use quorate_api::Args;
use quorate_keyspace::{FrozenView, Keyspace, leaves_keys_known};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::encoding::entry::{
    self, ApplyDurationClass, Command, EntryDecodeError, Part, PartDecoder, WorkEstimate,
};
use crate::state::machine::ReplyDestination;

/// The position of a read in its batch.
#[derive(Clone, Copy, Debug)]
struct ReadPosition {
    /// How many writes of the batch precede the read.
    writes: usize,
    needs: InterleavedReadNeeds,
}

/// What a read between pipelined writes needs when their entry is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InterleavedReadNeeds {
    Nothing,
    /// The read needs a prefetch, because the preceding writes do not load all its keys from disk.
    Keys,
    /// The read needs a view of the state, because it accesses many keys and runs on a worker
    /// thread.
    View,
}

/// A view of the state at the position of a pipelined read that accesses many keys.
#[derive(Debug)]
pub(crate) struct InterleavedReadView {
    pub(crate) view: FrozenView,
    /// The encoded read command.
    pub(crate) part: Vec<u8>,
}

/// The reads that are pipelined between the writes of one batch, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct InterleavedReads {
    parts: Vec<u8>,
    places: Vec<ReadPosition>,
    /// The cost class of the most expensive read.
    pub(crate) cost: ApplyDurationClass,
    args: usize,
}

impl InterleavedReads {
    /// Adds a read that follows `writes` writes and all reads added so far.
    pub(crate) fn push(&mut self, part: &[u8], writes: usize, needs: InterleavedReadNeeds) {
        self.parts.extend_from_slice(part);
        let work = WorkEstimate::of_parts(part);
        (self.cost, self.args) = (self.cost.max(work.cost), self.args + work.args);
        self.places.push(ReadPosition { writes, needs });
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// True if the reads are so much work that the batch should accept no more: see
    /// [`WorkEstimate::is_enough`].
    pub(crate) fn is_enough(&self) -> bool {
        WorkEstimate { cost: self.cost, args: self.args, ..WorkEstimate::default() }.is_enough()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.len()
    }

    /// Returns the encoded bytes of each read.
    pub(crate) fn cut(&self) -> Vec<&[u8]> {
        entry::requests(&self.parts).map(|(bytes, _)| bytes).collect()
    }

    /// Visits the keys that may have to be read from disk.
    pub(crate) fn wanted_keys(&self, visit: &mut dyn FnMut(u8, &[u8])) {
        for (place, part) in self.places.iter().zip(self.cut()) {
            if place.needs == InterleavedReadNeeds::Keys {
                each_command(part, |command, args| {
                    for at in command.spec.key_positions(args) {
                        visit(command.db, args.at(at));
                    }
                });
            }
        }
    }
}

/// The pipelined reads of a batch, with the reply destination that identifies the batch within its
/// log entry.
pub(crate) type BatchReads = (ReplyDestination, Arc<InterleavedReads>);

/// Iterates over the reads that are pipelined between an entry's writes, while the entry is
/// applied.
pub(crate) struct ReadCursor<'a> {
    all: &'a [BatchReads],
    /// The remaining pipelined reads of the batch whose writes are being applied.
    current: Option<(Peekable<Iter<'a, ReadPosition>>, PartDecoder<'a>)>,
    /// The encoded read that `next` last returned, if that read needs a view of the state.
    wide: Option<&'a [u8]>,
    /// How many writes of the current batch are applied.
    writes: usize,
}

impl<'a> ReadCursor<'a> {
    /// Creates a cursor positioned before the first write of an entry.
    pub(crate) fn new(all: &'a [BatchReads]) -> Self {
        let mut visit = Self { all, current: None, wide: None, writes: 0 };
        visit.enter(ReplyDestination::Proposer);
        visit
    }

    /// Switches to the reads of `owner`'s batch, whose writes are applied next.
    pub(crate) fn enter(&mut self, owner: ReplyDestination) {
        self.writes = 0;
        let found = self.all.iter().find(|(of, _)| *of == owner);
        self.current = found.map(|(_, placed)| {
            (placed.places.iter().peekable(), PartDecoder::bare(&placed.parts, Vec::new()))
        });
    }

    /// Advances the position past one applied write.
    pub(crate) fn pass(&mut self) {
        self.writes += 1;
    }

    /// Returns the next read that must execute before the next write is applied.
    /// [`ReadCursor::parts`] finds its arguments until the next call.
    pub(crate) fn next(&mut self) -> Result<Option<Part>, EntryDecodeError> {
        let Some((places, parts)) = &mut self.current else { return Ok(None) };
        let Some(place) = places.next_if(|place| place.writes <= self.writes) else {
            return Ok(None);
        };
        let start = parts.position();
        let part = parts.next()?;
        self.wide = (place.needs == InterleavedReadNeeds::View).then(|| parts.since(start));
        Ok(part)
    }

    /// Returns a view of `keyspace` for the read that `next` last returned, if the read needs one
    /// and one is available. Returns `None` while existing views pin more than `held_bytes_max`,
    /// because each view may pin another version of a large value.
    pub(crate) fn view(
        &self,
        keyspace: &Keyspace,
        held_bytes_max: u64,
    ) -> Option<Box<InterleavedReadView>> {
        let part = self.wide.filter(|_| keyspace.engine().stats().held_bytes <= held_bytes_max)?;
        Some(Box::new(InterleavedReadView { view: keyspace.freeze_within()?, part: part.to_vec() }))
    }

    /// Returns the decoder of the read that `next` last returned.
    pub(crate) fn parts(&self) -> &PartDecoder<'a> {
        let Some((_, parts)) = &self.current else { unreachable!("no read was returned") };
        parts
    }
}

/// The keys that the writes of a batch will load into memory. They are collected only when a read
/// needs them.
#[derive(Debug, Default)]
pub(crate) struct KeysLoadedByWrites {
    keys: BTreeSet<u64>,
    /// The byte offset up to which the batch has been scanned.
    end: usize,
}

impl KeysLoadedByWrites {
    /// Collects the keys of the writes that were appended to `parts` since the last call.
    pub(crate) fn catch_up(&mut self, parts: &[u8]) {
        each_command(parts.get(self.end..).unwrap_or_default(), |command, args| {
            if leaves_keys_known(command.spec.id, args) {
                let keys = command.spec.key_positions(args);
                self.keys.extend(keys.map(|at| hash(command.db, args.at(at))));
            }
        });
        self.end = parts.len();
    }

    pub(crate) fn has(&self, db: u8, key: &[u8]) -> bool {
        self.keys.contains(&hash(db, key))
    }
}

fn hash(db: u8, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, u64::from(db))
}

/// Calls `visit` for each command in `parts`, including the commands inside transactions.
pub(crate) fn each_command(parts: &[u8], mut visit: impl FnMut(&Command, Args<'_>)) {
    let mut parts = PartDecoder::bare(parts, Vec::new());
    while let Ok(Some(part)) = parts.next() {
        part.commands().iter().for_each(|command| visit(command, parts.args(command)));
    }
}

#[cfg(test)]
mod tests;
