//! Describes the hosts that a fault plan can target: initial nodes, spare nodes and clients.

use crate::growth::GrowthMode;
use crate::world::HostId;

/// The hosts of a run. Their IDs are correct only if the cluster was added to the world first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostSet {
    /// The nodes that the cluster is bootstrapped with.
    pub nodes: Vec<HostId>,
    /// The spare hosts, whose nodes may join the cluster later.
    pub spares: Vec<HostId>,
    /// The hosts of the clients' sessions.
    pub clients: Vec<HostId>,
    /// Whether leases are used, in which case clock drift must stay within their limit.
    pub lease: bool,
    /// The initial number of shards.
    pub shards: u16,
    /// What initiates splits and moves.
    pub growth: GrowthMode,
}

impl HostSet {
    /// Creates an unsharded scene with the specified number of hosts of each type.
    pub fn new(nodes: u64, spares: u64, clients: u64, lease: bool) -> Self {
        let hosts: Vec<HostId> =
            (1..).take_while(|n| u64::from(*n) <= nodes + spares + clients).map(HostId).collect();
        let count = |n: u64| usize::try_from(n).unwrap_or(0);
        let (nodes, rest) = hosts.split_at(count(nodes));
        let (spares, clients) = rest.split_at(count(spares));
        Self {
            nodes: nodes.into(),
            spares: spares.into(),
            clients: clients.into(),
            lease,
            shards: 0,
            growth: GrowthMode::None,
        }
    }

    /// Returns the hosts of the initial and the spare nodes.
    pub fn all_nodes(&self) -> Vec<HostId> {
        [&*self.nodes, &*self.spares].concat()
    }

    /// Returns the hosts whose disks may be corrupted. This is always the same minority, so the
    /// disks of the first hosts stay intact.
    pub fn minority(&self) -> &[HostId] {
        let whole = self.nodes.len() / 2 + 1;
        self.nodes.get(whole..).unwrap_or_default()
    }
}
