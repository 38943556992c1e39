//! Queues the replicas of a node for work that only one of them may perform at a time.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A FIFO queue of [`ExclusiveWorkTicket`] numbers. Clones share the queue across threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExclusiveWorkQueue(Arc<Mutex<BTreeSet<u64>>>);

impl ExclusiveWorkQueue {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Joins the end of the queue.
    pub(crate) fn join(&self) -> ExclusiveWorkTicket {
        let mut numbers = self.lock();
        let number = numbers.last().map_or(0, |last| last + 1);
        numbers.insert(number);
        ExclusiveWorkTicket { line: self.clone(), number }
    }
}

/// A position in the queue, held until it is dropped.
#[derive(Debug)]
pub(crate) struct ExclusiveWorkTicket {
    line: ExclusiveWorkQueue,
    number: u64,
}

impl ExclusiveWorkTicket {
    /// True if this ticket is at the head of the queue, where it stays until it is dropped.
    pub(crate) fn is_first(&self) -> bool {
        self.line.lock().first() == Some(&self.number)
    }
}

impl Drop for ExclusiveWorkTicket {
    fn drop(&mut self) {
        self.line.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exclusive_work_queue_is_fifo_and_skips_dropped_waiters() {
        let line = ExclusiveWorkQueue::default();
        let (busy, leaving, waiting) = (line.join(), line.join(), line.join());
        drop(leaving);
        assert!(busy.is_first() && !waiting.is_first());
        drop(busy);
        let again = line.join();
        assert!(waiting.is_first() && !again.is_first());
        drop(waiting);
        assert!(again.is_first());
    }
}
