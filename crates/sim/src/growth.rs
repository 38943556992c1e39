//! Defines whether a simulated cluster grows, and chooses the next join, balance or split that
//! brings the cluster closer to its target size.

use std::time::Duration;

use quorate_node::shards::Layout;

use crate::check::Violation;
use crate::client::operator::LayoutChange;

/// A cluster size, as the number of nodes and the number of shards.
pub type ClusterSize = (u64, u16);

/// The successive target sizes of the profile `thirty`.
pub const THIRTY: &[ClusterSize] = &[(3, 6), (6, 20), (15, 50), (30, 100)];
/// The successive target sizes of the profile `nine`.
pub const NINE: &[ClusterSize] = &[(3, 4), (9, 12)];

/// The time limit after the faults for splits and moves that were requested during the faults.
pub const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// What initiates splits and moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GrowthMode {
    /// The cluster does not grow.
    #[default]
    None,
    /// The fault plan initiates them, at times that the seed chooses.
    Drawn,
    /// The run grows the cluster to each of these sizes in turn, as fast as the faults allow.
    To(&'static [ClusterSize]),
}

/// The next action towards the target size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextAction {
    /// Start nodes until this many are running.
    Machines(u64),
    /// Send this request to the operator.
    Order(LayoutChange),
    /// Wait for the operation in progress.
    Wait,
    /// Do nothing, because the target size is reached.
    Rest,
}

/// Tracks progress towards the target sizes. For each size, nodes join, the shards are balanced,
/// and then the shards split. A final balance follows the last size.
#[derive(Debug)]
pub struct GrowthProgress {
    waves: Vec<ClusterSize>,
    is_balanced: bool,
}

impl GrowthProgress {
    /// Creates the tracker, or returns `None` if `growth` has no target size.
    pub fn of(growth: GrowthMode) -> Option<Self> {
        let GrowthMode::To(waves) = growth else { return None };
        let waves = waves.iter().chain(waves.last()).copied().rev().collect();
        Some(Self { waves, is_balanced: false })
    }

    /// Records that the operator has started a balance operation.
    pub fn has_balanced(&mut self) {
        self.is_balanced = true;
    }

    /// Returns the next action. `machines` is the number of nodes that have reported their capacity
    /// to the root group's leader.
    pub fn next(&mut self, layout: &Layout, machines: u64) -> NextAction {
        let Some(&(wanted_machines, shards)) = self.waves.last() else { return NextAction::Rest };
        if !self.is_balanced {
            let have_joined = machines >= wanted_machines;
            return match have_joined {
                true => NextAction::Order(LayoutChange::Balance),
                false => NextAction::Machines(wanted_machines),
            };
        }
        if layout.map.count() < shards && layout.wanted_shards < shards {
            return NextAction::Order(LayoutChange::Grow(shards));
        }
        if layout.map.count() >= shards && layout.moves.iter().all(|it| it.has_begun()) {
            self.waves.pop();
            self.is_balanced = false;
        }
        NextAction::Wait
    }

    /// Reports a violation if a target size was not reached by the end of the faults.
    pub fn check(&self) -> Option<Violation> {
        let (machines, shards) = self.waves.last()?;
        let evidence = format!("{machines} machines and {shards} shards were not reached");
        Some(Violation::new("grows", evidence))
    }
}
