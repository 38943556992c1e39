//! The read-only scripts that run on a lane.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// See the module.
#[derive(Default)]
pub(crate) struct ScriptReads {
    /// A flag for each read number. Setting it stops the script.
    pub(super) killed: BTreeMap<u64, Arc<AtomicBool>>,
}

impl ScriptReads {
    /// The read `number` is back.
    pub(crate) fn end(&mut self, number: u64) {
        self.killed.remove(&number);
    }

    /// Stops the scripts whose clients have gone. An endless one would block the lane, and keep its
    /// state in memory.
    pub(crate) fn keep(&self, is_awaited: impl Fn(u64) -> bool) {
        let forgotten = self.killed.iter().filter(|(number, _)| !is_awaited(**number));
        forgotten.for_each(|(_, killed)| killed.store(true, Ordering::Relaxed));
    }

    /// Stops all running scripts; false if there are none.
    pub(crate) fn kill(&self) -> bool {
        self.killed.values().for_each(|killed| killed.store(true, Ordering::Relaxed));
        !self.killed.is_empty()
    }
}
