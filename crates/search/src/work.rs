//! Counts the work of evaluation, so that the caller can stop a long search
//! (`docs/design/event-loop.md`).

use crate::Error;

/// One step is the work of tokenizing one byte. This many steps count as reading one record.
const RECORD_STEPS: u64 = 256;
/// The fixed cost of evaluating a clause, looking up a field or reading a value.
pub(crate) const VISIT_STEPS: usize = 8;
/// The cost of stemming one word.
pub(crate) const STEM_STEPS: usize = 128;

/// A work budget in records, the unit of the keyspace's meter. Work is charged before it is done.
#[derive(Clone, Debug)]
pub struct Work {
    steps: u64,
    steps_max: u64,
}

impl Work {
    /// Creates a budget that allows the work of reading `records_max` records.
    pub fn new(records_max: u64) -> Self {
        Self { steps: 0, steps_max: records_max.saturating_mul(RECORD_STEPS) }
    }

    /// Returns the work done so far, rounded up to whole records.
    pub fn records(&self) -> u64 {
        self.steps.div_ceil(RECORD_STEPS)
    }

    pub(crate) fn charge(&mut self, steps: usize) -> Result<(), Error> {
        let total = self.steps.saturating_add(steps as u64);
        if total > self.steps_max {
            return Err(Error::budget());
        }
        self.steps = total;
        Ok(())
    }
}
