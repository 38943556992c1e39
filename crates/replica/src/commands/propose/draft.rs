//! Keeps a finished entry (a *draft*) until the blocked clients that it pops for are confirmed to
//! be connected (see [`crate::commands::tickets::probes`]), and then proposes or discards it.
//!
//! The leader builds no other entry meanwhile, because the draft may depend on the state that
//! precedes it.

use std::task::Context;

use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Group, Index, ProposeError, Term};
use quorate_env::Mono;
use quorate_env::clock::Sleep;

use super::trial::{BuiltEntry, ServedClients};
use super::{NextEntryState, Proposer};
use crate::commands::tickets::queue::BlockedCommandQueue;
use crate::commands::write::batch::NextEntryBatches;

/// How the leader determined the contents of a log entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BuildMethod {
    /// The entry was built from the arguments of the writes, without executing them. `housekeeping`
    /// is true if the entry must also remove expired keys and garbage.
    Arguments { housekeeping: bool },
    /// The entry was built by executing the writes speculatively. `is_killed` is true if SCRIPT
    /// KILL was acknowledged meanwhile.
    Trial { is_killed: bool },
}

/// An entry that is complete but not proposed.
pub(crate) struct DraftEntry {
    taken: NextEntryBatches,
    made: BuiltEntry,
    source: BuildMethod,
    /// The IDs (tickets) of all blocked commands that the entry retries.
    tickets: Vec<u64>,
    /// The last log entry when this entry was built. This entry is valid only directly after it.
    last: Option<(Index, Term)>,
    /// When the leader stops waiting for confirmations that the blocked clients are connected.
    deadline: Mono,
    timer: Option<Sleep>,
}

impl DraftEntry {
    /// Returns the draft's batches, and whether one of their scripts was killed.
    pub(super) fn cancel(self, queue: &mut BlockedCommandQueue) -> (NextEntryBatches, bool) {
        queue.give_back(&self.taken.attempts);
        queue.reserve_unconfirmed(&self.tickets);
        (self.taken, self.source == BuildMethod::Trial { is_killed: true })
    }
}

impl Proposer<'_> {
    /// Proposes `made` as soon as the blocked clients that it serves are confirmed to be connected.
    /// Returns false if the log cannot accept the entry yet.
    pub(super) fn submit_draft(
        &mut self,
        taken: NextEntryBatches,
        made: BuiltEntry,
        source: BuildMethod,
    ) -> bool {
        let tickets = [&taken.attempts.tickets[..], &made.served.carried].concat();
        let last = self.on.group().map(Group::last);
        let deadline = self.probe(&tickets);
        let draft = DraftEntry { taken, made, source, tickets, last, deadline, timer: None };
        // An entry that waits for confirmations needs another iteration of the event loop, which
        // starts its timer.
        self.resolve_draft(draft) || !self.next_entry.is_idle()
    }

    /// Checks again whether the entry that waits for confirmations from blocked clients can be
    /// proposed. Returns true if the leader can build the next entry.
    pub(super) fn poll_draft(&mut self, cx: &mut Context<'_>) -> bool {
        let NextEntryState::Draft(mut draft) = std::mem::take(self.next_entry) else {
            unreachable!("only a draft waits for confirmations")
        };
        let timer =
            draft.timer.get_or_insert_with(|| self.on.env.clock.sleep_until(draft.deadline));
        if timer.as_mut().poll(cx).is_ready() {
            draft.deadline = Mono::default();
        }
        self.resolve_draft(*draft)
    }

    /// Proposes or discards the entry `draft`, or keeps it until its blocked clients are confirmed
    /// to be connected. Returns true if the leader can build the next entry.
    fn resolve_draft(&mut self, draft: DraftEntry) -> bool {
        let queue = &mut *self.queue;
        let may_carry = queue.may_carry(&draft.made.served.carried);
        if matches!(draft.source, BuildMethod::Trial { .. }) {
            queue.carries_none = !may_carry;
        }
        let is_wanted = may_carry && queue.still_wants(&draft.taken.attempts);
        let is_confirmed = draft.tickets.iter().all(|ticket| queue.is_confirmed(*ticket));
        if is_wanted && !is_confirmed && self.on.now() < draft.deadline {
            *self.next_entry = NextEntryState::Draft(Box::new(draft));
            return false;
        }
        // A full disk may stay full, so do not wait for space. The proposal then fails, and the
        // entry's clients receive an error.
        let is_accepted = self.on.group().is_some_and(|group| {
            matches!(group.accepts(draft.made.entry.len()), Ok(()) | Err(ProposeError::Full))
        });
        let is_current = self.on.group().map(Group::last) == draft.last;
        if is_wanted && is_confirmed && is_accepted && is_current {
            self.propose_draft(draft);
        } else {
            NextEntryState::Draft(Box::new(draft)).abandon(self.on, &mut self.writes, self.queue);
        }
        is_accepted
    }

    fn propose_draft(&mut self, DraftEntry { mut taken, made, source, .. }: DraftEntry) {
        if let Some(kept) = made.kept.filter(|_| taken.attempts.is_empty()) {
            self.writes.restore_after(&mut taken, kept, self.on.now());
        }
        let ServedClients { carried, has_left, unfit, has_refused } = &made.served;
        let queue = &mut *self.queue;
        queue.carry(carried, &mut taken.attempts);
        queue.has_left_clients = *has_left && !planted::is(PlantedBug::LeftClientsOvertaken);
        queue.gives_way = *has_refused;
        unfit.iter().for_each(|ticket| queue.let_go_first(*ticket));
        self.propose_entry(taken, made, source);
    }
}
