//! What the front-end counts: plain figures for INFO and metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate_api::Status;
use quorate_env::Mono;

use crate::calls::Calls;

/// The most kinds of errors that are counted separately.
const ERROR_KINDS_MAX: usize = 64;

/// The counters of one [`crate::Server`], since start or CONFIG RESETSTAT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Connections open now.
    pub connections: usize,
    /// Connections accepted.
    pub connections_accepted: u64,
    /// Connections refused because there were too many.
    pub connections_refused: u64,
    /// Commands executed.
    pub commands: u64,
    /// Commands executed in the last full second.
    pub commands_per_second: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Error replies by their first word.
    pub errors: BTreeMap<&'static str, u64>,
}

/// The live counters behind [`Stats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) accepted: Cell<u64>,
    pub(crate) refused: Cell<u64>,
    pub(crate) commands: Cell<u64>,
    pub(crate) bytes_in: Cell<u64>,
    pub(crate) bytes_out: Cell<u64>,
    /// Subscribers that read too slowly.
    pub(crate) cut: Cell<u64>,
    errors: RefCell<BTreeMap<&'static str, u64>>,
    /// The figures of each command.
    pub(crate) calls: Calls,
    /// The current second, its commands, and those of the second before.
    rate: Cell<(u64, u64, u64)>,
    /// What the node had counted at the last CONFIG RESETSTAT.
    pub(crate) before: Cell<NodeCounts>,
}

/// Counters of the node, which are never reset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeCounts {
    pub(crate) expired: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl NodeCounts {
    pub(crate) fn of(status: &Status) -> Self {
        let Status { expired_keys: expired, keyspace_hits: hits, keyspace_misses: misses, .. } =
            *status;
        Self { expired, hits, misses }
    }

    /// The growth since `before`. After installing a snapshot, a node may have lower counts.
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            expired: self.expired.saturating_sub(before.expired),
            hits: self.hits.saturating_sub(before.hits),
            misses: self.misses.saturating_sub(before.misses),
        }
    }
}

/// Adds to a counter.
pub(crate) fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get().wrapping_add(count));
}

impl Counters {
    /// Commands executed in one turn of a connection.
    pub(crate) fn count_commands(&self, now: Mono, count: u64) {
        add(&self.commands, count);
        let (second, current, last) = self.rate_at(now);
        self.rate.set((second, current + count, last));
    }

    fn rate_at(&self, now: Mono) -> (u64, u64, u64) {
        let (second, current, last) = self.rate.get();
        match now.0.as_secs().checked_sub(second) {
            Some(0) | None => (second, current, last),
            Some(1) => (second + 1, 0, current),
            Some(more) => (second + more, 0, 0),
        }
    }

    /// An error reply.
    pub(crate) fn count_error(&self, word: &'static str) {
        let mut errors = self.errors.borrow_mut();
        if errors.len() < ERROR_KINDS_MAX || errors.contains_key(word) {
            *errors.entry(word).or_default() += 1;
        }
    }

    /// Starts again from zero. `status` has the node's present counters.
    pub(crate) fn reset(&self, status: &Status) {
        self.before.set(NodeCounts::of(status));
        for counter in [
            &self.accepted,
            &self.refused,
            &self.commands,
            &self.bytes_in,
            &self.bytes_out,
            &self.cut,
        ] {
            counter.set(0);
        }
        self.calls.reset();
        self.errors.borrow_mut().clear();
    }

    /// The figures.
    pub(crate) fn stats(&self, connections: usize, now: Mono) -> Stats {
        Stats {
            connections,
            connections_accepted: self.accepted.get(),
            connections_refused: self.refused.get(),
            commands: self.commands.get(),
            commands_per_second: self.rate_at(now).2,
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
            errors: self.errors.borrow().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_full_second() {
        let counters = Counters::default();
        let at = |ms| Mono(Duration::from_millis(ms));
        counters.count_commands(at(1_100), 5);
        counters.count_commands(at(1_900), 2);
        assert_eq!(counters.stats(0, at(1_999)).commands_per_second, 0);
        assert_eq!(counters.stats(0, at(2_500)).commands_per_second, 7);
        assert_eq!(counters.stats(0, at(3_500)).commands_per_second, 0);
        assert_eq!(counters.stats(0, at(3_500)).commands, 7);
    }
}
