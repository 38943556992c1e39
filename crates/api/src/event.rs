//! Defines the cluster events that operators can follow, such as membership and leadership changes,
//! unreachable members and database flushes.

use crate::shards::ShardId;

/// The type of a cluster event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A node was added as a learner.
    MemberAdded,
    /// A learner was promoted to voter.
    MemberPromoted,
    /// A voter was demoted to learner.
    MemberDemoted,
    /// A member was removed permanently.
    MemberRemoved,
    /// A member has new addresses.
    MemberMoved,
    /// A member has become unreachable from this node.
    MemberSilent,
    /// A previously unreachable member is reachable again.
    MemberBack,
    /// The leader has changed, or there is no leader any more.
    LeaderChanged,
    /// The cluster has upgraded to a newer format version.
    FormatRaised,
    /// A member's disk is too slow for the member to be the leader.
    DiskSlow,
    /// The member policy was set, changed or removed.
    PolicyChanged,
    /// The leader has made a change to enforce the member policy. The event text contains the
    /// reason.
    PolicyStep,
    /// FLUSHALL or FLUSHDB was applied.
    Flushed,
    /// SWAPDB was applied.
    Swapped,
    /// A shard replica has started moving to another node. The event text contains the reason.
    ShardMoving,
    /// The move of a shard replica has finished.
    ShardMoved,
    /// The root group has stored the plan for a split. The event text contains the reason.
    SplitPlanned,
    /// The parent group of a split has released the slots of the new shard.
    SplitMade,
    /// The split has completed, and the new shard serves its slots.
    SplitEnded,
    /// The split was cancelled. The parent group keeps the slots or has taken them back.
    SplitCancelled,
}

impl EventKind {
    /// All event kinds.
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

    /// Returns the event's name as shown in event streams and logs.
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
    /// The event's sequence number on this node. Numbering restarts at 1 when the node restarts.
    pub number: u64,
    /// The node's wall-clock time when the event occurred, in Unix milliseconds.
    pub wall_ms: u64,
    /// The index of the log entry that caused the event, or 0 if no entry caused it. Other nodes
    /// may see an event without an index differently.
    pub index: u64,
    /// The kind of event.
    pub kind: EventKind,
    /// The affected member; empty if there is none.
    pub member: String,
    /// A human-readable description of the event.
    pub text: String,
    /// The sorted IDs of the shards in which the event occurred, or empty for an event about the
    /// root group or the nodes. An event in shards has no `index`.
    pub shards: Vec<ShardId>,
}

/// A reader's position in a node's event stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventPlace {
    /// Identifies one run of the node's process, because event numbering restarts with the node.
    pub run: u64,
    /// The sequence number of the last event that was read.
    pub number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_kind_has_a_unique_name() {
        let words: std::collections::BTreeSet<_> =
            EventKind::ALL.iter().map(|it| it.as_str()).collect();
        assert_eq!(words.len(), EventKind::ALL.len());
    }
}
