//! Sends writes on: a leader proposes them, and a follower forwards them.

use std::task::Context;

use quorate_api::Error;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{GroupRole, NodeId, ProposeError, Term};

use crate::apply::machine::Owner;
use crate::entry;
use crate::frames::{Frame, Refusal};
use crate::replica::{Replica, Stop};
use crate::scripts::Outcome;
use crate::scripts::trial::Made;
use crate::write::batch::{Batch, Forwarded, Lost, Proposed, Sealed, Sent, Taken};
use crate::write::cleaning::CleanupBatch;

/// Writes that may grow the data get this error first, so that space is left for deletions.
pub(crate) const FULL: &str = quorate_api::error::DISK_FULL;
const SILENT: &str = quorate_api::error::LEADER_SILENT;
const BROKEN: &str = "the way to the leader broke; retry";

impl Replica {
    /// Proposes or forwards the waiting writes, if possible.
    pub fn send_writes(&mut self, cx: &mut Context<'_>) -> Result<bool, Stop> {
        if !self.staging.is_idle() {
            self.with_staging(|staging, on| staging.advance(on, cx));
        }
        let Some(group) = &self.group else { return Ok(false) };
        if group.role() == GroupRole::Leader {
            return self.propose(cx);
        }
        if self.writes.has_open() { Ok(self.forward(cx)) } else { Ok(false) }
    }

    fn propose(&mut self, cx: &mut Context<'_>) -> Result<bool, Stop> {
        if self.machine.keyspace().eviction_policy().evicts()
            && let Some(has_proposed) = self.evict_for_batch()
        {
            return Ok(has_proposed);
        }
        let wanted = self.timestamp_wanted_ms > self.machine.keyspace().timestamp_ms();
        let has_attempts =
            self.is_leading() && self.tickets.queue.is_ready(self.machine.keyspace());
        let has_writes = has_attempts || self.writes.has_any();
        // A round of its own would only delay the clients that were just answered and will write
        // again.
        let cleans = (self.housekeep || self.cleanup.go_on(&*self.env.clock))
            && (has_writes || !self.group_commit.expects_anybody(&*self.env.clock));
        if !(has_writes || cleans || wanted) || !self.is_leading() {
            return Ok(false);
        }
        // Order matters: also while an entry waits for space, the others hear at once that there is
        // none.
        if self.is_engine_full() || self.log.borrow().is_stuck() {
            return Ok(self.refuse_full());
        }
        if self.refuse_growth() {
            return Ok(true);
        }
        // A read that waits for a stamp goes on.
        if self.snapshots.disk_share.is_sparing() && has_writes && !wanted {
            return Ok(false);
        }
        let Some(group) = &mut self.group else { return Ok(false) };
        // A trial must run on the state that its entry will find, so all earlier entries must be
        // applied. Attempts for blocked clients go first.
        let is_applied = group.last().0 == self.machine.applied();
        let has_trial = if has_attempts {
            self.tickets.queue.needs_trial
        } else {
            self.writes.needs_trial || self.writes.next_has_scripts()
        };
        let waits = self.scripts.is_trying() || (has_trial && !is_applied);
        // Only one entry is written to the local disk at a time. Later writes become the next one.
        if waits
            || group.is_writing()
            || (has_writes && !has_attempts && !wanted && self.gathers_on(cx))
        {
            return Ok(false);
        }
        let Some(group) = &mut self.group else { return Ok(false) };
        match group.accepts(self.writes.next_bytes()) {
            Ok(()) => {}
            Err(ProposeError::Full) => return Ok(self.refuse_full()),
            Err(ProposeError::Busy | ProposeError::NotLeader | ProposeError::TooLarge) => {
                return Ok(false);
            }
        }
        self.propose_next(is_applied, cleans)
    }

