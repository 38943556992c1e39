//! Applies committed entries and replies to their clients. Every entry passes from Raft into the
//! [`queue`] and is executed by the state [`machine`]; [`addressees`] then routes the replies.

use quorate_keyspace::{Change, KeyChange, VERSIONED_KEYS};
use std::ops::Range;

use quorate_consensus::log::WriteCompletion;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{CommittedEntry, EntryBody, FatalLogError, Index, SnapshotMetadata};
use quorate_engine::BackgroundOps;
use quorate_env::Mono;

use crate::commands::apply::addressees::ReplyRecipients;
use crate::commands::apply::long_entries::{LongEntryResult, apply_on_lane};
use crate::commands::apply::queue::ApplyQueue;
use crate::context::effects::{self, FatalError, KeyChanges, NodeEffect};
use crate::context::local::ReplicaContext;
use crate::context::observer::{AppliedEntryId, SimulationObserver};
use crate::encoding::entry;
use crate::encoding::entry::ApplyDurationClass;
use crate::replica::Replica;
use crate::state::error::ApplyError;
use crate::state::machine::{
    ApplyOutput, ClusterState, ReplyDestination, ReplySink, StateMachine, bytes_of,
};

/// How many steps of freeing memory run between two reads of the clock.
const MAINTAIN_STEPS: usize = 64;
/// The most batches of `MAINTAIN_STEPS` steps that one event loop iteration runs beyond its time
/// budget while memory is short. A step takes at most a microsecond, so that work stays far below
/// an election timeout.
const URGENT_BATCHES_MAX: usize = 512;

impl Replica {
    /// Passes a completed log write to Raft. The write may contain this group's entries and votes.
    pub fn log_done(&mut self, done: &WriteCompletion) -> Result<(), FatalError> {
        let taken =
            self.local.group.as_mut().map_or(Ok(()), |group| group.log_done(done, &mut self.out));
        taken.map_err(|failed| stop_for_log(&failed))
    }

    /// Advances Raft by one step, and applies entries until one produces an effect that the node
    /// must perform first. Returns false if there was nothing to do.
    pub fn advance(&mut self) -> Result<bool, FatalError> {
        if self.apply_queue.is_replay_ahead(self.found_state.0.commit) {
            return Ok(false);
        }
        let Some(group) = &mut self.local.group else { return Ok(false) };
        if self.clients > 0 || self.is_needed_for_quorum || self.local.links.commits.is_asking() {
            group.keep_loop_free();
        }
        let has_advanced = group.advance(&mut self.out).map_err(|failed| stop_for_log(&failed))?;
        self.update_role();
        if !has_advanced {
            return Ok(false);
        }
        if let Some(first) = self.out.written_from.take() {
            self.told_to = self.told_to.min(first.prev());
        }
        self.carry_out()?;
        // Apply on every step, or the queue of waiting entries would keep growing.
        self.apply_queued().map(|_| true)
    }

    /// Removes the next action that the node must perform. After the last action, the node calls
    /// [`Replica::proceed`].
    pub fn next_effect(&mut self) -> Option<NodeEffect> {
        self.local.effects.next()
    }

    /// Resumes applying entries after the node has performed all effects.
    pub fn proceed(&mut self) -> Result<(), FatalError> {
        if !self.local.effects.end_pause() {
            return Ok(());
        }
        self.apply_queued()?;
        self.carry_out()
    }

    fn carry_out(&mut self) -> Result<(), FatalError> {
        self.local.send_raft(&mut self.out.messages);
        if !self.local.effects.are_pausing()
            && let Some(mark) = self.out.install.take()
        {
            self.install(&mark)?;
        }
        if !self.local.effects.are_pausing() && std::mem::take(&mut self.out.role_changed) {
            self.announce_role();
        }
        if self.local.effects.are_pausing() {
            return Ok(());
        }
        let mut committed = std::mem::take(&mut self.out.committed);
        let mut entries = committed.drain(..);
        while !self.local.effects.are_pausing()
            && let Some(entry) = entries.next()
        {
            if self.apply_queue.push(&mut self.local, &self.writes, entry) == 1 {
                self.apply_queued()?;
            }
        }
        let rest: Vec<_> = entries.collect();
        committed.extend(rest);
        self.out.committed = committed;
        if self.local.effects.are_pausing() {
            return Ok(());
        }
        for (number, index) in std::mem::take(&mut self.out.reads) {
            self.reads.round_over(&mut self.local, number, index);
        }
        for (to, mark) in std::mem::take(&mut self.out.send_snapshot) {
            let is_doubted = self.divergence.trouble().is_some();
            self.sender.send(&mut self.local, &mut self.durability, (to, mark), is_doubted);
        }
        Ok(())
    }

