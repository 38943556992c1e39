//! Gossips the cluster-wide settings that an operator has configured
//! (`docs/design/administration.md`).
//!
//! Each member lists these settings in its health reports, and the highest version of a setting
//! wins. This module only transports them. The program that runs the node validates, applies and
//! stores them, and then publishes them with [`crate::Node::publish_settings`].
//!
//! An update is never withdrawn, because a member that missed it would then enforce an older value.
//! A reset is an update without a value. An update is lost if all members that received it are
//! lost.

use std::collections::BTreeMap;

use quorate_api::size;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use tokio::sync::watch;

/// The name of the only setting that the node itself interprets.
pub const MAX_MEMORY: &str = "max-memory";
/// The length limit of a value. Every health report repeats all values.
pub const VALUE_BYTES_MAX: usize = 1024;
/// The limit on the number of settings. It leaves space for the settings of later versions.
pub const SETTINGS_MAX: usize = 256;

/// The tags that identify the settings sections in an encoded health report.
pub(crate) const LIMIT_VERSION: u8 = 8;
pub(crate) const SETTINGS: u8 = 9;

/// One change of a cluster-wide setting. The greater of two updates wins, so the value breaks a
/// tie between concurrent updates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Update {
    /// Orders the updates of one setting.
    pub version: u64,
    /// The new value. `None` resets each member to its own configuration.
    pub value: Option<String>,
}

/// The latest update of each setting, by name.
pub type Updates = BTreeMap<String, Update>;

/// The cluster-wide settings that the server process publishes to the other members.
#[derive(Clone, Debug, Default)]
pub struct PublishedSettings {
    /// The updates that other members should adopt.
    pub updates: Updates,
    /// The version of the last `max-memory` update that this node has processed, or 0.
    pub limit_version: u64,
    /// The highest `max-memory` that this node can adopt.
    pub memory_capacity_bytes: u64,
}

/// Versions of the cluster-wide `max-memory` setting. A shard member copies them from the root
/// group's member on the same node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MaxMemoryVersions {
    /// The version of `max-memory` that this node has processed. `None` if the node does not adopt
    /// cluster-wide settings.
    own: Option<u64>,
    /// The highest version of `max-memory` that any member publishes.
    newest: u64,
}

/// The cluster-wide settings that this member and the other members publish.
#[derive(Debug, Default)]
pub(crate) struct ClusterSettings {
    own: PublishedSettings,
    received: BTreeMap<NodeId, Updates>,
    /// The newest update of each setting, among this member's updates and all received updates.
    newest: watch::Sender<Updates>,
    pub(crate) versions: MaxMemoryVersions,
    /// The version of `max-memory` in each member's last health report. It is `None` for members
    /// that do not adopt cluster-wide settings: embedded nodes.
    reported_versions: BTreeMap<NodeId, Option<u64>>,
}

impl ClusterSettings {
    pub(crate) fn publish(&mut self, publication: PublishedSettings) {
        self.versions.own = Some(publication.limit_version);
        self.own = publication;
        self.merge();
    }

    /// True if this member publishes any update.
    pub(crate) fn has_updates(&self) -> bool {
        !self.own.updates.is_empty()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Updates> {
        self.newest.subscribe()
    }

    pub(crate) fn memory_capacity_bytes(&self) -> u64 {
        self.own.memory_capacity_bytes
    }

    /// The cluster-wide `max-memory`, if one is set.
    pub(crate) fn memory_limit(&self) -> Option<u64> {
        size::parse(self.newest.borrow().get(MAX_MEMORY)?.value.as_deref()?).ok()
    }

    /// Returns true if `node` has not yet processed the newest cluster-wide `max-memory`. Its old
    /// limit must not be enforced even briefly, because a cache would evict keys immediately.
    pub(crate) fn is_limit_outdated(&self, node: NodeId) -> bool {
        let reported = self.reported_versions.get(&node).copied().unwrap_or(Some(0));
        reported.is_some_and(|version| version < self.versions.newest)
    }

    /// Records the version of `max-memory` that `node` has sent in a health report.
    pub(crate) fn set_limit_version(&mut self, node: NodeId, version: Option<u64>) {
        self.reported_versions.insert(node, version);
    }

    /// Marks the `max-memory` version of `node` as unknown until its next health report. Called
    /// after a handshake, which contains a memory limit without a version.
    pub(crate) fn forget_limit_version(&mut self, node: NodeId) {
        self.reported_versions.remove(&node);
    }

    /// Forgets all nodes except `members`.
    pub(crate) fn keep(&mut self, members: &[NodeId]) {
        self.reported_versions.retain(|node, _| members.contains(node));
        let count = self.received.len();
        self.received.retain(|node, _| members.contains(node));
        if self.received.len() != count {
            self.merge();
        }
    }

    /// Declares that this member adopts cluster-wide limits, even if nothing is published yet.
    pub(crate) fn expect_publication(&mut self) {
        self.versions.own.get_or_insert(0);
    }

    /// Appends the `max-memory` version and this member's setting updates to a health report.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Some(version) = self.versions.own else { return };
        out.push(LIMIT_VERSION);
        put_varint(out, version);
        out.push(SETTINGS);
        put_varint(out, self.own.updates.len() as u64);
        for (name, update) in &self.own.updates {
            put_bytes(out, name.as_bytes());
            put_varint(out, update.version);
            out.push(u8::from(update.value.is_some()));
            if let Some(value) = &update.value {
                put_bytes(out, value.as_bytes());
            }
        }
    }

