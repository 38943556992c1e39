//! Defines the types that describe the data for which a blocked command, such as BLPOP, is waiting.

use crate::context::patience::BlockTimeout;

/// What a blocked command waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockCondition {
    /// The command's timeout.
    pub patience: BlockTimeout,
    /// What must arrive at one of the command's keys.
    pub kind: AwaitedType,
    /// The maximum number of elements that the command consumes.
    pub most: u64,
}

/// The kind of element that a command waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AwaitedType {
    /// Elements of a list.
    Elements,
    /// Members of a sorted set.
    Members,
    /// Entries of a stream that are new to this group.
    Entries(Box<[u8]>),
    /// Entries that are new to this group, or pending entries that have been idle for this many
    /// milliseconds.
    EntriesOrIdle(Box<[u8]>, u64),
}
