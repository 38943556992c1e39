//! Reports the faults and code paths that a campaign should have exercised but did not, because a
//! passing campaign proves nothing about them.

use quorate_node::observer::RoleState;

use crate::campaign::Summary;
use crate::fault::{FaultKind, TriggerPoint};

/// A campaign with this many seeds must cover all faults and all branches that are not rare.
const SEEDS_MIN: u64 = 200;

/// A campaign with this many seeds must also cover the rare branches.
const RARE_SEEDS_MIN: u64 = 1000;

/// A change of role. A campaign must reach each change in each state of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    /// The leader tells its successor to start an election.
    HandsOver,
    /// The leader steps down, and knows no other leader.
    LosesLeader,
    /// The leader steps down and learns of the next leader in one event loop iteration.
    Follows,
}

impl RoleChange {
    const ALL: [Self; 3] = [Self::HandsOver, Self::LosesLeader, Self::Follows];
    /// The states of a leader.
    pub const LEADER_STATES: [RoleState; 4] =
        [RoleState::Idle, RoleState::Replicating, RoleState::Trial, RoleState::Draft];

    /// Returns the name of the coverage branch for this role change of a leader in `state`.
    pub fn branch(self, state: RoleState) -> String {
        format!("leader in state {state:?}: {self:?}")
    }
}

/// Messages that nodes write to their logs or to clients on unusual branches.
const BRANCHES: &[&str] = &[
    "ambush at ChangesMembers: split",
    "ambush at CutsLog: the power of all fails",
    "ambush at CutsLog: the power of one fails",
    "ambush at HandsOver: deafened",
    "ambush at SendsSnapshot: connections break",
    "beside the loop: engine-flush",
    "beside the loop: long-entries",
    "beside the loop: old-entries",
    "beside the loop: script-reads",
    "beside the loop: scripts",
    "beside the loop: staging",
    "beside the loop: snapshot-recv",
    "on the loop: log",
    "reads were served by a lease",
    "a voter's place was taken in one step",
    "a pause of hours",
    "a pause of minutes",
    "a transaction under WATCH was aborted",
    "a transaction under WATCH was committed",
    "a transaction was committed",
    "a vote was given",
    "a vote was taken",
    "added to the cluster",
    "damage found",
    "end of the log was cut",
    "a command is relayed to the leader",
    "scrubbed",
    "sending snapshot",
    "snapshot installed",
    "snapshot made",
    "the engine has flushed",
    "the log is closed until a restart",
    "the disk is full: log write failed",
    "the wall clock is far",
    "notified of this node's removal",
    "Lose in /data/log",
    "Stray in /data/log",
    "TRYAGAIN nothing was changed: leadership changed",
    "MISCONF nothing was changed: the disk of",
    "UNKNOWN the command may or may not",
    "CLUSTERDOWN nothing was changed: no leader",
    "Flip in /data/log",
    "HTTP not-applied",
    "HTTP unknown",
    "a named write was answered twice",
    "a named write was sent again",
    "a watcher heard of no leader",
    "a watcher resumed on a node that was behind",
    "a watcher was below the compaction",
    "a list had several pages",
    "a lease ran out",
    "a lock was held",
    "a lock was left to run out",
    "a lost lock stopped a write",
    "BUSY",
    "OOM",
    "ERR Error running script: Script killed",
    "swarm: an absolute deadline was read back",
    "swarm: a blocked read received an entry",
    "swarm: a blocking pop received a job",
    "swarm: a client left before its reply",
    "swarm: a consumer group delivered an entry",
    "swarm: a permit was held",
    "swarm: a revoked permission stopped a write",
    "swarm: a staged write was complete",
    "swarm: a stored script ran",
    "swarm: a subscriber received messages",
];

/// The branches that a campaign of 200 seeds reaches only a few times. Any change to what the seeds
/// generate could make such a campaign miss them.
const RARE_BRANCHES: &[&str] = &[
    "ambush at ChangesMembers: the power of one fails",
    "ambush at InstallsSnapshot: the power of one fails",
    "a snapshot resumes",
    "Zero in /data/engine",
    "Zero in /data/log",
    "the tail of the log is no longer in doubt",
    "the engine has met damage at its start",
    "the engine has met damage while it ran",
    "Lose in /data/engine",
    "Lose in /data/snapshots",
    "Stray in /data/engine",
    "Stray in /data/snapshots",
    "Flip in /data/engine",
    "Flip in /data/snapshots",
];

/// The branches that a campaign with at least `SEEDS_MIN` sharded seeds must reach.
const SHARD_BRANCHES: &[&str] = &[
    "Flip in /data/shards",
    "a command of several slots was done",
    "a deleted user was tried",
    "a divided write was done in part",
    "a message followed its write",
    "a new function was tried",
    "a new user was tried",
    "swarm: a quota refused a write",
];

/// Returns the faults and branches that the campaign should have covered but did not. Unless
/// `strictly` is set, a campaign with too few seeds is not checked.
pub fn missed(summary: &Summary, strictly: bool) -> Vec<String> {
    if !strictly && summary.seeds < SEEDS_MIN {
        return Vec::new();
    }
    let kinds = FaultKind::ALL.iter().filter(|kind| summary.fault_counts.count(**kind) == 0);
    let with_shards = summary.seeds_with_shards >= SEEDS_MIN;
    let grows = summary.seeds_that_grow >= SEEDS_MIN;
    let is_due = |kind: &&FaultKind| match kind.is_of_growth() {
        true => grows,
        false => with_shards || !kind.needs_shards(),
    };
    let kinds = kinds.filter(is_due);
    let kinds = kinds.map(|kind| format!("{kind:?}"));
    let all = strictly || summary.seeds >= RARE_SEEDS_MIN;
    let branches = BRANCHES.iter().chain(RARE_BRANCHES.iter().filter(|_| all));
    let branches = branches.chain(SHARD_BRANCHES.iter().filter(|_| with_shards));
    let pairs = RoleChange::LEADER_STATES.map(|state| RoleChange::ALL.map(|it| it.branch(state)));
    let branches = branches.copied().chain(pairs.iter().flatten().map(String::as_str));
    let reached = |branch: &&str| summary.branches.keys().any(|said| said.starts_with(*branch));
    let branches = branches.filter(|branch| !reached(branch));
    let steps = missed_steps(summary).into_iter().filter(|_| grows);
    let steps = steps.map(|moment| format!("{moment:?}"));
    kinds.chain(branches.map(|branch| format!("{branch:?}"))).chain(steps).collect()
}

/// Returns the steps of splits and moves that never triggered a fault.
pub fn missed_steps(summary: &Summary) -> Vec<TriggerPoint> {
    let is_missed = |moment: &TriggerPoint| {
        let branch = format!("ambush at {moment:?}:");
        !summary.branches.keys().any(|said| said.starts_with(&branch))
    };
    TriggerPoint::OF_SPLIT.into_iter().chain(TriggerPoint::OF_MOVE).filter(is_missed).collect()
}
