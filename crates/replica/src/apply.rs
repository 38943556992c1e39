//! Applies committed entries and answers their clients. Every entry on this node takes this path.

pub(crate) mod addressees;
pub(crate) mod carry;
mod changes;
pub(crate) mod error;
pub(crate) mod lag;
pub(crate) mod long_entries;
pub(crate) mod machine;
mod prefetch;
pub(crate) mod queue;
mod rehearsal;
pub(crate) mod storage;

use std::task::Context;

use quorate_consensus::log::Done;
use quorate_consensus::{Body, Committed, LogFailed};
use quorate_env::Mono;

use crate::apply::addressees::Addressees;
use crate::apply::error::ApplyError;
use crate::apply::machine::{Answers, ClusterState, Machine, Owner, Told};
use crate::effects::{self, Effect};
use crate::observer::Applied;
use crate::replica::{Replica, Stop};
use crate::session::Waiter;
use crate::tickets::Tickets;
use crate::write::placed::Interposed;

/// Steps of freeing memory between two looks at the clock.
const MAINTAIN_STEPS: usize = 64;

impl Replica {
    /// A write of the log has ended. It may have had entries and votes of this group.
    pub fn log_done(&mut self, done: &Done) -> Result<(), Stop> {
        let taken = self.group.as_mut().map_or(Ok(()), |group| group.log_done(done, &mut self.out));
        taken.map_err(|failed| stop_for_log(&failed))
    }

    /// Sends the messages that have waited for the log, or for their bundle.
    pub fn send_due(&mut self, cx: &mut Context<'_>) {
        self.send_messages();
        self.links.send_bundles(&*self.env.clock, cx, &mut self.group);
    }

    fn send_messages(&mut self) {
        self.links.send_raft(&mut self.out.messages, &*self.env.clock, &mut self.group);
    }

    /// Members that wait for an entry hear of its commit as soon as they have it.
    pub fn announce_commit(&mut self) -> bool {
        self.links.announce_commit(self.group.as_mut())
    }

    /// Advances Raft by one step, and applies entries until the node has to act. False if there was
    /// nothing to do.
    pub fn advance(&mut self) -> Result<bool, Stop> {
        if self.is_replay_ahead() {
            return Ok(false);
        }
        let Some(group) = &mut self.group else { return Ok(false) };
        if !group.advance(&mut self.out).map_err(|failed| stop_for_log(&failed))? {
            return Ok(false);
        }
        self.carry_out()?;
        // Entries that wait must not become more with each step.
        self.apply_queued().map(|_| true)
    }

