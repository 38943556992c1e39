//! Tracks which cluster format versions the members support, and decides when to upgrade the
//! format.

use std::collections::BTreeMap;

use quorate_consensus::peers::{Formats, NodeInfo};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::format::mismatch;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::presentation::PRESENTATION_FORMAT;

use crate::context::local::LocalNode;
use crate::context::presentation;

/// The cluster format versions that each member has advertised in its handshake.
#[derive(Debug, Default)]
pub(crate) struct MemberFormats {
    by_member: BTreeMap<NodeId, Formats>,
    /// On a shard member: the root group's format version, which the shard must not exceed.
    /// Otherwise the root group could admit or keep a node that the shard rejects as too old.
    pub(crate) of_root: Option<u64>,
}

impl MemberFormats {
    /// Records the supported format versions from a member's handshake.
    pub(crate) fn note_formats(&mut self, info: &NodeInfo) {
        self.by_member.insert(info.node, info.formats);
    }

    /// True if this node or a member is known not to support `format`.
    pub(crate) fn any_lacks(&self, local: &LocalNode, replica: &Replica, format: u64) -> bool {
        let others = replica.members().iter().filter_map(|(node, _)| self.by_member.get(&node));
        replica.format() < format
            && others.chain([&local.config.formats]).any(|formats| formats.highest < format)
    }

    /// Returns the change that upgrades to the next cluster format, if all members are reachable
    /// and support it. The upgrade is irreversible, so it waits even for a briefly unreachable
    /// member.
    pub(crate) fn next_format(
        &self,
        local: &LocalNode,
        replica: &Replica,
    ) -> Option<ConfigurationChange> {
        let next = replica.format() + 1;
        // The entry that stores the topology settings also raises the format.
        let needs_presentation = !local.is_shard()
            && replica.catalog().presentation().is_none()
            && next >= PRESENTATION_FORMAT;
        let note = if needs_presentation && self.all_support(local, replica, PRESENTATION_FORMAT) {
            ConfChangeMetadata::Presentation(presentation::initial(&local.config))
        } else if self.all_support(local, replica, next) {
            ConfChangeMetadata::Format(next)
        } else {
            return None;
        };
        // Promoting the leader, which is already a voter, is a no-op. The change only replicates
        // its metadata (`note`).
        Some(ConfigurationChange {
            steps: vec![MemberChange::Promote(replica.node())],
            context: note.encode(),
        })
    }

    /// Returns true if the group already uses `format`, or can be upgraded to it now.
    fn all_support(&self, local: &LocalNode, replica: &Replica, format: u64) -> bool {
        if format <= replica.format() {
            return true;
        }
        let own = replica.node();
        let supports_format = |node| match self.by_member.get(&node) {
            _ if node == own => local.config.formats.contains(format),
            Some(formats) => replica.is_reachable(node) && formats.contains(format),
            None => false,
        };
        let is_allowed = self.of_root.is_none_or(|of_root| format <= of_root);
        is_allowed && replica.members().iter().all(|(node, _)| supports_format(node))
    }
}

/// Checks that the peer that `info` describes supports the cluster's current format version.
pub(crate) fn check_format(replica: &Replica, info: &NodeInfo) -> Result<(), String> {
    mismatch(replica.format(), info.formats).map_or(Ok(()), Err)
}
