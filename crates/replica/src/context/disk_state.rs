//! Classifies the disk of this member, of each other member and of the majority, and defines every
//! threshold for a stall.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::error::cause::Cause;
use quorate_consensus::{Group, Index, NodeId};
use quorate_env::Mono;

use crate::context::local::ReplicaContext;

/// A log write of at most this duration never counts towards [`DiskState::Degraded`], however fast
/// the other disks are.
pub const DEGRADED_ABOVE: Duration = Duration::from_millis(50);
/// The latency of log writes from which a disk is [`DiskState::Stalled`]. An election delays
/// clients for about as long, and a client renews the shortest lease over a second before it ends.
pub const STALLED_AFTER: Duration = Duration::from_millis(500);
/// How long a member that is missing committed entries may acknowledge none before the member
/// policy counts it as failed.
pub const MEMBER_STALLED_AFTER: Duration = Duration::from_secs(5);
/// How long the engine's write buffer may be full before the node raises an alarm. A flush, and the
/// compaction step that it may wait for, take seconds on a slow disk.
pub(crate) const ENGINE_STALLED_AFTER: Duration = Duration::from_secs(10);
/// How long the leader keeps its log for a member that makes no progress. A restart or a brief
/// partition takes less time.
pub(crate) const CATCH_UP_STALLED_AFTER: Duration = Duration::from_secs(60);
/// The minimum interval between two leadership transfers that a node starts because of its disk.
pub const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);

/// The condition of a disk, from best to worst. A disk with several problems has the worst state,
/// so a restriction that applies to one state must also apply to all later states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// The disk restricts nothing.
    #[default]
    Healthy,
    /// The disk works, but another member should lead: the disk is persistently much slower than
    /// another voter's, or its member reports that it was full a few seconds ago.
    Degraded,
    /// Log writes take at least [`STALLED_AFTER`].
    Stalled,
    /// The remaining space is reserved for writes that free space.
    LowOnSpace,
    /// The latest entry or the leader's snapshot did not fit, so a follower no longer replicates. A
    /// leader still tries each proposal, because a smaller entry may fit.
    Full,
    /// A log write or an engine flush has failed for lack of space, and no entry is accepted.
    Unwritable,
}

/// The inputs of the disk states, except for this member's free space.
#[derive(Debug, Default)]
pub(crate) struct DiskObservations {
    /// The other members that report a problem.
    pub(crate) reported: BTreeMap<NodeId, DiskState>,
    pub(crate) is_degraded: bool,
    /// This member's state on the last tick, according to its latency alone.
    speed: DiskState,
    /// The commit index, and since when this leader's later entries have waited for a commit.
    uncommitted_since: Option<(Index, Mono)>,
    /// When this leader's writes began to wait for a leadership transfer.
    handover_since: Option<Mono>,
}

impl ReplicaContext {
    /// On each tick: samples the log's latency, and records whether the commit index advances.
    pub(crate) fn watch_disks(&mut self) {
        self.disk_share.disks.speed = match self.log_delay() {
            delay if delay >= STALLED_AFTER => DiskState::Stalled,
            _ if self.disk_share.disks.is_degraded => DiskState::Degraded,
            _ => DiskState::Healthy,
        };
        let (now, is_leading) = (self.now(), self.is_leading());
        let waiting = self.group().filter(|group| is_leading && group.last().0 > group.commit());
        self.disk_share.disks.uncommitted_since =
            waiting.map(|group| match self.disk_share.disks.uncommitted_since {
                Some((commit, since)) if commit == group.commit() => (commit, since),
                _ => (group.commit(), now),
            });
    }

    /// The state of this member's disk. The space is checked on each call, because the writes of
    /// one tick could use up the space that is reserved for deletions.
    #[inline]
    pub fn disk_state(&self) -> DiskState {
        self.space_state().max(self.disk_share.disks.speed)
    }

    /// The state of this member's disk, according to its free space alone.
    #[inline]
    fn space_state(&self) -> DiskState {
        let (log, share, group) = (self.log.borrow(), &self.disk_share, self.group());
        let is_engine_full = || self.keyspace().engine().stats().disk_full;
        // A log that has reached its size limit attempts no allocation, so it never learns that the
        // disk is full.
        let is_stopped_by_limit = group.is_some_and(Group::is_starved)
            && log.is_limited()
            && (share.is_stuck || is_engine_full());
        let has_refused_snapshot =
            share.no_space_at.is_some() && share.has_refused_snapshot(self.now());
        if log.is_stuck() || (!self.machine.has_space() && is_engine_full()) {
            DiskState::Unwritable
        } else if has_refused_snapshot || (is_stopped_by_limit && !self.is_leading()) {
            DiskState::Full
        } else if let Some(group) = group.filter(|group| log.is_disk_full() && group.is_short()) {
            if group.lacks_space() { DiskState::Full } else { DiskState::LowOnSpace }
        } else if share.is_short() {
            DiskState::LowOnSpace
        } else {
            DiskState::Healthy
        }
    }

