//! Applies long entries off the loop. One command on a million keys takes seconds. On the loop it
//! would delay heartbeats and votes, and the leader would lose its lead. So the state machine moves
//! to a lane with the entry. Meanwhile reads use a twin: the frozen state from before the entry.
//! Later entries wait.
//!
//! If the engine has no twin, the loop applies the entry. Later entries wait in a queue here
//! (memory engine) or in the [backlog](crate::apply::backlog) (disk engine).

pub(crate) mod state;

use quorate_consensus::{Body, Committed};

use crate::apply::backlog::{BACKLOG_BYTES_MAX, STEP_BYTES, bytes_of};
use crate::apply::long_entries::state::Returned;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::write::entry;

impl Replica {
    /// Applies a committed entry after those that wait.
    pub(crate) fn apply_in_order(&mut self, entry: Committed) -> Result<(), Stop> {
        if self.long_entries.is_busy() || !self.long_entries.queue.is_empty() {
            self.long_entries.queued_bytes += bytes_of(&entry);
            self.long_entries.queue.push_back(entry);
            self.judge_queue();
            return Ok(());
        }
        self.apply_next(entry)
    }

    /// True after a start while much of the log waits for a long entry. Raft must stand still then,
    /// or it would read the whole log into memory. New entries need no such pause, which could cost
    /// a leader its lead: a crowded member refuses them.
    pub(super) fn is_replay_ahead(&self) -> bool {
        let (queue, backlog) = (&self.long_entries, &self.storage.backlog);
        queue.is_busy()
            && queue.queued_bytes + backlog.bytes > BACKLOG_BYTES_MAX
            && (queue.queue.back().or(backlog.unapplied().next_back()))
                .is_some_and(|last| last.index < self.found_state.0.commit)
    }

    /// Applies the entry whose turn it is, here or on the lane.
    pub(super) fn apply_next(&mut self, entry: Committed) -> Result<(), Stop> {
        match &entry.body {
            Body::Normal(bytes) if entry::is_long(bytes) || self.walks_far(bytes) => {
                self.apply_on_lane(entry)
            }
            Body::Normal(_) | Body::Empty | Body::Change { .. } => self.apply(&entry),
        }
    }

    /// True for an entry whose commands go through many elements.
    pub(super) fn walks_far(&self, bytes: &[u8]) -> bool {
        let mut elements = 0;
        entry::walking(bytes, |db, spec, args| {
            elements += self.machine.keyspace().reach(db, spec, args);
        });
        elements > entry::LONG_ARGS as u64
    }

    fn apply_on_lane(&mut self, entry: Committed) -> Result<(), Stop> {
        let Some(twin) = self.machine.twin() else { return self.apply(&entry) };
        let mut machine = std::mem::replace(&mut self.machine, twin);
        self.machine.keyspace_mut().take_listeners(machine.keyspace_mut());
        self.long_entries.under_way = Some(entry.clone());
        let placed = self.placed_in(&entry);
        self.jobs.run(&*self.lanes.long_entries, move || {
            let mut answers = Vec::new();
            let mut note = |owner, told| answers.push((owner, told));
            let applied = machine.apply(&entry, &placed, &mut note);
            Job::AppliedOnLane(Box::new(Returned { machine, entry, answers, applied }))
        });
        Ok(())
    }

    /// The machine comes back.
    pub(crate) fn applied_on_lane(&mut self, returned: Returned) -> Result<(), Stop> {
        let Returned { mut machine, entry, answers, applied } = returned;
        if self.long_entries.under_way.take_if(|it| it.index == entry.index).is_none() {
            // Freeing a large state takes long: not on this thread.
            self.lanes.long_entries.submit(Box::new(move || drop(machine)));
            return Ok(());
        }
        self.apply_by(&entry, |twin, out| {
            machine.keyspace_mut().take_counts(twin.keyspace());
            machine.keyspace_mut().take_listeners(twin.keyspace_mut());
            *twin = machine;
            answers.into_iter().for_each(|(owner, told)| out(owner, told));
            applied
        })?;
        if self.storage.blocks() {
            return self.engine_returned();
        }
        self.apply_queued().map(drop)
    }

    /// Applies one step of the entries that wait, up to one that takes long or that the node has to
    /// know of first. True if there were any.
    pub(super) fn apply_queued(&mut self) -> Result<bool, Stop> {
        let (mut any, mut bytes) = (false, 0);
        while bytes < STEP_BYTES
            && !self.long_entries.is_busy()
            && !self.effects.are_pausing()
            && let Some(next) = self.long_entries.queue.pop_front()
        {
            (any, bytes) = (true, bytes + bytes_of(&next));
            self.long_entries.queued_bytes -= bytes_of(&next);
            self.apply_next(next)?;
        }
        if any {
            self.judge_queue();
        }
        Ok(any)
    }

    /// A snapshot has replaced the state, so the entry on the lane and the queue are useless. Order
    /// matters: a full queue must stop blocking appends when it is dropped.
    pub(crate) fn forget_long_entries(&mut self) {
        self.long_entries.under_way = None;
        self.long_entries.queue.clear();
        self.long_entries.queued_bytes = 0;
        if !self.storage.blocks() {
            self.judge_queue();
        }
    }

    fn judge_queue(&mut self) {
        let crowded = self.long_entries.queued_bytes > BACKLOG_BYTES_MAX;
        if let Some(group) = &mut self.group {
            group.set_crowded(crowded);
        }
    }
}
