//! Defines whether a simulated cluster grows, and chooses the next join, balance or split that
//! brings the cluster closer to its target size.

use std::time::Duration;

use quorate_node::shards::Layout;

use crate::check::Violation;
use crate::client::operator::Reshaping;

/// A number of machines, and one of shards.
pub type Size = (u64, u16);

/// The waves of the profile `thirty`.
pub const THIRTY: &[Size] = &[(3, 6), (6, 20), (15, 50), (30, 100)];
/// Those of the profile `nine`.
pub const NINE: &[Size] = &[(3, 4), (9, 12)];

/// Splits and moves that were ordered during the faults may take this long afterwards.
pub const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// Who orders splits and moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Growth {
    /// Nobody.
    #[default]
    None,
    /// The plan, at times that the seed chooses.
    Drawn,
    /// The run, as fast as the faults allow, until the cluster has had each of these sizes.
    To(&'static [Size]),
}

/// What has to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// So many machines must run.
    Machines(u64),
    /// The operator must get this order.
    Order(Reshaping),
    /// What was ordered is under way.
    Wait,
    /// Nothing: the goal is reached.
    Rest,
}

/// In each wave, machines join, the shards are spread over them, and then they split. A last
/// balance follows.
#[derive(Debug)]
pub struct Way {
    waves: Vec<Size>,
    is_balanced: bool,
}

impl Way {
    /// `None` without a goal.
    pub fn of(growth: Growth) -> Option<Self> {
        let Growth::To(waves) = growth else { return None };
        let waves = waves.iter().chain(waves.last()).copied().rev().collect();
        Some(Self { waves, is_balanced: false })
    }

    /// The operator has started a balance.
    pub fn has_balanced(&mut self) {
        self.is_balanced = true;
    }

    /// `machines` is how many have told the root's leader that they have room.
    pub fn next(&mut self, layout: &Layout, machines: u64) -> Next {
        let Some(&(wanted_machines, shards)) = self.waves.last() else { return Next::Rest };
        if !self.is_balanced {
            let have_joined = machines >= wanted_machines;
            return match have_joined {
                true => Next::Order(Reshaping::Balance),
                false => Next::Machines(wanted_machines),
            };
        }
        if layout.map.count() < shards && layout.wanted_shards < shards {
            return Next::Order(Reshaping::Grow(shards));
        }
        if layout.map.count() >= shards && layout.moves.iter().all(|it| it.has_begun()) {
            self.waves.pop();
            self.is_balanced = false;
        }
        Next::Wait
    }

    /// At the end of the faults, no wave may be left.
    pub fn check(&self) -> Option<Violation> {
        let (machines, shards) = self.waves.last()?;
        let evidence = format!("{machines} machines and {shards} shards were not reached");
        Some(Violation::new("grows", evidence))
    }
}
