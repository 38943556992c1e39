//! Adds changes of quotas to the random operator, and checks that the shards enforce the result.

use quorate_api::Api as _;
use quorate_api::quota::part_of_shard;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_sim::resp::Frame;
use quorate_sim::world::Random;

use super::fleet::TestCluster;
use super::{ALL_OPERATIONS, Operation, Profile, SECOND, namespaces, play};
use crate::memory::is_oom;
use crate::random::{Verdict, check_seeds, ensure};

/// The size of the value with which [`are_enforced`] exceeds the smaller quota.
const FILLER_BYTES: u64 = 1_100_000;

const QUOTAS: Profile = Profile {
    shards: &[0, 1],
    operations: &[
        Operation::ChangeQuota,
        Operation::ChangeQuota,
        Operation::ChangeQuota,
        Operation::ChangeQuota,
        Operation::SplitNamespace,
        Operation::SpreadNamespace,
        Operation::Replace,
        Operation::Balance,
        Operation::Backup,
    ],
    ..ALL_OPERATIONS
};

/// Sets or removes the quota of a random namespace, or requests the first namespace.
pub(super) fn change(fleet: &mut TestCluster, random: &mut Random) {
    let layout = fleet.sim.cluster.watch().layout().unwrap_or_default();
    let prefixes = Vec::from_iter(layout.map.namespaces().prefixes().iter());
    if prefixes.is_empty() {
        return namespaces::split(fleet, random, 1);
    }
    let (prefix, _) = random.pick(&prefixes).unwrap();
    let prefix = format!("{}/{}", prefix.db(), prefix.bytes().escape_ascii());
    let size = *random.pick(&["1mb", "1mb", "1gb", "NONE"]).unwrap();
    fleet.send_words(random, &["QUOTA", size, &prefix]);
}

/// Checks that, after a large write, a namespace rejects the next write if and only if its quota is
/// smaller than that write. Runs without any quota are skipped.
pub(super) fn are_enforced(fleet: &mut TestCluster) -> Verdict {
    let layout = fleet.sim.cluster.watch().layout().unwrap_or_default();
    if layout.quotas.is_empty() {
        return Ok(());
    }
    let address = fleet.address(fleet.running()[0]);
    for (prefix, namespace) in layout.map.namespaces().prefixes().iter() {
        let key = format!("{}filler", prefix.bytes().escape_ascii());
        let shard = layout.map.shard_of_key(prefix.db(), key.as_bytes());
        let slots = layout.map.slots(shard).unwrap();
        let part = layout.quotas.get(&namespace).map(|quota| part_of_shard(*quota, slots));
        let (db, offset) = (prefix.db().to_string(), FILLER_BYTES.to_string());
        fleet.sim.ask_at(&address, &[&["SELECT", &db], &["SETRANGE", &key, &offset, "x"]]);
        fleet.run_for(SECOND);
        let (reply, _) =
            fleet.sim.ask_at(&address, &[&["SELECT", &db], &["SETNX", &key, "x"]]).remove(1);
        if is_led_on_disk(fleet, shard) {
            continue;
        }
        let is_full = part.is_some_and(|part| part < FILLER_BYTES);
        let is_right = if is_full { is_oom(&reply) } else { reply == Frame::Int(0) };
        ensure(is_right, || format!("{prefix} may use {part:?} bytes, and replies {reply:?}"))?;
    }
    Ok(())
}

/// A leader with the disk engine measures its compressed files, whose size is not predictable.
fn is_led_on_disk(fleet: &TestCluster, shard: ShardId) -> bool {
    let members = fleet.sim.cluster.watch().members();
    let mut statuses =
        members.iter().filter(|(_, group, _)| *group == shard).map(|(.., node)| node.status());
    statuses.any(|status| status.role == Role::Leader && status.engine == "disk")
}

#[test]
fn quotas_are_enforced_after_interrupted_operations() {
    check_seeds(4, |seed| play(&QUOTAS, seed));
}
