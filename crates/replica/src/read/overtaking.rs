//! Reads that overtake committed entries which can't be applied soon (`docs/decisions/0015`).
//!
//! A read must see the state at its read index. If no entry up to that index changes its keys, the
//! applied state gives the same answer. The keys of the entries are collected on a lane, because
//! there may be a million.

pub(crate) mod state;

use quorate_consensus::{Committed, Index};
use quorate_engine::EngineError;

use crate::apply::storage::stop_for_engine;
use crate::entry::Parts;
use crate::jobs::Job;
use crate::read::overtaking::state::{Overtaking, WriteSet};
use crate::read::reads::{Indexed, ReadBatch};
use crate::replica::{Replica, Stop};
use crate::session::Waiter;

impl Replica {
    /// Executes the waiting reads that may overtake; true if there were any.
    pub(crate) fn serve_overtaking(&mut self) -> Result<bool, Stop> {
        let applied = self.machine.applied();
        let mut set = match std::mem::take(&mut self.overtaking) {
            Overtaking::Here(set) if set.applied == applied => set,
            Overtaking::Here(outdated) => {
                self.free(outdated);
                return Ok(true);
            }
            Overtaking::Nowhere
                if !self.reads.indexed.is_empty() && self.apply_queue.is_stalled() =>
            {
                let timestamp_ms = self.machine.keyspace().timestamp_ms();
                Box::new(WriteSet {
                    applied,
                    through: applied,
                    timestamp_ms,
                    ..WriteSet::default()
                })
            }
            other => {
                self.overtaking = other;
                return Ok(false);
            }
        };
        let mut any = false;
        // Order matters: a session's earlier reads are judged before its later ones.
        let is_next = |one: &&mut Indexed| {
            one.index > applied && !one.batch.waiters.first().is_none_or(Waiter::is_held_back)
        };
        while let Some(next) = self.reads.indexed.iter_mut().find(is_next) {
            if next.index <= set.through {
                let spared = take_spared(next, &set)?;
                self.reads.indexed.retain(|one| !one.batch.waiters.is_empty());
                any |= !spared.batch.waiters.is_empty();
                self.execute_reads(spared)?;
                continue;
            }
            let entries =
                if set.is_closed { Vec::new() } else { self.unapplied_after(set.through) };
            if entries.is_empty() {
                break;
            }
            let state = self.machine.keyspace().freeze();
            self.overtaking = Overtaking::OnLane;
            self.read_elsewhere(move || Job::WriteSet(set.extend(&entries, &state).map(|()| set)));
            return Ok(any);
        }
        self.overtaking = Overtaking::Here(set);
        Ok(any)
    }

    /// The set comes back from the lane.
    pub(crate) fn write_set_known(
        &mut self,
        set: Result<Box<WriteSet>, EngineError>,
    ) -> Result<(), Stop> {
        self.overtaking = Overtaking::Here(set.map_err(|error| stop_for_engine(&error))?);
        Ok(())
    }

    /// The committed entries after `index` that wait to be applied, in order.
    fn unapplied_after(&self, index: Index) -> Vec<Committed> {
        let all = self.apply_queue.unapplied();
        let mut later: Vec<_> =
            all.rev().take_while(|entry| entry.index > index).cloned().collect();
        later.reverse();
        later
    }
}

/// Takes the reads out of `waiting` that may overtake the entries of `set`.
fn take_spared(waiting: &mut Indexed, set: &WriteSet) -> Result<Indexed, Stop> {
    let ReadBatch { parts: bytes, waiters, since } = std::mem::take(&mut waiting.batch);
    let (mut parts, mut spared) = (Parts::bare(&bytes, Vec::new()), ReadBatch::default());
    for mut waiter in waiters {
        let start = parts.position();
        let part = parts.next().map_err(|error| Stop(format!("a read of ours: {error}")))?;
        let batch = if !waiter.follows_held_back() && part.is_some_and(|it| set.spares(&parts, &it))
        {
            waiter.sees(waiting.index.0);
            &mut spared
        } else {
            waiter.hold_back();
            &mut waiting.batch
        };
        let part = bytes.get(start..parts.position()).unwrap_or_default();
        batch.push(|| since, waiter, |out| out.extend_from_slice(part));
    }
    // A key that has expired by the stamp of one of the entries must not be shown.
    let now_ms = waiting.now_ms.max(set.timestamp_ms);
    Ok(Indexed { index: waiting.index, timestamp_ms: 0, now_ms, batch: spared })
}