    /// Makes the next entry, or its trial. False if that has to wait.
    fn propose_next(&mut self, is_applied: bool, cleans: bool) -> Result<bool, Stop> {
        // The log may have found just now that its disk is short. A trial would answer with `OOM`.
        if self.refuse_growth() {
            return Ok(true);
        }
        let (space, attempts) = (self.free_space(), self.tickets.queue.take_ready());
        let mut bounds = self.bounds_of_next(&attempts, &space);
        let mut has_trial = bounds.is_none() || self.writes.next_has_scripts();
        // Blocked clients don't wait for the trial of others' writes.
        let goes_alone = has_trial && !attempts.is_empty();
        if goes_alone {
            bounds = self.bounds_of_attempts(&attempts, &space);
            has_trial = bounds.is_none();
        }
        let waits = has_trial && (!is_applied || self.is_turn_spent());
        self.tickets.queue.needs_trial = waits && goes_alone;
        self.writes.needs_trial = waits && !goes_alone && bounds.is_none();
        if waits {
            self.tickets.queue.give_back(&attempts);
            return Ok(false);
        }
        self.eviction.note_entry();
        let timestamp_ms = self.timestamp.now_ms(&*self.env.clock).max(self.timestamp_wanted_ms);
        let batches = if goes_alone { None } else { self.writes.take_next() };
        let taken = batches.unwrap_or_default().behind(attempts);
        let mut entry = taken.encode();
        entry::seal(&mut entry, timestamp_ms, self.env.rng.next_u64());
        self.timestamp_wanted_ms = 0;
        if has_trial {
            let tried = self.with_scripts(|it, on| it.try_entry(on, taken, entry, (space, bounds)));
            return tried.map_or(Ok(true), |outcome| self.end_trial(outcome));
        }
        let made = Made { entry, bounds: bounds.unwrap_or_default(), ..Made::default() };
        self.propose_taken(taken, made, cleans);
        Ok(true)
    }

    /// Proposes what a trial has made, or puts its batches back; false in that case. The entry may
    /// be larger than what was tried: if the log has no space for it yet, it is tried again later.
    pub(crate) fn end_trial(&mut self, Outcome { mut taken, made }: Outcome) -> Result<bool, Stop> {
        let is_accepted = |made: &Made| {
            self.tickets.queue.still_wants(&taken.attempts)
                && self.group().is_some_and(|group| group.accepts(made.entry.len()).is_ok())
        };
        let made = match made {
            Ok(Some(made)) if is_accepted(&made) => made,
            made => {
                self.give_back(taken);
                return made.map(|_| false);
            }
        };
        if let Some(cut) = made.cut {
            let rest = taken.split_off(cut);
            self.tickets.queue.give_back(&rest.attempts);
            self.writes.give_back_rest(rest);
        }
        self.propose_taken(taken, made, false);
        Ok(true)
    }

    /// This node has lost its lead, or stops.
    pub(crate) fn give_up_trial(&mut self) {
        if let Some(taken) = self.scripts.give_up() {
            self.give_back(taken);
        }
    }

    /// On each tick: refuses the writes that wait for a script which has run for too long.
    pub(crate) fn refuse_if_busy(&mut self) {
        let ran = self.scripts.on_tick(self.now(), &self.writes, &self.links);
        let threshold = self.settings.busy_reply_threshold;
        if !threshold.is_zero() && ran.is_some_and(|ran| ran > threshold) {
            self.refuse_open(&Error::busy());
            self.refuse_inbound(Refusal::Script);
        }
    }

    /// Puts back what was certainly not proposed.
    fn give_back(&mut self, taken: Taken) {
        self.tickets.queue.give_back(&taken.attempts);
        self.writes.give_back(taken);
    }

    /// Proposes the sealed entry that was `made` of what was taken.
    pub(crate) fn propose_taken(&mut self, taken: Taken, made: Made, cleans: bool) {
        let Made { entry: mut bytes, messages, bounds, .. } = made;
        let Some(group) = &self.group else { return };
        let next = group.last().0.next();
        if self.cleanup.go_with(bytes.len()) || cleans {
            self.housekeep = false;
            let (now, records_put) = (self.now(), self.machine.keyspace().records_put());
            let CleanupBatch { expire_max, clear_max } = self.cleanup.begin(next, now, records_put);
            entry::put_housekeep(&mut bytes, expire_max, clear_max);
        }
        let sealed = self.writes.seal(taken, bytes);
        self.propose_sealed(Sealed { messages, bounds, ..sealed });
    }

