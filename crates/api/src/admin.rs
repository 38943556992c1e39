//! Requests of an operator to a member, through any front-end.

use crate::event::{Event, EventPlace};
use crate::shards::ShardId;

/// A request about the group rather than about keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Add the node that listens at `addr` as a learner, to be promoted when it has caught up. `id`
    /// is its name, if the caller knows it; otherwise the node is asked.
    Join {
        /// The node's name.
        id: Option<String>,
        /// `host:port`, its address for other members.
        addr: String,
        /// The role in which it joins.
        place: Place,
    },
    /// Remove a member, by name or by address.
    Leave {
        /// Name or `host:port`.
        member: String,
        /// Whether the change may leave no reachable majority.
        caution: Caution,
    },
    /// Give a learner a vote, as soon as it has caught up.
    Promote {
        /// Name or `host:port`.
        member: String,
    },
    /// Take a voter's vote away: it stays as a learner.
    Demote {
        /// Name or `host:port`.
        member: String,
        /// Whether the change may leave no reachable majority.
        caution: Caution,
    },
    /// Transfer leadership, to `to` or to the most advanced voter; resolves when the new leader is
    /// known. Fails as not applied if a third member is elected instead of `to`.
    Transfer {
        /// The name of the new leader.
        to: Option<String>,
    },
    /// Set the policy by which the leader gives and moves votes, or remove it.
    SetPolicy(Option<crate::MemberPolicy>),
    /// Replace the root's record of the shards by this one, which must be its next version. Only
    /// machines ask for this.
    SetLayout(bytes::Bytes),
    /// Spread the members of the shards over the machines. The answer has the moves.
    Balance {
        /// Only plan them.
        dry_run: bool,
    },
    /// An order about splits.
    Shards(crate::growth::Order),
    /// Refuse if anything speaks against the first split, or else return the loads of the members.
    /// Only nodes ask for this.
    CheckFirstSplit {
        /// Commands across slots don't speak against it.
        is_forced: bool,
    },
    /// Return one entry of the log, as text.
    ReadLog {
        /// Its index.
        index: u64,
    },
    /// Return the newest entries that this node has on its disk.
    ListLog {
        /// Only those with a lower index.
        before: u64,
        /// At most so many; fewer if they are large.
        limit: u64,
    },
    /// The same for the log of a shard.
    ListShardLog {
        /// The shard.
        shard: ShardId,
        /// Only those with a lower index.
        before: u64,
        /// At most so many; fewer if they are large.
        limit: u64,
    },
    /// Wait until `replicas` other members have the entry at `index` durably, or `timeout_ms` is
    /// over (0: no limit).
    Wait {
        /// From [`crate::Session::seen_index`].
        index: u64,
        /// How many besides the leader.
        replicas: u64,
        /// Milliseconds.
        timeout_ms: u64,
    },
    /// End the script that other commands wait for; refused if there is none.
    KillScript,
    /// Return the status as the leader sees it, with the progress of all members. If this node does
    /// not lead, it asks the leader.
    ClusterStatus,
    /// Return the events that this node has seen after `after`. If there are none, wait a while for
    /// one.
    Events {
        /// The last event that the caller knows. `None`: return only the present position, at once,
        /// so that the caller misses nothing from now on.
        after: Option<EventPlace>,
    },
}

/// The role in which a node joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// The role that the node asks for: a learner for good (`--learner`), or a voter once it has
    /// caught up.
    #[default]
    AsItWishes,
    /// A learner until it is promoted: a replica for reads.
    Learner,
    /// It replaces this voter once it has caught up. The old one leaves in the same step.
    Of(String),
}

/// Whether a change may leave the cluster without a majority that can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Caution {
    /// No: it is refused, with the reason.
    #[default]
    KeepMajority,
    /// Yes, even though the cluster may then answer no request until members come back.
    Force,
}

/// The answer to an [`AdminRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum AdminReply {
    /// Done.
    Done,
    /// Refused, with a reason that the caller can correct (unknown member, the quorum would be
    /// lost, an id that was used before).
    Refused(String),
    /// One log entry.
    LogEntry {
        /// Its index.
        index: u64,
        /// Its term.
        term: u64,
        /// `command`, `configuration` or `empty`.
        kind: &'static str,
        /// Its content, as text.
        data: String,
    },
    /// Some entries of the log.
    Log(crate::log::Excerpt),
    /// How many replicas have the index.
    Replicas(u64),
    /// The moves that spread the shards.
    Moves(Vec<crate::placement::Move>),
    /// The root's record of the shards, and the machines.
    Layout(Box<crate::placement::LayoutStatus>),
    /// A status.
    Status(Box<crate::Status>),
    /// The events, the oldest first, and the reader's new position. The list is empty if nothing
    /// has happened so far.
    Events {
        /// The position for the next request.
        place: EventPlace,
        /// The events.
        events: Vec<Event>,
    },
}