    /// Applies a limited amount of the queued entries that are ready. Returns whether it applied
    /// any.
    pub fn apply_queued(&mut self) -> Result<bool, FatalError> {
        if self.apply_queue.is_empty() {
            return Ok(false);
        }
        let (mut any, mut bytes) = (false, 0);
        while let Some(entry) =
            self.apply_queue.pop(&mut self.local, &self.writes, &mut self.cleanup, bytes)
        {
            (any, bytes) = (true, bytes + bytes_of(&entry));
            self.apply_next(entry)?;
            self.local.machine.keyspace_mut().release();
            self.local.start_engine_work();
        }
        self.apply_queue.judge_crowd(&mut self.local);
        Ok(any)
    }

    /// Applies the next entry on the event loop, or on a worker thread if it is
    /// [long](long_entries).
    fn apply_next(&mut self, entry: CommittedEntry) -> Result<(), FatalError> {
        debug_assert!(
            !self.local.effects.are_pausing(),
            "the node may not know this entry's format"
        );
        let placed = self.writes.in_flight.placed_in(self.local.node, entry.index, entry.term);
        self.local.machine.held_bytes_max = self.local.views_bytes_max;
        let mut is_long = false;
        if let EntryBody::Normal(bytes) = &entry.body {
            let cost =
                placed.iter().map(|(_, reads)| reads.cost).fold(entry::cost(bytes), Ord::max);
            is_long = entry::is_long(bytes);
            if entry.index <= self.told_to && !is_long {
                self.judge_slots_of_entry(bytes);
            }
            if !is_long && cost != ApplyDurationClass::Short && !planted::is(PlantedBug::NoBudget) {
                // Buffer the replies, because clients would receive them twice if the entry is
                // rolled back.
                let mut answers = std::mem::take(&mut self.apply_queue.answers);
                let mut note = |owner, told| answers.push((owner, told));
                let tried = self.local.machine.try_parts((&entry, bytes), &placed, &mut note);
                if let Some(open) = tried.map_err(|error| stop_for_entry(&entry, &error))? {
                    self.apply_by(&entry, |machine, out| {
                        answers.drain(..).for_each(|(owner, told)| out(owner, told));
                        machine.finish(&entry, open)
                    })?;
                    self.apply_queue.answers = answers;
                    return Ok(());
                }
                is_long = true;
            }
        }
        if is_long && let Some(copy) = self.local.machine.read_only_copy() {
            self.apply_queue.on_lane = Some(entry.clone());
            apply_on_lane(&mut self.local, &self.writes, copy, entry, placed);
            return Ok(());
        }
        self.apply_by(&entry, |machine, answers| machine.apply(&entry, &placed, answers))
    }

    /// Takes the state machine back from the worker thread that applied an expensive entry, and
    /// delivers the entry's replies.
    pub(crate) fn applied_on_lane(&mut self, returned: LongEntryResult) -> Result<(), FatalError> {
        let LongEntryResult { mut machine, entry, answers, applied } = returned;
        if self.apply_queue.on_lane.take_if(|it| it.index == entry.index).is_none() {
            // Freeing a large state is slow, so drop it on a worker thread.
            self.local.lanes.long_entries.submit(Box::new(move || drop(machine)));
            return Ok(());
        }
        self.local.note_spent();
        self.apply_by(&entry, |copy, out| {
            machine.keyspace_mut().take_counts(copy.keyspace());
            machine.keyspace_mut().take_listeners_back(copy.keyspace_mut());
            *copy = machine;
            answers.into_iter().for_each(|(owner, told)| out(owner, told));
            applied
        })?;
        self.local.machine.keyspace_mut().release();
        if self.local.availability.is_draining {
            self.local.machine.flush_soon();
        }
        self.engine_worked()?;
        self.apply_queued().map(drop)
    }

