//! Which cluster formats the members know, and when the next one is written.

use std::collections::BTreeMap;

use quorate_consensus::peers::{Formats, NodeInfo};
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::format::mismatch;
use quorate_replica::members::Note;

use crate::local::LocalNode;

/// The formats that each member supports, as it said in the handshake.
#[derive(Debug, Default)]
pub(crate) struct MemberFormats {
    of_members: BTreeMap<NodeId, Formats>,
    /// In a shard: the root's format, beyond which it does not go. Otherwise the root could admit
    /// or keep a machine that a shard then refuses.
    pub(crate) of_root: Option<u64>,
}

impl MemberFormats {
    pub(crate) fn get(&self, node: NodeId) -> Option<Formats> {
        self.of_members.get(&node).copied()
    }

    /// Remembers the formats from a member's handshake.
    pub(crate) fn note_formats(&mut self, info: &NodeInfo) {
        self.of_members.insert(info.node, info.formats);
    }

    /// The change to the next format, if all members are reachable and support it. There is no way
    /// back, so it waits even for a member that is only briefly away.
    pub(crate) fn next_format(&self, local: &LocalNode, replica: &Replica) -> Option<Change> {
        let format = replica.format() + 1;
        let own = replica.node();
        let knows = |node| match self.get(node) {
            _ if node == own => local.config.formats.contains(format),
            Some(formats) => replica.is_reachable(node) && formats.contains(format),
            None => false,
        };
        let is_allowed = self.of_root.is_none_or(|of_root| format <= of_root);
        (is_allowed && replica.members().iter().all(|(node, _)| knows(node))).then(|| {
            // This node has a vote already, so only the note has an effect.
            let steps = vec![MemberChange::Promote(own)];
            Change { steps, context: Note::Format(format).encode() }
        })
    }
}

/// Checks that the node supports the cluster's format.
pub(crate) fn check_format(replica: &Replica, info: &NodeInfo) -> Result<(), String> {
    mismatch(replica.format(), info.formats).map_or(Ok(()), Err)
}
