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
//! A placed read has no revision, and does not affect the digest. It evaluates expiry at the
//! entry's timestamp. Scripts and reads with very many arguments are never placed. Neither are
//! reads with large replies between commands such as APPEND, because each reply would retain
//! another version of a large value.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::slice::Iter;
use std::sync::Arc;

use quorate_api::Args;
use quorate_keyspace::{Frozen, Keyspace, leaves_keys_known};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::apply::machine::Owner;
use crate::entry::{self, Command, EntryCost, EntryError, Part, Parts, Work};

/// The position of a read in its batch.
#[derive(Clone, Copy, Debug)]
struct Position {
    /// This many writes of the batch come before it.
    writes: usize,
    needs: Needs,
}

/// What a placed read needs when its entry is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// Some of its keys are still cold after the writes before it.
    Keys,
    /// It is wide, and a lane answers it.
    View,
}

/// The state at the place of a wide read.
#[derive(Debug)]
pub(crate) struct PlacedView {
    pub(crate) view: Frozen,
    /// The read.
    pub(crate) part: Vec<u8>,
}

/// The reads that are between the writes of one batch, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placed {
    parts: Vec<u8>,
    places: Vec<Position>,
    /// How long the longest may take.
    pub(crate) cost: EntryCost,
    args: usize,
}

impl Placed {
    /// Adds a read after `writes` writes, and after the reads that are there.
    pub(crate) fn push(&mut self, part: &[u8], writes: usize, needs: Needs) {
        self.parts.extend_from_slice(part);
        let work = Work::of_parts(part);
        (self.cost, self.args) = (self.cost.max(work.cost), self.args + work.args);
        self.places.push(Position { writes, needs });
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// True when no more reads should be added: see [`Work::is_enough`].
    pub(crate) fn is_enough(&self) -> bool {
        Work { cost: self.cost, args: self.args, ..Work::default() }.is_enough()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.len()
    }

    /// The reads, each as it was encoded.
    pub(crate) fn cut(&self) -> Vec<&[u8]> {
        entry::requests(&self.parts).map(|(bytes, _)| bytes).collect()
    }

    /// Visits the keys that may have to be read from a device.
    pub(crate) fn wanted_keys(&self, visit: &mut dyn FnMut(u8, &[u8])) {
        for (place, part) in self.places.iter().zip(self.cut()) {
            if place.needs == Needs::Keys {
                each_command(part, |command, args| {
                    for at in command.spec.key_positions(args) {
                        visit(command.db, args.at(at));
                    }
                });
            }
        }
    }
}

/// Placed reads, with the owner of the parts between which they are.
pub(crate) type Interposed = (Owner, Arc<Placed>);

/// Iterates over the placed reads while an entry is applied.
pub(crate) struct Visit<'a> {
    all: &'a [Interposed],
    /// The placed reads of the batch whose parts are being applied.
    current: Option<(Peekable<Iter<'a, Position>>, Parts<'a>)>,
    /// The last read, if it needs a view.
    wide: Option<&'a [u8]>,
    /// How many writes of the current batch are applied.
    writes: usize,
}

impl<'a> Visit<'a> {
    /// At the beginning of an entry.
    pub(crate) fn new(all: &'a [Interposed]) -> Self {
        let mut visit = Self { all, current: None, wide: None, writes: 0 };
        visit.enter(Owner::Proposer);
        visit
    }

    /// The parts that follow are `owner`'s.
    pub(crate) fn enter(&mut self, owner: Owner) {
        self.writes = 0;
        let found = self.all.iter().find(|(of, _)| *of == owner);
        self.current = found.map(|(_, placed)| {
            (placed.places.iter().peekable(), Parts::bare(&placed.parts, Vec::new()))
        });
    }

    /// A write was applied.
    pub(crate) fn pass(&mut self) {
        self.writes += 1;
    }

    /// The next read that is placed at the current position. [`Visit::parts`] finds its arguments
    /// until the next call.
    pub(crate) fn next(&mut self) -> Result<Option<Part>, EntryError> {
        let Some((places, parts)) = &mut self.current else { return Ok(None) };
        let Some(place) = places.next_if(|place| place.writes <= self.writes) else {
            return Ok(None);
        };
        let start = parts.position();
        let part = parts.next()?;
        self.wide = (place.needs == Needs::View).then(|| parts.since(start));
        Ok(part)
    }

    /// A view of `keyspace` for the read that `next` last returned, if it needs one and one is
    /// available. It gets none while views hold more than `held_bytes_max`, because each view may
    /// hold another version of a large value.
    pub(crate) fn view(&self, keyspace: &Keyspace, held_bytes_max: u64) -> Option<Box<PlacedView>> {
        let part = self.wide.filter(|_| keyspace.engine().stats().held_bytes <= held_bytes_max)?;
        Some(Box::new(PlacedView { view: keyspace.freeze_within()?, part: part.to_vec() }))
    }

    /// The reader of the read that `next` last returned.
    pub(crate) fn parts(&self) -> &Parts<'a> {
        let Some((_, parts)) = &self.current else { unreachable!("no read was returned") };
        parts
    }
}

/// The keys that the writes of a batch will load into memory. They are collected only when a read
/// needs them.
#[derive(Debug, Default)]
pub(crate) struct Warmed {
    keys: BTreeSet<u64>,
    /// How far the batch was scanned.
    end: usize,
}

impl Warmed {
    /// Scans the bytes that were added to `parts`.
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

/// Visits the commands of `parts`, those inside of transactions, too.
pub(crate) fn each_command(parts: &[u8], mut visit: impl FnMut(&Command, Args<'_>)) {
    let mut parts = Parts::bare(parts, Vec::new());
    while let Ok(Some(part)) = parts.next() {
        part.commands().iter().for_each(|command| visit(command, parts.args(command)));
    }
}

#[cfg(test)]
mod tests;
