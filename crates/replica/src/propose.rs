//! Decides when the leader proposes its next entry, and assembles the entry from pending writes,
//! retries of blocked commands, housekeeping and evictions.
//!
//! An entry whose effects follow from its arguments is proposed immediately. Any other entry first
//! gets a speculative [`trial`] execution, which may cut the entry short. The remaining parts go
//! into a later entry. An entry that pops for blocked clients remains a [`draft`] until those
//! clients are confirmed to be still waiting.

pub(crate) mod carried;
pub(crate) mod draft;
pub(crate) mod free_space;
pub(crate) mod trial;
pub(crate) mod trying;

use std::sync::Arc;
use std::task::Context;

use quorate_api::Error;
use quorate_consensus::ProposeError;

use self::carried::{BlockedCommandRetries, CARRIED_FORMAT};
use self::draft::DraftBuildMethod;
use self::free_space::{FreeSpace, GrowthBounds};
use self::trial::{BlockedClientsView, BuiltEntry, ServedClients};
use self::trying::{TrialEntryInput, TrialResult};
use crate::apply::machine::ReplyOwner;
use crate::effects::FatalError;
use crate::entry::{self, EntryCost, WorkEstimate};
use crate::frames::ForwardRefusal;
use crate::local::ReplicaContext;
use crate::replica::Replica;
use crate::tickets::queue::ATTEMPTS_MAX;
use crate::tickets::queue::RetryBatch;
use crate::tickets::waiting::BlockedCommandIndex;
use crate::write::batch::PendingWrites;
use crate::write::batch::{EntryBatches, LostBatch, ProposedEntry, RetainedBatch};
use crate::write::cleaning::indexing_step;
use crate::write::writes::{FULL, answer_lost, refuse};

impl Replica {
    /// Proposes or forwards the waiting writes, if possible.
    pub fn send_writes(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        if !self.staging.is_idle() {
            self.staging.advance(&mut self.local, &mut self.writes, cx);
        }
        if self.is_elected() {
            return self.propose(cx);
        }
        Ok(self.writes.has_open() && self.writes.forward(&mut self.local, cx))
    }

    fn propose(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        if self.draft.is_some() {
            return Ok(self.poll_draft(cx));
        }
        if self.keyspace().eviction_policy().evicts()
            && let Some(has_proposed) = self.evict_for_batch()
        {
            return Ok(has_proposed);
        }
        let wanted = self.is_timestamp_wanted();
        let has_attempts = self.is_leading()
            && self.tickets.queue.is_ready(self.local.keyspace())
            && !self.do_attempts_give_way();
        let has_writes = has_attempts || self.writes.has_any();
        // An entry for housekeeping alone would only delay the clients that were just answered and
        // are about to write again.
        let cleans = self.cleanup.is_wanted(&*self.local.env.clock)
            && (has_writes || !self.writes.group_commit.expects_anybody(&*self.local.env.clock));
        if !(has_writes || cleans || wanted) || !self.is_leading() {
            return Ok(false);
        }
        // Check this before any wait, so that while one entry waits for disk space, later writes
        // are refused at once.
        if self.takes_no_entries() {
            return Ok(self.writes.refuse_full(&mut self.local));
        }
        if self.writes.refuse_growth(&mut self.local) {
            return Ok(true);
        }
        // Writes wait for disk space, unless a read needs the entry for its timestamp.
        if self.local.disk_share.is_sparing() && has_writes && !wanted {
            return Ok(false);
        }
        let Some(group) = &self.local.group else { return Ok(false) };
        // A trial execution needs the state that precedes its entry, so all earlier entries must be
        // applied. Retries of blocked commands take priority over other writes.
        let is_applied = group.last().0 == self.applied();
        let has_trial = if has_attempts {
            self.tickets.queue.needs_trial
        } else {
            self.writes.needs_trial || self.writes.next_has_scripts()
        };
        let needs_state = has_trial || self.tickets.queue.has_left_clients;
        let waits = self.scripts.is_trying() || (needs_state && !is_applied);
        // If this event loop iteration has used its budget, an expensive write waits for the next
        // iteration, so that heartbeats are sent before its entry is built.
        let waits =
            waits || (self.is_turn_spent() && self.writes.next_work().cost == EntryCost::Long);
        // Only one entry is written to the local disk at a time. Later writes form the next entry.
        if waits
            || group.is_writing()
            || (has_writes && !has_attempts && !wanted && self.writes.gathers_on(&self.local, cx))
        {
            return Ok(false);
        }
        let Some(group) = &mut self.local.group else { return Ok(false) };
        match group.accepts(self.writes.next_bytes()) {
            Ok(()) => {}
            Err(ProposeError::Full) => return Ok(self.writes.refuse_full(&mut self.local)),
            Err(ProposeError::Busy | ProposeError::NotLeader | ProposeError::TooLarge) => {
                return Ok(false);
            }
        }
        self.propose_next(is_applied, cleans)
    }

