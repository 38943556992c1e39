//! Defines the protocol steps (*moments*) that can trigger a fault when a member reaches them.

use quorate_consensus::observer;

/// A protocol step at which a fault is most harmful. It occurs on each host that takes the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerPoint {
    /// A leader tells its successor to start an election.
    HandsOver,
    /// A leader has appended a membership change.
    ChangesMembers,
    /// A member compacts its log.
    CutsLog,
    /// A leader asks a quorum to confirm its leadership.
    AsksQuorum,
    /// A leader has proposed an entry.
    Replicates,
    /// A leader has begun a speculative execution (a trial) that outlasts the event loop iteration.
    RunsTrial,
    /// A leader holds a finished entry until its blocked clients are confirmed.
    HoldsDraft,
    /// A leader begins to send a snapshot.
    SendsSnapshot,
    /// A member has installed a snapshot, and still needs the entries after it.
    InstallsSnapshot,
    /// A member of the root group has applied the plan of a split.
    Planned,
    /// The last learner of a split is added.
    LearnersJoined,
    /// The parent's leader proposes SPLIT.
    SplitProposed,
    /// A member of the parent, or a learner, has applied SPLIT.
    SplitApplied,
    /// A learner appends FORK.
    Forks,
    /// A member of the child shard has applied the first entry after FORK.
    ChildCommits,
    /// A member of the root group has applied the shard map that contains the child.
    MapChanged,
    /// The parent has ended or cancelled the split.
    SplitEnded,
    /// A shard has added a member.
    Added,
    /// A shard has promoted a member to voter.
    Promoted,
    /// A shard has demoted a voter.
    Demoted,
    /// A member that leaves has answered its last request.
    Retired,
    /// A shard has removed a member.
    Removed,
    /// A node has deleted the directory of a shard replica.
    Deleted,
}

impl TriggerPoint {
    /// The steps of a split.
    pub const OF_SPLIT: [Self; 8] = [
        Self::Planned,
        Self::LearnersJoined,
        Self::SplitProposed,
        Self::SplitApplied,
        Self::Forks,
        Self::ChildCommits,
        Self::MapChanged,
        Self::SplitEnded,
    ];
    /// The steps of a move.
    pub const OF_MOVE: [Self; 6] =
        [Self::Added, Self::Promoted, Self::Demoted, Self::Retired, Self::Removed, Self::Deleted];
    /// The steps that change no replicated state, each with part of the log message that reveals
    /// it.
    pub const LOGGED: [(Self, &str); 5] = [
        (Self::SendsSnapshot, "sending snapshot"),
        (Self::InstallsSnapshot, "snapshot installed"),
        (Self::SplitProposed, "the slots of the split are served here no more"),
        (Self::Retired, "has retired"),
        (Self::Deleted, "its directory is deleted"),
    ];

    /// Returns the step at which a node logs `words`.
    pub fn of_words(words: &str) -> Option<Self> {
        Self::LOGGED.into_iter().find(|(_, logged)| *logged == words).map(|(moment, _)| moment)
    }
}

impl From<observer::FaultInjectionPoint> for TriggerPoint {
    fn from(moment: observer::FaultInjectionPoint) -> Self {
        match moment {
            observer::FaultInjectionPoint::HandsOver => Self::HandsOver,
            observer::FaultInjectionPoint::ChangesMembers => Self::ChangesMembers,
            observer::FaultInjectionPoint::CutsLog => Self::CutsLog,
            observer::FaultInjectionPoint::AsksQuorum => Self::AsksQuorum,
        }
    }
}
