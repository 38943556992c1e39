//! Health gossip (not Raft's heartbeat): once a second each member sends its wall clock, disk
//! delay, alarms and state digest to all others. The reports decide who is fit to lead.
//!
//! A node whose wall clock is far from the majority's must not lead, because its timestamps would
//! expire keys for good. So a node asks for votes only when it knows that its clock is near those
//! of a majority. [`quorate_replica::divergence`] compares the digests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::alarm::{AlarmKind, AlarmKinds};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{GroupRole, Index, NodeId};
use quorate_env::Mono;
use quorate_replica::divergence::FRESH;
use quorate_replica::frames::Frame;
use quorate_replica::{MemoryPressure, Replica, Witness};

use super::gossip_interval::GossipInterval;
use crate::health::machines::Machines;
use crate::local::LocalNode;

/// A disk that takes longer for a write is too slow to lead. Clients begin to notice this delay,
/// and an election would cost about as much.
pub(crate) const SLOW: Duration = Duration::from_millis(500);

/// The delay that is reported for a full disk.
pub(crate) const NO_SPACE: Duration = Duration::from_secs(3600);

/// With shards, machines count as equally full if they differ by their limit divided by this.
const ALIKE_PART: u64 = 16;

const PERIOD: Duration = Duration::from_secs(1);
/// How far a wall clock may be from the majority's for its node to lead.
const CLOCK_BOUND_MS: u64 = 5_000;

/// A member's report about itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HealthReport {
    /// The member's wall clock when it sent the report. It is extrapolated to the present before it
    /// is compared with ours, so that a jump of our clock shows at once.
    pub(crate) wall_ms: u64,
    pub(crate) max_memory_bytes: u64,
    /// Its clock makes it a bad leader.
    pub(crate) lagging: bool,
    /// The time of its slowest write in the last seconds.
    pub(crate) disk_delay_ms: u64,
    /// The [`AlarmKinds`] that it has raised.
    pub(crate) alarms: u64,
}

/// The last report of a member.
#[derive(Debug)]
struct LastReport {
    /// When the report arrived, by the clock that keeps counting while the machine sleeps.
    at: Mono,
    told: HealthReport,
}

impl LastReport {
    /// Its wall clock, as of now.
    fn wall_ms_at(&self, now: Mono) -> u64 {
        let passed_ms = u64::try_from(now.since(self.at).as_millis()).unwrap_or(u64::MAX);
        self.told.wall_ms.saturating_add(passed_ms)
    }
}

/// What the voters' wall clocks say about ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Clocks {
    /// Too few are known.
    #[default]
    Unknown,
    /// The known clocks disagree, and one more is needed to decide.
    Doubtful,
    /// A majority's clocks are near ours; or all clocks are known, and neither side has a majority.
    Near,
    /// A majority's clocks are far from ours.
    Far,
}

impl Clocks {
    /// `near` and `far` count the voters' clocks that are near ours (ours included) and far from
    /// it.
    fn judge(voters: usize, near: usize, far: usize) -> Self {
        let half = voters / 2;
        match (near > half, far > half) {
            (_, true) => Self::Far,
            (true, false) => Self::Near,
            (false, false) if near + far >= voters => Self::Near,
            (false, false) if far > 0 => Self::Doubtful,
            (false, false) => Self::Unknown,
        }
    }

    fn may_lead(self) -> bool {
        self == Self::Near
    }
}

#[derive(Debug, Default)]
pub(crate) struct Gossip {
    heard: BTreeMap<NodeId, LastReport>,
    next: Mono,
    clocks: Clocks,
    /// The alarms that this node has raised.
    alarms: AlarmKinds,
    /// The memory limit and the alarms in its last report.
    told: (u64, AlarmKinds),
    /// The delay of the disk in its last report.
    disk_delay_ms: u64,
    pub(crate) machines: Machines,
}

impl Gossip {
    pub(crate) fn heard(&mut self, from: NodeId, told: HealthReport, at: Mono) {
        self.heard.insert(from, LastReport { at, told });
    }

    /// Sends the next report now, not in a second.
    pub(crate) fn hurry(&mut self, now: Mono) {
        self.next = now;
    }

    /// Sets the alarms in this node's reports. A change is reported at once.
    pub(crate) fn tell_alarms(&mut self, alarms: AlarmKinds, now: Mono) {
        if std::mem::replace(&mut self.alarms, alarms) != alarms {
            self.hurry(now);
        }
    }

