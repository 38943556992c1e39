//! What an operator orders about splits, and how far one has got (`docs/decisions/0074`).

use std::fmt;

use crate::shards::{ShardId, Slots};
use crate::size;

/// An operator's request. It is answered when the root has stored it, and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Halve the largest shard until there are so many. The first one gets all keys of the root.
    Grow {
        /// How many there should be.
        shards: u16,
        /// Make the first one even though programs have used commands across slots.
        is_forced: bool,
    },
    /// Give these slots of one shard to a new one.
    Split(Slots),
    /// Plan no more splits, take the moves of a balance back, and give the split under way up.
    Cancel,
    /// Give the slots of the split under way back to its parent, because its child is lost.
    Adopt,
    /// Return the layout, after a linearizable read.
    Show,
    /// Run the checks of [`Order::Grow`] without changing anything.
    CheckGrow {
        /// The wanted number of shards.
        shards: u16,
        /// Skip the checks that an operator may override.
        is_forced: bool,
    },
    /// Run the checks of [`Order::Split`] without changing anything.
    CheckSplit(Slots),
}

/// The steps of a split, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SplitStep {
    /// The parent has not begun.
    #[default]
    Planned,
    /// The machines of the child copy the parent. Until the end of this it can be cancelled.
    Copying,
    /// The parent has given the slots up, and the map does not have the child yet.
    Forking,
    /// The child is in the map, and both remove the other's keys.
    Cleaning,
}

impl SplitStep {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Planned, Self::Copying, Self::Forking, Self::Cleaning];

    /// Its word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Copying => "copying",
            Self::Forking => "forking",
            Self::Cleaning => "cleaning",
        }
    }
}

/// How far a split has got.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitProgress {
    /// The number of its plan.
    pub number: u64,
    /// The group that gives slots up.
    pub parent: ShardId,
    /// The new shard.
    pub child: ShardId,
    /// Its step.
    pub step: SplitStep,
    /// While they copy: the machines of the child, and the bytes of the parent's log that each
    /// lacks. `None` while it has not joined, or needs a snapshot.
    pub learners: Vec<(String, Option<u64>)>,
}

impl fmt::Display for SplitProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (parent, child) = (self.parent.name(), self.child);
        match self.step {
            SplitStep::Planned => write!(f, "shard {child} is planned and is waiting for {parent}"),
            SplitStep::Copying => write!(f, "shard {child} is copying {parent}"),
            SplitStep::Forking => write!(f, "shard {child} is taking over its slots from {parent}"),
            SplitStep::Cleaning => write!(f, "the keys left over from a split are being removed"),
        }?;
        self.learners.iter().try_for_each(|(machine, lacks)| match *lacks {
            Some(0) => Ok(()),
            Some(bytes) => write!(f, ", {machine} is {} behind", size::rounded(bytes)),
            None => write!(f, ", {machine} has no snapshot yet"),
        })
    }
}
