//! Defines the operations with which an operator splits shards, and the progress report of a split
//! (`docs/design/shards.md`).

use std::fmt;

use crate::prefix::Prefix;
use crate::shards::{ShardId, Slots};
use crate::size;

/// An operator's request about the layout. A change is acknowledged once the root group has
/// stored it, and is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Repeatedly split the largest shard in half until the cluster has `shards` shards. In an
    /// unsharded cluster, the first shard takes over all Redis keys from the root group.
    Grow {
        /// The target number of shards.
        shards: u16,
        /// Create the first shard even if clients have used cross-slot commands.
        is_forced: bool,
    },
    /// Move these slots, which must belong to one shard, to a new shard.
    Split(Slots),
    /// Stop planning further splits, cancel the replica moves of a rebalance, and abort the split
    /// in progress.
    Cancel,
    /// Return the slots of the split in progress to the parent group, because the new shard has
    /// been lost.
    Adopt,
    /// Return the shard layout, using a linearizable read.
    Show,
    /// Run the checks of [`Order::Grow`] without changing anything.
    CheckGrow {
        /// The target number of shards.
        shards: u16,
        /// Skip the checks that an operator may override.
        is_forced: bool,
    },
    /// Run the checks of [`Order::Split`] without changing anything.
    CheckSplit(Slots),
    /// Move `prefixes` to a namespace of their own, unless that namespace exists, and then split
    /// the namespace by hash slots until it has `shards` shards.
    Namespace {
        /// The prefixes of the namespace.
        prefixes: Vec<Prefix>,
        /// The target number of shards of the namespace. With 1, the namespace stays whole.
        shards: u16,
        /// Skip the checks that an operator may override.
        is_forced: bool,
        /// Run the checks without changing anything.
        is_dry_run: bool,
    },
    /// Set or remove the memory quota of a namespace.
    Quota {
        /// One or more prefixes of the namespace.
        prefixes: Vec<Prefix>,
        /// The new quota, or `None` to remove the quota.
        bytes: Option<u64>,
    },
}

/// The phases of a shard split, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SplitStep {
    /// The split is planned, but the parent group has not started it.
    #[default]
    Planned,
    /// The nodes of the new shard are copying the parent group's data. The split can be cancelled
    /// until this phase ends.
    Copying,
    /// The parent group has released the slots, but the new shard is not in the shard map yet.
    Forking,
    /// The new shard is in the shard map. The parent and the new shard each delete the keys that
    /// the other now owns.
    Cleaning,
}

impl SplitStep {
    /// All phases, in order.
    pub const ALL: [Self; 4] = [Self::Planned, Self::Copying, Self::Forking, Self::Cleaning];

    /// Returns the phase's name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Copying => "copying",
            Self::Forking => "forking",
            Self::Cleaning => "cleaning",
        }
    }
}

/// The progress of a shard split.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitProgress {
    /// The unique number of the split.
    pub number: u64,
    /// The Raft group that is being split.
    pub parent: ShardId,
    /// The new shard.
    pub child: ShardId,
    /// The current phase of the split.
    pub step: SplitStep,
    /// During the copy phase, each node of the new shard with its lag behind the parent's log in
    /// bytes. The lag is `None` if the node has not joined the parent group yet or needs a
    /// snapshot.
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
