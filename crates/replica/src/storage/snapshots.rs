//! Persists the state so that the log can be compacted, and transfers snapshots to other members.
//!
//! All disk I/O runs on worker threads. The event loop only switches to a state that has already
//! been loaded and verified.

pub(crate) mod catching_up;
pub(crate) mod file;
mod flushes;
mod making;
mod pace;
mod planted;
pub(crate) mod receiving;
pub(crate) mod sending;
pub(crate) mod source;
mod window;

use quorate_consensus::snapshot::{SnapshotPieceReader, SnapshotStore};
use quorate_consensus::{CommittedEntry, EntryBody, Index, SnapshotMetadata};
use quorate_engine::Engine;

use self::file::write;
use self::source::{SnapshotSource, StreamingEncoder};
use crate::commands::apply::queue::ApplyQueue;
use crate::context::disk_share::StateSpaceEstimate;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::storage::snapshots::flushes::FlushScheduler;
use crate::storage::snapshots::making::SnapshotBuilder;
use crate::storage::snapshots::sending::SnapshotSender;

pub use self::file::{RestoredState, SnapshotLoader, note_of, place_of, read, read_telling};
pub use crate::context::disk_share::DiskUsage;

/// Converts execution work into log bytes: reading or writing one record takes as long as replaying
/// this many bytes of an ordinary log. A restart must repeat the work since the last snapshot or
/// flush, and a short entry can take seconds.
const REPLAY_BYTES_PER_RECORD: u64 = 8;

/// How the state is persisted: in snapshot files, or by the engine's flushes. Fixed at startup.
pub(crate) enum PersistenceMode {
    Files(SnapshotBuilder),
    Engine(FlushScheduler),
}

impl PersistenceMode {
    /// Selects how the state of `engine` is persisted. `bytes` is the size of the newest snapshot
    /// file in `store`.
    pub(crate) fn new(engine: &dyn Engine, store: SnapshotStore, bytes: u64) -> Self {
        if !engine.is_durable() {
            return Self::Files(SnapshotBuilder::new(store, bytes));
        }
        let mut flushes = FlushScheduler::default();
        flushes.durable = Index(engine.durable_applied());
        Self::Engine(flushes)
    }

    /// Returns the maker of snapshot files, or `None` if the engine persists its own state.
    pub(crate) fn files(&mut self) -> Option<&mut SnapshotBuilder> {
        if let Self::Files(files) = self { Some(files) } else { None }
    }

    /// Why the last snapshot file could not be made.
    fn failure(&self) -> Option<&str> {
        let Self::Files(files) = self else { return None };
        files.failed.as_ref().map(|failed| failed.why.as_str())
    }

    /// Saves the first state of a new cluster, and waits for the disk.
    pub(crate) fn save_first(
        &self,
        on: &mut ReplicaContext,
        mark: &SnapshotMetadata,
    ) -> Result<(), String> {
        if let Self::Files(files) = self {
            write(&files.store, mark, &*on.keyspace().view()).map_err(|error| error.to_string())?;
        }
        on.machine
            .keyspace_mut()
            .engine_mut()
            .seal(&note_of(mark))
            .map_err(|error| error.to_string())
    }

    /// Adds the work of applying `entry`, in `records`, to the replay cost of a restart. With a
    /// disk engine, also remembers a membership change until it is flushed.
    #[inline]
    pub(crate) fn entry_applied(&mut self, entry: &CommittedEntry, records: u64) {
        match self {
            Self::Files(files) => files.replay_bytes += records * REPLAY_BYTES_PER_RECORD,
            Self::Engine(flushes) => {
                flushes.replay_bytes += records * REPLAY_BYTES_PER_RECORD;
                if let EntryBody::Change { configuration, .. } = &entry.body {
                    flushes.configurations.push_back((entry.index, configuration.clone()));
                }
            }
        }
    }

    pub(crate) fn on_tick(
        &mut self,
        on: &mut ReplicaContext,
        sender: &SnapshotSender,
        queue: &ApplyQueue,
    ) -> Result<(), FatalError> {
        self.divide_volume(on);
        match self {
            Self::Files(files) => files.on_tick(on, !sender.refused.is_empty()),
            Self::Engine(flushes) => flushes.on_tick(on, queue.is_busy()),
        }
    }

    pub(crate) fn divide_volume(&self, on: &mut ReplicaContext) {
        on.divide_volume(|stats, volume, log_min| match self {
            Self::Files(files) => StateSpaceEstimate::in_files(stats, files.bytes, log_min),
            Self::Engine(_) => StateSpaceEstimate::in_engine(stats, volume, log_min),
        });
    }

    /// Handles the completion of one of the engine's background jobs.
    pub(crate) fn engine_worked(&mut self, on: &mut ReplicaContext) -> Result<(), FatalError> {
        if let Self::Engine(flushes) = self { flushes.engine_worked(on) } else { Ok(()) }
    }

    /// False while the disk engine has not yet flushed the state up to `index`, and has the
    /// space to do so.
    pub(crate) fn is_flushed(&self, on: &ReplicaContext, index: Index) -> bool {
        !matches!(self, Self::Engine(flushes) if flushes.durable < index)
            || on.keyspace().engine().stats().disk_full
    }

    /// Resets the flush progress after the leader's snapshot has replaced this replica's state.
    pub(crate) fn state_replaced(&mut self, on: &ReplicaContext) {
        if let Self::Engine(flushes) = self {
            flushes.configurations.clear();
            flushes.durable = Index(on.keyspace().engine().durable_applied());
        }
    }

    /// Starts a check of this node's snapshot file for damage, if there is such a file.
    pub(crate) fn check(&mut self, on: &ReplicaContext) {
        self.files().into_iter().for_each(|files| files.check(on));
    }

    /// Opens the snapshot of `mark` for sending, or a snapshot of a later state: Raft accepts
    /// either.
    fn source(
        &self,
        on: &ReplicaContext,
        mark: SnapshotMetadata,
    ) -> Result<(SnapshotSource, SnapshotMetadata), String> {
        if let Self::Files(files) = self {
            let file = SnapshotPieceReader::open(&files.store, mark.index);
            return Ok((SnapshotSource::File(file.map_err(|error| error.to_string())?), mark));
        }
        let Some(present) = on.present_mark().filter(|present| present.index >= mark.index) else {
            return Err(format!(
                "the state is at log index {}, but the snapshot requires index {}",
                on.applied(),
                mark.index
            ));
        };
        let encoder = StreamingEncoder::new(on.id, on.keyspace(), &present);
        Ok((SnapshotSource::View(Box::new(encoder)), present))
    }
}
