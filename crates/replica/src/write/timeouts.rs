//! Fails the writes that have waited too long. A blocking pop has a longer timeout than the other
//! writes of its batch, because an element that is popped after the pop has timed out would be
//! lost. So does the write of a job queue worker, because the worker would abandon its job after an
//! error.

use std::sync::Arc;

use quorate_api::{Error, Transaction};
use quorate_consensus::planted::{self, Planted};
use quorate_env::Mono;

use crate::disk_state::DiskState;
use crate::entry;
use crate::local::ReplicaContext;
use crate::session::ReplyHandle;
use crate::tickets::lifecycle::awaits_outcome;
use crate::write::batch::lifecycle::{BatchTimeoutState, FirstAttemptOrRetry};
use crate::write::batch::{LostBatchWaiters, PendingWrites};
use crate::write::placed::InterleavedReads;
use crate::write::writes::answer_lost;

impl PendingWrites {
    /// On each tick: fails the writes that have waited too long. Returns whether there were any.
    pub(crate) fn expire(&mut self, on: &mut ReplicaContext, is_trying: bool) -> bool {
        let now = on.now();
        let brief = on.patience();
        let mut lost = Vec::new();
        // Writes that wait behind a script don't time out here: `refuse_if_busy` limits their wait.
        while !is_trying && self.oldest().is_some_and(|since| now.since(since) > brief) {
            lost.extend(self.pop());
        }
        let has_unsent = !lost.is_empty();
        if has_unsent {
            let error = unsent_error(on);
            answer_lost(on, lost, &error);
        }
        // A write that may have been proposed gets the longer timeout, because a leader may still
        // commit it.
        let patience = on.long_patience();
        let overdue = |since: Mono| now.since(since) > patience;
        if planted::is(Planted::ForwardRetried) {
            let hasty = |since: Mono| now.since(since) > on.settings.patience / 4;
            for (_, mut sent) in self.take_sent(|sent| hasty(sent.since)) {
                sent.batch.submission = FirstAttemptOrRetry::First;
                self.restore(sent.batch);
            }
        }
        let unknown = Error::unknown("no majority confirmed this write in time");
        let unknown = if planted::is(Planted::TimeoutIsNotApplied) {
            Error::not_applied("no majority confirmed this write in time")
        } else {
            unknown
        };
        let mut late = Vec::new();
        for proposed in self.proposed.iter_mut().filter(|proposed| overdue(proposed.since)) {
            let batch = (&mut *proposed.waiters, &proposed.placed);
            if expire_partly(on, batch, (proposed.since, &mut proposed.wait), &mut late) {
                continue;
            }
            // The entry stays in `self.proposed`, because it may still be applied.
            let waiters = std::mem::take(&mut proposed.waiters);
            late.push(LostBatchWaiters { waiters, placed: proposed.placed.take() });
        }
        let gone = self.take_sent(|sent| {
            let batch = (&mut *sent.batch.waiters, &sent.batch.placed);
            overdue(sent.since)
                && !expire_partly(on, batch, (sent.since, &mut sent.wait), &mut late)
        });
        late.extend(gone.into_iter().map(|(_, sent)| LostBatchWaiters::from(sent.batch)));
        let has_late = late.iter().any(|lost| !lost.waiters.is_empty());
        answer_lost(on, late, &unknown);
        self.resolve_lost_batches(on);
        has_unsent || has_late
    }

    /// Forwards an empty transaction if forwarded batches are unanswered and none has been sent for
    /// a while. A batch may have been lost with its connection, which only becomes certain when a
    /// later batch is applied.
    fn resolve_lost_batches(&mut self, on: &ReplicaContext) {
        let is_recent = |since: Mono| on.now().since(since) < on.settings.patience / 2;
        let is_idle = !self.has_open() && !self.any_sent(|sent| is_recent(sent.since));
        if is_idle && self.any_sent(|sent| sent.term == on.term()) && on.is_served() {
            self.push_unawaited(on, |out| entry::put_transaction(out, &Transaction::default()));
        }
    }
}

/// Moves the reply handles of an overdue batch to `late`, except for the blocking pops and the
/// commands of job queue workers that may wait longer. Returns false, and moves nothing, if the
/// batch has no such command.
fn expire_partly(
    on: &ReplicaContext,
    (waiters, placed): (&mut [ReplyHandle], &Option<Arc<InterleavedReads>>),
    (since, wait): (Mono, &mut BatchTimeoutState),
    late: &mut Vec<LostBatchWaiters>,
) -> bool {
    let pops = waiters.iter().filter(|waiter| waiter.guards_element());
    let awaits_pops = pops.filter(|pop| awaits_outcome(on, pop, since)).count() > 0;
    let awaits_workers = on.now().since(since) <= on.wait_max();
    let is_awaited = |waiter: &ReplyHandle| {
        (awaits_pops && waiter.guards_element()) || (awaits_workers && waiter.is_for_worker())
    };
    if !waiters.iter().any(is_awaited) {
        return false;
    }
    // After the first timeout, the batch also contains placeholders without a client, which must
    // not time out again.
    let is_first =
        std::mem::replace(wait, BatchTimeoutState::PartlyTimedOut) == BatchTimeoutState::Waiting;
    let has_expired =
        |waiter: &ReplyHandle| !is_awaited(waiter) && (is_first || !waiter.is_abandoned());
    if !waiters.iter().any(has_expired) {
        return true;
    }
    let mut expired = Vec::new();
    for waiter in waiters {
        if has_expired(waiter) {
            expired.push(std::mem::replace(waiter, waiter.placeholder()));
        } else if waiter.is_placed() {
            // Add a placeholder, because pipelined reads are matched to their commands by position.
            expired.push(waiter.placeholder());
        }
    }
    late.push(LostBatchWaiters { waiters: expired, placed: placed.clone() });
    true
}

/// Returns the error for a write that has timed out before it was proposed or forwarded.
pub(crate) fn unsent_error(on: &ReplicaContext) -> Error {
    if !on.is_leading() || on.majority_disk_state() == DiskState::Full {
        on.no_leader()
    } else if on.log.borrow().is_short_of_files() {
        Error::not_applied(
            "the leader can't write its log because it has too many files open; close \
             connections, or raise the open file limit",
        )
    } else {
        Error::not_applied(
            "earlier writes have not completed in time, probably because disks are stalled; run \
             `quorate doctor`",
        )
    }
}
