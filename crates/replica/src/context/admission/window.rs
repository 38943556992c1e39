//! Counts the cost of the writes that are admitted but not yet answered. The replica and its
//! sessions share the window, so that every path that answers a write also releases its cost.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use quorate_consensus::planted::{self, PlantedBug};

use super::demand::{CostEstimates, WriteCostEstimate, cost_of_time};

/// The minimum size of the admission window, which is its size on an idle replica.
pub(crate) const SIZE_MIN: u64 = 256 * 1024;
/// The largest cost of a *light* write, which may bypass a full admission window if its session has
/// no other unanswered write.
const LIGHT_COST_MAX: u32 = 4 * 1024;
/// Small writes may bypass a full admission window only while the unanswered writes that have
/// bypassed it cost less than this in total.
const LIGHT_TOTAL_MAX: u64 = 64 * 1024;

/// The share of the admission window that one admitted write occupies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WritePermit {
    /// The write's cost without its estimated execution time.
    base_cost: u32,
    /// The cost including the estimated execution time. 0 if the write occupies nothing.
    cost: u32,
    signature: u32,
    is_script: bool,
    is_urgent: bool,
    has_bypassed: bool,
}

impl WritePermit {
    /// Returns the estimated cost and the priority with which the write was admitted, for a retry.
    pub(crate) fn demand(self) -> WriteCostEstimate {
        let Self { base_cost: cost, signature, is_script, is_urgent, .. } = self;
        WriteCostEstimate { cost, signature, is_script, is_urgent }
    }

    /// Returns whether the cost depends on earlier calls of the same script or command.
    #[inline]
    pub(crate) fn is_estimated(self) -> bool {
        self.signature != 0
    }

    #[inline]
    pub(crate) fn cost(self) -> u64 {
        self.cost.into()
    }
}

/// What an applied write has cost in addition to its size.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MeasuredCost {
    pub(crate) execution_time: Duration,
    pub(crate) reply_bytes: usize,
}

/// The state of a session that asks to start a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionStatus {
    /// The session has no unanswered write.
    Idle,
    Writing,
    /// The session has waited in the admission queue, and is now being served.
    OnTurn,
}

#[derive(Debug)]
pub(crate) struct AdmissionWindow {
    pub(crate) size: Cell<u64>,
    /// The total cost of all writes that have entered the window.
    admitted: Cell<u64>,
    /// The total cost of all writes that have left the window.
    pub(crate) completed: Cell<u64>,
    /// The cost of the last admitted write.
    pub(crate) last_cost: Cell<u64>,
    /// A write has failed, so the current latency measurement says nothing about the Raft group's
    /// speed.
    pub(crate) has_failure: Cell<bool>,
    /// The cost of the unanswered writes that have bypassed the window.
    bypassed: Cell<u64>,
    /// Sessions are waiting in the admission queue, so no other session may take the window's free
    /// space.
    is_contended: Cell<bool>,
    pub(super) estimates: RefCell<CostEstimates>,
}

impl Default for AdmissionWindow {
    fn default() -> Self {
        Self {
            size: Cell::new(SIZE_MIN),
            admitted: Cell::new(0),
            completed: Cell::new(0),
            last_cost: Cell::new(0),
            has_failure: Cell::new(false),
            bypassed: Cell::new(0),
            is_contended: Cell::new(false),
            estimates: RefCell::default(),
        }
    }
}

impl AdmissionWindow {
    #[inline]
    pub(crate) fn admitted(&self) -> u64 {
        self.admitted.get()
    }

    #[inline]
    pub(crate) fn occupied(&self) -> u64 {
        self.admitted.get() - self.completed.get()
    }

    pub(crate) fn outstanding(&self) -> u64 {
        self.occupied() + self.bypassed.get()
    }

    /// Returns whether the window has free space. Any free space admits a write of any size.
    #[inline]
    pub(crate) fn has_space(&self) -> bool {
        self.occupied() < self.size.get()
    }

    pub(crate) fn set_contended(&self, is_contended: bool) {
        self.is_contended.set(is_contended);
    }

    /// Returns the cost of a write including its estimated execution time.
    #[inline]
    pub(crate) fn cost_of(&self, demand: WriteCostEstimate) -> u32 {
        if demand.signature == 0 {
            return demand.cost;
        }
        demand.cost.saturating_add(self.estimates.borrow().get(demand, self.size.get()))
    }

    /// Returns whether the write runs a script or a potentially slow command whose execution time
    /// this replica has not measured.
    pub(crate) fn is_unmeasured(&self, permit: WritePermit) -> bool {
        permit.is_estimated() && !self.estimates.borrow().contains(permit.signature)
    }

    /// Admits a write, or returns `None` if its session must wait in the admission queue.
    #[inline]
    pub(crate) fn admit(
        &self,
        demand: WriteCostEstimate,
        admission_status: AdmissionStatus,
    ) -> Option<WritePermit> {
        let cost = self.cost_of(demand);
        let WriteCostEstimate { cost: base_cost, signature, is_script, is_urgent } = demand;
        let permit =
            WritePermit { base_cost, cost, signature, is_script, is_urgent, has_bypassed: false };
        if self.has_space()
            && (!self.is_contended.get() || admission_status == AdmissionStatus::OnTurn)
        {
            self.admitted.update(|admitted| admitted + permit.cost());
            self.last_cost.set(permit.cost());
            return Some(permit);
        }
        let is_light = cost <= LIGHT_COST_MAX && self.bypassed.get() < LIGHT_TOTAL_MAX;
        if cost == 0
            || (admission_status == AdmissionStatus::Idle && (is_light || demand.is_urgent))
        {
            self.bypassed.update(|bypassed| bypassed + permit.cost());
            return Some(WritePermit { has_bypassed: true, ..permit });
        }
        None
    }

    /// Releases the permit of an answered write, and returns the write's actual cost.
    /// `outcome` is `None` if the write has failed.
    #[inline]
    pub(crate) fn release(&self, permit: WritePermit, outcome: Option<MeasuredCost>) -> u64 {
        if outcome.is_none()
            && planted::is(PlantedBug::PermitLeaksAtElection)
            && !self.has_failure.replace(true)
        {
            return 0;
        }
        if permit.has_bypassed {
            self.bypassed.update(|bypassed| bypassed - permit.cost());
        } else {
            self.completed.update(|completed| completed + permit.cost());
        }
        let Some(MeasuredCost { execution_time: time, reply_bytes }) = outcome else {
            self.has_failure.set(true);
            return 0;
        };
        let mut execution_cost = if time.is_zero() { 0 } else { cost_of_time(time) };
        if permit.is_estimated() {
            let reply_cost = u32::try_from(reply_bytes).unwrap_or(u32::MAX);
            execution_cost =
                execution_cost.saturating_add(reply_cost.saturating_sub(LIGHT_COST_MAX));
            self.estimates.borrow_mut().record(permit.signature, execution_cost);
        }
        u64::from(permit.base_cost) + u64::from(execution_cost)
    }
}