    /// The other members that have raised `kind`. A silent member's last report does not count.
    pub(crate) fn raisers(&self, kind: AlarmKind, replica: &Replica) -> Vec<NodeId> {
        let has_raised = |(node, heard): &(&NodeId, &LastReport)| {
            AlarmKinds(heard.told.alarms).has(kind)
                && replica.is_reachable(**node)
                && replica.boottime().since(heard.at) < FRESH
        };
        self.heard.iter().filter(has_raised).map(|(node, _)| *node).collect()
    }

    /// The disk delay that `node` reported last.
    pub(crate) fn disk_delay(&self, node: NodeId) -> Duration {
        self.heard
            .get(&node)
            .map_or(Duration::ZERO, |heard| Duration::from_millis(heard.told.disk_delay_ms))
    }

    /// By how many milliseconds the wall clock of `node` is ahead of `wall_ms`, if it has reported
    /// lately.
    pub(crate) fn clock_ahead_ms(&self, node: NodeId, now: Mono, wall_ms: u64) -> Option<i64> {
        let heard = self.heard.get(&node).filter(|heard| now.since(heard.at) < FRESH)?;
        heard.wall_ms_at(now).checked_signed_diff(wall_ms)
    }

    /// The members whose disks take at least `delay`.
    pub(crate) fn slower_than(&self, delay: Duration) -> BTreeSet<NodeId> {
        self.heard.keys().copied().filter(|node| self.disk_delay(*node) >= delay).collect()
    }

    /// The smallest limit of all members: a follower must be able to apply what is admitted.
    pub(crate) fn smallest_memory(&self, own: u64) -> u64 {
        self.with_current_limit().map(|(_, heard)| heard.told.max_memory_bytes).fold(own, u64::min)
    }

    /// The last reports, except those whose memory limit a cluster-wide value has superseded.
    fn with_current_limit(&self) -> impl Iterator<Item = (&NodeId, &LastReport)> {
        self.heard.iter().filter(|(node, _)| !self.machines.settings.is_limit_outdated(**node))
    }

    /// The machines of the other members, with their loads as of `now`, or only with their limits.
    fn loads(&self, now: Option<Mono>) -> impl Iterator<Item = (NodeId, MemoryPressure)> {
        self.with_current_limit().map(move |(node, heard)| {
            let load = now.and_then(|now| self.machines.load(*node, now));
            (*node, load.unwrap_or(MemoryPressure::unknown(heard.told.max_memory_bytes)))
        })
    }

    /// The members that have the least room for data. Without shards, that is their limit.
    pub(crate) fn fullest(&self, replica: &Replica) -> Vec<(NodeId, MemoryPressure)> {
        let own =
            replica.machine_load().unwrap_or(MemoryPressure::unknown(replica.own_memory_limit()));
        let mut all =
            Vec::from_iter(self.loads(Some(replica.boottime())).chain([(replica.node(), own)]));
        let evicts = replica.keyspace().eviction_policy().evicts();
        let least =
            all.iter().map(|(_, load)| *load).min_by_key(|load| load.room(evicts)).unwrap_or(own);
        let is_exact = evicts || replica.neighbours().is_none();
        let alike = if is_exact { 0 } else { least.limit_bytes / ALIKE_PART };
        all.retain(|(_, load)| load.room(evicts) <= least.room(evicts) + i128::from(alike));
        all
    }

    /// True when `node` has reported that its clock makes it a bad leader.
    pub(crate) fn is_lagging(&self, node: NodeId) -> bool {
        self.heard.get(&node).is_some_and(|heard| heard.told.lagging)
    }

    /// Compares this node's wall clock, which shows `wall_ms`, with those of the voters. Also
    /// returns who confirms it.
    fn judge(&self, own: NodeId, voters: &[NodeId], now: Mono, wall_ms: u64) -> (Clocks, Witness) {
        let others = self.heard.iter().filter(|(node, heard)| {
            **node != own && voters.contains(node) && now.since(heard.at) < FRESH
        });
        let (mut near, mut far) = (1, 0);
        for (_, heard) in others {
            let theirs_ms = heard.wall_ms_at(now);
            if theirs_ms.abs_diff(wall_ms) > CLOCK_BOUND_MS { far += 1 } else { near += 1 }
        }
        let witness = match voters.len() {
            0 | 1 => Witness::Nobody,
            all if near > all / 2 => Witness::Majority,
            _ => Witness::Contradiction,
        };
        (Clocks::judge(voters.len(), near, far), witness)
    }

