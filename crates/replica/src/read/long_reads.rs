//! Reads of very many records. Their answers are large, so they run one at a time, and a client
//! must take one answer before its next is made. So at most one waits here for a slow client.
//!
//! Each uses the state on which it was first tried. So it sees nothing newer than later, faster
//! reads of its session saw.

pub(crate) mod state;

use std::sync::{Arc, Mutex, PoisonError};

use quorate_api::Error;
use quorate_engine::EngineError;
use quorate_env::Mono;
use quorate_keyspace::{Budget, FetchedRecords, Frozen};

use crate::apply::storage::read_frozen;
use crate::jobs::Job;
use crate::memory;
use crate::read::long_reads::state::{Postponed, Shared};
use crate::read::outcome::Answered;
use crate::read::reads::ReadBatch;
use crate::replica::{PATIENCE_TIMES, Replica};
use crate::session::Waiter;

/// Answers one read, however long that takes.
fn answer(
    state: Shared,
    part: &[u8],
    now_ms: u64,
    memory_bytes: u64,
) -> Result<Answered, EngineError> {
    let frozen = state.lock().unwrap_or_else(PoisonError::into_inner);
    let reads = read_frozen(&frozen, part, now_ms, &Budget::of_memory(memory_bytes))?;
    drop(frozen);
    // The last one ends it.
    let frozen =
        Arc::into_inner(state).map(|it| it.into_inner().unwrap_or_else(PoisonError::into_inner));
    Ok(Answered::ended(reads, frozen.map_or_else(FetchedRecords::default, Frozen::end)))
}

impl Replica {
    /// Queues the reads of `batch`, to be answered from `frozen`.
    pub(crate) fn postpone_reads(
        &mut self,
        now_ms: u64,
        parts: Vec<(Waiter, Vec<u8>)>,
        frozen: Frozen,
    ) {
        let (since, state) = (self.now(), Arc::new(Mutex::new(frozen)));
        let reads = parts.into_iter().map(|(waiter, part)| Postponed {
            waiter,
            part,
            now_ms,
            since,
            state: Arc::clone(&state),
        });
        self.storage.long_reads.waiting.extend(reads);
        self.begin_long_read();
    }

    /// A client has taken a large answer.
    pub fn memory_freed(&mut self) {
        if !self.storage.long_reads.waiting.is_empty() {
            self.begin_long_read();
        }
    }

    /// The reads with this number have come back.
    pub(crate) fn long_read_ended(&mut self, number: u64) {
        if self.storage.long_reads.under_way.take_if(|it| *it == number).is_some() {
            self.begin_long_read();
        }
    }

    /// Starts the next one, if none is under way.
    pub(crate) fn begin_long_read(&mut self) {
        while self.storage.long_reads.under_way.is_none()
            && let Some(read) = self.storage.long_reads.next()
        {
            let Postponed { waiter, part, now_ms, state, .. } = read;
            if waiter.is_abandoned() {
                self.free(Box::new(state));
                continue;
            }
            let batch = ReadBatch { parts: part.clone(), waiters: vec![waiter], since: self.now() };
            let number = self.await_cold(batch);
            self.storage.long_reads.under_way = Some(number);
            let memory_bytes = memory::spare_bytes(self.keyspace(), &self.settings);
            self.jobs.run(&*self.lanes.long_reads, move || {
                let answered = answer(state, &part, now_ms, memory_bytes).map(Box::new);
                Job::ColdRead { number, now_ms, answered }
            });
        }
    }

    /// On each tick: continues for clients that have taken their answers, and fails overdue reads.
    pub(crate) fn tick_long_reads(&mut self) {
        let patience = self.settings.patience.saturating_mul(PATIENCE_TIMES);
        let limit = Mono(self.now().0.saturating_sub(patience));
        let waiting = &mut self.storage.long_reads.waiting;
        let overdue = std::iter::from_fn(|| waiting.pop_front_if(|read| read.since < limit));
        for Postponed { waiter, state, .. } in overdue.collect::<Vec<_>>() {
            let reason = "reads of very many elements wait for one another, and this one has \
                waited for too long";
            self.free(Box::new(state));
            self.answer(waiter, Err(Error::Overloaded { reason: reason.into() }));
        }
        self.begin_long_read();
    }
}
