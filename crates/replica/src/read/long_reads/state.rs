//! The queue of long reads.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use quorate_env::Mono;
use quorate_keyspace::Frozen;

use crate::session::Waiter;

/// A state that several reads are answered from, one after the other.
pub(super) type Shared = Arc<Mutex<Frozen>>;

/// A read that waits for its turn.
pub(super) struct Postponed {
    pub(super) waiter: Waiter,
    pub(super) part: Vec<u8>,
    pub(super) now_ms: u64,
    pub(super) since: Mono,
    pub(super) state: Shared,
}

/// See the module.
#[derive(Default)]
pub(crate) struct LongReads {
    pub(super) waiting: VecDeque<Postponed>,
    /// The batch of the read that is on the lane.
    pub(super) under_way: Option<u64>,
}

impl LongReads {
    /// Bytes of the reads that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.waiting.iter().map(|read| read.part.len()).sum()
    }

    /// The next read whose client has taken its earlier answers, or has gone.
    pub(super) fn next(&mut self) -> Option<Postponed> {
        let at = self.waiting.iter().position(|read| !read.waiter.is_behind())?;
        self.waiting.remove(at)
    }

    /// True for the batch of the read that is on the lane.
    pub(crate) fn is_under_way(&self, number: u64) -> bool {
        self.under_way == Some(number)
    }

    /// Takes all waiting reads, when the node stops.
    pub(crate) fn take_all(&mut self) -> Vec<Waiter> {
        std::mem::take(&mut self.waiting).into_iter().map(|read| read.waiter).collect()
    }
}
