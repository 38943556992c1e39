//! Starts the writes of the sessions that wait for admission.

use quorate_api::Error;

use super::Replica;
use crate::context::admission::AdmissionControl;
use crate::context::session::SharedSession;
use crate::state::rights::has_moved;

/// The write cost that one waiting session may start before the next session is served.
const TURN_COST: u64 = 16 * 1024;
/// The number of log entries over which the writes of a full admission window are spread, if the
/// local disk keeps up. A follower stores an entry only when all of it has arrived, so a window
/// that travels as one entry would leave the network idle for a whole round trip.
const ENTRIES_PER_WINDOW: u64 = 4;

impl Replica {
    /// Adds a session to the admission queue if its next write waits only for admission.
    pub(crate) fn await_turn(&mut self, session: &SharedSession) {
        if let Some((flow, cost)) = session.join_queue(&self.reads.views) {
            self.admission.turns.push(flow, cost, session.clone());
            self.admission.window.set_contended(true);
            if session.is_next_held_withdrawn() {
                self.withdraw(session);
            }
        }
    }

    /// Resizes the admission window, and fills it with waiting writes. Returns whether any waiting
    /// session was served.
    #[inline]
    pub(crate) fn admit_waiting(&mut self) -> bool {
        let AdmissionControl { window, sizing, turns, .. } = &mut self.admission;
        sizing.observe(window, || self.local.now());
        let has_turns = !turns.is_empty() && window.has_space();
        if has_turns {
            self.give_turns();
        }
        has_turns
    }

    #[inline(never)]
    fn give_turns(&mut self) {
        let now = self.now();
        let entry_cost = self.admission.window.size.get() / ENTRIES_PER_WINDOW;
        // If writes are waiting for the local disk, more entries would only cost more syncs.
        let disk_keeps_up = (self.writes.unsent_bytes() as u64) < entry_cost / 2;
        let mut entry_end = disk_keeps_up.then(|| self.admission.window.admitted() + entry_cost);
        while self.admission.window.has_space()
            && let Some((flow, session)) = self.admission.turns.begin(now)
        {
            let before = self.admission.window.admitted();
            if entry_end.take_if(|end| before >= *end).is_some() {
                self.writes.close_only_batch();
            }
            if session.reject_moved(|part| has_moved(self.local.catalog(), part)) {
                self.go_on(&session);
            }
            session.set_credit(TURN_COST);
            self.release_writes(&session);
            session.set_credit(0);
            let served = self.admission.window.admitted() - before;
            let next_cost = session.next_write_cost(&self.reads.views);
            if next_cost.is_none() {
                session.leave_queue();
            }
            self.admission.turns.end(&flow, served, next_cost.map(|cost| (cost, session)));
        }
        self.admission.window.set_contended(!self.admission.turns.is_empty());
    }

    /// Implements [`quorate_api::Session::withdraw`].
    pub fn withdraw(&mut self, session: &SharedSession) {
        session.mark_withdrawn();
        // Keep a lone session queued: it delays nobody, and its client may only have half-closed.
        if self.admission.turns.has_single_session() || !self.dequeue(session) {
            return;
        }
        session.forget_held(&Error::not_applied(
            "the client stopped sending while this command was waiting for its turn on a busy \
             node; keep the connection open until the reply arrives",
        ));
    }

    /// Implements [`quorate_api::Session::discard`].
    pub fn discard(&mut self, session: &SharedSession) {
        self.dequeue(session);
        session.forget_held(&Error::not_applied("the connection was killed"));
    }

    /// Removes a session from the admission queue. Returns false if the session was not queued.
    fn dequeue(&mut self, session: &SharedSession) -> bool {
        let Some(flow) = session.leave_queue() else { return false };
        self.admission.turns.withdraw(&flow, |other| other.is_same(session), self.local.now());
        self.admission.window.set_contended(!self.admission.turns.is_empty());
        true
    }

    /// Returns the cost of the clients' writes that are admitted but not yet answered.
    pub fn admitted_cost(&self) -> u64 {
        self.admission.window.outstanding()
    }
}
