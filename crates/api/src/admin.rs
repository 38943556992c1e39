//! Defines the administrative requests that any front-end can send to a member, and their replies.

use crate::event::{Event, EventPlace};
use crate::shards::ShardId;

/// An administrative request, such as a membership change or a log query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Add the node that listens at `addr` as a learner, to be promoted when it has caught up. `id`
    /// is its name, if the caller knows it; otherwise the node is asked.
    Join {
        /// The node's name.
        id: Option<String>,
        /// The `host:port` at which other members reach the node.
        addr: String,
        /// The role in which the node joins.
        place: Place,
    },
    /// Remove a member from the cluster.
    Leave {
        /// The member's name or `host:port`.
        member: String,
        /// Whether to allow the change even if no majority of voters would be reachable afterwards.
        quorum_check: QuorumCheck,
    },
    /// Promote a learner to voter as soon as it has caught up.
    Promote {
        /// The member's name or `host:port`.
        member: String,
    },
    /// Demote a voter to learner.
    Demote {
        /// The member's name or `host:port`.
        member: String,
        /// Whether to allow the change even if no majority of voters would be reachable afterwards.
        quorum_check: QuorumCheck,
    },
    /// Transfer leadership to `to`, or else to the most up-to-date voter. Completes when the new
    /// leader is known. Fails with `NotApplied` if a third member is elected instead of `to`.
    Transfer {
        /// The name of the new leader.
        to: Option<String>,
    },
    /// Set or remove the member policy, under which the leader promotes and replaces voters
    /// automatically.
    SetPolicy(Option<crate::MemberPolicy>),
    /// Replace the shard layout stored in the root group with this encoded layout, which must have
    /// the next version number. Only nodes send this request.
    SetLayout(bytes::Bytes),
    /// Rebalance the shard replicas across the nodes. The reply lists the replica moves.
    Balance {
        /// Plan the moves without starting them.
        dry_run: bool,
    },
    /// Start, cancel or inspect shard splits.
    Shards(crate::growth::Order),
    /// Check the preconditions for the first split of an unsharded cluster. Returns the members'
    /// resource usage if the checks pass. Only nodes send this request.
    CheckFirstSplit {
        /// Allow the split even if clients have used cross-slot commands.
        is_forced: bool,
    },
    /// Return one entry of the log, as text.
    ReadLog {
        /// The entry's log index.
        index: u64,
    },
    /// Return the newest log entries stored on this node.
    ListLog {
        /// Only entries with an index below this value are returned.
        before: u64,
        /// The maximum number of entries. Fewer are returned if the entries are large.
        limit: u64,
    },
    /// Return the newest entries in the log of a shard.
    ListShardLog {
        /// The shard whose log is read.
        shard: ShardId,
        /// Only entries with an index below this value are returned.
        before: u64,
        /// The maximum number of entries. Fewer are returned if the entries are large.
        limit: u64,
    },
    /// Wait until `replicas` other members have durably stored the entry at `index`, or until the
    /// timeout expires.
    Wait {
        /// The log index to wait for, taken from [`crate::Session::seen_index`].
        index: u64,
        /// The number of members that must store the entry, excluding the leader.
        replicas: u64,
        /// The timeout in milliseconds, or 0 to wait indefinitely.
        timeout_ms: u64,
    },
    /// Terminate the script that is blocking other commands. Refused if no such script is running.
    KillScript,
    /// Return the status as the leader sees it, with the progress of all members. If this node is
    /// not the leader, it asks the leader.
    ClusterStatus,
    /// Return the cluster events that this node has seen since the position `after`. If there are
    /// none, wait a limited time for one.
    Events {
        /// The position of the last event that the caller has read. With `None`, the node
        /// immediately returns only the current position, from which the caller can follow all
        /// later events.
        after: Option<EventPlace>,
    },
}

/// The role in which a node joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// Use the joining node's own setting: a permanent learner with `--learner`, and otherwise a
    /// voter once the node has caught up.
    #[default]
    AsItWishes,
    /// Join as a learner, which serves as a read replica until it is promoted.
    Learner,
    /// Replace the named voter once the new node has caught up. The old voter is removed in the
    /// same membership change.
    Of(String),
}

/// Whether a membership change may leave the cluster without a reachable majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuorumCheck {
    /// Refuse a change that would leave no reachable majority, and report the reason.
    #[default]
    KeepMajority,
    /// Make the change even if the cluster may then be unavailable until unreachable members
    /// return.
    Force,
}

/// The reply to an [`AdminRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum AdminReply {
    /// The request succeeded and returns no data.
    Done,
    /// Refused, with a reason that the caller can correct (unknown member, the quorum would be
    /// lost, an id that was used before).
    Refused(String),
    /// One log entry.
    LogEntry {
        /// The entry's log index.
        index: u64,
        /// The entry's Raft term.
        term: u64,
        /// The entry type: `command`, `configuration` or `empty`.
        kind: &'static str,
        /// The entry's content, as text.
        data: String,
    },
    /// A range of log entries.
    Log(crate::log::Excerpt),
    /// The number of replicas that have stored the awaited log index.
    Replicas(u64),
    /// The replica moves that rebalance the shards.
    Moves(Vec<crate::placement::Move>),
    /// The shard layout stored in the root group, and the resource usage of the nodes.
    Layout(Box<crate::placement::LayoutStatus>),
    /// The cluster status as the leader sees it.
    Status(Box<crate::Status>),
    /// The events, the oldest first, and the reader's new position. The list is empty if there are
    /// no new events.
    Events {
        /// The position for the next request.
        place: EventPlace,
        /// The new events, oldest first.
        events: Vec<Event>,
    },
}
