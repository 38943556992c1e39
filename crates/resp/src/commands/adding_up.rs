//! Detects cluster clients that send PUBSUB to every node and sum the replies
//! (`docs/design/clients.md`).
//!
//! Every node knows the cluster-wide subscriber counts, so only the master reports them to such a
//! client. Otherwise the client would count each subscriber several times.
//!
//! Detection has limits. Valkey Glide's standalone client also sums the replies if it has several
//! addresses, but cannot be recognized. On a host that runs Glide's cluster client, the standalone
//! client is mistaken for that client. Sending CLUSTER SLOTS does not identify a summing client
//! either: node-redis keeps a former leader as its master, and would receive 0.

use crate::commands::role::host_and_port;
use crate::session::Session;

/// The client name of the extra connection that Valkey Glide's cluster client opens to each node.
const GLIDE_CLUSTER: &str = "glide_management_connection";

impl Session {
    /// Returns true if this client gets its subscriber counts from another node, so that this node
    /// must report no subscribers.
    pub(crate) fn counts_at_the_master(&self) -> bool {
        let (library, is_readonly) = (self.profile.library.read(), self.profile.adds_up.get());
        // These libraries send READONLY to every node except their master, so the node without
        // READONLY reports the counts. That node may no longer be the leader, because the libraries
        // keep their master until they receive MOVED.
        if ["ioredis", "iovalkey"].iter().any(|name| library.starts_with(name)) {
            return is_readonly;
        }
        // redis-py sends READONLY to all nodes, but sends PUBSUB to only one, which may be a former
        // leader. Every node must therefore report the full counts to redis-py.
        if library.starts_with("redis-py") {
            return false;
        }
        // Valkey Glide sends no READONLY unless it reads from replicas, so its cluster client is
        // recognized by the name of its management connection.
        (is_readonly || library.starts_with("Glide") && self.has_neighbour_called(GLIDE_CLUSTER))
            && self.is_other_master_first()
    }

    /// Returns true if the first master in CLUSTER SLOTS is another node.
    fn is_other_master_first(&self) -> bool {
        let topology = self.server.cluster_topology();
        let first = topology.masters.first();
        topology.own_group().is_some() && first.is_some_and(|master| !master.member.is_myself)
    }

    /// Returns true if a connection with the client name `name` comes from this client's host.
    fn has_neighbour_called(&self, name: &str) -> bool {
        let (host, all) = (host_and_port(&self.profile.addr).0, self.server.shared.registry.all());
        all.iter().any(|it| *it.name.read() == name && host_and_port(&it.addr).0 == host)
    }
}