    /// True while the next batch should gather more.
    fn gathers_on(&mut self, cx: &mut Context<'_>) -> bool {
        let (gathered, on_their_way) = (self.writes.gathered(), self.writes.on_their_way());
        let clock = &*self.env.clock;
        let goes_on = !self.writes.is_sealed()
            && self.group_commit.goes_on(gathered, on_their_way, clock, cx);
        if goes_on && let Some(time) = self.group_commit.nap(gathered, clock.now()) {
            self.env.tasks.nap(time);
        }
        goes_on
    }

    fn propose_sealed(&mut self, sealed: Sealed) {
        let Sealed { bytes, waiters, placed, forwarded, answers, messages, bounds, attempts } =
            sealed;
        assert!(!self.scripts.is_trying(), "an entry would change what the trial has read");
        let since = self.now();
        if answers > 0 {
            self.group_commit.start_over();
        }
        let Some(group) = &mut self.group else { return };
        let ahead = group.last().0.next();
        let ours = placed.clone().map(|placed| (Owner::Proposer, placed));
        self.fetch_early(ahead, &bytes, ours.as_slice());
        let Some(group) = &mut self.group else { return };
        match group.propose(bytes) {
            Ok((index, term)) => {
                let proposed =
                    Proposed { index, term, waiters, placed, answers, messages, bounds, since };
                self.writes.proposed.push_back(proposed);
            }
            Err(error) => {
                self.cleanup.forget();
                self.tickets.queue.give_back(&attempts);
                let reason =
                    if error == ProposeError::Full { FULL.into() } else { error.to_string() };
                self.answer_lost(vec![Lost { waiters, placed }], &Error::not_applied(reason));
                let why = match error {
                    ProposeError::Full => Refusal::Full,
                    ProposeError::TooLarge => Refusal::TooLarge,
                    ProposeError::Busy | ProposeError::NotLeader => Refusal::Busy,
                };
                for (node, number) in forwarded {
                    self.send_frame(node, LinkKind::Control, &Frame::Refused { number, why });
                }
            }
        }
    }

    /// Nothing can be written: say so at once instead of letting clients wait. Reads go on.
    fn refuse_full(&mut self) -> bool {
        let any = self.refuse_open(&Error::not_applied(FULL)) | !self.writes.inbound.is_empty();
        self.refuse_inbound(Refusal::Full);
        any
    }

    /// A write is answered when it is applied here. A follower with a full disk applies nothing, so
    /// it forwards nothing.
    fn refuse_unseen(&mut self) -> bool {
        self.refuse_open(&self.no_space("it can't see what becomes of a write"))
    }

    /// Fails the unsent writes; false if there are none.
    fn refuse_open(&mut self, error: &Error) -> bool {
        let lost: Vec<_> = std::iter::from_fn(|| self.writes.pop()).map(Lost::from).collect();
        let any = !lost.is_empty();
        self.answer_lost(lost, error);
        any
    }

    /// Answers the waiters of lost batches. Writes get `error`. Reads run alone, unless a later
    /// write of their session has overtaken them.
    pub(crate) fn answer_lost(&mut self, lost: Vec<Lost>, error: &Error) {
        let mut reads = Vec::new();
        for Lost { waiters, placed } in lost {
            let Some(placed) = placed else {
                self.answer_all(waiters, error);
                continue;
            };
            let mut parts = placed.cut().into_iter();
            for waiter in waiters {
                if waiter.is_placed() {
                    reads.push((waiter, parts.next().unwrap_or_default().to_vec()));
                } else {
                    self.answer(waiter, Err(error.clone()));
                }
            }
        }
        // Order matters: whether a read is overtaken is known only when all writes are answered.
        // The last read comes first, because each goes to the front of its session's queue.
        for (waiter, part) in reads.into_iter().rev() {
            match waiter.hold_again(part) {
                Ok(pipeline) => self.released.push(pipeline),
                Err(waiter) => self.answer(waiter, Err(error.clone())),
            }
        }
    }

