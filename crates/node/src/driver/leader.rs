//! Owns the state and the duties that a node has only while it leads its group.
//!
//! The state belongs to one term. It exists from the first applied entry of that term, and cannot
//! be reached once Raft has another role or term. The components below therefore never ask for the
//! role: they run only when this module calls them.

use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Group, NodeId, Term};
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::clients::compaction::Compactor;
use crate::clients::lease_clock::LeaseClock;
use crate::cluster::health::broken_links::LinkMonitor;
use crate::cluster::health::gossip_interval::OutageAnnouncer;
use crate::cluster::membership::healing::HealthTracker;
use crate::cluster::membership::stalls::StallDetector;
use crate::cluster::membership::zones::ReportedZones;
use crate::cluster::reports::StatusTable;
use crate::driver::Driver;

#[derive(Default)]
pub(crate) struct Leader {
    term: Term,
    stalls: StallDetector,
    pub(crate) healing: HealthTracker,
    links: LinkMonitor,
    zones: ReportedZones,
    announcer: OutageAnnouncer,
    lease_clock: LeaseClock,
    compactor: Compactor,
}

/// Holds the [`Leader`] of the current term, if this node leads.
#[derive(Default)]
pub(crate) struct Leadership(Option<Box<Leader>>);

impl Leadership {
    pub(crate) fn get(&self, replica: &Replica) -> Option<&Leader> {
        self.0.as_deref().filter(|leader| leader.term == replica.term() && replica.is_leading())
    }

    /// Returns the stalled members, which respond but store no new entries. The result is empty
    /// unless this node is the leader.
    pub(crate) fn stalls(&self, replica: &Replica) -> &StallDetector {
        static NONE: StallDetector = StallDetector::NONE;
        self.get(replica).map_or(&NONE, |leader| &leader.stalls)
    }

    #[inline]
    fn get_mut(&mut self, replica: &Replica) -> Option<&mut Leader> {
        if self.get(replica).is_none() {
            self.0 = None;
        }
        self.0.as_deref_mut()
    }
}

impl Driver {
    /// Creates the leader-only state. Call this when the first entry of this node's term is
    /// applied.
    pub(super) fn begin_to_lead(&mut self) {
        self.replica.begin_to_lead();
        self.leadership.0 =
            Some(Box::new(Leader { term: self.replica.term(), ..Leader::default() }));
    }

    /// Runs the leader's periodic work.
    pub(super) fn tick_leader(&mut self) {
        let Self { local, replica, leadership, membership, health, events, .. } = self;
        // A node can be elected before it learns that it is no longer a voter. Raft would let it
        // remain leader.
        let must_resign = replica.is_elected() && !replica.configuration().is_voter(replica.node());
        if must_resign {
            health.gossip.hand_over(replica);
        }
        let Some(leader) = leadership.get_mut(replica) else { return };
        let has_backups = health.archive.coverage.has_location();
        if local.is_shard() || replica.members().policy().is_some() || has_backups {
            leader.stalls.observe(replica, &health.gossip);
        }
        leader.healing.observe(replica, health, &leader.stalls);
        if !must_resign {
            membership.next_change(local, replica, &health.gossip, &mut leader.zones);
            leader.healing.step(
                local,
                replica,
                &health.gossip,
                &membership.manual_transfer,
                events,
            );
            leader.links.on_tick(replica, &health.gossip);
        }
        leader.announcer.on_tick(local, replica);
        leader.lease_clock.on_tick(replica, local.config.pace.tick);
        leader.compactor.on_tick(&self.history, local, replica, self.volume.free_bytes);
        // Only the leader logs the cause, because another node's member table may be outdated.
        health.split_brain.log_cause();
    }

    /// Handles the replies to the leader's own commands. Returns true if another event loop
    /// iteration is needed.
    #[inline]
    pub(super) fn end_leader_turn(&mut self) -> bool {
        let Some(leader) = self.leadership.get_mut(&self.replica) else { return false };
        leader.lease_clock.end_turn(&mut self.replica);
        leader.compactor.end_turn(&mut self.history, &mut self.replica)
    }

    /// Handles a zone or status report from the member `from`. A node that is not the leader
    /// ignores the frame, which is safe because the sender repeats it.
    pub(super) fn hear_as_leader(&mut self, from: NodeId, frame: Frame) {
        let Self { replica, leadership, health, .. } = self;
        let is_member = replica.members().get(from).is_some();
        let Some(leader) = leadership.get_mut(replica).filter(|_| is_member) else { return };
        match frame {
            Frame::Zone { zone } => leader.zones.insert(from, zone),
            Frame::Report { report } => health.reports.on_report(replica, from, report),
            _ => unreachable!("the frame is not for the leader"),
        }
    }

    /// Reports this member's zone to the leader, while the member table has another zone.
    pub(super) fn report_zone(&mut self) {
        let Some(leader) = self.replica.leader() else { return };
        let Some(frame) = self.membership.zone.due_report(&self.local, &self.replica) else {
            return;
        };
        if leader == self.replica.node() {
            self.hear_as_leader(leader, frame);
        } else {
            self.replica.send_frame(leader, LinkKind::Control, &frame);
        }
    }

    /// Delivers this node's status report to the root group's leader.
    pub(crate) fn report_status(&mut self, report: StatusTable) {
        let Self { replica, leadership, health, .. } = self;
        if leadership.get(replica).is_some() {
            health.reports.merge(report, replica.now());
            health.reports.expire(replica.now(), |name| replica.members().by_name(name).is_some());
        } else if let Some(leader) = replica.leader() {
            let frame = Frame::Report { report: report.encode() };
            replica.send_frame(leader, LinkKind::Control, &frame);
        }
    }

    /// True if this node should transfer leadership before it shuts down.
    pub(crate) fn must_hand_over(&self) -> bool {
        self.replica.is_elected()
            && !self.replica.group().is_none_or(Group::is_alone)
            && self.replica.configuration().voters.len() > 1
    }
}
