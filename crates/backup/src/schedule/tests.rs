//! Tests how the backup scheduler interprets the status of a node with shards.

use quorate_api::shards::{ShardId, ShardStatus};

use super::*;

#[test]
fn the_archive_of_a_shard_that_still_reports_the_old_location_is_ignored() {
    let backup = |destination: &str| {
        let schedule = Schedule { destination: destination.to_owned(), ..Schedule::default() };
        let archive = Some(ArchiveStatus::default());
        BackupStatus { archive, ..BackupStatus::new(schedule, (0, History::default()), 0) }
    };
    let shards = [(1, "/old"), (2, "/new")].map(|(shard, destination)| {
        let member = Status { backup: Some(backup(destination)), ..Status::default() };
        ShardStatus::of_member(ShardId(shard), member)
    });
    let (status, root) = (Status { shards: shards.into(), ..Status::default() }, backup("/new"));
    assert!(archives(&status, &root, "/new").map(|it| it.is_some()).eq([true, false, true]));
}

#[test]
fn memory_held_by_a_backup_blocks_writes_only_if_the_node_leads_a_shard() {
    let is_blocked = |role| {
        let member = Status { role, ..Status::default() };
        let shards = vec![ShardStatus::of_member(ShardId(1), member)];
        let mut sum = Status { role: Role::Follower, shards, ..Status::default() };
        (sum.engine, sum.max_memory_bytes) = ("memory", 48);
        (sum.engine_memory_bytes, sum.engine_held_bytes) = (51, 10);
        blocks_writes(&sum)
    };
    assert!(is_blocked(Role::Leader) && !is_blocked(Role::Follower));
}
