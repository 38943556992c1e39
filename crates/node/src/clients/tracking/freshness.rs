//! Verifies periodically that this node has applied the latest writes.
//!
//! A client reads its cache without contacting a node, so the absence of invalidations must mean
//! that nothing has changed. However, a node can miss changes because it is partitioned, has been
//! deposed, is waiting for a snapshot, or has a full disk or a backlog. One linearizable read
//! detects all of these cases: if the read is served from this node's state, the node has applied
//! every write that was acknowledged before the read started.

use std::task::{Context, Poll, Waker};

use quorate_api::OwnedCall;
use quorate_env::Mono;
use quorate_replica::{Replica, SharedSession};

use crate::context::internal_session::passed;

/// After a successful linearizable read, the node counts as up to date for this many election
/// timeouts, so that client caches survive a leader change.
const VALIDITY_TIMEOUTS: u32 = 3;
/// The number of linearizable probe reads per election timeout.
const READS_PER_TIMEOUT: u32 = 2;

/// Checks with periodic linearizable reads that this node is up to date. It uses a clock that keeps
/// running while the host is suspended.
pub(super) struct StalenessProbe {
    session: SharedSession,
    /// When the latest probe read started.
    probed_at: Mono,
    /// When the latest successful probe read started.
    confirmed_at: Mono,
}

impl StalenessProbe {
    /// The node initially counts as up to date, because clients have cached nothing yet. The first
    /// probe read therefore has as much time to succeed as later ones.
    pub(super) fn new(replica: &Replica) -> Self {
        let now = replica.boottime();
        Self { session: replica.open_session(), probed_at: now, confirmed_at: now }
    }

    /// Polls the pending probe read, and starts the next one when it is due. Returns false if the
    /// last successful read is too old to show that this node is up to date. Called on each tick.
    pub(super) fn check(&mut self, replica: &mut Replica) -> bool {
        let now = replica.boottime();
        let timeout = replica.election_timeout();
        let answer = self.session.poll_weighed(&mut Context::from_waker(Waker::noop()));
        // A follower with a full disk lets the leader serve its reads, so a successful read only
        // counts if this node has also applied the index that the read saw.
        let has_succeeded = matches!(answer, Poll::Ready((answer, _)) if passed(&answer).is_ok());
        if has_succeeded && self.session.seen() <= replica.applied().0 {
            self.confirmed_at = self.probed_at;
        }
        if self.session.outstanding() == 0
            && now.since(self.probed_at) >= timeout / READS_PER_TIMEOUT
        {
            // DBSIZE is not limited to specific keys, so it cannot overtake a long-running log
            // entry that is still being applied.
            let read = OwnedCall::new(["DBSIZE"]).expect("a command of the table");
            self.probed_at = now;
            replica.submit(&self.session, &read.as_call());
        }
        now.since(self.confirmed_at) <= timeout * VALIDITY_TIMEOUTS
    }
}