    /// Reads the [`SETTINGS`] part of a health report of `from`.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        reader: &mut WireReader,
    ) -> Result<(), DecodeError> {
        let count = reader.count(1)?;
        if count > SETTINGS_MAX {
            return Err(DecodeError::Range);
        }
        let mut updates = Updates::new();
        for _ in 0..count {
            let name = reader.text()?;
            let version = reader.varint()?;
            let value = if reader.bool()? { Some(reader.text()?) } else { None };
            updates.insert(name, Update { version, value });
        }
        if self.received.get(&from) != Some(&updates) {
            self.received.insert(from, updates);
            self.merge();
        }
        Ok(())
    }

    fn merge(&mut self) {
        let mut newest = self.own.updates.clone();
        for (name, update) in self.received.values().flatten() {
            if newest.get(name) < Some(update) {
                newest.insert(name.clone(), update.clone());
            }
        }
        // Shards do not gossip settings, so in a shard this condition is false, which preserves the
        // version copied from the root group.
        if *self.newest.borrow() != newest {
            self.versions.newest = newest.get(MAX_MEMORY).map_or(0, |update| update.version);
            self.newest.send_replace(newest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(version: u64, value: Option<&str>) -> ClusterSettings {
        let update = Update { version, value: value.map(str::to_owned) };
        let updates = Updates::from([(MAX_MEMORY.to_owned(), update)]);
        let mut member = ClusterSettings::default();
        member.publish(PublishedSettings {
            updates,
            limit_version: version,
            memory_capacity_bytes: 0,
        });
        member
    }

    fn report(member: &ClusterSettings) -> Vec<u8> {
        let mut out = Vec::new();
        member.encode(&mut out);
        out
    }

    #[test]
    fn cluster_settings_have_a_fixed_encoding() {
        assert_eq!(report(&ClusterSettings::default()), b"");
        assert_eq!(
            report(&member(5, Some("8mb"))),
            b"\x08\x05\x09\x01\x0amax-memory\x05\x01\x038mb"
        );
        assert_eq!(report(&member(6, None)), b"\x08\x06\x09\x01\x0amax-memory\x06\x00");
    }

    #[test]
    fn the_highest_version_wins_and_the_value_breaks_a_tie() {
        let mut own = member(5, Some("2mb"));
        for (node, other, expected) in [
            (2, member(4, Some("9mb")), Some(2 << 20)),
            (3, member(5, Some("3mb")), Some(3 << 20)),
            (4, member(6, None), None),
        ] {
            let part = report(&other).split_off(3);
            own.receive(NodeId(node), &mut WireReader::new(part.into())).unwrap();
            assert_eq!(own.memory_limit(), expected);
        }
    }

    #[test]
    fn a_peers_memory_limit_is_outdated_before_its_report_or_with_an_older_version() {
        let mut own = member(5, Some("2mb"));
        let other = NodeId(2);
        for (version, is_outdated) in [(Some(4), true), (None, false), (Some(5), false)] {
            own.set_limit_version(other, version);
            assert_eq!(own.is_limit_outdated(other), is_outdated, "{version:?}");
        }
        own.forget_limit_version(other);
        assert!(own.is_limit_outdated(other));
        assert!(!ClusterSettings::default().is_limit_outdated(other));
    }
}