    /// The next effect for the node. See [`Replica::proceed`].
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.effects.next()
    }

    /// Continues after the node has carried out all effects.
    pub fn proceed(&mut self) -> Result<(), Stop> {
        if !self.effects.end_pause() {
            return Ok(());
        }
        self.apply_queued()?;
        self.carry_out()
    }

    fn carry_out(&mut self) -> Result<(), Stop> {
        self.send_messages();
        if !self.effects.are_pausing()
            && let Some(mark) = self.out.install.take()
        {
            self.install(&mark)?;
        }
        if !self.effects.are_pausing() && std::mem::take(&mut self.out.role_changed) {
            self.role_changed();
        }
        if self.effects.are_pausing() {
            return Ok(());
        }
        let mut committed = std::mem::take(&mut self.out.committed);
        let mut entries = committed.drain(..);
        while !self.effects.are_pausing()
            && let Some(entry) = entries.next()
        {
            self.take_committed(entry)?;
        }
        let rest: Vec<_> = entries.collect();
        committed.extend(rest);
        self.out.committed = committed;
        if self.effects.are_pausing() {
            return Ok(());
        }
        for (number, index) in std::mem::take(&mut self.out.reads) {
            self.round_over(number, index);
        }
        for (to, mark) in std::mem::take(&mut self.out.send_snapshot) {
            self.send_snapshot(to, mark);
        }
        Ok(())
    }

    /// The reads of sessions here that are between the parts of `entry`.
    pub(crate) fn placed_in(&self, entry: &Committed) -> Vec<Interposed> {
        self.writes.placed_in(self.node, entry.index, entry.term)
    }

    /// Applies `entry` on the loop, however long that takes.
    pub(crate) fn apply(&mut self, entry: &Committed, placed: &[Interposed]) -> Result<(), Stop> {
        self.apply_by(entry, |machine, answers| machine.apply(entry, placed, answers))
    }

    /// Does the work around applying `entry`. `by` applies it.
    pub(crate) fn apply_by(
        &mut self,
        entry: &Committed,
        by: impl FnOnce(&mut Machine, Answers<'_>) -> Result<(), ApplyError>,
    ) -> Result<(), Stop> {
        let was_leading = self.is_leading();
        if entry.term != self.machine.applied_term() {
            self.settle_older_than(entry.term);
        }
        let before = match entry.body {
            Body::Change { .. } => Some(self.machine.cluster_state()),
            Body::Empty | Body::Normal(_) => None,
        };
        let (own, before_ms) = (self.node, self.machine.keyspace().timestamp_ms());
        let Self { env, machine, writes, reads, released, links, cleanup, .. } = self;
        let began = env.clock.now();
        // Housekeeping comes last in its entry.
        let mut cleaned_since = cleanup.are_at(entry.index).then_some(began);
        let mut addressees = Addressees::new(own, writes, entry);
        let index = entry.index.0;
        let (mut attempted, mut waiting) = (Vec::new(), Vec::new());
        let (mut changes, mut authors) = (None, Vec::new());
        let applied = by(machine, &mut |owner, told| {
            if let Told::Wrote(revisions) = told {
                let author = addressees.peek(writes, owner).and_then(Waiter::signature);
                return authors.extend(author.map(|author| (revisions, author)));
            }
            let waiter = addressees.next(writes, owner);
            match (owner, told) {
                (Owner::Ticket(ticket), Told::Answer(answer)) => attempted.push((ticket, answer)),
                (_, Told::Answer(answer)) => {
                    if let Some(waiter) = waiter {
                        reads.served += u64::from(waiter.is_placed());
                        released.extend(waiter.answer(answer, index));
                    }
                }
                (_, Told::Everywhere(reply)) => {
                    changes.get_or_insert_with(Vec::new).extend(waiter.map(|it| (it, reply)));
                }
                (_, Told::Waits { ticket, part }) => {
                    waiting.extend(waiter.map(|waiter| (waiter, ticket, part)));
                }
                (_, Told::Wrote(_)) => unreachable!("it is no answer"),
            }
            match owner {
                Owner::Origin { node, .. } if was_leading && node != own => {
                    links.owe_commit(node, entry.index);
                }
                Owner::Origin { .. } | Owner::Proposer | Owner::Ticket(_) => {}
            }
            if let Some(since) = &mut cleaned_since {
                *since = env.clock.now();
            }
        });
        applied.map_err(|error| stop_for_entry(entry, &error))?;
        self.snapshots.replay_records += self.machine.last_records;
        addressees.messages.into_iter().for_each(|it| self.effects.push(Effect::Publish(it)));
        self.refuse_overtaken(addressees.overtaken);
        self.with_tickets(|tickets, on| tickets.entry_applied(on, entry, attempted, waiting));
        self.spread_changes(authors);
        self.spread_users(entry.index, changes);
        self.note_times(began, cleaned_since, addressees.answered);
        if let Some(observer) = &self.observer {
            let applied = Applied { index: entry.index, term: entry.term, known_in: self.term() };
            observer.applied(own, applied, self.machine.keyspace());
        }
        self.begin_scrub_if_due(before_ms);
        self.hand_back(entry, before, !was_leading && self.is_leading());
        Ok(())
    }

    /// An entry is applied, which `began` then. See [`Addressees::answered`].
    #[inline]
    fn note_times(
        &mut self,
        began: Mono,
        cleaned_since: Option<Mono>,
        answered: Option<(usize, Mono)>,
    ) {
        let now = self.now();
        self.timings.apply.add(now.since(began), 1);
        if let Some(since) = cleaned_since {
            self.cleanup.end(now.since(since), now, self.machine.more_to_clean);
        }
        if let Some((answers, since)) = answered.filter(|(answers, _)| *answers > 0) {
            self.timings.commit.add(now.since(since), 1);
            self.expect_more(answers, since, now);
        }
    }

    /// Tells the group commit how many clients were answered, and how long they waited. They may
    /// write again.
    fn expect_more(&mut self, answers: usize, since: Mono, now: Mono) {
        let expected = self.writes.gathered() + answers;
        let counters = self.machine.keyspace().counters();
        self.group_commit.note_reads(counters.hits + counters.misses, now);
        self.group_commit.answered(expected, now.since(since), now);
    }

    /// Hands an entry back to the node, if the node needs it.
    fn hand_back(&mut self, entry: &Committed, before: Option<ClusterState>, leads: bool) {
        if before.is_some() {
            let commit = self.group.as_ref().map(quorate_consensus::Group::commit);
            self.leavers.others_know = commit.unwrap_or_default();
        }
        let is_awaited = self.awaited.is_some_and(|index| index <= entry.index);
        if before.is_some() || entry.body == Body::Empty || is_awaited || leads {
            let applied = effects::Applied { entry: entry.clone(), before, leads };
            self.effects.pause_for(Effect::Applied(Box::new(applied)));
        }
    }

    /// The first entry of its own term is applied: it leads from now on.
    pub fn begin_to_lead(&mut self) {
        self.dispel_doubts();
        let highest_ms = self.machine.keyspace().timestamp_ms();
        self.timestamp.lead_from(highest_ms, &*self.env.clock);
        self.with_tickets(Tickets::call_for_all_tickets);
    }

    /// Continues commands that waited for earlier ones of their session.
    pub fn release_held(&mut self) -> bool {
        let released = std::mem::take(&mut self.released);
        let mut any = false;
        for pipeline in released {
            any |= self.go_on(&pipeline);
        }
        any
    }

    /// Frees some unused memory. If there is much, it frees as much as the time allows.
    pub fn free_memory(&mut self) {
        let engine = self.machine.keyspace_mut().engine_mut();
        if !engine.maintain(MAINTAIN_STEPS) {
            return;
        }
        let (clock, freeing) = (&*self.env.clock, &mut self.freeing);
        let mut now = clock.now();
        let mut more = true;
        while more && freeing.is_left(now) {
            // The steps stay small even then, because large ones stall the system's allocator.
            more = engine.maintain(MAINTAIN_STEPS);
            let since = std::mem::replace(&mut now, clock.now());
            freeing.spend(now.since(since), now);
        }
    }
}

pub(crate) fn stop_for_entry(entry: &Committed, error: &ApplyError) -> Stop {
    Stop(format!("entry {} can't be applied: {error}", entry.index.0))
}

fn stop_for_log(failed: &LogFailed) -> Stop {
    Stop(format!(
        "{failed}. Restart the node when the disk is well: it then reads back what is durable"
    ))
}
