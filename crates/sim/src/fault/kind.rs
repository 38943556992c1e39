//! Defines the kinds of faults, and counts the occurrences of each kind.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultKind {
            $($(#[doc = $doc])+ $name,)+
        }

        impl FaultKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

kinds! {
    /// A process is killed.
    Kill,
    /// All processes are killed at once.
    KillAll,
    /// A process shuts down gracefully, as after SIGTERM.
    Terminate,
    /// One machine loses power.
    PowerOff,
    /// All machines lose power at once.
    PowerOffAll,
    /// One machine loses power at a disk operation.
    PowerAtOperation,
    /// One machine loses power at a disk operation of its recovery.
    PowerAtRecovery,
    /// A node is cut off from all others, in both directions.
    Isolate,
    /// One direction of one link is cut.
    CutOneWay,
    /// A node receives messages from the others, but they receive none from it, or the reverse.
    Deafen,
    /// The nodes are partitioned into two groups.
    Split,
    /// Every node has links only to its two neighbours.
    Ring,
    /// The nodes are partitioned into two groups, except for one node that reaches both.
    Bridge,
    /// Each direction of each link is cut or not, at random.
    CutAtRandom,
    /// A node is repeatedly cut off and reconnected.
    Flap,
    /// Clients can't reach a node, or get no answers.
    CutClients,
    /// One node's links are slow.
    SlowLinks,
    /// All connections between two nodes break.
    BreakConnections,
    /// Connections break at one end. Their last bytes arrive after the first ones of the next
    /// connections.
    LateBytes,
    /// Connections break, and their last frames are sent again on the next one.
    DoubleFrames,
    /// A process is paused for a while.
    PauseProcess,
    /// A machine is paused for a while, together with its clocks.
    PauseMachine,
    /// A machine is suspended, and its clocks account for the elapsed time when it resumes.
    SleepMachine,
    /// A wall clock jumps.
    ClockJump,
    /// The wall clocks of all nodes jump together, so that the leader must replicate the step.
    ClockJumpAll,
    /// A clock runs too fast or too slowly.
    ClockDrift,
    /// A clock stands still while its machine runs.
    ClockStop,
    /// A disk is slow.
    SlowDisk,
    /// A disk is full for a while.
    FullDisk,
    /// All disks are full for a while.
    FullDisks,
    /// A process has too many open files for a while.
    ExhaustFiles,
    /// Other clients hold all of a node's buffer memory for a while.
    FillBuffers,
    /// A node reads a wrong value, which no checksum detects. Only a minority of the nodes is
    /// affected.
    CorruptMemory,
    /// A sync fails.
    FailSync,
    /// A write fails, and a part of it may have been written.
    FailWrite,
    /// A read fails, but the data is intact.
    FailRead,
    /// A bit changes on a disk. Only a minority of the disks is affected.
    FlipBit,
    /// A write is misdirected but reports success. Only a minority of the disks is affected.
    StrayWrite,
    /// A file disappears. Only a minority of the disks is affected.
    LoseFile,
    /// When the power comes back, a disk has lost a sector of what it synced last. Only a minority
    /// of the disks is affected.
    LoseSector,
    /// A node is added.
    AddNode,
    /// A node is removed.
    RemoveNode,
    /// A node is removed, and comes back with an empty disk under another name.
    ReplaceNode,
    /// A new node replaces a voter, in one step.
    SucceedNode,
    /// A voter is demoted to learner.
    DemoteNode,
    /// A learner is promoted to voter.
    PromoteNode,
    /// Leadership is transferred.
    Transfer,
    /// A leader transfers leadership, and from then on receives nothing.
    CutAtHandOver,
    /// The answers to a leader's heartbeat are late, and meanwhile nobody receives anything from
    /// the leader.
    LateAnswers,
    /// The network is partitioned during a membership change.
    SplitAtChange,
    /// The leader loses power during a membership change.
    PowerAtChange,
    /// One machine or all machines lose power during log compaction.
    PowerAtCut,
    /// A leader is paused, cut off or replaced while it replicates an entry, executes writes
    /// speculatively (a trial) or holds an entry that it has not proposed yet (a draft).
    AtLeaderState,
    /// A node falls behind, and a fault comes while the node is sent a snapshot or installs it.
    AtSnapshot,
    /// With shards: links are cut for one Raft group, and work for the others.
    CutGroup,
    /// With shards: the directory of one shard disappears. Only a minority of the disks is
    /// affected.
    LoseShard,
    /// The cluster grows to more shards, also from none.
    Grow,
    /// A busy slot is split off into its own shard.
    SplitSlot,
    /// A split is cancelled.
    CancelSplit,
    /// The shards are balanced across the nodes.
    Balance,
    /// A fault is injected right after a step of a shard split.
    AtSplit,
    /// A fault is injected right after a step of a replica move.
    AtMove,
    /// A process exited on its own, and is restarted.
    Exit,
}

impl FaultKind {
    /// Returns true if this kind corrupts or deletes durable data.
    pub fn is_damage(self) -> bool {
        matches!(
            self,
            Self::CorruptMemory
                | Self::FlipBit
                | Self::StrayWrite
                | Self::LoseFile
                | Self::LoseSector
                | Self::LoseShard
        )
    }

    /// Returns true if this kind requires a sharded cluster.
    pub fn needs_shards(self) -> bool {
        matches!(self, Self::CutGroup | Self::LoseShard) || self.is_of_growth()
    }

    /// Returns true if this kind requires a growing cluster.
    pub fn is_of_growth(self) -> bool {
        (Self::Grow..=Self::AtMove).contains(&self)
    }

    /// True for kinds that make a clock wrong.
    pub fn is_of_clocks(self) -> bool {
        matches!(
            self,
            Self::ClockJump
                | Self::ClockJumpAll
                | Self::ClockDrift
                | Self::ClockStop
                | Self::PauseMachine
        )
    }
}

/// How often faults of each kind have had an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    counts: BTreeMap<FaultKind, u64>,
}

impl FaultCounts {
    /// Increments the count of `kind`.
    pub fn add(&mut self, kind: FaultKind) {
        *self.counts.entry(kind).or_default() += 1;
    }

    /// Adds `times` to the count of `kind`.
    pub fn add_times(&mut self, kind: FaultKind, times: u64) {
        if times > 0 {
            *self.counts.entry(kind).or_default() += times;
        }
    }

    /// Adds all counts of `other`.
    pub fn add_all(&mut self, other: &Self) {
        for (kind, count) in &other.counts {
            *self.counts.entry(*kind).or_default() += count;
        }
    }

    /// The count of one kind.
    pub fn count(&self, kind: FaultKind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or(0)
    }

    /// The sum of all counts.
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }
}

impl fmt::Display for FaultCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut space = "";
        for (kind, count) in &self.counts {
            write!(f, "{space}{kind:?}={count}")?;
            space = " ";
        }
        Ok(())
    }
}