    /// Fails the batches that were lost on their way to the leader while later ones were applied.
    pub(crate) fn refuse_overtaken(&mut self, overtaken: Vec<Batch>) {
        if !overtaken.is_empty() {
            let lost = overtaken.into_iter().map(Lost::from).collect();
            self.answer_lost(lost, &Error::not_applied(BROKEN));
        }
    }

    pub(crate) fn refuse_inbound(&mut self, why: Refusal) {
        for Forwarded { from, number, .. } in self.writes.take_inbound() {
            self.send_frame(from, LinkKind::Control, &Frame::Refused { number, why });
        }
    }

    fn forward(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(leader) = self.leader().filter(|leader| *leader != self.node) else {
            return false;
        };
        if self.lacks_space() {
            return self.refuse_unseen();
        }
        if self.is_short_of_space() {
            let growing = self.writes.take_growing();
            if !growing.is_empty() {
                self.answer_lost(
                    growing,
                    &self.no_space("it takes nothing that may grow the data"),
                );
                return true;
            }
        }
        let term = self.term();
        // Batches that were sent to an earlier leader may come back, and must go first. A
        // refusal, or the new leader's first entry, decides that.
        if self.writes.any_sent(|sent| sent.term != term) {
            return false;
        }
        if self.gathers_on(cx) {
            return false;
        }
        self.group_commit.start_over();
        let mut any = false;
        while let Some(batch) = self.writes.pop_for_leader() {
            let number = self.writes.number_forward(self.epoch);
            let sent = self.links.send(leader, LinkKind::Bulk, FrameKind::Node, &|out| {
                let head = Frame::Forward { term, number, parts: bytes::Bytes::new() };
                head.encode(self.id, out);
                out.extend_from_slice(&batch.parts);
            });
            if !sent {
                self.writes.put_back(batch, number);
                return any;
            }
            self.forwarded += batch.writes() as u64;
            let since = self.now();
            self.writes.insert_sent(number, Sent { leader, term, batch, since });
            any = true;
        }
        any
    }

    /// A member has forwarded writes to us.
    pub(crate) fn forwarded_to_us(
        &mut self,
        from: NodeId,
        term: Term,
        number: u64,
        parts: bytes::Bytes,
    ) {
        let leads = self
            .group
            .as_ref()
            .is_some_and(|group| group.role() == GroupRole::Leader && group.term() == term);
        let why = match entry::check_forwarded(&parts) {
            Err(error) => {
                tracing::warn!(from = from.0, %error, "malformed batch from a member");
                Refusal::Unusable
            }
            Ok(_) if !leads => Refusal::NotLeader,
            Ok(_) if self.writes.inbound_is_full(self.settings.max_memory_bytes) => Refusal::Busy,
            Ok((answers, work)) => {
                let forwarded = Forwarded { from, number, answers, work, parts };
                if self.writes.take_in(forwarded) {
                    return;
                }
                Refusal::Unusable
            }
        };
        self.send_frame(from, LinkKind::Control, &Frame::Refused { number, why });
    }

    /// The leader says that batch `number` was certainly not proposed.
    pub(crate) fn refused(&mut self, number: u64, why: Refusal) {
        let Some(mut sent) = self.writes.remove_sent(number) else { return };
        let error = match why {
            Refusal::NotLeader => return self.writes.put_back(sent.batch, number),
            Refusal::Full => {
                // The leader refuses a batch as a whole. Its deletions are worth sending again.
                let full = Error::not_applied(FULL);
                if let Some(growing) = sent.batch.take_growing() {
                    if !sent.batch.waiters.is_empty() {
                        self.writes.put_back(sent.batch, number);
                    }
                    return self.answer_lost(vec![growing], &full);
                }
                full
            }
            Refusal::Script => Error::busy(),
            Refusal::Busy => Error::Overloaded { reason: "the leader has too much to do".into() },
            Refusal::TooLarge => Error::not_applied(ProposeError::TooLarge.to_string()),
            Refusal::Unusable => Error::not_applied(BROKEN),
        };
        self.answer_lost(vec![sent.batch.into()], &error);
    }

