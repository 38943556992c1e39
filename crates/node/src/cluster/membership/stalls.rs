//! Detects members that respond to the leader but store no new entries, for example because their
//! disk is full or hangs. Such a voter does not help to commit writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::disk_state::{DiskState, MEMBER_STALLED_AFTER};

use crate::cluster::health::disk::report::DiskReport;
use crate::cluster::health::gossip::Gossip;

/// After this many consecutive failures, a snapshot transfer no longer counts as progress.
const FAILED_TRANSFERS_MAX: u64 = 3;

/// The leader's view of the members' replication progress.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    observed_at: Mono,
    /// For each lagging member: its last acknowledged log index, and how long that index has been
    /// unchanged.
    waiting: BTreeMap<NodeId, (Index, Duration)>,
    stalled: BTreeSet<NodeId>,
    has_healthy_majority: bool,
}

impl StallDetector {
    pub(crate) const NONE: Self = Self {
        observed_at: Mono(Duration::ZERO),
        waiting: BTreeMap::new(),
        stalled: BTreeSet::new(),
        has_healthy_majority: false,
    };

    /// Recomputes the set of stalled members on each tick.
    pub(crate) fn observe(&mut self, replica: &Replica, gossip: &Gossip) {
        let before = std::mem::take(self);
        let Some(group) = replica.group() else { return };
        self.observed_at = replica.now();
        // Cap the elapsed time, so that a pause of the leader's process does not make members
        // appear stalled.
        let elapsed = self.observed_at.since(before.observed_at).min(replica.election_timeout());
        let mut healthy = Vec::new();
        for progress in group.progress() {
            let node = progress.node;
            let is_own = progress.node == replica.node();
            // Check the connection instead of Raft activity: a member with a hung disk stays
            // connected, but may send no Raft messages.
            if !is_own && !replica.is_reachable(node) {
                continue;
            }
            // A snapshot transfer can be slow, so a member that needs a snapshot counts as
            // progressing unless its disk hangs or its transfers keep failing.
            let needs_snapshot = progress.snapshot || !group.reaches_back_to(progress.needs_after);
            let is_excused = needs_snapshot
                && gossip.disk(node) < DiskReport::of(MEMBER_STALLED_AFTER)
                && replica.failed_snapshot_transfers(node) < FAILED_TRANSFERS_MAX;
            let mut waited = Duration::ZERO;
            if progress.matched < replica.applied() && !is_excused {
                if let Some((matched, time)) = before.waiting.get(&node)
                    && *matched == progress.matched
                {
                    waited = *time + elapsed;
                }
                self.waiting.insert(node, (progress.matched, waited));
            }
            if replica.disk_state_of(node) >= DiskState::LowOnSpace
                || waited >= MEMBER_STALLED_AFTER
            {
                self.stalled.insert(node);
            } else if progress.active || progress.snapshot {
                healthy.push(node);
            }
        }
        self.has_healthy_majority =
            replica.configuration().has_quorum(|node| healthy.contains(&node));
    }

    /// True if `node` is reachable but stores no new log entries.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.stalled.contains(&node)
    }

    /// True if a majority of the voters responds and makes progress. Otherwise the voters probably
    /// share a problem, which a replacement would not solve.
    pub(crate) fn has_healthy_majority(&self) -> bool {
        self.has_healthy_majority
    }
}
