//! Which machine has which shard, and how that changes (`docs/decisions/0075`).

use std::fmt;
use std::sync::Arc;

use crate::growth::SplitProgress;
use crate::shards::{ShardId, ShardMap, Split};

/// What a machine should be in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wanted {
    /// It should vote.
    #[default]
    Voter,
    /// It should have a member without a vote.
    Learner,
    /// It should have no member.
    Nothing,
}

/// A change of the machines that vote in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Move {
    /// The shard.
    pub shard: ShardId,
    /// The machine that gives its vote up. `None`: the shard gets one more voter.
    pub from: Option<String>,
    /// The machine that gets a vote. `None`: the shard gets one voter less.
    pub to: Option<String>,
    /// Why, as the end of a sentence after "because".
    pub reason: String,
    /// The version of the layout in which it has begun; 0 while it waits.
    pub begun_in: u64,
}

impl Move {
    /// True when the placement has its result, and the shard is to follow.
    pub fn has_begun(&self) -> bool {
        self.begun_in != 0
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, from, to, reason, .. } = self;
        match (from, to) {
            (Some(from), Some(to)) => write!(f, "shard {shard} moves from {from} to {to}"),
            (Some(from), None) => write!(f, "shard {shard} leaves {from}"),
            (None, Some(to)) => write!(f, "shard {shard} gets a voter on {to}"),
            (None, None) => write!(f, "shard {shard} stays"),
        }?;
        write!(f, ", because {reason}")
    }
}

/// What a machine has reported about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineLoad {
    /// Its name.
    pub name: String,
    /// The shards of which it has a member, or still a directory.
    pub shards: u64,
    /// The memory of all its engines.
    pub memory_bytes: u64,
    /// The root's part of that.
    pub root_bytes: u64,
    /// The limit for its data; `u64::MAX` if it has none, as with the disk engine.
    pub max_memory_bytes: u64,
    /// What its members of the shards take on the disk.
    pub disk_bytes: u64,
    /// The free space of its volume.
    pub free_disk_bytes: u64,
    /// What its members have received of the snapshots that are arriving.
    pub arriving_bytes: u64,
}

/// The root's record of the shards, and the machines, as one of them knows that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutStatus {
    /// Each change of the record adds 1.
    pub version: u64,
    /// The shard of each slot.
    pub map: Arc<ShardMap>,
    /// Splits go on until there are so many shards.
    pub wanted_shards: u16,
    /// The split that is under way.
    pub split: Option<Split>,
    /// How far it has got. Its last step comes after the end of its plan.
    pub progress: Option<SplitProgress>,
    /// Why it waits, or the next one is not planned.
    pub split_obstacle: Option<String>,
    /// The machines that should vote in each shard, shard 1 first. Empty: those of the root.
    pub placement: Vec<Vec<String>>,
    /// The moves that are under way or wait.
    pub moves: Vec<Move>,
    /// The machines that are being emptied, and will then be removed.
    pub leaving: Vec<String>,
    /// Why a shard that should move can't.
    pub obstacle: Option<String>,
    /// The machines that have reported.
    pub loads: Vec<MachineLoad>,
}

impl LayoutStatus {
    /// The machines that should vote in `shard`; `None` if its votes follow the root's.
    pub fn voters_of(&self, shard: ShardId) -> Option<&[String]> {
        shard.pick(&self.placement).map(Vec::as_slice)
    }
}
