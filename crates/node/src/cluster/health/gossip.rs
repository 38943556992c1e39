//! Health gossip, which is separate from Raft heartbeats. Once per second, each member sends its
//! wall-clock time, disk latency, alarms and state digest to the other members. These health
//! reports determine which members are eligible for leadership.
//!
//! A node whose wall clock differs too much from the majority's must not become leader, because its
//! timestamps would irreversibly expire keys. A node therefore campaigns only after it has compared
//! its clock with the other voters' clocks. [`quorate_replica::divergence`] compares the digests.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::alarm::{AlarmKind, AlarmKinds};
use quorate_api::duration::millis;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{GroupRole, Index, NodeId};
use quorate_env::Mono;
use quorate_replica::disk_state::DiskState;
use quorate_replica::divergence::FRESH;
use quorate_replica::frames::Frame;
use quorate_replica::{CLOCK_SKEW_MS_MAX, NodeMemoryUsage, PeerClockAgreement, Replica};

use super::gossip_interval::GossipInterval;
use crate::cluster::health::disk::report::DiskReport;
use crate::cluster::health::machines::NodeReports;
use crate::cluster::health::majority_clock::MajorityClock;
use crate::context::local::LocalNode;

/// In a sharded cluster, nodes count as equally full if their available memory differs by at most
/// the memory limit divided by this number.
const TOLERANCE_DIVISOR: u64 = 16;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The health status that a member periodically sends to the other members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HealthReport {
    /// The sender's wall-clock time when it sent the report. The receiver adds the time since
    /// arrival before each comparison, and so immediately detects a jump of its own clock.
    pub(crate) wall_ms: u64,
    pub(crate) max_memory_bytes: u64,
    /// True if the sender must not become leader, because its wall clock is skewed or not verified
    /// yet.
    pub(crate) lagging: bool,
    pub(crate) disk: DiskReport,
    /// The sender's active alarms, as an [`AlarmKinds`] bit set.
    pub(crate) alarms: u64,
}

/// The most recent health report received from a member.
#[derive(Debug)]
struct LastReport {
    /// When the report arrived, on the monotonic clock that also advances while the host is
    /// suspended.
    at: Mono,
    report: HealthReport,
}

impl LastReport {
    /// Estimates the sender's current wall-clock time by adding the time since the report arrived.
    fn wall_ms_at(&self, now: Mono) -> u64 {
        self.report.wall_ms.saturating_add(millis(now.since(self.at)))
    }
}

/// The result of comparing this node's wall clock with the other voters' clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ClockStatus {
    /// Too few voters have recently reported their clocks.
    #[default]
    Unknown,
    /// Some voters' clocks disagree with this node's, and more reports are needed to find a
    /// majority.
    Disputed,
    /// A majority of the voters agrees with this node's clock, or all have reported and the result
    /// is a tie.
    InSync,
    /// A majority of the voters disagrees with this node's clock.
    Skewed,
}

impl ClockStatus {
    /// Classifies this node's clock. `near` counts the voters whose clocks agree with it, including
    /// this node, and `far` counts the voters whose clocks disagree.
    fn classify_clock(voters: usize, near: usize, far: usize) -> Self {
        let half = voters / 2;
        if far > half {
            Self::Skewed
        } else if near > half || near + far >= voters {
            Self::InSync
        } else if far > 0 {
            Self::Disputed
        } else {
            Self::Unknown
        }
    }

    fn may_lead(self) -> bool {
        self == Self::InSync
    }
}

/// Sends this member's health reports, and stores the latest report from each other member.
#[derive(Debug, Default)]
pub(crate) struct Gossip {
    last_reports: BTreeMap<NodeId, LastReport>,
    next_report: Mono,
    clock_status: ClockStatus,
    /// The alarms that this node has raised.
    alarms: AlarmKinds,
    /// The memory limit and the alarms in this node's last periodic health report.
    last_sent: (u64, AlarmKinds),
    /// The disk state that this node sent in its last health report.
    own_disk: DiskReport,
    pub(crate) machines: NodeReports,
    majority_clock: MajorityClock,
}

