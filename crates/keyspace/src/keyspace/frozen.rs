//! Serves reads from a frozen view of the state, so that they can run on a worker thread that may
//! block on the disk.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_api::{Args, Spec};
use quorate_engine::{EngineError, FetchResult, Reader, View};

use crate::commands;
use crate::context::budget::{BudgetedReader, ReadBudget};
use crate::context::counts::CountCache;
use crate::context::reading::{ReadContext, ReadStats};
use crate::keyspace::code::StoredCode;
use crate::keyspace::{ReadOutcome, refusal};
use crate::layout::copies::ReplyArena;
use crate::layout::database::Databases;
use crate::layout::space;
use crate::store::eviction::EvictionState;
use crate::store::meter::WorkMeter;
use crate::store::usage::AccessTable;

/// A state from which a read is served between entries.
pub(crate) struct ReadSource<'a> {
    pub(crate) reader: &'a dyn Reader,
    pub(crate) budget: &'a ReadBudget,
    pub(crate) meter: &'a WorkMeter,
    pub(crate) copies: &'a ReplyArena,
    pub(crate) databases: &'a Databases,
    pub(crate) usage: Option<&'a AccessTable>,
    pub(crate) counts: &'a CountCache,
    pub(crate) timestamp_ms: u64,
    /// The revision of the state.
    pub(crate) seen: u64,
    /// Makes several RANDOMKEY commands in the same millisecond return different keys.
    pub(crate) draw: u64,
}

impl ReadSource<'_> {
    /// Executes a read command. Calls `count` with the hits and misses, unless the read must be
    /// repeated at a later timestamp.
    pub(crate) fn read(
        &self,
        now_ms: u64,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        count: impl FnOnce(&ReadStats),
    ) -> Result<ReadOutcome, EngineError> {
        if let Some(refusal) = refusal(db, spec, args) {
            return Ok(ReadOutcome::Reply(refusal));
        }
        self.look(now_ms, db, spec.name, |reading| {
            let read = || reading.settle(commands::read(reading, spec.id, args));
            let reply = self.meter.run(spec, args, read)?;
            match reading.met.crossed_ms.get() {
                0 => {
                    count(&reading.met);
                    Ok(ReadOutcome::Reply(reply))
                }
                crossed_ms => Ok(ReadOutcome::NeedsTimestamp(crossed_ms)),
            }
        })
    }

    /// Runs `look` on the state, for the command called `name`.
    pub(crate) fn look<T>(
        &self,
        now_ms: u64,
        db: u8,
        name: &'static str,
        look: impl FnOnce(&ReadContext<'_>) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let reader = BudgetedReader::new(self.reader, self.budget, self.meter, self.copies);
        look(&ReadContext {
            reader: &reader,
            budgeted: &reader,
            copies: self.copies,
            list_form: self.budget.list_form(),
            databases: self.databases,
            db,
            timestamp_ms: self.timestamp_ms,
            now_ms: now_ms.max(self.timestamp_ms),
            seen: self.seen,
            chance: [now_ms, self.seen.rotate_left(32) ^ self.draw],
            name,
            is_replicated: false,
            usage: self.usage,
            counts: Some(self.counts),
            met: ReadStats::default(),
        })
    }
}

/// The state after one entry or within it, for reads on another thread.
pub struct FrozenView {
    view: Box<dyn View>,
    databases: Databases,
    eviction: EvictionState,
    timestamp_ms: u64,
    /// The revision of the state.
    seen: u64,
    draws: Cell<u64>,
    copies: ReplyArena,
    counts: Arc<CountCache>,
    hits: Cell<u64>,
    misses: Cell<u64>,
}

impl std::fmt::Debug for FrozenView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FrozenView(at {})", self.view.applied())
    }
}

/// The records that reads of a frozen state have fetched from disk, and the reads' hit and miss
/// counts. Pass them to [`crate::Keyspace::admit`].
#[derive(Debug, Default)]
pub struct FetchedRecords {
    pub(crate) records: FetchResult,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl From<FetchResult> for FetchedRecords {
    fn from(records: FetchResult) -> Self {
        Self { records, ..Self::default() }
    }
}

impl FrozenView {
    pub(crate) fn new(
        view: Box<dyn View>,
        databases: Databases,
        eviction: EvictionState,
        counts: Arc<CountCache>,
        (timestamp_ms, seen): (u64, u64),
        draw: u64,
    ) -> Self {
        let zero = || Cell::new(0);
        let (copies, draws) = (ReplyArena::default(), Cell::new(draw << 16));
        Self {
            view,
            databases,
            eviction,
            timestamp_ms,
            seen,
            draws,
            copies,
            counts,
            hits: zero(),
            misses: zero(),
        }
    }

    /// Executes a read command, as [`crate::Keyspace::read`].
    ///
    /// # Errors
    /// The engine failed. Or the result is [`EngineError::Deferred`], because the command needs
    /// more than `budget`.
    pub fn read(
        &self,
        budget: &ReadBudget,
        now_ms: u64,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<ReadOutcome, EngineError> {
        self.state(budget, &WorkMeter::default()).read(now_ms, db, spec, args, |met| {
            self.eviction.note_read(met.hits.get(), &self.databases, db, spec, args);
            self.hits.set(self.hits.get() + met.hits.get());
            self.misses.set(self.misses.get() + met.misses.get());
        })
    }

    /// Returns the timestamp of the frozen state's log entry.
    pub fn timestamp_ms(&self) -> u64 {
        self.timestamp_ms
    }

    /// Returns the scripts and functions of the frozen state.
    pub fn code(&self) -> StoredCode<'_> {
        StoredCode(&*self.view)
    }

    /// Runs `look` on database `db`, without a budget.
    pub(crate) fn look<T>(
        &self,
        db: u8,
        look: impl FnOnce(&ReadContext<'_>) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.state(&ReadBudget::of_memory(u64::MAX), &WorkMeter::default()).look(
            self.timestamp_ms,
            db,
            "",
            look,
        )
    }

    fn state<'a>(&'a self, budget: &'a ReadBudget, meter: &'a WorkMeter) -> ReadSource<'a> {
        let draw = self.draws.get().wrapping_add(1);
        self.draws.set(draw);
        ReadSource {
            reader: &*self.view,
            budget,
            meter,
            copies: &self.copies,
            databases: &self.databases,
            usage: self.eviction.usage.as_deref(),
            counts: &self.counts,
            timestamp_ms: self.timestamp_ms,
            seen: self.seen,
            draw,
        }
    }

    pub(crate) fn eviction(&self) -> &EvictionState {
        &self.eviction
    }

    /// The keys of up to `count` hashes, of all databases, with fields that have expired at
    /// `now_ms`.
    ///
    /// # Errors
    /// The engine failed.
    pub fn hashes_with_expired_fields(
        &self,
        now_ms: u64,
        count: usize,
    ) -> Result<Vec<Vec<u8>>, EngineError> {
        let [from, to] =
            [0, now_ms.saturating_add(1)].map(|ms| space::expiry_from(space::FIELDS, ms));
        let mut keys = Vec::new();
        self.view.visit(from.as_slice(), to.as_slice(), &mut |index, _| {
            keys.push(space::parts_of_expiry(index).map(|(.., key)| key.to_vec()));
            if keys.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        keys.into_iter().collect()
    }

    /// Ends the reads. Returns the fetched records, hits and misses, for the keyspace to admit.
    #[must_use]
    pub fn end(mut self) -> FetchedRecords {
        let records = self.view.take_fetched();
        FetchedRecords { records, hits: self.hits.get(), misses: self.misses.get() }
    }
}
