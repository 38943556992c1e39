//! Events of a cluster, for those who watch it: changes of members and leaders, members that are
//! silent, and flushes.

use crate::shards::ShardId;

/// Kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A node was added, without a vote.
    MemberAdded,
    /// A member has received a vote.
    MemberPromoted,
    /// A member has lost its vote, and stays as a learner.
    MemberDemoted,
    /// A member was removed for good.
    MemberRemoved,
    /// A member has new addresses.
    MemberMoved,
    /// This node can't reach a member any more.
    MemberSilent,
    /// A member that was unreachable is back.
    MemberBack,
    /// Another member leads, or none.
    LeaderChanged,
    /// From now on, the cluster writes a newer format.
    FormatRaised,
    /// A member's disk is too slow for it to lead.
    DiskSlow,
    /// The policy for members was set, changed or removed.
    PolicyChanged,
    /// The leader has taken a step because of that policy. The text has the reason.
    PolicyStep,
    /// FLUSHALL or FLUSHDB was applied.
    Flushed,
    /// SWAPDB was applied.
    Swapped,
    /// A shard has begun to move between machines. The text has the reason.
    ShardMoving,
    /// That move is over.
    ShardMoved,
    /// The root has the plan of a split. The text has the reason.
    SplitPlanned,
    /// Its parent has given the slots up.
    SplitMade,
    /// Its child is a shard.
    SplitEnded,
    /// Its parent keeps the slots, or has taken them back.
    SplitCancelled,
}

impl EventKind {
    /// Every kind.
    pub const ALL: [Self; 20] = [
        Self::MemberAdded,
        Self::MemberPromoted,
        Self::MemberDemoted,
        Self::MemberRemoved,
        Self::MemberMoved,
        Self::MemberSilent,
        Self::MemberBack,
        Self::LeaderChanged,
        Self::FormatRaised,
        Self::DiskSlow,
        Self::PolicyChanged,
        Self::PolicyStep,
        Self::Flushed,
        Self::Swapped,
        Self::ShardMoving,
        Self::ShardMoved,
        Self::SplitPlanned,
        Self::SplitMade,
        Self::SplitEnded,
        Self::SplitCancelled,
    ];

    /// True for the event of FLUSHALL, FLUSHDB or SWAPDB.
    pub fn is_flush(self) -> bool {
        matches!(self, Self::Flushed | Self::Swapped)
    }

    /// The word for streams and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MemberAdded => "member-added",
            Self::MemberPromoted => "member-promoted",
            Self::MemberDemoted => "member-demoted",
            Self::MemberRemoved => "member-removed",
            Self::MemberMoved => "member-moved",
            Self::MemberSilent => "member-silent",
            Self::MemberBack => "member-back",
            Self::LeaderChanged => "leader-changed",
            Self::FormatRaised => "format-raised",
            Self::DiskSlow => "disk-slow",
            Self::PolicyChanged => "policy-changed",
            Self::PolicyStep => "policy-step",
            Self::Flushed => "flushed",
            Self::Swapped => "swapped",
            Self::ShardMoving => "shard-moving",
            Self::ShardMoved => "shard-moved",
            Self::SplitPlanned => "split-planned",
            Self::SplitMade => "split-made",
            Self::SplitEnded => "split-ended",
            Self::SplitCancelled => "split-cancelled",
        }
    }
}

/// An event, as one node has seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The number of the event, counted by this node from 1 since its start.
    pub number: u64,
    /// The node's wall clock at that time, in Unix milliseconds.
    pub wall_ms: u64,
    /// The log entry that caused it; 0 if there was none, in which case other nodes may have seen
    /// the event differently.
    pub index: u64,
    /// The kind of event.
    pub kind: EventKind,
    /// The affected member; empty if there is none.
    pub member: String,
    /// The event as a sentence.
    pub text: String,
    /// The shards in which it has happened, in order; none if it is about the root or the machines.
    /// Such an event has no `index`.
    pub shards: Vec<ShardId>,
}

/// The position of a reader of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventPlace {
    /// A number for this run of the node, because events are counted again after each start.
    pub run: u64,
    /// The last event that was read.
    pub number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_kinds_share_a_word() {
        let words: std::collections::BTreeSet<_> =
            EventKind::ALL.iter().map(|it| it.as_str()).collect();
        assert_eq!(words.len(), EventKind::ALL.len());
    }
}
