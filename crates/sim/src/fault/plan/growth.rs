//! Adds split and balance operations to a fault plan, along with faults that trigger at specific
//! steps of those operations.

use std::time::Duration;

use super::{CHANGE, PlanBuilder};
use crate::client::operator::LayoutChange;
use crate::client::workload::busy_slots;
use crate::fault::act::{AdminOp, FaultAction};
use crate::fault::ambush::{TriggerAction, TriggeredFault};
use crate::fault::{FaultKind, TriggerPoint};
use crate::growth::GrowthMode;
use crate::world::{HostId, SimTime};

/// The total number of replicas at which no more splits are planned, because run time grows with
/// the number of replicas.
const MEMBERS_MAX: usize = 18;
/// Roughly the time that two splits take, or that a node needs to join.
const SOON: Duration = Duration::from_millis(1_500);

impl PlanBuilder<'_> {
    fn order(&mut self, at: SimTime, order: LayoutChange) {
        self.add(at, FaultAction::Order(AdminOp::Shards(order)));
    }

    pub(super) fn split(&mut self, at: SimTime, kind: FaultKind) {
        if usize::from(self.shards) * self.host_set.nodes.len().max(3) >= MEMBERS_MAX {
            return;
        }
        let slot = self.random.pick(&busy_slots()).copied();
        if let Some(slot) = slot.filter(|_| kind == FaultKind::SplitSlot) {
            self.shards += 1;
            return self.order(at, LayoutChange::SplitSlot(slot));
        }
        let wanted = self.shards + 1 + u16::from(self.random.one_in(3));
        self.order(at, LayoutChange::Grow(wanted));
        if kind == FaultKind::CancelSplit {
            let after = self.random.duration(Duration::ZERO..SOON / 3);
            return self.order(at + after, LayoutChange::Cancel);
        }
        self.shards = wanted;
    }

    /// Plans a balance operation, after adding a node if a spare host is left.
    pub(super) fn balance(&mut self, at: SimTime) {
        self.members(at, HostId(0), FaultKind::AddNode);
        let after = self.random.duration(SOON / 2..SOON * 2);
        self.order(at + after, LayoutChange::Balance);
    }

    pub(super) fn ambush_step(&mut self, at: SimTime, over: SimTime, kind: FaultKind) {
        let is_split = kind == FaultKind::AtSplit;
        let moments: &[TriggerPoint] =
            if is_split { &TriggerPoint::OF_SPLIT } else { &TriggerPoint::OF_MOVE };
        let Some(moment) = self.random.pick(moments).copied() else { return };
        let hosts = self.host_set.all_nodes();
        let strike = match self.random.below(12) {
            0..=2 => TriggerAction::PowerOff,
            3 | 4 => TriggerAction::Isolate(hosts),
            5 | 6 => TriggerAction::PowerOffAfter(self.random.within(1..12)),
            7 => TriggerAction::FailSync,
            8 => TriggerAction::Deafen(hosts),
            9 => TriggerAction::Cut(self.partition(FaultKind::Split, HostId(0))),
            // In a large cluster, make total power failures rare, or all nodes would hardly ever be
            // up.
            _ if self.host_set.growth != GrowthMode::Drawn && !self.random.one_in(8) => {
                TriggerAction::PowerOff
            }
            _ => TriggerAction::PowerOffAll(hosts),
        };
        let is_once = TriggerPoint::LOGGED.iter().any(|(logged, _)| *logged == moment);
        let skips = if is_once || self.random.one_in(2) { 0 } else { self.random.below(3) };
        // The fault strikes immediately after the step, within an fsync, or within a few round
        // trips.
        let most = self.random.pick(&[1, 1, 1_000, 20_000]).copied().unwrap_or(1);
        let after = Duration::from_micros(self.random.below(most));
        let (lasting, until) = (over - at, at + CHANGE);
        self.add(
            at,
            FaultAction::Wait(TriggeredFault { moment, skips, after, strike, lasting, until }),
        );
        match self.host_set.growth {
            GrowthMode::Drawn if is_split => self.split(at, FaultKind::Grow),
            GrowthMode::Drawn => self.balance(at),
            // In this mode the run requests the splits itself, so plan none. Only raise the
            // expected shard count, so that later faults can target new shards.
            GrowthMode::To(waves) => {
                self.shards = waves.last().map_or(0, |it| it.1).min(self.shards + 1);
            }
            GrowthMode::None => {}
        }
    }
}
