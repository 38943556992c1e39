//! Lists all failpoints at which a node can be killed, and checks that the scenarios reach exactly
//! these failpoints.

use std::collections::BTreeMap;

use super::scenario::Scenario;

/// The disk operations of a single node. Each has failpoints before and after it, and writes also
/// have one in the middle.
pub(super) const ALONE: &[&str] = &[
    ". create-dir",
    ". sync-dir",
    "identity rename",
    "identity.tmp allocate",
    "identity.tmp create",
    "identity.tmp remove",
    "identity.tmp sync",
    "identity.tmp write",
    "lock lock",
    "log create-dir",
    "log sync-dir",
    "log/#.log allocate",
    "log/#.log create",
    "log/#.log fill",
    "log/#.log remove",
    "log/#.log set-len",
    "log/#.log sync",
    "log/#.log write",
    "log/lock lock",
    "log/lock remove",
    "log/manifest rename",
    "log/manifest sync",
    "log/manifest write",
    "log/manifest.tmp allocate",
    "log/manifest.tmp create",
    "log/manifest.tmp remove",
    "log/manifest.tmp sync",
    "log/manifest.tmp write",
    "snapshots create-dir",
    "snapshots sync-dir",
    "snapshots/snapshot-#-# remove",
    "snapshots/snapshot-#-# rename",
    "snapshots/snapshot-#-making.tmp create",
    "snapshots/snapshot-#-making.tmp remove",
    "snapshots/snapshot-#-making.tmp sync",
    "snapshots/snapshot-#-making.tmp write",
];
/// The disk engine steps that a single node reaches.
pub(super) const ENGINE: &[&str] = &["engine compaction", "engine flush", "engine seal"];
/// The disk engine steps that a member reaches when it catches up from a snapshot.
pub(super) const ENGINE_AMONG_OTHERS: &[&str] =
    &["engine compaction", "engine flush", "engine removal", "engine seal"];
/// The disk operations that only a member of a multi-node cluster reaches.
pub(super) const AMONG_OTHERS: &[&str] = &[
    "log.damaged-# rename",
    "snapshots.damaged-# rename",
    "snapshots/snapshot-#-receiving.tmp create",
    "snapshots/snapshot-#-receiving.tmp sync",
    "snapshots/snapshot-#-receiving.tmp write",
];

/// The `nth` hit of a failpoint.
#[derive(Clone, Debug)]
pub(super) struct FailpointHit {
    pub(super) name: String,
    pub(super) nth: u64,
}

/// How often each scenario reaches each failpoint.
pub(super) type HitCounts = BTreeMap<Scenario, BTreeMap<String, u64>>;

/// Returns a failpoint's name without its last word, which is the position within the operation.
pub(super) fn operation(point: &str) -> &str {
    point.rsplit_once(' ').map_or(point, |(operation, _)| operation)
}

/// Asserts that the operations reached, apart from those in `elsewhere`, are exactly those in
/// `own`.
#[track_caller]
pub(super) fn assert_complete(map: &HitCounts, own: &[&str], elsewhere: &[&str]) {
    let reached = map.values().flat_map(BTreeMap::keys).map(|point| operation(point));
    let mut reached: Vec<&str> = reached.filter(|it| !elsewhere.contains(it)).collect();
    reached.sort_unstable();
    reached.dedup();
    assert_eq!(reached, own, "left: where a node arrived; right: where it must");
}
