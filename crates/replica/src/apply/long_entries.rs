//! Applies long entries off the loop. One command on a million keys takes seconds. On the loop it
//! would delay heartbeats and votes, and the leader would lose its lead. So the state machine moves
//! to a lane with the entry. Meanwhile reads use a twin: the frozen state from before the entry.
//! Later entries wait in the [queue](crate::apply::queue).
//!
//! An entry is long if it has very many arguments, or if it exceeds its budget on the loop. Then
//! what it has done there is rolled back (`docs/decisions/0031`).
//!
//! If the engine has no twin, the loop applies the entry.

pub(crate) mod answers;

use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Body, Committed};

use crate::apply::long_entries::answers::{KeptAnswers, Returned};
use crate::apply::stop_for_entry;
use crate::entry::{self, EntryCost};
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::write::batch::Proposed;
use crate::write::placed::Interposed;

impl Replica {
    /// Applies the entry whose turn it is, here or on the lane.
    pub(super) fn apply_next(&mut self, entry: Committed) -> Result<(), Stop> {
        debug_assert!(
            !self.effects.are_pausing(),
            "the node may not know the format of this entry"
        );
        let placed = self.placed_in(&entry);
        let Body::Normal(bytes) = &entry.body else { return self.apply(&entry, &placed) };
        let cost = placed.iter().map(|(_, reads)| reads.cost).fold(entry::cost(bytes), Ord::max);
        if entry::is_long(bytes) {
            return self.apply_on_lane(entry, placed);
        }
        if cost == EntryCost::Short || planted::is(Planted::NoBudget) {
            return self.apply(&entry, &placed);
        }
        // No client may hear of an entry that is rolled back: its answers would come twice.
        let mut answers = std::mem::take(&mut self.apply_queue.answers);
        let mut note = |owner, told| answers.push((owner, told));
        let tried = self.machine.try_parts((&entry, bytes), &placed, &mut note);
        let Some(open) = tried.map_err(|error| stop_for_entry(&entry, &error))? else {
            return self.apply_on_lane(entry, placed);
        };
        self.apply_by(&entry, |machine, out| {
            answers.drain(..).for_each(|(owner, told)| out(owner, told));
            machine.finish(&entry, open)
        })?;
        self.apply_queue.answers = answers;
        Ok(())
    }

    fn apply_on_lane(&mut self, entry: Committed, placed: Vec<Interposed>) -> Result<(), Stop> {
        let Some(copy) = self.machine.read_only_copy() else { return self.apply(&entry, &placed) };
        tracing::debug!(index = entry.index.0, "a long entry");
        self.note_spent();
        let mut machine = std::mem::replace(&mut self.machine, copy);
        machine.keyspace_mut().lend_listeners(self.machine.keyspace_mut());
        self.apply_queue.on_lane = Some(entry.clone());
        let is_ours = |one: &Proposed| (one.index, one.term) == (entry.index, entry.term);
        let is_proposer = self.writes.proposed.iter().any(is_ours);
        let mut kept = KeptAnswers::new(self.node, is_proposer, self.settings.max_memory_bytes);
        self.jobs.run(&*self.lanes.long_entries, move || {
            let applied = machine.apply(&entry, &placed, &mut |owner, told| kept.push(owner, told));
            if applied.is_ok() {
                // This was no work of the loop.
                machine.keyspace_mut().take_spent();
            }
            let answers = kept.answers;
            Job::AppliedOnLane(Box::new(Returned { machine, entry, answers, applied }))
        });
        Ok(())
    }

    /// The machine comes back.
    pub(crate) fn applied_on_lane(&mut self, returned: Returned) -> Result<(), Stop> {
        let Returned { mut machine, entry, answers, applied } = returned;
        if self.apply_queue.on_lane.take_if(|it| it.index == entry.index).is_none() {
            // Freeing a large state takes long: not on this thread.
            self.lanes.long_entries.submit(Box::new(move || drop(machine)));
            return Ok(());
        }
        self.note_spent();
        self.apply_by(&entry, |copy, out| {
            machine.keyspace_mut().take_counts(copy.keyspace());
            machine.keyspace_mut().take_listeners_back(copy.keyspace_mut());
            *copy = machine;
            answers.into_iter().for_each(|(owner, told)| out(owner, told));
            applied
        })?;
        self.engine_returned()
    }
}
