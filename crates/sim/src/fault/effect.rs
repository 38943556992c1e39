//! Counts the planned faults that actually had an effect. A fault without an effect proves nothing,
//! so it is not counted.

use std::collections::{BTreeMap, BTreeSet};

use super::kind::{FaultCounts, FaultKind};
use super::plan::Step;
use crate::client::operator::{LayoutChange, RemovalReason, RequestResult, RoleChange};
use crate::world::disk::TriggerCounts;
use crate::world::{HostId, World};

/// Tracks which faults have had an effect.
#[derive(Debug, Default)]
pub struct EffectTracker {
    /// How often each kind of fault had an effect.
    pub fault_counts: FaultCounts,
    /// The plan indexes of the faults that were already counted.
    counted: BTreeSet<usize>,
    /// For each host whose power will fail at a disk operation, the kind of fault that is
    /// responsible.
    armed: BTreeMap<HostId, FaultKind>,
}

impl EffectTracker {
    /// Records that `step` had an effect, and counts its fault at most once.
    pub fn acted(&mut self, step: &Step) {
        if step.is_the_point() && self.counted.insert(step.fault) {
            self.fault_counts.add(step.kind);
        }
    }

    /// Records that a fault of this kind will cut the power of `host` at a disk operation.
    pub fn arm(&mut self, host: HostId, kind: FaultKind) {
        self.armed.insert(host, kind);
    }

    /// Counts the armed power failure of `host`, which has occurred.
    pub fn power_failed(&mut self, host: HostId) {
        self.fault_counts.add(self.armed.remove(&host).unwrap_or(FaultKind::PowerAtOperation));
    }

    /// Counts an operator request that has completed.
    pub fn decided(&mut self, verdict: &RequestResult) {
        self.fault_counts.add(match verdict {
            RequestResult::Gone(_, RemovalReason::ForGood)
            | RequestResult::NoMember(_, RemovalReason::ForGood) => FaultKind::RemoveNode,
            RequestResult::Gone(_, RemovalReason::Replaced)
            | RequestResult::NoMember(_, RemovalReason::Replaced) => FaultKind::ReplaceNode,
            RequestResult::Succeeded(_) => FaultKind::SucceedNode,
            RequestResult::Voted(RoleChange::Given) => FaultKind::PromoteNode,
            RequestResult::Voted(RoleChange::Taken) => FaultKind::DemoteNode,
            RequestResult::HandedOver => FaultKind::Transfer,
            RequestResult::Reshaped(LayoutChange::Grow(_)) => FaultKind::Grow,
            RequestResult::Reshaped(LayoutChange::SplitSlot(_)) => FaultKind::SplitSlot,
            RequestResult::Reshaped(LayoutChange::Cancel) => FaultKind::CancelSplit,
            RequestResult::Reshaped(LayoutChange::Balance) => FaultKind::Balance,
            RequestResult::Reshaped(LayoutChange::Namespace | LayoutChange::Quota)
            | RequestResult::Stays(_) => return,
        });
    }

    /// Counts a process that exited on its own.
    pub fn exited(&mut self) {
        self.fault_counts.add(FaultKind::Exit);
    }

    /// Counts the armed disk and connection faults that have triggered. Call this once, at the end
    /// of the run, before taking the coverage branches from the world.
    pub fn gather(&mut self, world: &World, hosts: &[HostId]) {
        for host in hosts {
            let TriggerCounts { syncs, writes, reads, strays } = world.disk(*host).struck();
            self.fault_counts.add_times(FaultKind::FailSync, syncs);
            self.fault_counts.add_times(FaultKind::FailWrite, writes);
            self.fault_counts.add_times(FaultKind::FailRead, reads);
            for (dir, count) in strays {
                self.fault_counts.add_times(FaultKind::StrayWrite, count);
                world.clock().count(&format!("Stray in {}", dir.display()));
            }
        }
        self.fault_counts.add_times(FaultKind::LateBytes, world.wire().late_breaks());
        self.fault_counts.add_times(FaultKind::DoubleFrames, world.wire().repeated());
    }
}
