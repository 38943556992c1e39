//! Counts the work of evaluation, so that the caller can stop a long search
//! (`docs/design/event-loop.md`).

use std::fmt;
use std::sync::Arc;

use crate::Error;

/// One step is the work of tokenizing one byte. This many steps count as reading one record.
const RECORD_STEPS: u64 = 256;
/// The fixed cost of evaluating a clause, looking up a field or reading a value.
pub(crate) const VISIT_STEPS: usize = 8;
/// The cost of stemming one word.
pub(crate) const STEM_STEPS: usize = 256;
/// The cost of normalizing one word of a document, in addition to its bytes.
pub(crate) const WORD_STEPS: usize = 16;
/// The number of steps between two checks of a [`StopCondition`].
const INTERRUPT_STEPS: u64 = 64 * 1024;

/// A condition that stops a search, such as a deadline or the departure of the client.
#[derive(Clone)]
pub struct StopCondition(Arc<dyn Fn() -> bool + Send + Sync>);

impl StopCondition {
    /// Creates an interrupt from a condition, which must remain true once it has been true.
    pub fn new(is_due: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(is_due))
    }

    /// Returns whether the search must stop.
    pub fn is_due(&self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for StopCondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StopCondition")
    }
}

/// A work budget, measured in the keyspace's unit of work: the cost of reading one record. Work is
/// charged before it is done.
#[derive(Clone, Debug)]
pub struct WorkBudget {
    steps: u64,
    steps_max: u64,
    interrupt: Option<StopCondition>,
}

impl WorkBudget {
    /// Creates a budget that allows the work of reading `records_max` records.
    pub fn new(records_max: u64) -> Self {
        Self { steps: 0, steps_max: records_max.saturating_mul(RECORD_STEPS), interrupt: None }
    }

    /// Makes the budget run out soon after `interrupt` is due, even within one large document.
    #[must_use]
    pub fn with_interrupt(self, interrupt: Option<StopCondition>) -> Self {
        Self { interrupt, ..self }
    }

    /// Returns the work done so far, rounded up to whole records.
    pub fn records(&self) -> u64 {
        self.steps.div_ceil(RECORD_STEPS)
    }

    pub(crate) fn charge(&mut self, steps: usize) -> Result<(), Error> {
        let total = self.steps.saturating_add(steps as u64);
        let is_interrupted = total / INTERRUPT_STEPS != self.steps / INTERRUPT_STEPS
            && self.interrupt.as_ref().is_some_and(StopCondition::is_due);
        if total > self.steps_max || is_interrupted {
            return Err(Error::budget());
        }
        self.steps = total;
        Ok(())
    }
}
