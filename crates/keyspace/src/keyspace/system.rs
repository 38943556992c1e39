//! Exposes system records to the node, such as the backup history, the raised alarms and the stored
//! memory limit.

use quorate_api::Args;
use quorate_engine::EngineError;

use super::Keyspace;
use crate::layout::clock_offset::ClockOffset;
use crate::system::{backups, staging};
use crate::versioned::alarms;

/// At or above this memory limit, the idempotency table and the stored scripts reach their fixed
/// size limits before their shares of the memory, so the exact limit does not matter.
const AMPLE_BYTES: u64 = 2 << 30;
impl Keyspace {
    /// The argument for MEMORY.LIMIT, or `None` if the system's tables are already sized for
    /// `memory_limit`.
    pub fn limit_to_store(&self, memory_limit: u64) -> Option<u64> {
        let bytes = if memory_limit >= AMPLE_BYTES { u64::MAX } else { memory_limit };
        (bytes != self.store.system.memory_limit).then_some(bytes)
    }

    /// Returns the version and the content of the backup history record, or 0 and an empty slice
    /// before the first write.
    pub fn backups(&self) -> (u64, &[u8]) {
        backups::parts(&self.store.system.backups)
    }

    /// The members for which an operator has raised an alarm; 0 stands for all.
    pub fn raised_alarms(&self) -> Vec<u64> {
        alarms::members(&self.store.system.alarms)
    }

    /// In the root group: no state that shards copy (users, functions, settings) has changed after
    /// this revision.
    pub fn shared_revision(&self) -> u64 {
        self.store.system.shared_revision
    }

    /// In a shard: the root group's revision up to which the shard has copied every change.
    pub fn copied_revision(&self) -> u64 {
        self.store.system.copied.whole
    }

    /// True while expiry is suspended because an import is in progress.
    pub fn holds_expiry(&self) -> bool {
        self.store.system.databases.get().holds_expiry
    }

    /// Returns the latest step of the wall clock that a leader has recorded.
    pub fn clock_offset(&self) -> ClockOffset {
        self.store.system.databases.get().clock_offset
    }

    /// Removes and returns the staged request that STAGE.RUN or STAGE.EXEC names in `args`. A
    /// dropped request is empty. The caller decodes and executes the request, so the command itself
    /// takes no position in its entry.
    ///
    /// # Errors
    /// The engine failed. [`EngineError::Deferred`] on the event loop.
    pub fn take_staged(&mut self, args: Args<'_>) -> Result<staging::StagedRequest, EngineError> {
        staging::take(&mut self.store, args)
    }

    /// The size of the staged requests, which leave the state when they are executed.
    pub fn staged_bytes(&self) -> u64 {
        self.store.system.staged_bytes
    }
}
