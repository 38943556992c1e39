//! Proves again and again that this node has applied the latest writes.
//!
//! A cached read asks nobody, so silence must mean that nothing has changed. A node may hear of no
//! change for many reasons: it is cut off, has been deposed, waits for a snapshot, has a full disk
//! or a backlog. One linearizable read covers them all. When it is answered from this node's state,
//! every write that was acknowledged before it began has been applied here.

use std::task::{Context, Poll, Waker};

use quorate_api::OwnedCall;
use quorate_env::Mono;
use quorate_replica::{Pipeline, Replica};

use crate::backup::passed;

/// A proof lasts for so many election timeouts, so that caches survive a change of leader.
const PROOF_TIMEOUTS: u32 = 3;
/// So many reads are made in one election timeout.
const READS_PER_TIMEOUT: u32 = 2;

/// The proof that this node is up to date. Its clock keeps counting while the machine sleeps.
pub(super) struct Freshness {
    session: Pipeline,
    /// When the latest read began.
    asked_at: Mono,
    /// When the latest successful read began.
    proven_at: Mono,
}

impl Freshness {
    /// Starts out as proven, because nothing is cached yet. The first read then gets the usual
    /// time.
    pub(super) fn new(replica: &Replica) -> Self {
        let now = replica.boottime();
        Self { session: replica.open_session(), asked_at: now, proven_at: now }
    }

    /// On each tick: false when the last proof is too old.
    pub(super) fn holds(&mut self, replica: &mut Replica) -> bool {
        let (now, timeout) = (replica.boottime(), replica.election_timeout());
        let answer = self.session.poll_weighed(&mut Context::from_waker(Waker::noop()));
        // A follower with a full disk lets the leader answer its reads, which proves nothing here.
        let has_passed = matches!(answer, Poll::Ready((answer, _)) if passed(&answer).is_ok());
        if has_passed && self.session.seen() <= replica.applied().0 {
            self.proven_at = self.asked_at;
        }
        if self.session.outstanding() == 0
            && now.since(self.asked_at) >= timeout / READS_PER_TIMEOUT
        {
            // DBSIZE names no key, so it can't overtake a long entry that is still being applied.
            let read = OwnedCall::new(["DBSIZE"]).expect("a command of the table");
            self.asked_at = now;
            replica.submit(&self.session, &read.as_call());
        }
        now.since(self.proven_at) <= timeout * PROOF_TIMEOUTS
    }
}
