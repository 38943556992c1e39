//! The figures of a machine's data: sums over the root and the members of the shards.

use std::collections::BTreeMap;

use quorate_api::Status;
use quorate_api::status::ScriptCalls;

/// Adds the figures of the members to those of the root. Places in a log stay the root's.
pub(super) fn with_shards(mut sum: Status) -> Status {
    let shards = std::mem::take(&mut sum.shards);
    let (mut databases, mut calls) = (BTreeMap::new(), BTreeMap::new());
    for of in shards.iter().map(|shard| &*shard.member).chain([&sum]) {
        for &(db, keys, expiring) in &of.databases {
            let row: &mut (u8, u64, u64) = databases.entry(db).or_default();
            *row = (db, row.1 + keys, row.2 + expiring);
        }
        for &ScriptCalls { command, calls: count, failed } in &of.script_calls {
            let row = calls.entry(command).or_insert(ScriptCalls { command, calls: 0, failed: 0 });
            (row.calls, row.failed) = (row.calls + count, row.failed + failed);
        }
    }
    sum.databases = databases.into_values().collect();
    sum.script_calls = calls.into_values().collect();
    shards.iter().for_each(|shard| add(&mut sum, &shard.member));
    let alarms = super::alarms::of_machine(&sum.alarms, &shards);
    Status { shards, alarms, ..sum }
}

fn add(sum: &mut Status, of: &Status) {
    let pairs = [
        (&mut sum.engine_records, of.engine_records),
        (&mut sum.engine_payload_bytes, of.engine_payload_bytes),
        (&mut sum.engine_memory_bytes, of.engine_memory_bytes),
        (&mut sum.engine_waiting_bytes, of.engine_waiting_bytes),
        (&mut sum.engine_held_bytes, of.engine_held_bytes),
        (&mut sum.engine_waiting, of.engine_waiting),
        (&mut sum.engine_disk_bytes, of.engine_disk_bytes),
        (&mut sum.engine_waited_reads, of.engine_waited_reads),
        (&mut sum.engine_flushes, of.engine_flushes),
        (&mut sum.log_bytes, of.log_bytes),
        (&mut sum.log_segments, of.log_segments),
        (&mut sum.fsyncs, of.fsyncs),
        (&mut sum.snapshot_bytes, of.snapshot_bytes),
        (&mut sum.snapshots_made, of.snapshots_made),
        (&mut sum.snapshots_sent, of.snapshots_sent),
        (&mut sum.snapshots_installed, of.snapshots_installed),
        (&mut sum.cold_reads, of.cold_reads),
        (&mut sum.script_reruns, of.script_reruns),
        (&mut sum.writes, of.writes),
        (&mut sum.reads, of.reads),
        (&mut sum.forwarded, of.forwarded),
        (&mut sum.expired_keys, of.expired_keys),
        (&mut sum.evicted_keys, of.evicted_keys),
        (&mut sum.keyspace_hits, of.keyspace_hits),
        (&mut sum.keyspace_misses, of.keyspace_misses),
        (&mut sum.lazily_freed, of.lazily_freed),
    ];
    pairs.into_iter().for_each(|(sum, more)| *sum += more);
    // Most scripts are in every shard.
    sum.scripts = sum.scripts.max(of.scripts);
    sum.has_garbage |= of.has_garbage;
    sum.holds_expiry |= of.holds_expiry;
    // All have the same disk, and an idle root does not notice that it is slow.
    sum.fsync_p99_us = sum.fsync_p99_us.max(of.fsync_p99_us);
    sum.disk_slow = sum.disk_slow.take().or_else(|| of.disk_slow.clone());
}