    /// Explains a lack of space for the node's status. A segment that could not be created is
    /// reported even while the log still accepts every write.
    pub(crate) fn explain_lack_of_space(&self) -> Option<&'static str> {
        let state = self.space_state();
        if state >= DiskState::Full || self.log.borrow().is_disk_full() {
            return Some("the disk is full");
        }
        let why =
            "the disk is too small for more data: the next snapshot and the log would fill it";
        (state == DiskState::LowOnSpace).then_some(why)
    }

    /// The state of the disk of `node`. Another member reports its worst latency of the last few
    /// seconds, and reports every lack of space as [`DiskState::LowOnSpace`].
    pub fn disk_state_of(&self, node: NodeId) -> DiskState {
        if node == self.node {
            return self.disk_state();
        }
        self.disk_share.disks.reported.get(&node).copied().unwrap_or_default()
    }

    /// How the other voters' free space restricts commits:
    ///
    /// - `LowOnSpace` if every majority includes a voter that is low on space. Deletions still
    ///   commit whenever those voters have compacted their logs.
    /// - `Full` if this node has won an election, but cannot commit, because every *reachable*
    ///   majority includes such a voter. That voter may still store entries, so an established
    ///   leader first waits until commits have stopped.
    /// - `Healthy` otherwise.
    pub(crate) fn majority_disk_state(&self) -> DiskState {
        let disks = &self.disk_share.disks;
        let configuration = self.configuration();
        let has_space =
            |node| node == self.node || self.disk_state_of(node) < DiskState::LowOnSpace;
        if disks.reported.keys().all(|it| has_space(*it) || !configuration.is_voter(*it)) {
            return DiskState::Healthy;
        }
        let has_majority = configuration.has_quorum(has_space);
        let is_stopped = |(_, since)| self.now().since(since) > self.election_timeout();
        let awaits_missing_voter = has_majority && disks.uncommitted_since.is_some_and(is_stopped);
        if self.is_elected()
            && (!self.is_leading() || awaits_missing_voter)
            && !configuration.has_quorum(|node| node == self.node || self.can_store(node))
        {
            DiskState::Full
        } else if has_majority {
            DiskState::Healthy
        } else {
            DiskState::LowOnSpace
        }
    }

    /// The worse of this member's and the majority's state, which restricts a leader's writes.
    #[inline]
    pub(crate) fn limiting_disk_state(&self) -> DiskState {
        self.disk_state().max(self.majority_disk_state())
    }

    /// True if `node` is another member that is reachable and has space.
    fn can_store(&self, node: NodeId) -> bool {
        node != self.node
            && self.is_reachable(node)
            && self.disk_state_of(node) < DiskState::LowOnSpace
    }

    /// True if a log write is in progress, and the write latency exceeds the time for which a
    /// command waits for a leader (`patience`).
    pub(crate) fn is_log_write_overdue(&self) -> bool {
        self.log.borrow().in_flight() > 0 && self.log_delay() > self.settings.patience
    }

    /// Returns whether a leader that would reject writes for lack of space should keep them for the
    /// next leader instead. If the other voters have space, the node transfers leadership within a
    /// few ticks. The wait lasts at most one election timeout, because the transfer may fail.
    #[cold]
    pub(crate) fn awaits_handover(&mut self) -> bool {
        if !self.configuration().has_quorum(|node| self.can_store(node)) {
            return false;
        }
        let (now, timeout) = (self.now(), self.election_timeout());
        let since = &mut self.disk_share.disks.handover_since;
        since.take_if(|since| now.since(*since) > timeout + HANDOVER_INTERVAL);
        now.since(*since.get_or_insert(now)) < timeout
    }

    /// Returns whose disks made the leader reject a write.
    #[cold]
    pub(crate) fn disk_full_cause(&self) -> Cause {
        let is_low = |node| self.disk_state_of(node) >= DiskState::LowOnSpace;
        let leader = self.other_leader().unwrap_or(self.node);
        if !is_low(leader) && self.disk_share.disks.reported.keys().copied().any(is_low) {
            Cause::FollowerDisksFull
        } else {
            Cause::DiskFull
        }
    }
}
