//! Handles the operator's requests to set and remove memory quotas (`docs/design/memory.md`).

use quorate_api::namespace::NamespaceId;
use quorate_api::prefix::Prefix;
use quorate_api::shards::ShardMap;
use quorate_api::{AdminReply, Error, quota};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::Layout;

use super::growth::await_reports;
use super::moves::change_layout;
use super::overview::ClusterOverview;

const ON_DISK: &str = "a quota limits memory, but all members use the disk engine, whose data \
    only disk space limits. To notice a growing namespace, monitor quorate_shard_data_bytes";

/// Stores `bytes` as the quota of the namespace that has `prefixes`. `None` removes the quota.
pub(super) async fn set(
    env: &Env,
    root: &Node,
    prefixes: &[Prefix],
    bytes: Option<u64>,
) -> Result<AdminReply, Error> {
    // Wait for the other nodes' status reports, which show the storage engines that they use.
    await_reports(env, root).await;
    let change = async |overview: &ClusterOverview| {
        Ok(match (bytes, root.lack_of_quotas()) {
            (None, _) => without_quota(&overview.layout, prefixes),
            (Some(_), Some(why)) => Err(why),
            (Some(bytes), None) => with_quota(overview, prefixes, bytes),
        })
    };
    change_layout(env, root, change).await
}

fn with_quota(
    overview: &ClusterOverview,
    prefixes: &[Prefix],
    bytes: u64,
) -> Result<Layout, String> {
    let ClusterOverview { root, layout, table, .. } = overview;
    // Nodes do not report their memory limits before the first split, but the root group knows the
    // lowest limit.
    let is_limited = layout.version == 0 && root.max_memory_bytes != u64::MAX;
    if !is_limited && !quota::are_enforced(root, table.loads.values().map(|it| it.max_memory_bytes))
    {
        return Err(ON_DISK.to_owned());
    }
    let namespace = find(&layout.map, prefixes)?.ok_or_else(|| advise_split(layout, prefixes))?;
    let mut next = Layout::clone(layout);
    next.quotas.insert(namespace, quota::check(bytes)?);
    Ok(next)
}

fn without_quota(layout: &Layout, prefixes: &[Prefix]) -> Result<Layout, String> {
    let namespace = find(&layout.map, prefixes)?.ok_or_else(|| {
        format!("no namespace has {}: see `quorate quota list`", Prefix::describe_all(prefixes))
    })?;
    let mut next = layout.clone();
    next.quotas.remove(&namespace);
    Ok(next)
}

/// Returns the namespace that lists all `prefixes`, or `None` if no namespace lists any of them.
fn find(map: &ShardMap, prefixes: &[Prefix]) -> Result<Option<NamespaceId>, String> {
    let owner = |prefix: &Prefix| {
        let mut listed = map.namespaces().prefixes().iter();
        listed.find_map(|(other, namespace)| (other == prefix).then_some(namespace))
    };
    let first = prefixes.first().ok_or("specify a prefix or a database")?;
    match prefixes.iter().find(|prefix| owner(prefix) != owner(first)) {
        Some(other) => Err(format!(
            "{first} and {other} are not prefixes of the same namespace, and a quota belongs to \
             one namespace: specify them separately"
        )),
        None => Ok(owner(first)),
    }
}

/// Explains how to give `prefixes` a namespace.
fn advise_split(layout: &Layout, prefixes: &[Prefix]) -> String {
    let advice = if prefixes.iter().all(|prefix| layout.wanted_prefixes.contains(prefix)) {
        "wait for the split that is in progress".to_owned()
    } else if layout.map.count() > 0
        && let Err(why) = layout.map.plan_namespace(prefixes)
    {
        why
    } else {
        let command = Prefix::command("shard split", prefixes)
            .unwrap_or_else(|_| "quorate shard split --prefix PREFIX".to_owned());
        format!("create the namespace with `{command}`, and then set the quota")
    };
    let keys = Prefix::describe_all(prefixes);
    format!("a quota requires a namespace, and the keys of {keys} have none of their own: {advice}")
}
