//! Executes read commands, either between log entries or between the commands of one entry, and
//! creates frozen views for reads on other threads.

use std::sync::Arc;

use quorate_api::{Args, Reply, Spec};
use quorate_engine::{EngineError, View};

use super::{CurrentEntry, Keyspace, refusal};
use crate::commands;
use crate::context::budget::{BudgetedReader, ReadBudget};
use crate::context::reading::{ReadContext, ReadStats};
use crate::keyspace::frozen::{FrozenView, ReadSource};
use crate::layout::list_reply::ListFormat;
use crate::layout::revision::{EntryContext, revision, revision_after};
use crate::store::usage::AccessTable;

/// The result of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadOutcome {
    /// The reply.
    Reply(Reply),
    /// The read encountered a key that expires between the applied timestamp and the time of the
    /// read. Apply an entry with at least this timestamp, then read again.
    NeedsTimestamp(u64),
}

impl Keyspace {
    /// Executes a read command from the state after the last entry. `now_ms` is the time of the
    /// read; a time before the applied timestamp counts as that timestamp.
    ///
    /// # Errors
    /// The engine failed, or returned [`EngineError::Deferred`], as it does when `budget` is too
    /// small. A deferred read can be served from a [`Keyspace::freeze`], on a thread that may wait.
    ///
    /// # Panics
    /// Within an entry, because a partly applied entry must not be visible.
    pub fn read(
        &self,
        budget: &ReadBudget,
        now_ms: u64,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<ReadOutcome, EngineError> {
        self.state(budget).read(now_ms, db, spec, args, |met| self.count(met, db, spec, args))
    }

    /// False if, in the current state, the read would visit many records or need the disk.
    ///
    /// # Panics
    /// Within an entry.
    pub fn is_quick(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
        // Enough for typical small reads, such as one page of a list or all fields of a small hash.
        const RECORDS_MAX: usize = 256;
        let budget = ReadBudget::of_one(RECORDS_MAX);
        let read =
            budget.with_form(ListFormat::Encoded, || self.read_quietly(&budget, db, spec, args));
        !matches!(read, Err(EngineError::Deferred(_)))
    }

    /// As [`Keyspace::read`] at the applied timestamp, but counts no hits, misses or uses of keys.
    pub(crate) fn read_quietly(
        &self,
        budget: &ReadBudget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<ReadOutcome, EngineError> {
        self.state(budget).read(self.timestamp_ms(), db, spec, args, |_| ())
    }

    /// As [`Keyspace::read_quietly`], but runs a closure, for facts that no command returns.
    pub(crate) fn look_quietly<T>(
        &self,
        budget: &ReadBudget,
        db: u8,
        look: impl FnOnce(&ReadContext<'_>) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.state(budget).look(self.timestamp_ms(), db, "", look)
    }

    pub(crate) fn state<'a>(&'a self, budget: &'a ReadBudget) -> ReadSource<'a> {
        assert!(self.open.is_none(), "reads come between entries");
        self.applied_state(budget)
    }

    /// The state within the current entry, for internal reads whose results no client sees.
    pub(crate) fn state_within<'a>(&'a self, budget: &'a ReadBudget) -> ReadSource<'a> {
        let (timestamp_ms, seen) = (self.entry().moment.timestamp_ms, self.revision_within());
        ReadSource { reader: self.engine(), timestamp_ms, seen, ..self.applied_state(budget) }
    }

    fn applied_state<'a>(&'a self, budget: &'a ReadBudget) -> ReadSource<'a> {
        let draw = self.draws.get().wrapping_add(1);
        self.draws.set(draw);
        ReadSource {
            reader: self.engine().resident(),
            budget,
            meter: self.store.meter(),
            copies: &self.copies,
            databases: self.store.system.databases.get(),
            timestamp_ms: self.timestamp_ms(),
            usage: self.store.system.eviction.usage.as_deref(),
            counts: &self.counts,
            seen: revision_after(self.applied()),
            draw,
        }
    }

    /// Executes a read between two commands of the current entry, without changing the state. Other
    /// replicas may not run this read, so unlike [`Keyspace::apply`] it takes no position: later
    /// commands must get the same revisions everywhere.
    ///
    /// # Errors
    /// The engine failed: the replica must stop.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn look(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> Result<Reply, EngineError> {
        self.look_again(&self.budget_of_an_entry(), db, spec, args, 0)
    }

    /// As [`Keyspace::look`], but limited by `budget`, and with a different random seed for each
    /// `draw`.
    pub(crate) fn look_again(
        &self,
        budget: &ReadBudget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        draw: u64,
    ) -> Result<Reply, EngineError> {
        let seen = self.revision_within();
        if let Some(refusal) = refusal(db, spec, args) {
            return Ok(refusal);
        }
        self.read_within(
            budget,
            db,
            spec,
            args,
            [seen, draw],
            self.store.system.eviction.usage.as_deref(),
        )
    }

    /// The revision of the state within the current entry.
    fn revision_within(&self) -> u64 {
        let CurrentEntry { moment, position } = self.entry();
        match position.checked_sub(1) {
            Some(last) => revision(moment.index, last),
            None => revision_after(moment.index - 1),
        }
    }

    /// Executes a read on the state within the current entry. `seen` is the revision of that state.
    pub(super) fn read_within(
        &self,
        budget: &ReadBudget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        [seen, draw]: [u64; 2],
        usage: Option<&AccessTable>,
    ) -> Result<Reply, EngineError> {
        let EntryContext { timestamp_ms: now_ms, seed, .. } = self.entry().moment;
        let reader = BudgetedReader::new(self.engine(), budget, self.store.meter(), &self.copies);
        let reading = ReadContext {
            reader: &reader,
            budgeted: &reader,
            list_form: ListFormat::Ordinary,
            copies: &self.copies,
            databases: self.store.system.databases.get(),
            db,
            timestamp_ms: self.timestamp_ms(),
            now_ms,
            seen,
            chance: [seed ^ draw, seen],
            name: spec.name,
            is_replicated: true,
            usage,
            counts: None,
            met: ReadStats::default(),
        };
        let read = || reading.settle(commands::read(&reading, spec.id, args));
        let reply = self.store.meter().run(spec, args, read);
        self.count(&reading.met, db, spec, args);
        self.has_met_expiry.update(|met| met || reading.met.crossed_ms.get() > 0);
        self.unless_out_of_memory(reply)
    }

    /// Returns a frozen state for serving reads on another thread.
    ///
    /// # Panics
    /// Within an entry.
    pub fn freeze(&self) -> FrozenView {
        self.freeze_on(self.view(), (self.timestamp_ms(), revision_after(self.applied())))
    }

    /// The state that [`Keyspace::look`] sees now, frozen; `None` if the engine has no view of it.
    /// It is of no use if the entry is rolled back.
    ///
    /// # Panics
    /// Outside of an entry.
    pub fn freeze_within(&self) -> Option<FrozenView> {
        let moment = (self.entry().moment.timestamp_ms, self.revision_within());
        Some(self.freeze_on(self.engine().view_within_batch()?, moment))
    }

    fn freeze_on(&self, view: Box<dyn View>, timestamp_and_revision: (u64, u64)) -> FrozenView {
        let draw = self.draws.get().wrapping_add(1);
        self.draws.set(draw);
        let databases = self.store.system.databases.get().clone();
        let (eviction, counts) = (self.store.system.eviction.clone(), Arc::clone(&self.counts));
        FrozenView::new(view, databases, eviction, counts, timestamp_and_revision, draw)
    }

    fn count(&self, met: &ReadStats, db: u8, spec: &Spec, args: Args<'_>) {
        self.store.system.eviction.note_read(
            met.hits.get(),
            self.store.system.databases.get(),
            db,
            spec,
            args,
        );
        self.hits.set(self.hits.get() + met.hits.get());
        self.misses.set(self.misses.get() + met.misses.get());
    }
}
