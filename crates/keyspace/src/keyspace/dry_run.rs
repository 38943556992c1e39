//! Implements dry runs, which execute commands on a temporary layer above the state and then
//! discard that layer.
//!
//! A dry run reveals the reads, writes and replies of the commands without changing the state. The
//! leader uses a dry run, called a *trial*, to learn the writes of a script or the memory that an
//! entry needs. Staging splits the writes of a dry run into pieces, and prefetching keeps the
//! records that a dry run has read from disk.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quorate_api::{Args, Reply, Spec};
use quorate_engine::{
    BorrowedEngine, Engine, EngineError, FetchResult, MemoryEngine, RangeRedirect, ScratchEngine,
    View,
};

use crate::context::budget::ReadBudget;
use crate::keyspace::Keyspace;
use crate::keyspace::frozen::FetchedRecords;
use crate::layout::revision::EntryContext;
use crate::search::IndexingLimits;
use crate::system::scripts;

/// The outcome of one command in a trial, which is a dry run on the leader.
#[derive(Clone, Debug, PartialEq)]
pub struct DryRunResult {
    /// The command's reply.
    pub reply: Reply,
    /// The command changed the state, so it must go into the entry.
    pub has_changed: bool,
}

/// A keyspace on a scratch layer.
#[derive(Debug)]
pub struct DryRun {
    keyspace: Keyspace,
    /// The records read from disk, which are stored here when the scratch layer is dropped.
    fetched: Arc<Mutex<FetchResult>>,
}

/// An empty engine that replaces the real one while that is lent to a dry run.
#[derive(Default)]
pub(super) struct EmptyEngine(Option<Box<dyn Engine>>);

impl std::fmt::Debug for EmptyEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EmptyEngine")
    }
}

impl DryRun {
    /// Runs `work`, and throws its writes away. Also returns the records that it read from the
    /// disk, for [`Keyspace::admit`] or [`Keyspace::hold`].
    pub fn run<T>(self, work: impl FnOnce(&mut Keyspace) -> T) -> (T, FetchedRecords) {
        let Self { mut keyspace, fetched } = self;
        let result = work(&mut keyspace);
        drop(keyspace);
        let fetched = std::mem::take(&mut *fetched.lock().unwrap_or_else(PoisonError::into_inner));
        (result, fetched.into())
    }

    /// Runs housekeeping to learn which records it reads: it searches indexes, so they can't be
    /// fetched by key. [`Keyspace::hold`] reports read errors.
    #[must_use]
    pub fn housekeep(
        self,
        timestamp_ms: u64,
        expire_max: usize,
        clear_max: usize,
        indexing: IndexingLimits,
    ) -> FetchedRecords {
        let (result, fetched) = self.run(|keyspace| {
            keyspace.begin(EntryContext { index: keyspace.applied() + 1, timestamp_ms, seed: 0 });
            keyspace.housekeep(expire_max, clear_max)?;
            keyspace.update_indexes(indexing)
        });
        result.map_or_else(|error| FetchResult::failed(error).into(), |()| fetched)
    }
}

impl Keyspace {
    /// Creates a dry run on the current state, for a thread that may block on the disk.
    ///
    /// # Panics
    /// Within an entry.
    pub fn dry_run(&self) -> DryRun {
        self.dry_run_on(self.view(), None)
    }

    /// Performs a dry run on this thread. Reading a record that is only on disk is
    /// [deferred](EngineError::Deferred).
    ///
    /// # Panics
    /// Within an entry.
    pub fn dry_run_here<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let stand_in = self.stand_in.0.take().unwrap_or_else(|| Box::new(MemoryEngine::new()));
        let (lent, home) = BorrowedEngine::new(self.store.replace_engine(stand_in));
        let mut run = self.dry_run_on(Box::new(lent), None);
        let result = work(&mut run.keyspace);
        self.store.meter().add(run.keyspace.spent());
        drop(run);
        let engine = home.take().expect("a dry run gives the engine back");
        self.stand_in.0 = Some(self.store.replace_engine(engine));
        result
    }

    /// Puts a scratch layer on `base`, which has the records of this state.
    pub(crate) fn dry_run_on(
        &self,
        base: Box<dyn View>,
        diversion: Option<RangeRedirect>,
    ) -> DryRun {
        let fetched = Arc::default();
        let mut scratch = ScratchEngine::new(base, &fetched);
        diversion.into_iter().for_each(|diversion| scratch.divert(diversion));
        DryRun { keyspace: Self::of(self.store.over(Box::new(scratch))), fetched }
    }

    /// Runs a command of a script within the entry of a dry run. Reads take no position in the
    /// entry, so `draw` gives each of them its own random seed.
    ///
    /// # Errors
    /// The engine failed, or returned [`EngineError::Deferred`], as it does when `budget` is too
    /// small for a read.
    ///
    /// # Panics
    /// As [`Keyspace::apply`].
    pub fn try_command(
        &mut self,
        budget: &ReadBudget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        draw: u64,
    ) -> Result<DryRunResult, EngineError> {
        let (reply, has_changed) = if spec.is_write() {
            self.apply_if_it_changes(db, spec, args)?
        } else {
            (self.look_again(budget, db, spec, args, draw)?, false)
        };
        Ok(DryRunResult { reply, has_changed })
    }

    /// True if a read of this dry run has found a key that expires after the applied timestamp. The
    /// read's reply is valid only once the timestamp of the dry run's entry is committed.
    pub fn has_met_expiry(&self) -> bool {
        self.has_met_expiry.get()
    }

    /// The script with this SHA1, in hexadecimal digits, and whether its use must be logged with
    /// SCRIPT.USED so that it is not forgotten.
    ///
    /// # Errors
    /// The engine failed, or returned [`EngineError::Deferred`].
    pub fn use_script(&self, sha: &[u8]) -> Result<Option<(Bytes, bool)>, EngineError> {
        scripts::for_use(self.engine().resident(), sha, self.format())
    }
}

#[cfg(test)]
mod tests;
