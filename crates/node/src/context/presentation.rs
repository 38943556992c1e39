//! Decides how this node presents the cluster's topology to Redis clients.
//!
//! An explicit `always-primary` of the node overrides the value that the cluster has stored.

use quorate_replica::Replica;
use quorate_replica::presentation::TopologySettings;

use crate::context::config::Config;

/// Returns the settings that a node with `config` stores in a cluster that has none.
pub(crate) fn initial(config: &Config) -> TopologySettings {
    TopologySettings {
        is_always_primary: config.initial_always_primary,
        ..TopologySettings::default()
    }
}

/// Returns the advertised topology settings that apply to this node's clients.
pub(crate) fn of_node(config: &Config, replica: &Replica) -> TopologySettings {
    let cluster = replica.catalog().presentation().unwrap_or_else(|| initial(config));
    let inherited = cluster.is_always_primary
        || (cluster.had_explicit_always_primary && config.initial_always_primary);
    TopologySettings {
        is_always_primary: config.always_primary || (config.inherits_always_primary && inherited),
        has_direct_routing: config.cluster_direct_routing,
        ..cluster
    }
}