impl Gossip {
    /// Stores a health report that arrived from the member `from` at time `at`.
    pub(crate) fn heard(&mut self, from: NodeId, report: HealthReport, at: Mono) {
        self.last_reports.insert(from, LastReport { at, report });
    }

    /// Makes the next health report due immediately.
    pub(crate) fn hurry(&mut self, now: Mono) {
        self.next_report = now;
    }

    /// Sets the alarms to include in this node's health reports. A change triggers an immediate
    /// report.
    pub(crate) fn set_own_alarms(&mut self, alarms: AlarmKinds, now: Mono) {
        if std::mem::replace(&mut self.alarms, alarms) != alarms {
            self.hurry(now);
        }
    }

    /// The other members that have raised the alarm `kind`. Ignores unreachable members and stale
    /// reports.
    pub(crate) fn raisers(&self, kind: AlarmKind, replica: &Replica) -> Vec<NodeId> {
        let has_raised = |(node, last): &(&NodeId, &LastReport)| {
            AlarmKinds(last.report.alarms).has(kind)
                && replica.is_reachable(**node)
                && replica.boottime().since(last.at) < FRESH
        };
        self.last_reports.iter().filter(has_raised).map(|(node, _)| *node).collect()
    }

    /// The disk state in the latest health report from `node`. Without a report, the disk is
    /// assumed to be fast.
    pub(crate) fn disk(&self, node: NodeId) -> DiskReport {
        self.last_reports.get(&node).map(|last| last.report.disk).unwrap_or_default()
    }

    /// How many milliseconds the wall clock of `node` is ahead of `wall_ms`. Returns `None` if
    /// `node` has not sent a health report recently.
    pub(crate) fn clock_ahead_ms(&self, node: NodeId, now: Mono, wall_ms: u64) -> Option<i64> {
        let last = self.last_reports.get(&node).filter(|last| now.since(last.at) < FRESH)?;
        last.wall_ms_at(now).checked_signed_diff(wall_ms)
    }

    /// The lowest memory limit of all members, including this node's limit `own`. The lowest limit
    /// applies to the whole group, because every follower must be able to apply the accepted
    /// writes.
    pub(crate) fn smallest_memory(&self, own: u64) -> u64 {
        self.smallest_memory_of_others().map_or(own, |others| others.min(own))
    }

    /// The lowest memory limit of the other members, or `None` if none has reported a current
    /// limit.
    pub(crate) fn smallest_memory_of_others(&self) -> Option<u64> {
        self.with_current_limit().map(|(_, last)| last.report.max_memory_bytes).min()
    }

    /// True if `node` has sent a health report since this node started.
    pub(crate) fn has_reported(&self, node: NodeId) -> bool {
        self.last_reports.contains_key(&node)
    }

    /// The latest health report of each member, omitting members whose reported memory limit
    /// predates the current cluster-wide `max-memory` setting.
    fn with_current_limit(&self) -> impl Iterator<Item = (&NodeId, &LastReport)> {
        self.last_reports
            .iter()
            .filter(|(node, _)| !self.machines.settings.is_limit_outdated(**node))
    }

    /// The memory pressure on each other member's node. Contains only the memory limit if `now` is
    /// `None`, or if the member has not recently reported its memory usage.
    fn loads(&self, now: Option<Mono>) -> impl Iterator<Item = (NodeId, NodeMemoryUsage)> {
        self.with_current_limit().map(move |(node, last)| {
            let load = now.and_then(|now| self.machines.load(*node, now));
            (*node, load.unwrap_or(NodeMemoryUsage::unknown(last.report.max_memory_bytes)))
        })
    }