    /// Collects the results of the engine's finished background jobs, and starts new jobs.
    pub(crate) fn engine_worked(&mut self) -> Result<(), FatalError> {
        self.local.machine.background().map_or(Ok(()), BackgroundOps::settle)?;
        self.durability.engine_worked(&mut self.local)?;
        self.local.start_engine_work();
        self.apply_queue.judge_crowd(&mut self.local);
        Ok(())
    }

    /// Applies `entry` by calling `by`, delivers the replies, and notifies the other components.
    fn apply_by(
        &mut self,
        entry: &CommittedEntry,
        by: impl FnOnce(&mut StateMachine, ReplySink<'_>) -> Result<(), ApplyError>,
    ) -> Result<(), FatalError> {
        let was_leading = self.role.leader(&self.local).is_some();
        if entry.term != self.local.machine.applied_term() {
            self.writes.resolve_earlier_terms(&mut self.local, entry.term);
        }
        let before = match entry.body {
            EntryBody::Change { .. } => Some(self.local.machine.cluster_state()),
            EntryBody::Empty | EntryBody::Normal(_) => None,
        };
        let (own, before_ms) = (self.local.node, self.keyspace().timestamp_ms());
        let Self { local, writes, reads, cleanup, .. } = self;
        let ReplicaContext { env, machine, released, links, epoch, .. } = local;
        let began = env.clock.now();
        // An entry's housekeeping runs after its requests, so its duration is measured from the
        // entry's last reply.
        let mut cleaned_since = cleanup.are_at(entry.index).then_some(began);
        let mut addressees = ReplyRecipients::new((own, *epoch), writes, entry);
        let (mut attempted, mut waiting) = (Vec::new(), Vec::new());
        let (mut changes, mut views) = (None, Vec::new());
        let applied = by(machine, &mut |owner, told| {
            let reply_handle = match told {
                ApplyOutput::Batch(count) => return addressees.begin(writes, owner, count, began),
                ApplyOutput::Flushed(it) => return addressees.note_flushes(owner, entry.index, it),
                ApplyOutput::Wrote(revisions) => return addressees.note_author(owner, revisions),
                ApplyOutput::Published(it) => return addressees.note_messages(owner, it, writes),
                ApplyOutput::Took(took) => return addressees.note_time(owner, took),
                _ => addressees.next(owner),
            };
            match (owner, told) {
                (ReplyDestination::Ticket(id), ApplyOutput::Answer(it)) => attempted.push((id, it)),
                (_, ApplyOutput::Answer(answer)) => {
                    if let Some(reply_handle) = reply_handle {
                        reads.served += u64::from(reply_handle.is_placed());
                        released.extend(reply_handle.answer(answer, entry.index.0));
                    }
                }
                (_, ApplyOutput::Everywhere(reply)) => {
                    changes.get_or_insert_with(Vec::new).extend(reply_handle.map(|it| (it, reply)));
                }
                (_, ApplyOutput::Waits { ticket, part }) => {
                    waiting.extend(reply_handle.map(|reply_handle| (reply_handle, ticket, part)));
                }
                (_, ApplyOutput::View(view)) => views.extend(reply_handle.map(|it| (it, view))),
                _ => unreachable!("it is no answer"),
            }
            if let ReplyDestination::Origin { node, .. } = owner
                && (was_leading && node != own)
            {
                links.owe_commit(node, entry.index);
            }
            if let Some(since) = &mut cleaned_since {
                *since = env.clock.now();
            }
        });
        applied.map_err(|error| stop_for_entry(entry, &error))?;
        self.discount_replayed_writes(entry.index);
        for (reply_handle, view) in views {
            self.reads.deferred.start_placed(&self.local, reply_handle, *view);
        }
        self.durability.entry_applied(entry, self.local.machine.last_records);
        self.local.effects.push_messages(addressees.messages);
        self.writes.origins.add(self.local.leader(), addressees.direct_writes);
        self.writes.resolve_overtaken(&mut self.local, addressees.overtaken);
        self.tickets().entry_applied(entry, attempted, waiting);
        self.spread_changes(addressees.authors);
        self.local.effects.push_flushes(addressees.flushes, self.told_to);
        self.users.spread(&mut self.local, entry.index, changes);
        self.note_times(began, cleaned_since, addressees.answered);
        if let Some(observer) = &self.local.observer {
            self.show_applied(&**observer, entry, before.as_ref());
        }
        self.scrub.begin_if_due(&self.local, before_ms);
        self.hand_back(entry, before, was_leading)
    }

    /// Keeps the write counter at zero while the log is replayed after a restart. Monitoring would
    /// otherwise report the replay as a burst of client writes.
    #[inline]
    fn discount_replayed_writes(&mut self, applied: Index) {
        if applied <= self.told_to {
            self.local.machine.writes = 0;
        }
    }

    /// Reports an applied entry to the observer `to`. `before` is set only for a membership change,
    /// the only kind of entry that can change the group's replicated metadata.
    #[inline(never)]
    fn show_applied(
        &self,
        to: &dyn SimulationObserver,
        entry: &CommittedEntry,
        before: Option<&ClusterState>,
    ) {
        let ReplicaContext { node, machine, .. } = &self.local;
        if before.is_some() {
            to.has_catalog(*node, machine.catalog(), machine.configuration());
        }
        let applied =
            AppliedEntryId { index: entry.index, term: entry.term, known_in: self.term() };
        to.applied(*node, applied, machine.keyspace());
    }

    /// Runs after each entry and snapshot. Reports the data size to the process's other replicas,
    /// and passes the key changes to blocked clients and then to the node. For `authors`, see
    /// [`KeyChanges::authors`].
    fn spread_changes(&mut self, authors: Vec<(Range<u64>, u64)>) {
        self.local.tell_neighbours();
        let mut changes = self.local.machine.keyspace_mut().take_changes();
        if changes.is_empty() {
            return;
        }
        if let Some(queue) = self.tickets().queue {
            queue.stir(&changes);
        }
        self.blocked.followers.ring(&changes);
        // Entries replayed after a restart must not repeat their keyspace events.
        let is_news = self.applied() > self.told_to;
        let wants_all = self.keyspace().listens_to_all();
        changes.retain(|change| match change {
            Change::Key { kind: KeyChange::Event(_), .. } => is_news,
            Change::Gap { events } => wants_all || (is_news && *events > 0),
            Change::Key { key: (db, _), .. } if *db == VERSIONED_KEYS.0 => false,
            _ => wants_all,
        });
        if !changes.is_empty() {
            let changed = KeyChanges { index: self.applied(), changes, authors };
            self.local.effects.push(NodeEffect::Changed(Box::new(changed)));
        }
    }

    /// Records the timings of an entry whose applying started at `began`. `answered` comes from
    /// [`ReplyRecipients::answered`].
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
            self.cleanup.end(now.since(since), now, self.local.machine.more_to_clean);
        }
        if let Some((answers, since)) = answered.filter(|(answers, _)| *answers > 0) {
            self.timings.commit.add(now.since(since), 1);
            // The answered clients may soon write again, so the next entry waits for them.
            let mut expected = self.writes.accumulated() + answers;
            if let Some(leader) = self.role.leader(&self.local) {
                leader.blocked.record_commit_time(now.since(since));
                expected += leader.inbound.writes();
            }
            self.writes.group_commit.answered(expected, now.since(since), now);
        }
    }

    /// Pauses applying and reports the applied entry to the node, if the node must react to it.
    fn hand_back(
        &mut self,
        entry: &CommittedEntry,
        before: Option<ClusterState>,
        was_leading: bool,
    ) -> Result<(), FatalError> {
        let leads = !was_leading && self.role.leader(&self.local).is_some();
        if before.is_some() || planted::is(PlantedBug::ForkOneEntryLate) {
            self.follow_split(self.has_just_split())?;
        }
        if before.is_some() {
            // A new voter does not campaign until it knows that it is a voter.
            self.local.tell_commit_to_all(entry.index);
            let commit = self.local.group.as_ref().map(quorate_consensus::Group::commit);
            self.local.removal_progress.others_know = commit.unwrap_or_default();
        }
        let is_awaited = self.awaited.is_some_and(|index| index <= entry.index);
        if before.is_some() || entry.body == EntryBody::Empty || is_awaited || leads {
            let applied = effects::AppliedEntry { entry: entry.clone(), before, leads };
            self.local.effects.pause_for(NodeEffect::Applied(Box::new(applied)));
        }
        Ok(())
    }

    /// Atomically replaces the state with the snapshot that Raft has accepted.
    fn install(&mut self, mark: &SnapshotMetadata) -> Result<(), FatalError> {
        let mut machine = StateMachine::of(self.receiver.take_accepted(&self.local, mark)?)
            .map_err(|error| FatalError(format!("the snapshot's state can't be used: {error}")))?;
        (machine.writes, machine.entries) = (self.local.machine.writes, self.local.machine.entries);
        let before = self.local.machine.cluster_state();
        let mut old = std::mem::replace(&mut self.local.machine, machine);
        self.local.machine.keyspace_mut().take_listeners(old.keyspace_mut());
        self.local.machine.keyspace_mut().take_usage(old.keyspace());
        old.keyspace_mut().engine_mut().retire();
        if let Some(observer) = &self.local.observer {
            let machine = &self.local.machine;
            observer.has_catalog(self.local.node, machine.catalog(), machine.configuration());
            observer.stood(self.local.node, self.keyspace());
        }
        // Freeing a large state is slow, so drop it on a worker thread.
        self.local.lanes.snapshot_make.submit(Box::new(move || drop(old)));
        // The queued entries are included in the snapshot, and the log starts anew after it.
        self.apply_queue = ApplyQueue::new(self.local.settings.share);
        // If the dropped queue was full, the group must accept appends again.
        self.apply_queue.judge_crowd(&mut self.local);
        self.durability.state_replaced(&self.local);
        self.local.start_engine_work();
        if self.has_unpublished() {
            self.local.effects.push(NodeEffect::MessagesLost);
        }
        self.writes.in_flight.give_up(
            &mut self.local,
            "this node fell behind and caught up from a snapshot, so it does not know the result \
             of this write",
        );
        self.tickets().snapshot_installed();
        self.follow_split(self.catalog().split().is_some())?;
        self.spread_changes(Vec::new());
        self.local.effects.pause_for(NodeEffect::Installed(Box::new((before, mark.clone()))));
        Ok(())
    }

    /// Resumes commands that were waiting for admission or for earlier commands of their session.
    pub fn release_held(&mut self) -> bool {
        let released = std::mem::take(&mut self.local.released);
        let mut any = false;
        for session in released {
            any |= self.go_on(&session);
        }
        self.admit_waiting() || any
    }

    /// Frees some unused memory. With a large backlog, continues while the time budget allows, or
    /// while the backlog keeps the engine above the memory limit.
    pub fn free_memory(&mut self) {
        let engine = self.local.machine.keyspace_mut().engine_mut();
        if !engine.maintain(MAINTAIN_STEPS) {
            return;
        }
        // Above the memory limit, ignore the time budget. Writes do not wait for memory to be
        // freed, so a busy cache would otherwise outgrow its host.
        let mut more = true;
        for _ in 0..URGENT_BATCHES_MAX {
            if !more || engine.stats().memory_bytes <= self.local.memory_limit {
                break;
            }
            more = engine.maintain(MAINTAIN_STEPS);
        }
        let (clock, freeing) = (&*self.local.env.clock, &mut self.freeing);
        let mut now = clock.now();
        while more && freeing.is_left(now) {
            // Keep the steps small even with much to free: large ones stall the system's allocator.
            more = engine.maintain(MAINTAIN_STEPS);
            let since = std::mem::replace(&mut now, clock.now());
            freeing.spend(now.since(since), now);
        }
    }
}

fn stop_for_entry(entry: &CommittedEntry, error: &ApplyError) -> FatalError {
    FatalError(format!("entry {} can't be applied: {error}", entry.index.0))
}

pub(super) fn stop_for_log(failed: &FatalLogError) -> FatalError {
    FatalError(format!(
        "{failed}. Fix the disk, then restart the node: it recovers the data that was synced to \
         disk"
    ))
}
