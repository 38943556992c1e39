//! Indexes the blocked commands that are registered with the leader, by ID (ticket) and by key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_consensus::NodeId;
use quorate_keyspace::{AwaitedType, DbKey};

/// A key at which commands are blocked, and the kind of data that they wait for.
pub(crate) type AwaitedKey = (DbKey, AwaitedType);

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
pub(super) enum RetryState {
    Free,
    Attempted,
    /// Newer blocked commands must leave enough elements for this command.
    Reserved,
    /// The client's node has not confirmed in time that the client is connected, so newer blocked
    /// commands are served first.
    Unreachable,
}

/// The leader's record of one blocked command.
#[derive(Clone, Debug)]
pub(crate) struct BlockedCommand {
    pub(super) node: NodeId,
    pub(crate) part: Vec<u8>,
    pub(super) keys: Arc<[AwaitedKey]>,
    /// The maximum number of elements that the command pops.
    pub(crate) most: u64,
    pub(super) turn: RetryState,
    /// How often an element was reserved for the command.
    pub(super) reservations: u32,
    /// True if the retry in progress does not follow a push in the same entry, so that an earlier
    /// entry may have taken its element.
    pub(super) may_miss: bool,
    /// True if the last retry did not fit behind other requests, so that the next retry must begin
    /// an entry.
    pub(crate) goes_first: bool,
}

impl BlockedCommand {
    /// Returns whether a retry of this command is in progress, so that its outcome is not known
    /// yet.
    pub(super) fn is_attempted(&self) -> bool {
        self.turn == RetryState::Attempted
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BlockedCommandIndex {
    pub(super) tickets: BTreeMap<u64, BlockedCommand>,
    /// The IDs of the commands that are blocked on each key, oldest first. An ID can outlast its
    /// command by a few event loop iterations.
    pub(crate) places: BTreeMap<AwaitedKey, BTreeSet<u64>>,
    /// The unreachable or lagging nodes, whose blocked commands are not retried for now.
    pub(super) silent: Vec<NodeId>,
}

impl BlockedCommandIndex {
    /// Returns the blocked command with the ID `ticket`, unless its retries are suspended because
    /// its node is unreachable or lagging.
    pub(super) fn heard(&self, ticket: u64) -> Option<&BlockedCommand> {
        let is_heard = |it: &&BlockedCommand| {
            it.turn != RetryState::Unreachable && !self.silent.contains(&it.node)
        };
        self.tickets.get(&ticket).filter(is_heard)
    }

    /// Returns the blocked command with the ID `ticket`, unless it is suspended, has an element
    /// reserved, or is being retried.
    pub(crate) fn free(&self, ticket: u64) -> Option<&BlockedCommand> {
        self.heard(ticket).filter(|it| it.turn == RetryState::Free)
    }

    pub(crate) fn places_at(&self, key: DbKey) -> impl Iterator<Item = &AwaitedKey> + use<'_> {
        let first = (key, AwaitedType::Elements);
        let from_key = self.places.range(&first..).map(|(place, _)| place);
        from_key.take_while(move |place| place.0 == first.0)
    }

    /// Returns the ID, at least `first`, of the oldest command that is blocked on the key `place`
    /// and [may be retried](Self::free). Returns `None` if an older command has an element
    /// reserved: the leader's queue then chooses the commands to retry only after the pushes are
    /// applied.
    pub(crate) fn first_free(&self, place: &AwaitedKey, first: u64) -> Option<u64> {
        let mut tickets = self.places.get(place)?.range(first..).copied();
        let oldest = tickets.find(|it| self.heard(*it).is_some_and(|it| !it.is_attempted()))?;
        self.free(oldest).map(|_| oldest)
    }

    /// True if a command that is blocked on the key `place`, and is older than `ticket`, has a
    /// retry in progress that may find nothing.
    pub(crate) fn may_miss_before(&self, place: &AwaitedKey, ticket: u64) -> bool {
        let older = self.places.get(place).into_iter().flat_map(|all| all.range(..ticket));
        older.filter_map(|it| self.tickets.get(it)).any(|it| it.is_attempted() && it.may_miss)
    }
}
