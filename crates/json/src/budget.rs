//! Counts and limits the work of one command.

use crate::error::Error;
use crate::limits::WORK_MAX;

/// Copying or comparing this many bytes counts as one unit.
const BYTES_PER_UNIT: usize = 32;
/// The cost of a slow step: sorting or looking up one item, or printing a double.
const SLOW_STEP_UNITS: u64 = 8;

/// The work counter of one command. One unit is a visit to a value, or 32 bytes of data.
#[derive(Debug)]
pub struct Budget {
    spent: u64,
    units_max: u64,
}

impl Default for Budget {
    /// Creates a budget that only [`WORK_MAX`] limits.
    fn default() -> Self {
        Self::new(WORK_MAX)
    }
}

impl Budget {
    /// Creates a budget that interrupts an operation with [`Error::BudgetExceeded`] after
    /// `units_max` units, so that the caller can repeat the operation on a worker thread.
    pub fn new(units_max: u64) -> Self {
        Self { spent: 0, units_max }
    }

    /// Returns the units spent so far, including the work of failed operations.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    pub(crate) fn charge(&mut self, units: u64) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(units);
        if self.spent > WORK_MAX {
            return Err(Error::TooMuchWork);
        }
        if self.spent > self.units_max {
            return Err(Error::BudgetExceeded);
        }
        Ok(())
    }

    pub(crate) fn charge_visits(&mut self, count: usize) -> Result<(), Error> {
        self.charge(count as u64)
    }

    /// Charges for `count` slow steps, such as allocating the parts of a reply.
    pub fn charge_slow_steps(&mut self, count: usize) -> Result<(), Error> {
        self.charge(count as u64 * SLOW_STEP_UNITS)
    }

    /// Charges for copying or comparing `bytes`.
    pub fn charge_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.charge((bytes / BYTES_PER_UNIT) as u64)
    }
}
