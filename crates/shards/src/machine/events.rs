//! Forwards cluster events from the local shard members to the root group's member, from which
//! clients read the node's events.

use std::time::Duration;

use super::ShardHost;

/// How often events are collected from the shards. If several shards report the same occurrence
/// within one interval, it is published as a single event.
const COLLECT_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn forward(machine: ShardHost) {
    loop {
        machine.0.env.clock.sleep(COLLECT_EVERY).await;
        let open = machine.members().into_iter().filter(|member| member.is_open());
        let pending = open.map(|member| {
            (member.shard(), member.ask(|node| async move { node.take_shard_events() }))
        });
        let mut collected = Vec::new();
        for (shard, events) in Vec::from_iter(pending) {
            collected.extend(events.await.into_iter().flatten().map(|event| (shard, event)));
        }
        machine.root().tell_of_shards(collected);
    }
}
