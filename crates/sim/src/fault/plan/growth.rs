//! Adds split and balance operations to a fault plan, along with faults that trigger at specific
//! steps of those operations.

use std::time::Duration;

use super::{CHANGE, Drawing};
use crate::client::operator::Reshaping;
use crate::client::workload::busy_slots;
use crate::fault::act::{Act, Order};
use crate::fault::ambush::{Ambush, Strike};
use crate::fault::{FaultKind, Moment};
use crate::growth::Growth;
use crate::world::{HostId, SimTime};

/// The total number of replicas at which no more splits are planned, because run time grows with
/// the number of replicas.
const MEMBERS_MAX: usize = 18;
/// Roughly the time that two splits take, or that a node needs to join.
const SOON: Duration = Duration::from_millis(1_500);

impl Drawing<'_> {
    fn order(&mut self, at: SimTime, order: Reshaping) {
        self.add(at, Act::Order(Order::Shards(order)));
    }

    pub(super) fn split(&mut self, at: SimTime, kind: FaultKind) {
        if usize::from(self.shards) * self.scene.nodes.len().max(3) >= MEMBERS_MAX {
            return;
        }
        let slot = self.chance.pick(&busy_slots()).copied();
        if let Some(slot) = slot.filter(|_| kind == FaultKind::SplitSlot) {
            self.shards += 1;
            return self.order(at, Reshaping::SplitSlot(slot));
        }
        let wanted = self.shards + 1 + u16::from(self.chance.one_in(3));
        self.order(at, Reshaping::Grow(wanted));
        if kind == FaultKind::CancelSplit {
            let after = self.chance.duration(Duration::ZERO..SOON / 3);
            return self.order(at + after, Reshaping::Cancel);
        }
        self.shards = wanted;
    }

    /// Plans a balance operation, after adding a node if a spare host is left.
    pub(super) fn balance(&mut self, at: SimTime) {
        self.members(at, HostId(0), FaultKind::AddNode);
        let after = self.chance.duration(SOON / 2..SOON * 2);
        self.order(at + after, Reshaping::Balance);
    }

    pub(super) fn ambush_step(&mut self, at: SimTime, over: SimTime, kind: FaultKind) {
        let is_split = kind == FaultKind::AtSplit;
        let moments: &[Moment] = if is_split { &Moment::OF_SPLIT } else { &Moment::OF_MOVE };
        let Some(moment) = self.chance.pick(moments).copied() else { return };
        let hosts = self.scene.all_nodes();
        let strike = match self.chance.below(12) {
            0..=2 => Strike::PowerOff,
            3 | 4 => Strike::Isolate(hosts),
            5 | 6 => Strike::PowerOffAfter(self.chance.within(1..12)),
            7 => Strike::FailSync,
            8 => Strike::Deafen(hosts),
            9 => Strike::Cut(self.partition(FaultKind::Split, HostId(0))),
            // In a large cluster, make total power failures rare, or all nodes would hardly ever be
            // up.
            _ if self.scene.growth != Growth::Drawn && !self.chance.one_in(8) => Strike::PowerOff,
            _ => Strike::PowerOffAll(hosts),
        };
        let is_once = Moment::LOGGED.iter().any(|(logged, _)| *logged == moment);
        let skips = if is_once || self.chance.one_in(2) { 0 } else { self.chance.below(3) };
        // At once, within an fsync, or within a few round trips.
        let most = self.chance.pick(&[1, 1, 1_000, 20_000]).copied().unwrap_or(1);
        let after = Duration::from_micros(self.chance.below(most));
        let (lasting, until) = (over - at, at + CHANGE);
        self.add(at, Act::Wait(Ambush { moment, skips, after, strike, lasting, until }));
        match self.scene.growth {
            Growth::Drawn if is_split => self.split(at, FaultKind::Grow),
            Growth::Drawn => self.balance(at),
            // The run requests its own splits. Raise the count so that later faults can target new
            // shards.
            Growth::To(waves) => {
                self.shards = waves.last().map_or(0, |it| it.1).min(self.shards + 1);
            }
            Growth::None => {}
        }
    }
}
