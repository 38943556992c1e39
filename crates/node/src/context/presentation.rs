//! Decides how this node presents the cluster's topology to Redis clients.
//!
//! An explicit setting of the node overrides the cluster's stored [`AdvertisedTopologySettings`].
//! Explicit settings are not inherited, so removing one has the same effect as in earlier releases.
//! Until the record exists, the cluster format identifies the release whose defaults the clients
//! know.

use quorate_replica::Replica;
use quorate_replica::presentation::AdvertisedTopologySettings;

use crate::context::config::Config;

/// The cluster format of version 0.5.0, which introduced `always-primary` and the Cluster map with
/// one master.
pub(crate) const ONE_MASTER_FORMAT: u64 = 5;

/// Returns the advertised topology settings of a cluster that is created with `config`.
pub(crate) fn initial(config: &Config) -> AdvertisedTopologySettings {
    AdvertisedTopologySettings {
        is_always_primary: config.initial_always_primary,
        has_direct_routing: false,
        had_explicit_always_primary: config.always_primary,
    }
}

/// Returns the cluster's stored topology settings or, if there are none yet, the settings that the
/// leader must store.
pub(crate) fn of_cluster(config: &Config, replica: &Replica) -> AdvertisedTopologySettings {
    match replica.catalog().presentation() {
        Some(stored) => stored,
        // A joining node knows nothing about its cluster yet.
        None if replica.members().iter().next().is_none() => initial(config),
        // The Helm chart of 0.5.0 enabled `always-primary` exactly where later charts enable
        // `initial-always-primary`, so a cluster of that release keeps its mode.
        None if replica.format() >= ONE_MASTER_FORMAT => initial(config),
        None => AdvertisedTopologySettings {
            is_always_primary: false,
            has_direct_routing: had_direct_routing(replica),
            ..initial(config)
        },
    }
}

/// Returns the advertised topology settings that apply to this node's clients.
pub(crate) fn of_node(config: &Config, replica: &Replica) -> AdvertisedTopologySettings {
    let cluster = of_cluster(config, replica);
    let inherited = cluster.is_always_primary
        || (cluster.had_explicit_always_primary && config.initial_always_primary);
    AdvertisedTopologySettings {
        is_always_primary: config.always_primary || (config.inherits_always_primary && inherited),
        has_direct_routing: config.cluster_direct_routing
            || (config.inherits_direct_routing && cluster.has_direct_routing),
        ..cluster
    }
}

/// Returns true for a sharded cluster in the format of version 0.4.0, which advertised a master for
/// each shard to Redis Cluster clients.
fn had_direct_routing(replica: &Replica) -> bool {
    replica.format() < ONE_MASTER_FORMAT && replica.catalog().layout().is_some()
}
