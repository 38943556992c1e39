//! Indexes the blocked commands that are registered with the leader, by ticket and by key.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::NodeId;
use quorate_keyspace::{AwaitedKind, DbKey};

/// A key at which commands wait, and the type that they wait for.
pub(crate) type Place = (DbKey, AwaitedKind);

/// One command that waits.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub(super) node: NodeId,
    pub(crate) part: Vec<u8>,
    pub(super) keys: Vec<Place>,
    /// The most elements that the command takes.
    pub(crate) most: u64,
    /// There is an attempt whose outcome is not known.
    pub(super) is_attempted: bool,
    /// The attempt under way does not follow a push in the same entry, so an earlier entry may have
    /// taken its element.
    pub(super) may_miss: bool,
    /// Its attempt has not fitted behind other parts. The next one is the first part of an entry.
    pub(crate) goes_first: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Waiting {
    pub(super) tickets: BTreeMap<u64, Ticket>,
    /// The tickets at each key, oldest first.
    pub(crate) places: BTreeMap<Place, BTreeSet<u64>>,
    /// The nodes whose tickets are passed over.
    pub(super) silent: Vec<NodeId>,
}

impl Waiting {
    /// The ticket with this number, unless it is passed over.
    pub(super) fn heard(&self, ticket: u64) -> Option<&Ticket> {
        self.tickets.get(&ticket).filter(|it| !self.silent.contains(&it.node))
    }

    /// The ticket with this number, unless it is passed over or has an attempt under way.
    pub(crate) fn free(&self, ticket: u64) -> Option<&Ticket> {
        self.heard(ticket).filter(|it| !it.is_attempted)
    }

    pub(crate) fn places_at(&self, key: DbKey) -> impl Iterator<Item = &Place> + use<'_> {
        let first = (key, AwaitedKind::Elements);
        let from_key = self.places.range(&first..).map(|(place, _)| place);
        from_key.take_while(move |place| place.0 == first.0)
    }

    /// The oldest [free](Self::free) ticket at `place`, from the number `first` on.
    pub(crate) fn first_free(&self, place: &Place, first: u64) -> Option<u64> {
        self.places.get(place)?.range(first..).copied().find(|it| self.free(*it).is_some())
    }

    /// True if an attempt for a ticket at `place` before `ticket` is under way, and may find
    /// nothing.
    pub(crate) fn may_miss_before(&self, place: &Place, ticket: u64) -> bool {
        let older = self.places.get(place).into_iter().flat_map(|all| all.range(..ticket));
        older.filter_map(|it| self.tickets.get(it)).any(|it| it.is_attempted && it.may_miss)
    }
}
