//! Lets the caller limit the work and memory of commands, and reports how much of each the commands
//! have used (`docs/design/event-loop.md`).

use quorate_engine::{DeferReason, EngineError};

use crate::keyspace::Keyspace;
use crate::store::meter::{WorkUnits, records_in};

impl Keyspace {
    /// Returns the work counted since the last [`Keyspace::take_spent`], including the work of dry
    /// runs.
    pub fn spent(&self) -> WorkUnits {
        self.store.meter().spent()
    }

    /// Returns the work counted so far, and resets the count.
    ///
    /// # Panics
    /// Within an entry.
    pub fn take_spent(&mut self) -> WorkUnits {
        assert!(self.is_between_entries(), "the limit of an entry depends on the count");
        self.store.meter().take()
    }

    /// Counts work that did not go through the engine, as the equivalent of `records` records.
    pub fn count_work(&self, records: u64) {
        self.store.meter().add(WorkUnits { records, excess: 0 });
    }

    /// Makes subsequent commands of a dry run fail with [`EngineError::Deferred`] if they take too
    /// long for the event loop. The dry run then cannot continue.
    pub fn limit_work(&mut self) {
        self.store.meter().limit_work();
    }

    /// Makes subsequent commands of a dry run fail if the dry run would hold more than `bytes`.
    pub fn limit_memory(&mut self, bytes: u64) {
        // A command's result may use only half of `bytes`, because it is held twice: once as it is
        // computed, and once as the written records.
        self.store.gathered_bytes_max = usize::try_from(bytes / 2).unwrap_or(usize::MAX);
        self.store.metered_mut().limit_memory(bytes);
    }

    /// In a dry run, accounts for a reply of `bytes` that applying the entry will hold in memory.
    ///
    /// # Errors
    /// [`EngineError::Deferred`]: there is no memory for the reply.
    pub fn keep_reply(&mut self, bytes: usize) -> Result<(), EngineError> {
        let records = records_in(bytes);
        self.store.meter().add(WorkUnits { records, excess: records });
        self.store.metered_mut().keep_reply(bytes)
    }

    /// Estimates how many bytes a dry run has added to the data since its memory was first limited.
    /// Replaced or removed data are not subtracted. A result below `exact_from` is only an upper
    /// bound, which is cheaper to compute.
    pub fn growth(&self, exact_from: u64) -> u64 {
        self.store.metered().growth(exact_from)
    }

    /// Returns the bytes that a dry run has added to the data, minus the bytes that it has replaced
    /// or removed.
    ///
    /// # Errors
    /// The engine failed, or returned [`EngineError::Deferred`].
    pub fn net_growth(&self) -> Result<u64, EngineError> {
        self.store.metered().net_growth()
    }

    /// Returns the limit that caused a command to be aborted, if any.
    pub fn exceeded(&self) -> Option<DeferReason> {
        self.store.meter().exceeded()
    }
}
