//! Implements the leader lease, during which the leader may serve reads without contacting a
//! quorum. The lease relies on a bound on clock drift between members.
//!
//! After a message from the leader, a follower votes for no other candidate until an election
//! timeout has passed on *its* monotonic clock. The leader starts the lease at the time at which it
//! *sent* the message that a quorum then acknowledged, which is before any follower received it.
//! The lease is shortened by the maximum drift ([`RATE_BOUND_PERCENT`]). The `in_lease()` of
//! raft-rs counts ticks from the receipt of responses, which is unsafe. See Ongaro's thesis,
//! section 6.4.1.

use std::time::Duration;

use quorate_env::Mono;

use crate::Term;

/// By how much the rates of any two members' monotonic clocks may differ, in percent. NTP slews by
/// at most 0.05 %; virtual machines with broken timers have been seen at a few percent.
pub const RATE_BOUND_PERCENT: u32 = 10;

/// The period during which the leader may serve reads without contacting a quorum.
#[derive(Debug)]
pub(crate) struct LeaderLease {
    length: Duration,
    term: Term,
    until: Mono,
    /// The term in which a leadership transfer began, and which gets no further lease. `TimeoutNow`
    /// may arrive late, and followers vote in the resulting election despite the lease.
    barred: Option<Term>,
}

impl LeaderLease {
    /// Creates the leader's lease for a group whose election timeout is `election_ticks` ticks of
    /// length `tick`. A follower's first tick may come right after the heartbeat, so one tick does
    /// not count.
    pub(crate) fn new(tick: Duration, election_ticks: u32) -> Self {
        let promise = tick * election_ticks.saturating_sub(1);
        let length = promise * (100 - RATE_BOUND_PERCENT) / 100;
        Self { length, term: Term(0), until: Mono::default(), barred: None }
    }

    /// Extends the lease, because a quorum in `term` acknowledged a message sent at `sent`.
    pub(crate) fn acknowledged(&mut self, term: Term, sent: Mono) {
        if self.barred == Some(term) {
            return;
        }
        let until = sent + self.length;
        if self.term != term {
            (self.term, self.until) = (term, until);
        }
        self.until = self.until.max(until);
    }

    /// Gives up the lease for the rest of `term`, before a leadership transfer.
    pub(crate) fn give_up(&mut self, term: Term) {
        self.barred = Some(term);
        self.until = Mono::default();
    }

    pub(crate) fn holds(&self, term: Term, now: Mono) -> bool {
        self.term == term && self.barred != Some(term) && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Mono {
        Mono(Duration::from_millis(ms))
    }

    fn lease() -> LeaderLease {
        LeaderLease::new(Duration::from_millis(10), 11)
    }

    #[test]
    fn a_lease_runs_from_the_send_time_and_ends_before_the_election_timeout() {
        let mut lease = lease();
        lease.acknowledged(Term(3), at(1000));
        assert!(lease.holds(Term(3), at(1089)));
        assert!(!lease.holds(Term(3), at(1090)));
    }

    #[test]
    fn a_lease_does_not_survive_a_change_of_term() {
        let mut lease = lease();
        lease.acknowledged(Term(3), at(1000));
        assert!(!lease.holds(Term(4), at(1001)));
        lease.acknowledged(Term(4), at(500));
        assert!(!lease.holds(Term(4), at(1001)));
    }

    #[test]
    fn a_relinquished_lease_is_not_regained_in_the_same_term() {
        let mut lease = lease();
        lease.acknowledged(Term(3), at(1000));
        lease.give_up(Term(3));
        assert!(!lease.holds(Term(3), at(1001)));
        lease.acknowledged(Term(3), at(1002));
        assert!(!lease.holds(Term(3), at(1003)));
    }
}