    /// Once a second: sends this node's report, and acts on those of the others.
    pub(crate) fn exchange(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        stretch: &GossipInterval,
        disk_delay: impl FnOnce(&Replica) -> Duration,
    ) {
        let now = replica.now();
        let Some(group) = replica.group().filter(|_| now >= self.next) else {
            return;
        };
        let (configuration, leads) = (group.configuration(), group.role() == GroupRole::Leader);
        self.next = now + PERIOD;
        // A shard's member that is about to end must be the last choice as a leader. Otherwise the
        // other machines would hand leads back to it, to spread them.
        let least = if local.is_shard() && replica.is_ending() { SLOW } else { Duration::ZERO };
        let disk_delay = disk_delay(replica).max(least);
        self.disk_delay_ms = u64::try_from(disk_delay.as_millis()).unwrap_or(u64::MAX);
        let checkpoint = replica.checkpoint_to_tell();
        let report = self.report(local, replica, checkpoint);
        let members = configuration.members();
        self.machines.keep(&members);
        // Also report to senders that are not in our configuration. A node that is new or behind
        // learns of them only from a leader, and they can't ask for votes without knowing its
        // clock.
        let unlisted = self.heard.keys().copied().filter(|node| !members.contains(node));
        let unlisted: Vec<_> = unlisted.collect();
        // A joining node has no configuration until its snapshot arrives. It must keep the clocks
        // from the handshakes, because it may be asked to lead before the next reports arrive.
        if !members.is_empty() {
            self.heard.retain(|node, _| members.contains(node));
        }
        self.update_replica(replica);
        // An alarm counts only while its report is fresh.
        let facts = (replica.own_memory_limit(), self.alarms);
        let is_for_all = std::mem::replace(&mut self.told, facts) != facts || self.alarms.0 != 0;
        for node in members.into_iter().chain(unlisted).filter(|node| *node != replica.node()) {
            if is_for_all || stretch.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &report);
            }
        }
        if self.clocks == Clocks::Far && leads {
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
            lagging: !self.clocks.may_lead(),
            disk_delay_ms: self.disk_delay_ms,
            alarms: self.alarms.0,
            more: self.machines.tell(local, replica),
        }
    }

    /// With shards, on each tick: tells the leader at once if this machine's load has changed much.
    pub(crate) fn follow_loads(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.update_replica(replica);
        if let Some(leader) = replica.leader().filter(|leader| *leader != replica.node())
            && self.machines.has_news(replica)
        {
            replica.send_frame(leader, LinkKind::Control, &self.report(local, replica, None));
        }
    }

    /// Changes this node's memory limit, from the next command on.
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

    /// Decides whether this node may ask for votes. Must run before Raft's tick.
    pub(crate) fn check_clock(&mut self, local: &LocalNode, replica: &mut Replica) {
        // Reports from before this machine slept must count as old.
        let (now, wall_ms) = (local.boottime(), local.env.clock.wall_ms());
        let Some(group) = replica.group() else { return };
        let voters = match replica.is_forking() {
            true => replica.members().forking().map(|(node, _)| node).collect(),
            false => group.configuration().voters,
        };
        let (clocks, witness) = self.judge(local.identity.node, &voters, now, wall_ms);
        // Until it has its snapshot, a learner does not know with whom it will fork.
        let clocks =
            if replica.is_forking() && voters.is_empty() { Clocks::Unknown } else { clocks };
        replica.set_may_lead(clocks.may_lead());
        replica.set_knows_clocks(clocks != Clocks::Unknown);
        // If only a voter that may not lead had the last entries, nobody could succeed this leader.
        if voters.iter().any(|voter| *voter != local.identity.node && self.is_lagging(*voter)) {
            replica.hurry_all();
        }
        if clocks == Clocks::Near {
            replica.found_near(wall_ms, now, witness);
        }
        let before = std::mem::replace(&mut self.clocks, clocks);
        if clocks != before {
            // The others need to know this at once when they choose a successor.
            self.hurry(replica.now());
        }
        let node = &local.identity.name;
        match clocks {
            _ if clocks == before => {}
            Clocks::Far => tracing::warn!(
                node,
                "the wall clock is far from the majority's: this node will not lead"
            ),
            Clocks::Doubtful => tracing::warn!(
                node,
                "wall clocks differ, and too few are known to tell which is right: \
                 this node asks for no votes"
            ),
            Clocks::Near if before != Clocks::Unknown => {
                tracing::info!(node, "the wall clock is near the majority's again");
            }
            Clocks::Near | Clocks::Unknown => {}
        }
    }

    /// The reachable voter with the longest log. Voters with slow disks come last.
    pub(crate) fn best_successor(&self, replica: &Replica) -> Option<NodeId> {
        self.successor_that(replica, |_| true)
    }

    pub(crate) fn successor_that(
        &self,
        replica: &Replica,
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let group = replica.group()?;
        let fits = |node: NodeId| {
            node != replica.node()
                && replica.configuration().is_voter(node)
                && !self.is_lagging(node)
                && replica.is_reachable(node)
                && fits(node)
        };
        let progress = group.progress().into_iter().filter(|p| p.active && fits(p.node));
        let rank = |node| self.disk_delay(node) < SLOW;
        let best = progress.max_by_key(|progress| (rank(progress.node), progress.matched));
        best.map(|progress| progress.node)
    }

    /// Hands leadership to the best successor, if there is one.
    pub(crate) fn hand_over(&self, replica: &mut Replica) {
        if let Some(target) = self.best_successor(replica) {
            replica.transfer(target);
        }
    }

    /// Gives the replica the smallest memory limit, and the members whose disks are full.
    pub(crate) fn update_replica(&self, replica: &mut Replica) {
        let memory_limit = self.smallest_memory(replica.own_memory_limit());
        // A follower hears of the loads too late to refuse a write by them.
        let now = replica.is_elected().then(|| replica.boottime());
        replica.set_other_machines(self.loads(now).map(|(_, load)| load));
        replica.set_cluster_limits(memory_limit, self.slower_than(NO_SPACE));
    }

    /// A colon and the reason why `node` can't lead; empty if no reason is known.
    pub(crate) fn why_it_does_not_lead(&self, replica: &Replica, node: NodeId) -> String {
        let name = replica.members().get(node).map_or("it", |member| member.name.as_str());
        if !replica.is_reachable(node) {
            format!(": {name} can't be reached")
        } else if self.is_lagging(node) {
            format!(
                ": the clock of {name} is far from the others', or it knows too few of theirs yet"
            )
        } else if self.disk_delay(node) >= SLOW {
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

    /// Checks our clock. `others` has the members, and how far their clocks were ahead `ago`.
    fn judge(voters: u64, others: &[(u64, i64)], ago: Duration) -> Clocks {
        let mut gossip = Gossip::default();
        for (node, ahead_ms) in others {
            let then_ms = WALL_MS - u64::try_from(ago.as_millis()).unwrap();
            let wall_ms = then_ms.checked_add_signed(*ahead_ms).unwrap();
            let told = HealthReport { wall_ms, ..HealthReport::default() };
            gossip.heard(NodeId(*node), told, Mono(NOW.0 - ago));
        }
        let voters: Vec<_> = (1..=voters).map(NodeId).collect();
        gossip.judge(OWN, &voters, NOW, WALL_MS).0
    }

    const LATELY: Duration = Duration::from_secs(2);
    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_node_that_knows_too_few_clocks_may_not_lead() {
        assert!(judge(1, &[], LATELY).may_lead(), "it is the majority");
        assert!(!judge(2, &[], LATELY).may_lead());
        assert!(!judge(3, &[], LATELY).may_lead());
        assert!(judge(3, &[(2, 10)], LATELY).may_lead());
        assert!(!judge(5, &[(2, 10)], LATELY).may_lead());
        assert!(!judge(3, &[(7, 10)], LATELY).may_lead(), "node 7 has no vote");
        assert!(!judge(3, &[(2, 10)], FRESH).may_lead(), "too long ago");
    }

    #[test]
    fn a_node_far_from_the_majority_may_not_lead_and_one_far_node_does_not_matter() {
        assert_eq!(judge(3, &[(2, HOUR), (3, HOUR)], LATELY), Clocks::Far);
        assert_eq!(judge(3, &[(2, 10), (3, HOUR)], LATELY), Clocks::Near);
        assert_eq!(judge(3, &[(2, -HOUR), (3, HOUR)], LATELY), Clocks::Far);
    }

    #[test]
    fn clocks_that_disagree_need_one_more_to_tell_who_is_right() {
        assert_eq!(judge(3, &[(2, HOUR)], LATELY), Clocks::Doubtful);
        assert_eq!(judge(2, &[(2, HOUR)], LATELY), Clocks::Near, "of two, nobody ever can");
    }
}
