//! The state of long entries that are applied off the loop.

use std::collections::VecDeque;

use quorate_api::Reply;
use quorate_api::limits::{UNREAD_BYTES_FREE, UNREAD_BYTES_MAX};
use quorate_consensus::{Committed, NodeId};

use crate::apply::error::ApplyError;
use crate::apply::machine::{Machine, Owner, Told};
use crate::session::bytes_of;

/// The machine, and the result of the entry.
pub(crate) struct Returned {
    pub(super) machine: Machine,
    pub(super) entry: Committed,
    pub(super) answers: Vec<(Owner, Told)>,
    pub(super) applied: Result<(), ApplyError>,
}

/// The answers of an entry on the lane. They stay in memory until it ends, so only those are kept
/// that clients of this node can get.
pub(super) struct KeptAnswers {
    pub(super) answers: Vec<(Owner, Told)>,
    node: NodeId,
    is_proposer: bool,
    bytes: usize,
}

impl KeptAnswers {
    pub(super) fn new(node: NodeId, is_proposer: bool) -> Self {
        Self { answers: Vec::new(), node, is_proposer, bytes: 0 }
    }

    pub(super) fn push(&mut self, owner: Owner, mut told: Told) {
        let is_ours = match owner {
            Owner::Proposer => self.is_proposer,
            Owner::Origin { node, .. } => node == self.node,
            Owner::Ticket(_) => true,
        };
        if let Told::Answer(Ok(reply)) = &mut told {
            let bytes = bytes_of(reply);
            if !is_ours {
                *reply = Reply::Nil;
            } else if bytes > UNREAD_BYTES_FREE && self.bytes > UNREAD_BYTES_MAX {
                *reply = Reply::err(
                    "executed, but the replies to the commands that were sent together are too \
                     large; send fewer at a time",
                );
            } else {
                self.bytes += bytes;
            }
        }
        self.answers.push((owner, told));
    }
}

/// The entry on the lane, and those that wait for it.
#[derive(Default)]
pub(crate) struct LongEntries {
    /// The entry on the lane. It changes or is cleared if the machine is replaced meanwhile.
    pub(super) under_way: Option<Committed>,
    pub(super) queue: VecDeque<Committed>,
    pub(super) queued_bytes: usize,
    /// Reused memory for the answers of an entry that may be rolled back.
    pub(super) answers: Vec<(Owner, Told)>,
}

impl LongEntries {
    /// That entry, and those that wait here behind it.
    pub(crate) fn unapplied(&self) -> impl DoubleEndedIterator<Item = &Committed> {
        self.under_way.iter().chain(&self.queue)
    }

    /// True while an entry is applied there.
    pub(crate) fn is_busy(&self) -> bool {
        self.under_way.is_some()
    }
}
