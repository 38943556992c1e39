//! Defines *effects*, the actions that a replica asks its node to perform because they concern more
//! than one Raft group.
//!
//! The node performs effects immediately. If the membership, the voters, the cluster format or the
//! leader may have changed, the replica applies no entries until the node has done so, because this
//! node may not support the format of the next entry.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use quorate_api::Message;
use quorate_api::audit::Sender;
use quorate_consensus::{CommittedEntry, Index, SnapshotMetadata};
use quorate_engine::EngineError;
use quorate_keyspace::{Change, FlushEvent};

use crate::context::divergence::DivergenceVerdict;
use crate::state::machine::ClusterState;

/// An action that the node must perform for its replica.
#[derive(Debug)]
pub enum NodeEffect {
    /// The replica has applied an entry that the node must handle, such as a membership change or
    /// an entry that the node waits for.
    Applied(Box<AppliedEntry>),
    /// A snapshot was installed. Holds the previous cluster state and the snapshot's log position.
    Installed(Box<(ClusterState, SnapshotMetadata)>),
    /// A received snapshot chunk of this many bytes was written or dropped, which frees buffer
    /// space for the next chunk.
    PieceTaken(usize),
    /// The replica's Raft role, term or leader has changed.
    RoleChanged,
    /// An applied entry or an installed snapshot has changed these keys.
    Changed(Box<KeyChanges>),
    /// FLUSHALL, FLUSHDB or SWAPDB was applied.
    Flushed(Box<AppliedFlush>),
    /// A script has published this Pub/Sub message, which the node must deliver.
    Publish(Message),
    /// A snapshot has skipped entries whose scripts may have published messages.
    MessagesLost,
    /// Save this result of the divergence check, or delete the saved result if `None`.
    Note(Option<DivergenceVerdict>),
    /// The node must stop, for this reason.
    Stop(String),
}

/// Describes an applied log entry.
#[derive(Debug)]
pub struct AppliedEntry {
    /// The entry.
    pub entry: CommittedEntry,
    /// The cluster state before the entry, if the entry changed the members.
    pub before: Option<ClusterState>,
    /// True if applying this entry has made the replica the active leader.
    pub leads: bool,
}

/// Describes an applied FLUSHALL, FLUSHDB or SWAPDB.
#[derive(Debug)]
pub struct AppliedFlush {
    /// The index of the log entry.
    pub index: Index,
    /// The operation that was applied.
    pub flush: FlushEvent,
    /// The client that sent the command, if it is connected to this node.
    pub sender: Option<Rc<Sender>>,
}

/// The key changes caused by an entry or a snapshot.
#[derive(Debug, Default)]
pub struct KeyChanges {
    /// The log index of the entry or snapshot.
    pub index: Index,
    /// The key changes, in the order in which they happened.
    pub changes: Vec<Change>,
    /// Which session wrote which range of revisions, in ascending order. Lists only sessions that
    /// have set an [author ID](crate::SharedSession::sign_writes), by that ID.
    pub authors: Vec<(Range<u64>, u64)>,
}

impl KeyChanges {
    /// The author ID of the session that wrote `revision`, if that session has set one.
    pub fn author_of(&self, revision: u64) -> Option<u64> {
        let next = self.authors.partition_point(|(revisions, _)| revisions.end <= revision);
        let (revisions, author) = self.authors.get(next)?;
        revisions.contains(&revision).then_some(*author)
    }
}

/// The queue of effects that the node has not performed yet.
#[derive(Debug, Default)]
pub(crate) struct NodeEffectQueue {
    waiting: VecDeque<NodeEffect>,
    is_paused: bool,
}

impl NodeEffectQueue {
    pub(crate) fn push(&mut self, effect: NodeEffect) {
        self.waiting.push_back(effect);
    }

    #[inline]
    pub(crate) fn push_messages(&mut self, messages: Vec<Message>) {
        messages.into_iter().for_each(|it| self.push(NodeEffect::Publish(it)));
    }

    /// Queues a notification for each FLUSHALL, FLUSHDB or SWAPDB of an entry. Those at indexes up
    /// to `told_to` are replays after a restart, and are skipped unless a client of this node sent
    /// them.
    #[inline]
    pub(crate) fn push_flushes(&mut self, flushes: Vec<AppliedFlush>, told_to: Index) {
        for flushed in flushes {
            if flushed.index > told_to || flushed.sender.is_some() {
                self.push(NodeEffect::Flushed(Box::new(flushed)));
            }
        }
    }

    /// Queues `effect`, and stops applying entries until the node has performed the effect.
    pub(crate) fn pause_for(&mut self, effect: NodeEffect) {
        self.push(effect);
        self.is_paused = true;
    }

    pub(crate) fn next(&mut self) -> Option<NodeEffect> {
        self.waiting.pop_front()
    }

    /// True while the replica must not apply entries.
    pub(crate) fn are_pausing(&self) -> bool {
        self.is_paused
    }

    /// Ends the pause if the node has taken all queued effects. Returns true if a pause ended.
    pub(crate) fn end_pause(&mut self) -> bool {
        self.waiting.is_empty() && std::mem::take(&mut self.is_paused)
    }
}

/// A fatal error that stops this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FatalError(pub String);

impl From<EngineError> for FatalError {
    fn from(error: EngineError) -> Self {
        Self::from(&error)
    }
}

impl From<&EngineError> for FatalError {
    fn from(error: &EngineError) -> Self {
        match error {
            EngineError::Damage(_) => Self(format!(
                "{error}. Restart the node: it then gives up its vote and fetches its state from \
                 its peers (if it has no peers, restore a backup with `quorate backup restore`)"
            )),
            EngineError::Io(_) | EngineError::Deferred(_) => {
                Self(format!("{error}. Fix the disk, then restart the node"))
            }
        }
    }
}