    fn do_attempts_give_way(&self) -> bool {
        self.tickets.queue.gives_way && self.writes.has_any()
    }

    /// Builds the next entry, or starts its trial execution. Returns false if the entry must wait.
    fn propose_next(&mut self, is_applied: bool, cleans: bool) -> Result<bool, FatalError> {
        // Check again: the log may just have found its disk short of space, and a trial would
        // answer that with `OOM`.
        if self.writes.refuse_growth(&mut self.local) {
            return Ok(true);
        }
        let (on, writes) = (&self.local, &self.writes);
        let space = self.limit.free_space(on, writes, self.eviction.admits_at.is_some());
        let attempts_max = if self.do_attempts_give_way() { 0 } else { ATTEMPTS_MAX };
        let queue = &mut self.tickets.queue;
        let mut attempts = queue.take_ready(attempts_max);
        let waiting = Some(&*queue.waiting)
            .filter(|waiting| !waiting.places.is_empty() && on.format() >= CARRIED_FORMAT);
        let foresee = |with_writes| foresee((on, writes), waiting, space, &attempts, with_writes);
        let mut foreseen = foresee(true);
        let mut has_trial = foreseen.is_none() || writes.next_has_scripts();
        // No write may overtake a blocked client that can be served, or delay it with a trial.
        let goes_alone =
            !attempts.is_empty() && (has_trial || queue.has_left_clients || queue.has_more());
        if goes_alone {
            foreseen = foresee(false).filter(|_| !queue.has_left_clients);
            has_trial = foreseen.is_none();
        }
        let has_clients = waiting.is_some();
        let waits = has_trial && (!is_applied || self.is_turn_spent());
        let queue = &mut self.tickets.queue;
        queue.needs_trial = waits && goes_alone;
        self.writes.needs_trial = waits && !goes_alone && foreseen.is_none();
        if has_trial {
            queue.give_back(&attempts);
            if waits {
                return Ok(false);
            }
            // Retry at most one blocked command. The trial finds the other blocked clients itself,
            // in the order in which they can be served.
            attempts = queue.take_ready(usize::from(goes_alone));
        }
        queue.gives_way = false;
        self.eviction.note_entry();
        self.local.count_arguments(self.writes.next_work().args + attempts.work.args);
        let batches = if goes_alone { None } else { self.writes.take_next() };
        let taken = batches.unwrap_or_default().behind(attempts);
        match foreseen {
            Some((carried, bounds)) if !has_trial => {
                Ok(self.propose_untried(taken, carried, bounds, cleans))
            }
            foreseen => {
                let known = foreseen.filter(|(carried, _)| carried.is_empty()).map(|it| it.1);
                self.try_out(taken, space, known, has_clients)
            }
        }
    }

    fn propose_untried(
        &mut self,
        mut taken: EntryBatches,
        carried: BlockedCommandRetries,
        bounds: GrowthBounds,
        cleans: bool,
    ) -> bool {
        if taken.attempts.is_empty() && carried.tickets.is_empty() {
            let mut entry = taken.encode_for_good(carried.work.cost);
            self.seal(&mut entry);
            self.tickets.queue.has_left_clients = false;
            self.propose_taken(
                taken,
                BuiltEntry { entry, bounds, ..BuiltEntry::default() },
                DraftBuildMethod::Arguments { cleans },
            );
            return true;
        }
        let mut entry = taken.encode(carried.work.cost);
        self.seal(&mut entry);
        let entry = carried.put_into(entry);
        let served = ServedClients { carried: carried.tickets, ..ServedClients::default() };
        let made = BuiltEntry { entry, bounds, served, ..BuiltEntry::default() };
        self.submit_draft(taken, made, DraftBuildMethod::Arguments { cleans })
    }

