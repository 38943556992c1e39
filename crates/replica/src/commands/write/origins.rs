//! Counts which members receive the clients' writes, so that a shard's leadership can move there.

use std::collections::BTreeMap;

use quorate_consensus::NodeId;

/// Counts applied writes by the ID of the member that received them from a client.
#[derive(Debug, Default)]
pub(crate) struct WritesPerMember(pub(crate) BTreeMap<u64, u64>);

impl WritesPerMember {
    /// All counts are cleared at this many members, so that former members do not accumulate.
    const MEMBERS_MAX: usize = 1024;

    /// Counts `writes` for the member `origin`, if that member is known.
    pub(crate) fn add(&mut self, origin: Option<NodeId>, writes: u64) {
        let Some(origin) = origin else { return };
        if self.0.len() >= Self::MEMBERS_MAX {
            self.0.clear();
        }
        *self.0.entry(origin.0).or_default() += writes;
    }
}
