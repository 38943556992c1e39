//! Defines the protocol steps (*moments*) that can trigger a fault when a member reaches them.

use quorate_consensus::observer;

/// A moment at which a fault does the most harm. It comes on each host that takes the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A leader tells its successor to start an election.
    HandsOver,
    /// A leader has appended a change of members.
    ChangesMembers,
    /// A member cuts its log.
    CutsLog,
    /// A leader checks with a quorum whether it still leads.
    AsksQuorum,
    /// A leader has proposed an entry.
    Replicates,
    /// A leader has begun a trial that outlasts the event loop iteration.
    RunsTrial,
    /// A leader holds a finished entry until its blocked clients are confirmed.
    HoldsDraft,
    /// A leader begins to send a snapshot.
    SendsSnapshot,
    /// A member has installed a snapshot, and still needs the entries after it.
    InstallsSnapshot,
    /// A root has applied the plan of a split.
    Planned,
    /// The last learner of a split is added.
    LearnersJoined,
    /// The parent's leader proposes SPLIT.
    SplitProposed,
    /// A member of the parent, or a learner, has applied SPLIT.
    SplitApplied,
    /// A learner appends FORK.
    Forks,
    /// A member of the child has applied the first entry behind FORK.
    ChildCommits,
    /// A root has got the map with the child.
    MapChanged,
    /// The parent has ended or cancelled the split.
    SplitEnded,
    /// A shard has got another member.
    Added,
    /// It has given a vote.
    Promoted,
    /// It has taken a vote.
    Demoted,
    /// A member that leaves has answered its last request.
    Retired,
    /// A shard has removed a member.
    Removed,
    /// A machine has deleted the directory of a member.
    Deleted,
}

impl Moment {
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
    /// The moments that change no state, and a part of what a node logs at each.
    pub const LOGGED: [(Self, &str); 5] = [
        (Self::SendsSnapshot, "sending snapshot"),
        (Self::InstallsSnapshot, "snapshot installed"),
        (Self::SplitProposed, "the slots of the split are served here no more"),
        (Self::Retired, "has retired"),
        (Self::Deleted, "its directory is deleted"),
    ];

    /// The moment at which a node logs `words`.
    pub fn of_words(words: &str) -> Option<Self> {
        Self::LOGGED.into_iter().find(|(_, logged)| *logged == words).map(|(moment, _)| moment)
    }
}

impl From<observer::FaultInjectionPoint> for Moment {
    fn from(moment: observer::FaultInjectionPoint) -> Self {
        match moment {
            observer::FaultInjectionPoint::HandsOver => Self::HandsOver,
            observer::FaultInjectionPoint::ChangesMembers => Self::ChangesMembers,
            observer::FaultInjectionPoint::CutsLog => Self::CutsLog,
            observer::FaultInjectionPoint::AsksQuorum => Self::AsksQuorum,
        }
    }
}
