//! What a replica hands back to its node, since it concerns more than one group's copy of the
//! state.
//!
//! The node does it at once. Where members, voters, format or leader may have changed, the replica
//! applies nothing until then: this node may not know the format of the next entry.

use std::collections::VecDeque;

use quorate_api::Message;
use quorate_consensus::{Committed, SnapshotMark};
use quorate_keyspace::KeyEvent;

use crate::apply::machine::ClusterState;
use crate::divergence::state::Verdict;

/// See the file's head.
#[derive(Debug)]
pub enum Effect {
    /// An entry is applied that has changed the members, or that the node waits for.
    Applied(Box<Applied>),
    /// The state of a snapshot has taken the place of an older one, which was like this.
    Installed(Box<(ClusterState, SnapshotMark)>),
    /// A piece of a snapshot with so many bytes is on the disk, or was dropped: there is room for
    /// the next one.
    PieceTaken(usize),
    /// Role, term or leader have changed.
    RoleChanged,
    /// This has happened to keys, and so many more events had no room: subscribers are told.
    Tell(Vec<KeyEvent>, usize),
    /// A script has published a message.
    Publish(Message),
    /// The data directory is to say this of the state, or nothing any more.
    Note(Option<Verdict>),
    /// The node can't go on.
    Stop(String),
}

/// An entry that is applied.
#[derive(Debug)]
pub struct Applied {
    /// The entry.
    pub entry: Committed,
    /// The cluster before, where the entry was a change of members.
    pub before: Option<ClusterState>,
    /// With this entry the replica has begun to lead.
    pub leads: bool,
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

    /// Has nothing applied before the node has done this.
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
