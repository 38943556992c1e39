//! What a blocked command waits for.

use crate::context::patience::Patience;

/// What a blocked command waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedOn {
    /// How long.
    pub patience: Patience,
    /// What must come to one of its keys.
    pub kind: AwaitedKind,
    /// How much of it the command takes at most.
    pub most: u64,
}

/// The kind of element that a command waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AwaitedKind {
    /// Elements of a list.
    Elements,
    /// Members of a sorted set.
    Members,
    /// Entries of a stream that are new to this group.
    Entries(Box<[u8]>),
    /// The same, or pending entries that have been idle for so many milliseconds.
    EntriesOrIdle(Box<[u8]>, u64),
}