    /// Starts the trial execution of `taken`. `has_clients` is true if it may unblock clients.
    fn try_out(
        &mut self,
        taken: EntryBatches,
        space: FreeSpace,
        known: Option<GrowthBounds>,
        has_clients: bool,
    ) -> Result<bool, FatalError> {
        // Mark the entry's cost now, because the cost of retrying blocked commands depends on the
        // state, and the trial can't add this mark later.
        let mut entry =
            taken.encode(if has_clients { EntryCost::ByState } else { EntryCost::Short });
        self.seal(&mut entry);
        let queue = &self.tickets.queue;
        let clients = has_clients.then(|| BlockedClientsView {
            waiting: Arc::clone(&queue.waiting),
            supplied: if taken.attempts.is_empty() { Vec::new() } else { queue.supplied() },
            may_carry: !queue.carries_none,
        });
        let plan = TrialEntryInput { bytes: entry.into(), space, known, clients };
        let tried = self.scripts.try_entry(&mut self.local, taken, plan);
        tried.map_or(Ok(true), |outcome| self.end_trial(outcome))
    }

    /// Submits the entry that a trial has built, or requeues its batches and returns false.
    pub(crate) fn end_trial(&mut self, outcome: TrialResult) -> Result<bool, FatalError> {
        let TrialResult { taken, made, is_killed } = outcome;
        if let Ok(Some(made)) = made {
            return Ok(self.submit_draft(taken, made, DraftBuildMethod::Trial { is_killed }));
        }
        self.give_back(taken, is_killed);
        made.map(|_| false).map_err(|error| FatalError(error.to_string()))
    }

    /// Abandons the running trial or the draft, because this node has lost leadership or is
    /// stopping.
    pub(crate) fn give_up_trial(&mut self) {
        if let Some(draft) = self.draft.take() {
            self.discard_draft(draft);
        }
        if let Some(TrialResult { taken, is_killed, .. }) = self.scripts.give_up() {
            self.give_back(taken, is_killed);
        }
    }

    /// Requeues batches that were certainly not proposed. If one of their scripts was killed,
    /// rejects the writes instead, because the script would restart here or on the next leader.
    fn give_back(&mut self, taken: EntryBatches, is_killed: bool) {
        self.tickets.queue.give_back(&taken.attempts);
        self.writes.give_back(taken);
        if is_killed {
            self.writes.refuse_as_busy(&mut self.local);
        }
    }

    /// Runs before each entry, unless the policy is `noeviction`. Returns `None` if the entry may
    /// be built. Otherwise its writes must wait, and the result tells whether an entry for eviction
    /// or housekeeping was proposed instead.
    fn evict_for_batch(&mut self) -> Option<bool> {
        let (on, is_busy) = (&self.local, self.apply_queue.is_busy());
        let holds = self.eviction.holds_writes(on, &self.writes, &mut self.cleanup, is_busy)?;
        let cleans = self.cleanup.is_wanted(&*on.env.clock);
        // Housekeeping, and reads that need a timestamp, must not wait behind the held writes.
        if !(self.eviction.has_victims() || (holds && (cleans || on.is_timestamp_wanted()))) {
            return holds.then_some(false);
        }
        let group = self.local.group.as_mut()?;
        match group.accepts(0) {
            Err(ProposeError::Full) => None,
            // Never propose during a trial execution, because the trial's entry must get the next
            // index.
            Ok(()) if !group.is_writing() && !self.scripts.is_trying() => {
                let next = group.last().0.next();
                let mut entry = self.eviction.entry_of_victims(&self.local, next);
                self.seal(&mut entry);
                self.propose_taken(
                    EntryBatches::default(),
                    BuiltEntry { entry, ..BuiltEntry::default() },
                    DraftBuildMethod::Arguments { cleans },
                );
                Some(true)
            }
            _ => Some(false),
        }
    }