    /// The members with the least memory available for this group's data. In an unsharded cluster,
    /// these are the members with the lowest `max-memory`.
    pub(crate) fn fullest(&self, replica: &Replica) -> Vec<(NodeId, NodeMemoryUsage)> {
        let own =
            replica.machine_load().unwrap_or(NodeMemoryUsage::unknown(replica.own_memory_limit()));
        let mut all =
            Vec::from_iter(self.loads(Some(replica.boottime())).chain([(replica.node(), own)]));
        let evicts = replica.keyspace().eviction_policy().evicts();
        let least =
            all.iter().map(|(_, load)| *load).min_by_key(|load| load.room(evicts)).unwrap_or(own);
        let is_exact = evicts || replica.neighbours().is_none();
        let tolerance = if is_exact { 0 } else { least.limit_bytes / TOLERANCE_DIVISOR };
        all.retain(|(_, load)| load.room(evicts) <= least.room(evicts) + i128::from(tolerance));
        all
    }

    /// True if `node` has reported that it must not become leader, because its wall clock is skewed
    /// or not verified yet.
    pub(crate) fn has_untrusted_clock(&self, node: NodeId) -> bool {
        self.last_reports.get(&node).is_some_and(|last| last.report.lagging)
    }

    /// Estimates the wall-clock time of each other voter that has reported recently.
    fn other_clocks(&self, own: NodeId, voters: &[NodeId], now: Mono) -> impl Iterator<Item = u64> {
        let others = self.last_reports.iter().filter(move |(node, last)| {
            **node != own && voters.contains(node) && now.since(last.at) < FRESH
        });
        others.map(move |(_, last)| last.wall_ms_at(now))
    }

    /// Compares this node's wall-clock time `wall_ms` with the other voters' clocks. The returned
    /// [`PeerClockAgreement`] indicates whether a majority confirms this node's time.
    fn classify_clock(
        &self,
        own: NodeId,
        voters: &[NodeId],
        now: Mono,
        wall_ms: u64,
    ) -> (ClockStatus, PeerClockAgreement) {
        let mut near = 1;
        let mut far = 0;
        for theirs_ms in self.other_clocks(own, voters, now) {
            if theirs_ms.abs_diff(wall_ms) > CLOCK_SKEW_MS_MAX { far += 1 } else { near += 1 }
        }
        let witness = match voters.len() {
            0 | 1 => PeerClockAgreement::Nobody,
            all if near > all / 2 => PeerClockAgreement::Majority,
            _ => PeerClockAgreement::Contradiction,
        };
        (ClockStatus::classify_clock(voters.len(), near, far), witness)
    }

