//! Long entries: one command on a million keys, or a block of thousands, takes seconds to apply. On
//! the loop's thread it would keep back heartbeats, votes and fsyncs that have nothing to do with
//! it, and cost the leader its lead. So the state machine goes to a lane with the entry, and a twin
//! takes its place: the state from before the entry, frozen, for everything that reads. Entries
//! behind it wait.
//!
//! Where the engine has no twin, the loop applies it. Entries behind it wait in a queue of their
//! own with the memory engine, and in the [backlog](crate::apply::backlog) with one that waits for
//! a device.

pub(crate) mod state;

use quorate_consensus::{Body, Committed};

use crate::apply::backlog::{BACKLOG_BYTES_MAX, bytes_of};
use crate::apply::long_entries::state::Returned;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::write::entry;

impl Replica {
    /// Applies a committed entry behind those that wait.
    pub(crate) fn apply_or_send_away(&mut self, entry: Committed) -> Result<(), Stop> {
        if self.long_entries.under_way.is_some() {
            self.long_entries.queued_bytes += bytes_of(&entry);
            self.long_entries.queue.push_back(entry);
            self.judge_queue();
            return Ok(());
        }
        match &entry.body {
            Body::Normal(bytes) if entry::is_long(bytes) || self.walks_far(bytes) => {
                self.send_away(entry)
            }
            Body::Normal(_) | Body::Empty | Body::Change { .. } => self.apply(&entry),
        }
    }

    /// True for an entry whose commands go through many elements.
    fn walks_far(&self, bytes: &[u8]) -> bool {
        let mut elements = 0;
        entry::walking(bytes, |db, spec, args| {
            elements += self.machine.keyspace().reach(db, spec, args);
        });
        elements > entry::LONG_ARGS as u64
    }

    fn send_away(&mut self, entry: Committed) -> Result<(), Stop> {
        let Some(twin) = self.machine.twin() else { return self.apply(&entry) };
        let mut machine = std::mem::replace(&mut self.machine, twin);
        self.machine.keyspace_mut().take_listeners(machine.keyspace_mut());
        self.long_entries.under_way = Some(entry.clone());
        let placed = self.placed_in(&entry);
        self.jobs.run(&*self.long_entries.lane, move || {
            let mut answers = Vec::new();
            let mut note = |owner, told| answers.push((owner, told));
            let applied = machine.apply(&entry, &placed, &mut note);
            Job::AppliedAway(Box::new(Returned { machine, entry, answers, applied }))
        });
        Ok(())
    }

    /// The machine comes back.
    pub(crate) fn applied_away(&mut self, returned: Returned) -> Result<(), Stop> {
        let Returned { mut machine, entry, answers, applied } = returned;
        if self.long_entries.under_way.take_if(|it| it.index == entry.index).is_none() {
            // Freeing a large state takes long: not on this thread.
            self.long_entries.lane.submit(Box::new(move || drop(machine)));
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
        self.apply_queued()
    }

    /// Applies the entries that wait, up to one that takes long or that the node has to know of
    /// first.
    pub(crate) fn apply_queued(&mut self) -> Result<(), Stop> {
        while self.long_entries.under_way.is_none()
            && !self.effects.are_pausing()
            && let Some(next) = self.long_entries.queue.pop_front()
        {
            self.long_entries.queued_bytes -= bytes_of(&next);
            self.apply_or_send_away(next)?;
        }
        self.judge_queue();
        Ok(())
    }

    /// Another state has taken the machine's place: what comes back is of no use, nor is what
    /// waits. Order matters: a queue that was full must not go on keeping appends away when it is
    /// gone.
    pub(crate) fn forget_away(&mut self) {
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