    /// Gives an entry its timestamp and its seed.
    fn seal(&mut self, entry: &mut [u8]) {
        let ReplicaContext { timestamp, timestamp_wanted_ms, env, .. } = &mut self.local;
        let timestamp_ms = timestamp.now_ms(&*env.clock).max(std::mem::take(timestamp_wanted_ms));
        entry::seal(entry, timestamp_ms, env.rng.next_u64());
    }

    /// Proposes the entry `made`, which was built from the batches `taken` and has its timestamp.
    fn propose_taken(&mut self, taken: EntryBatches, made: BuiltEntry, source: DraftBuildMethod) {
        assert!(!self.scripts.is_trying(), "an entry would change what the trial has read");
        let BuiltEntry { entry: mut bytes, messages, bounds, .. } = made;
        let EntryBatches { attempts, mut batch, inbound } = taken;
        let waiters = std::mem::take(&mut batch.waiters);
        let placed = batch.placed.take();
        let Self { local: on, writes, cleanup, .. } = self;
        let Some(next) = on.group().map(|group| group.last().0.next()) else { return };
        let since = on.now();
        if cleanup.go_with(bytes.len())
            || matches!(source, DraftBuildMethod::Arguments { cleans: true })
        {
            let mut round = cleanup.begin(next, since, on.keyspace().records_put());
            round.indexing = indexing_step(on, round.clear_max).unwrap_or_default();
            entry::put_housekeep(&mut bytes, round);
        }
        let answers = waiters.len() + inbound.iter().map(|one| one.answers).sum::<usize>();
        if answers > 0 {
            writes.group_commit.start_over();
        }
        let ours = placed.clone().map(|placed| (ReplyOwner::Proposer, placed));
        self.apply_queue.fetch_early(on, next, &bytes, ours.as_slice());
        let Some(group) = &mut on.group else { return };
        match group.propose(bytes) {
            Ok((index, term)) => {
                // A killed script must not start again on the next leader.
                let is_killed = source == DraftBuildMethod::Trial { is_killed: true };
                let proposed = ProposedEntry {
                    index,
                    term,
                    waiters,
                    placed,
                    retained: if is_killed { None } else { RetainedBatch::new(batch, group) },
                    answers,
                    messages,
                    bounds,
                    since,
                    has_timed_out: false,
                };
                writes.proposed.push_back(proposed);
            }
            Err(error) => {
                cleanup.forget();
                self.tickets.queue.give_back(&attempts);
                let (reason, why) = match error {
                    ProposeError::Full => (FULL.into(), ForwardRefusal::Full),
                    ProposeError::TooLarge => (error.to_string(), ForwardRefusal::TooLarge),
                    ProposeError::Busy | ProposeError::NotLeader => {
                        (error.to_string(), ForwardRefusal::Busy)
                    }
                };
                answer_lost(on, [LostBatch { waiters, placed }], &Error::not_applied(reason));
                refuse(on, inbound, why);
                // A member applies a rejection to its whole batch, so any remainder of that batch
                // that is still queued here must not execute.
                refuse(on, writes.take_inbound(), why);
            }
        }
    }
}

/// Predicts which blocked clients the next entry serves and how much it adds to the data; `None` if
/// only a trial can tell. The entry has `attempts` and, if `with_writes`, the next writes.
fn foresee(
    (on, writes): (&ReplicaContext, &PendingWrites),
    waiting: Option<&BlockedCommandIndex>,
    space: FreeSpace,
    attempts: &RetryBatch,
    with_writes: bool,
) -> Option<(BlockedCommandRetries, GrowthBounds)> {
    let mut carried = BlockedCommandRetries::default();
    if let Some(waiting) = waiting {
        let mut work = if with_writes { writes.next_work() } else { WorkEstimate::default() };
        work.add(attempts.work);
        let batches = writes.next_parts().filter(|_| with_writes);
        let batches = &mut std::iter::once(&*attempts.parts).chain(batches);
        carried = BlockedCommandRetries::of_plain_pushes(waiting, on.keyspace(), batches, work)?;
    }
    let bounds = space.bounds(on, writes, attempts, with_writes.then_some(&carried))?;
    Some((carried, bounds))
}