    /// Once per second, sends this node's health report and evaluates the other members' reports.
    pub(crate) fn exchange(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip_interval: &GossipInterval,
        own_disk: impl FnOnce(&Replica) -> DiskReport,
    ) {
        let now = replica.now();
        let Some(group) = replica.group() else { return };
        if now < self.next_report {
            return;
        }
        let configuration = group.configuration();
        let is_leader = group.role() == GroupRole::Leader;
        self.next_report = now + REPORT_INTERVAL;
        self.own_disk = own_disk(replica);
        // Leader balancing must not transfer leadership back to a member that is shutting down.
        if local.is_shard() && replica.is_ending() {
            self.own_disk = self.own_disk.max(DiskReport::Degraded);
        }
        let checkpoint = replica.checkpoint_to_tell();
        let report = self.report(local, replica, checkpoint);
        let members = configuration.members();
        self.machines.retain_members(&members);
        // Also report to nodes that have sent reports but are not in the local Raft configuration.
        // A new or lagging node learns about such members only from a leader, but they can't
        // campaign until they know this node's clock.
        let unlisted = self.last_reports.keys().copied().filter(|node| !members.contains(node));
        let unlisted: Vec<_> = unlisted.collect();
        // A joining node has no Raft configuration until its snapshot arrives. Keep the clock
        // readings from its handshakes, because a leadership transfer may arrive before the next
        // health reports.
        if !members.is_empty() {
            self.last_reports.retain(|node, _| members.contains(node));
        }
        self.update_replica(replica);
        // Send the report to every member if the memory limit or the alarms have changed, and while
        // any alarm is active, because receivers ignore the alarms in stale reports.
        let limit_and_alarms = (replica.own_memory_limit(), self.alarms);
        let has_changed =
            std::mem::replace(&mut self.last_sent, limit_and_alarms) != limit_and_alarms;
        let must_broadcast = has_changed || self.alarms.0 != 0;
        for node in members.into_iter().chain(unlisted).filter(|node| *node != replica.node()) {
            if must_broadcast || gossip_interval.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &report);
            }
        }
        if self.clock_status == ClockStatus::Skewed && is_leader {
            self.hand_over(replica);
        }
        replica.tell_finding();
        replica.judge_state();
    }

    fn report(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        checkpoint: Option<(Index, u64)>,
    ) -> Frame {
        Frame::Health {
            wall_ms: local.env.clock.wall_ms(),
            checkpoint,
            max_memory_bytes: replica.own_memory_limit(),
            lagging: !self.clock_status.may_lead(),
            disk_delay_ms: self.own_disk.encode(),
            alarms: self.alarms.0,
            more: self.machines.encode(local, replica),
        }
    }

    /// Sends the leader an extra health report if this node's memory pressure has changed
    /// significantly. Called on each tick in a sharded cluster.
    pub(crate) fn follow_loads(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.update_replica(replica);
        if let Some(leader) = replica.leader().filter(|leader| *leader != replica.node())
            && self.machines.needs_extra_report(replica)
        {
            replica.send_frame(leader, LinkKind::Control, &self.report(local, replica, None));
        }
    }

    /// Sets this node's memory limit, which takes effect with the next command.
    pub(crate) fn limit_memory(&self, replica: &mut Replica, bytes: u64) {
        replica.limit_memory(bytes);
        self.update_replica(replica);
        replica.watch_memory();
        let in_force = self.smallest_memory(replica.own_memory_limit());
        if in_force < bytes {
            let lower = quorate_api::size::rounded(in_force);
            tracing::info!(bytes, in_force, "another member's limit of memory is lower: {lower}");
        }
    }

    /// Estimates the majority's wall clock while this node's clock is skewed. Returns true if the
    /// estimate has changed.
    pub(crate) fn follow_majority_clock(&mut self, replica: &mut Replica) -> bool {
        let (now, voters) = (replica.boottime(), &replica.configuration().voters);
        let clocks = || self.other_clocks(replica.node(), voters, now);
        let has_majority = |one: &u64| {
            clocks().filter(|it| it.abs_diff(*one) <= CLOCK_SKEW_MS_MAX).count() > voters.len() / 2
        };
        let is_skewed = self.clock_status == ClockStatus::Skewed;
        let majority_ms = if is_skewed { clocks().filter(has_majority).max() } else { None };
        let epoch_ms = majority_ms.and_then(|ms| ms.checked_signed_diff(millis(now.0)));
        replica.set_majority_epoch(self.majority_clock.measure(epoch_ms, now))
    }

    /// Compares this node's wall clock with the voters' clocks to decide whether this node may
    /// campaign. Must run before the Raft tick.
    pub(crate) fn check_clock(&mut self, local: &LocalNode, replica: &mut Replica) {
        // Use the clock that advances while the host is suspended, so that health reports from
        // before a suspension count as stale.
        let now = local.boottime();
        let wall_ms = local.env.clock.wall_ms();
        let Some(group) = replica.group() else { return };
        let voters = if replica.is_forking() {
            replica.members().forking().map(|(node, _)| node).collect()
        } else {
            group.configuration().voters
        };
        let (clock_status, witness) =
            self.classify_clock(local.identity.node, &voters, now, wall_ms);
        // A learner that was added for a shard split does not know the new shard's voters until its
        // snapshot arrives, so it can't verify its clock yet.
        let clock_status = if replica.is_forking() && voters.is_empty() {
            ClockStatus::Unknown
        } else {
            clock_status
        };
        replica.set_may_lead(clock_status.may_lead());
        replica.set_knows_clocks(clock_status != ClockStatus::Unknown);
        // If a voter can't become leader because of its clock, replicate to all members without
        // delay. If only that voter had the latest entries, no member could succeed this leader.
        if voters
            .iter()
            .any(|voter| *voter != local.identity.node && self.has_untrusted_clock(*voter))
        {
            replica.hurry_all();
        }
        if clock_status == ClockStatus::InSync {
            // If the voters' clocks disagree and neither side has a majority, every voter may lead,
            // but uses the earliest of the clocks. A late expiry is harmless, whereas an early
            // expiry loses data.
            let trusted_ms = match witness {
                PeerClockAgreement::Contradiction => {
                    self.other_clocks(local.identity.node, &voters, now).fold(wall_ms, u64::min)
                }
                PeerClockAgreement::Majority | PeerClockAgreement::Nobody => wall_ms,
            };
            replica.found_near(trusted_ms, now, witness);
        }
        let before = std::mem::replace(&mut self.clock_status, clock_status);
        if clock_status != before {
            // Report the new clock status immediately, because the leader uses it to choose a
            // transfer target.
            self.hurry(replica.now());
        }
        let node = &local.identity.name;
        match clock_status {
            _ if clock_status == before => {}
            ClockStatus::Skewed => tracing::warn!(
                node,
                "the wall clock is far from the majority's: this node will not lead"
            ),
            ClockStatus::Disputed => tracing::warn!(
                node,
                "wall clocks differ, and too few are known to tell which is right: \
                 this node asks for no votes"
            ),
            ClockStatus::InSync if before != ClockStatus::Unknown => {
                tracing::info!(node, "the wall clock is near the majority's again");
            }
            ClockStatus::InSync | ClockStatus::Unknown => {}
        }
    }

    /// The best target for a leadership transfer: the reachable voter with a verified clock and the
    /// longest log. Voters with slow disks rank last. Only a leader has a successor.
    pub(crate) fn best_successor(&self, replica: &Replica) -> Option<NodeId> {
        self.successor_that(replica, |_| true)
    }

    /// The best target for a leadership transfer among the voters for which `fits` returns true.
    pub(crate) fn successor_that(
        &self,
        replica: &Replica,
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let group = replica.group()?;
        let fits = |node: NodeId| {
            node != replica.node()
                && replica.configuration().is_voter(node)
                && !self.has_untrusted_clock(node)
                && replica.is_reachable(node)
                && fits(node)
        };
        let progress = group.progress().into_iter().filter(|p| p.active && fits(p.node));
        let has_fast_disk = |node| self.disk(node).state() == DiskState::Healthy;
        let best = progress.max_by_key(|progress| (has_fast_disk(progress.node), progress.matched));
        best.map(|progress| progress.node)
    }

    /// Starts a leadership transfer to the most suitable voter, if any voter is eligible.
    pub(crate) fn hand_over(&self, replica: &mut Replica) {
        if let Some(target) = self.best_successor(replica) {
            replica.transfer(target);
        }
    }

    /// Updates `replica` with the lowest memory limit of all members, the other nodes' memory
    /// pressure, and the states of their disks.
    pub(crate) fn update_replica(&self, replica: &mut Replica) {
        let memory_limit = self.smallest_memory(replica.own_memory_limit());
        // Only the leader uses the other nodes' memory usage. A follower receives updates too late
        // to reject writes based on them.
        let now = replica.is_elected().then(|| replica.boottime());
        // An unreachable node never reports that its other shards have evicted keys. A shard
        // without evictable keys must not wait for that report, so assume that the eviction has
        // happened.
        let keyspace = replica.keyspace();
        let needs_neighbours = keyspace.eviction_policy().evicts() && !keyspace.can_evict();
        let loads = Vec::from_iter(self.loads(now).map(|(node, load)| {
            let is_frozen = needs_neighbours && !replica.is_reachable(node);
            if is_frozen { load.after_eviction() } else { load }
        }));
        replica.set_other_machines(loads.into_iter());
        let disks = self.last_reports.iter().map(|(node, last)| (*node, last.report.disk.state()));
        let unhealthy = disks.filter(|(_, state)| *state != DiskState::Healthy);
        replica.set_cluster_limits(memory_limit, unhealthy.collect());
    }

    /// Explains why `node` can't become leader, as a suffix for an error message that starts with a
    /// colon. Returns an empty string if no reason is known.
    pub(crate) fn explain_ineligibility(&self, replica: &Replica, node: NodeId) -> String {
        let name = replica.members().get(node).map_or("it", |member| member.name.as_str());
        if !replica.is_reachable(node) {
            format!(": {name} can't be reached")
        } else if self.has_untrusted_clock(node) {
            format!(
                ": the clock of {name} differs too much from the other members' clocks, or has not \
                 been compared with enough of them yet"
            )
        } else if self.disk(node).state() != DiskState::Healthy {
            format!(": the disk of {name} is slow or full")
        } else {
            String::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId(1);
    const NOW: Mono = Mono(Duration::from_secs(100));
    const WALL_MS: u64 = 1_790_000_000_000;

    /// Classifies the clock of node 1. `others` lists the ID and clock offset in milliseconds of
    /// each reporting member, and `ago` is the age of their reports.
    fn classify_clock(voters: u64, others: &[(u64, i64)], ago: Duration) -> ClockStatus {
        let mut gossip = Gossip::default();
        for (node, ahead_ms) in others {
            let then_ms = WALL_MS - u64::try_from(ago.as_millis()).unwrap();
            let wall_ms = then_ms.checked_add_signed(*ahead_ms).unwrap();
            let report = HealthReport { wall_ms, ..HealthReport::default() };
            gossip.heard(NodeId(*node), report, Mono(NOW.0 - ago));
        }
        let voters: Vec<_> = (1..=voters).map(NodeId).collect();
        gossip.classify_clock(OWN, &voters, NOW, WALL_MS).0
    }

    const RECENT: Duration = Duration::from_secs(2);
    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_node_may_not_lead_without_recent_clock_readings_from_a_majority_of_voters() {
        assert!(classify_clock(1, &[], RECENT).may_lead(), "it is the majority");
        assert!(!classify_clock(2, &[], RECENT).may_lead());
        assert!(!classify_clock(3, &[], RECENT).may_lead());
        assert!(classify_clock(3, &[(2, 10)], RECENT).may_lead());
        assert!(!classify_clock(5, &[(2, 10)], RECENT).may_lead());
        assert!(!classify_clock(3, &[(7, 10)], RECENT).may_lead(), "node 7 has no vote");
        assert!(!classify_clock(3, &[(2, 10)], FRESH).may_lead(), "too long ago");
    }

    #[test]
    fn a_node_with_a_skewed_clock_may_not_lead_and_one_skewed_peer_is_harmless() {
        assert_eq!(classify_clock(3, &[(2, HOUR), (3, HOUR)], RECENT), ClockStatus::Skewed);
        assert_eq!(classify_clock(3, &[(2, 10), (3, HOUR)], RECENT), ClockStatus::InSync);
        assert_eq!(classify_clock(3, &[(2, -HOUR), (3, HOUR)], RECENT), ClockStatus::Skewed);
    }

    #[test]
    fn two_disagreeing_clocks_need_a_third_to_decide() {
        assert_eq!(classify_clock(3, &[(2, HOUR)], RECENT), ClockStatus::Disputed);
        assert_eq!(
            classify_clock(2, &[(2, HOUR)], RECENT),
            ClockStatus::InSync,
            "of two, nobody ever can"
        );
    }
}
