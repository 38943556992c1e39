//! Starts sharded clusters and inspects their shards for the tests in the submodules.

pub(crate) mod backups;
mod bulk_load;
mod clients;
mod front_threads;
mod import;
mod machines;
mod orders;
mod plan;
mod prefixes;
mod script_messages;
mod seen;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::http;
use crate::patience::{LONG, until};

/// Starts three nodes with `flags`, which bootstrap a cluster of four shards.
#[track_caller]
pub(crate) fn three_machines(flags: &[&str]) -> Cluster {
    let mut cluster = planned(flags);
    (0..3).for_each(|node| cluster.restart(node));
    wait_for_members(&cluster, "n1 n2 n3");
    cluster
}

/// Plans three nodes with `flags` for a cluster of four shards, without starting them.
#[track_caller]
pub(crate) fn planned(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    let nodes = [(); 3].map(|()| cluster.plan(&["--shards", "4"]));
    let peers = cluster.addrs().join(",");
    for node in nodes {
        cluster.recipe_mut(node).set(&["--bootstrap-expect", "3", "--peers", &peers]);
    }
    cluster
}

/// Returns the shards as `node` reports them.
///
/// # Errors
/// The node does not respond, or reports no shards.
pub(crate) fn shards(cluster: &Cluster, node: usize) -> Result<Vec<Value>, String> {
    let answer =
        http::get(cluster.addr(node), "/v1/cluster/shards").map_err(|it| it.to_string())?;
    let shards = answer.json()["shards"].as_array().cloned().unwrap_or_default();
    if shards.is_empty() { Err(answer.text()) } else { Ok(shards) }
}

/// Waits until every running node sees these members in every shard, and is ready. A learner is
/// written as `(n4)`.
#[track_caller]
pub(crate) fn wait_for_members(cluster: &Cluster, expected: &str) {
    let name = |member: &Value| {
        let id = member["id"].as_str().unwrap();
        if member["voter"] == true { id.to_owned() } else { format!("({id})") }
    };
    until(&format!("all shards have {expected}"), LONG, || {
        for node in cluster.running() {
            for shard in shards(cluster, node)? {
                let mut names =
                    Vec::from_iter(shard["members"].as_array().unwrap().iter().map(name));
                names.sort_by_key(|name| name.replace('(', ""));
                if names.join(" ") != expected {
                    return Err(format!("n{} sees {shard}", node + 1));
                }
            }
        }
        Ok(())
    });
    cluster.wait_until_ready();
}

/// Waits until each shard has the same state on all running nodes.
#[track_caller]
pub(crate) fn wait_until_equal(cluster: &Cluster) {
    let state = |shard: Value| (shard["applied"].clone(), shard["digest"].clone());
    until("each shard is the same on all nodes", LONG, || {
        let seen = cluster.running().into_iter().map(|node| shards(cluster, node));
        let seen = seen.map(|shards| Ok(Vec::from_iter(shards?.into_iter().map(state))));
        let mut seen = seen.collect::<Result<Vec<_>, String>>()?;
        seen.dedup();
        if seen.len() == 1 { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}