    /// An entry of `term` is applied, so no entry of an older term can follow. Older batches that
    /// were not applied never will be.
    pub(crate) fn settle_older_than(&mut self, term: Term) {
        let error = Error::not_applied("another node took the lead before this was replicated");
        let proposed = &mut self.writes.proposed;
        let lost = std::iter::from_fn(|| proposed.pop_front_if(|first| first.term < term));
        let lost: Vec<_> = lost.map(Lost::from).collect();
        self.answer_lost(lost, &error);
        // Forwarded batches are still here, and go to the next leader. No later batch was sent
        // there before (see `insert_sent`), or was applied (see `refuse_overtaken`).
        let mut suspects = Vec::new();
        for (number, sent) in self.writes.take_sent_numbered(|sent| sent.term < term) {
            if self.fell_silent_over(&sent) && sent.batch.may_harm() {
                suspects.push(Lost::from(sent.batch));
            } else {
                self.writes.put_back(sent.batch, number);
            }
        }
        self.answer_lost(suspects, &Error::not_applied(SILENT));
    }

    /// True if the leader has died or hung while it had this batch. One that hands over sends
    /// heartbeats to the end, and one that had missed a heartbeat before was not harmed by it.
    fn fell_silent_over(&self, sent: &Sent) -> bool {
        let pace = self.settings.pace;
        self.heard_at.get(&sent.leader).is_some_and(|at| {
            self.now().since(*at) > self.election_timeout() / 2
                && sent.since.since(*at) < pace.tick * (pace.heartbeat_ticks + 1)
        })
    }

    /// Leadership is lost. Forwarded batches that were not proposed go back to their members.
    pub(crate) fn give_back_inbound(&mut self) {
        if planted::is(Planted::LostLeadIsNotApplied) {
            let mut lost = Vec::new();
            for proposed in &mut self.writes.proposed {
                lost.append(&mut proposed.waiters);
            }
            self.answer_all(lost, &Error::not_applied("another node took the lead"));
        }
        self.refuse_inbound(Refusal::NotLeader);
    }

    /// The error of a leader that could not propose a write in time, because the disks can't keep
    /// up.
    fn too_much(&self) -> Error {
        let reason = if self.log.borrow().is_short_of_files() {
            "the leader has too many files open to go on with its log; close connections, or raise \
             the limit"
        } else {
            "the leader did not get to this write in time; send fewer at a time, and retry later"
        };
        Error::Overloaded { reason: reason.into() }
    }

    /// Fails the writes that have waited too long.
    pub(crate) fn expire_writes(&mut self) {
        let now = self.now();
        let brief = self.patience();
        let mut lost = Vec::new();
        // Behind a script they wait for longer: see `refuse_if_busy`.
        let waits = self.scripts.is_trying();
        while !waits && self.writes.oldest().is_some_and(|since| now.since(since) > brief) {
            lost.extend(self.writes.pop().map(Lost::from));
        }
        if !lost.is_empty() {
            let error = if self.is_leading() { self.too_much() } else { self.no_leader() };
            self.answer_lost(lost, &error);
        }
        // A write that may have been proposed gets the full wait, because a leader may still commit
        // it.
        let patience = self.long_patience();
        let overdue = |since: quorate_env::Mono| now.since(since) > patience;
        if planted::is(Planted::ForwardRetried) {
            let hasty = |since: quorate_env::Mono| now.since(since) > patience / 4;
            for sent in self.writes.take_sent(|sent| hasty(sent.since)) {
                self.writes.put_back(sent.batch, 0);
            }
        }
        let unknown = Error::unknown(
            "no majority confirmed this write in time; it may have been applied, or may yet be",
        );
        let unknown = if planted::is(Planted::TimeoutIsNotApplied) {
            Error::not_applied("no majority confirmed this write in time")
        } else {
            unknown
        };
        let mut late = Vec::new();
        for proposed in self.writes.proposed.iter_mut().filter(|proposed| overdue(proposed.since)) {
            // The entry keeps its place in the queue: it may still be applied.
            let waiters = std::mem::take(&mut proposed.waiters);
            late.push(Lost { waiters, placed: proposed.placed.take() });
        }
        let gone = self.writes.take_sent(|sent| overdue(sent.since));
        late.extend(gone.into_iter().map(|sent| Lost::from(sent.batch)));
        self.answer_lost(late, &unknown);
    }
}
