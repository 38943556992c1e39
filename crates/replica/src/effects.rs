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
use quorate_consensus::{Committed, Index, SnapshotMark};
use quorate_engine::EngineError;
use quorate_keyspace::{Change, Flush};

use crate::apply::machine::ClusterState;
use crate::divergence::state::Verdict;

/// Something that the node must do for its replica.
#[derive(Debug)]
pub enum Effect {
    /// An entry is applied that has changed the members, or that the node waits for.
    Applied(Box<Applied>),
    /// A snapshot is installed. Holds the cluster state from before, and the snapshot's mark.
    Installed(Box<(ClusterState, SnapshotMark)>),
    /// A piece of a snapshot with this many bytes is on the disk, or was dropped: there is space
    /// for the next one.
    PieceTaken(usize),
    /// Role, term or leader have changed.
    RoleChanged,
    /// Keys have changed.
    Changed(Box<Changed>),
    /// FLUSHALL, FLUSHDB or SWAPDB is applied.
    Flushed(Box<Flushed>),
    /// A script has published a message.
    Publish(Message),
    /// The verdict on the state must be saved, or removed.
    Note(Option<Verdict>),
    /// The node can't go on.
    Stop(String),
}

/// An entry that is applied.
#[derive(Debug)]
pub struct Applied {
    /// The entry.
    pub entry: Committed,
    /// The cluster state before the entry, if the entry changed the members.
    pub before: Option<ClusterState>,
    /// With this entry the replica has begun to lead.
    pub leads: bool,
}

/// A flush that is applied.
#[derive(Debug)]
pub struct Flushed {
    /// Its entry.
    pub index: Index,
    /// What it has done.
    pub flush: Flush,
    /// Its client, if that is one of this node.
    pub sender: Option<Rc<Sender>>,
}

/// What an entry or a snapshot has done to keys.
#[derive(Debug, Default)]
pub struct Changed {
    /// The entry.
    pub index: Index,
    /// The changes, in their order.
    pub changes: Vec<Change>,
    /// The revisions of commands whose sessions [sign their writes](crate::Pipeline::sign_writes),
    /// in ascending order, each with the session's number.
    pub authors: Vec<(Range<u64>, u64)>,
}

impl Changed {
    /// The number with which the command of this `revision` was signed, if it was.
    pub fn author_of(&self, revision: u64) -> Option<u64> {
        let next = self.authors.partition_point(|(revisions, _)| revisions.end <= revision);
        let (revisions, author) = self.authors.get(next)?;
        revisions.contains(&revision).then_some(*author)
    }
}

/// Effects that wait for the node.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    waiting: VecDeque<Effect>,
    is_paused: bool,
}

impl Effects {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.waiting.push_back(effect);
    }

    /// Hands over the flushes of an entry. Those up to `told_to` are replayed after a restart,
    /// unless a client waits for them.
    #[inline]
    pub(crate) fn push_flushes(&mut self, flushes: Vec<Flushed>, told_to: Index) {
        for flushed in flushes {
            if flushed.index > told_to || flushed.sender.is_some() {
                self.push(Effect::Flushed(Box::new(flushed)));
            }
        }
    }

    /// Pauses applying until the node has carried out `effect`.
    pub(crate) fn pause_for(&mut self, effect: Effect) {
        self.push(effect);
        self.is_paused = true;
    }

    pub(crate) fn next(&mut self) -> Option<Effect> {
        self.waiting.pop_front()
    }

    /// True while nothing may be applied.
    pub(crate) fn are_pausing(&self) -> bool {
        self.is_paused
    }

    /// True when a pause ends: the node has done all that waited.
    pub(crate) fn end_pause(&mut self) -> bool {
        self.waiting.is_empty() && std::mem::take(&mut self.is_paused)
    }
}

/// This node has stopped for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Stop(pub String);

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::from(&error)
    }
}

impl From<&EngineError> for Stop {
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
