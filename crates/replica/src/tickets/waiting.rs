//! Indexes the blocked commands that are registered with the leader, by ticket and by key.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::NodeId;
use quorate_keyspace::{AwaitedKind, DbKey};

/// A key at which commands wait, and the type that they wait for.
pub(crate) type AwaitedKey = (DbKey, AwaitedKind);

/// The state of a blocked command on the leader.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Free` | an entry attempts the command | `Attempted` |
/// | `Attempted` | the attempt finds nothing, or its entry is not proposed | `Free` |
/// | `Free` | an entry goes without the attempt because a probe is unanswered | `Reserved` |
/// | `Reserved` | the probe stays unanswered for an election timeout | `Unreachable` |
/// | `Reserved`, `Unreachable` | the client's node answers the probe | `Free` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockedCommandRetryState {
    Free,
    Attempted,
    /// Newer blocked commands must leave enough elements for this command.
    Reserved,
    /// The client's node has not answered its probe, so newer blocked commands are served first.
    Unreachable,
}

/// The leader's record of one blocked command.
#[derive(Clone, Debug)]
pub(crate) struct BlockedCommandRecord {
    pub(super) node: NodeId,
    pub(crate) part: Vec<u8>,
    pub(super) keys: Vec<AwaitedKey>,
    /// The most elements that the command takes.
    pub(crate) most: u64,
    pub(super) turn: BlockedCommandRetryState,
    /// How often an element was reserved for the command.
    pub(super) reservations: u32,
    /// True if the attempt in progress does not follow a push in the same entry, so that an earlier
    /// entry may have taken its element.
    pub(super) may_miss: bool,
    /// True if the last attempt did not fit behind other parts, so that the next must begin an
    /// entry.
    pub(crate) goes_first: bool,
}

impl BlockedCommandRecord {
    /// Returns whether an attempt exists whose outcome is not known yet.
    pub(super) fn is_attempted(&self) -> bool {
        self.turn == BlockedCommandRetryState::Attempted
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BlockedCommandIndex {
    pub(super) tickets: BTreeMap<u64, BlockedCommandRecord>,
    /// The tickets at each key, oldest first.
    pub(crate) places: BTreeMap<AwaitedKey, BTreeSet<u64>>,
    /// The unreachable or lagging nodes, for whose tickets attempts are suspended.
    pub(super) silent: Vec<NodeId>,
}

impl BlockedCommandIndex {
    /// Returns the ticket with this number, unless attempts for it are suspended.
    pub(super) fn heard(&self, ticket: u64) -> Option<&BlockedCommandRecord> {
        let is_heard = |it: &&BlockedCommandRecord| {
            it.turn != BlockedCommandRetryState::Unreachable && !self.silent.contains(&it.node)
        };
        self.tickets.get(&ticket).filter(is_heard)
    }

    /// Returns the ticket with this number, unless it is suspended, reserved or being attempted.
    pub(crate) fn free(&self, ticket: u64) -> Option<&BlockedCommandRecord> {
        self.heard(ticket).filter(|it| it.turn == BlockedCommandRetryState::Free)
    }

    pub(crate) fn places_at(&self, key: DbKey) -> impl Iterator<Item = &AwaitedKey> + use<'_> {
        let first = (key, AwaitedKind::Elements);
        let from_key = self.places.range(&first..).map(|(place, _)| place);
        from_key.take_while(move |place| place.0 == first.0)
    }

    /// The oldest [free](Self::free) ticket at `place`, from the number `first` on. Returns `None`
    /// if a reserved ticket comes first: the queue then counts the elements after they are applied.
    pub(crate) fn first_free(&self, place: &AwaitedKey, first: u64) -> Option<u64> {
        let mut tickets = self.places.get(place)?.range(first..).copied();
        let oldest = tickets.find(|it| self.heard(*it).is_some_and(|it| !it.is_attempted()))?;
        self.free(oldest).map(|_| oldest)
    }

    /// True if a ticket at `place` that is older than `ticket` has an attempt in progress that may
    /// find nothing.
    pub(crate) fn may_miss_before(&self, place: &AwaitedKey, ticket: u64) -> bool {
        let older = self.places.get(place).into_iter().flat_map(|all| all.range(..ticket));
        older.filter_map(|it| self.tickets.get(it)).any(|it| it.is_attempted() && it.may_miss)
    }
}
