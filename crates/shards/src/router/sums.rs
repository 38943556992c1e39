//! Aggregates the status of the root group and the shards: key counts for the whole cluster, and
//! script call statistics and alarms for this node.

use std::collections::BTreeMap;

use quorate_api::Status;
use quorate_api::status::ScriptCalls;

/// Adds the shards' key counts, script calls and alarms to the root group's status `sum`. Raft log
/// indexes still refer to the root group.
pub(super) fn with_shards(sum: Status) -> Status {
    let groups = || sum.shards.iter().map(|shard| &*shard.known).chain([&sum]);
    let (mut databases, mut calls) = (BTreeMap::new(), BTreeMap::new());
    for &(db, keys, expiring) in groups().flat_map(|group| &group.databases) {
        let row: &mut (u8, u64, u64) = databases.entry(db).or_default();
        *row = (db, row.1 + keys, row.2 + expiring);
    }
    for of in sum.shard_members().chain([&sum]) {
        for &ScriptCalls { command, calls: count, failed } in &of.script_calls {
            let row = calls.entry(command).or_insert(ScriptCalls { command, calls: 0, failed: 0 });
            (row.calls, row.failed) = (row.calls + count, row.failed + failed);
        }
    }
    let has_garbage = groups().any(|group| group.has_garbage);
    let holds_expiry = groups().any(|group| group.holds_expiry);
    Status {
        databases: databases.into_values().collect(),
        script_calls: calls.into_values().collect(),
        alarms: super::alarms::of_machine(&sum.alarms, &sum.shards),
        has_garbage,
        holds_expiry,
        ..sum
    }
}
