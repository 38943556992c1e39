//! Restores a keyspace from a snapshot stream that arrives in pieces of any size.

use quorate_engine::{Engine, EngineError};

use super::{RestoreError, StreamReader, StreamRecord};
use crate::keyspace::Keyspace;

/// The number of bytes written in one engine batch.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The budget for each call of the engine's `maintain`, in small steps of reclaiming memory.
const MAINTAINED: usize = 100_000;

/// A restore in progress. It receives the stream in pieces of any size, and produces a
/// [`Keyspace`].
pub struct SnapshotRestorer {
    stream: StreamReader,
    filling: RestoreTarget,
}

/// The engine into which the snapshot is being restored.
struct RestoreTarget {
    engine: Box<dyn Engine>,
    batch_bytes: usize,
}

impl std::fmt::Debug for SnapshotRestorer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotRestorer").field("stream", &self.stream).finish_non_exhaustive()
    }
}

impl SnapshotRestorer {
    /// Starts a restore into `engine`, which is emptied. Pass a fresh engine, not the one in use:
    /// until [`SnapshotRestorer::finish`] it holds an incomplete state.
    pub fn new(mut engine: Box<dyn Engine>) -> Self {
        engine.reset();
        Self { stream: StreamReader::default(), filling: RestoreTarget { engine, batch_bytes: 0 } }
    }

    /// Restores the next piece of the stream.
    ///
    /// # Errors
    /// The stream is malformed, or the engine failed. The restore cannot continue.
    pub fn feed(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let filling = &mut self.filling;
        self.stream.feed(piece, &mut |record| filling.put(record))
    }

    /// The memory that the state takes so far.
    pub fn memory_bytes(&self) -> u64 {
        let stats = self.filling.engine.stats();
        stats.memory_bytes.saturating_sub(stats.waiting_bytes)
    }

    /// Ends the restore. Opening the keyspace checks that the system records exist and match the
    /// snapshot's index.
    ///
    /// # Errors
    /// The stream was incomplete or did not contain a keyspace, or the engine failed.
    pub fn finish(self) -> Result<Keyspace, RestoreError> {
        self.stream.finish()?;
        let mut filling = self.filling;
        filling.engine.write(self.stream.applied())?;
        work_off(&mut *filling.engine)?;
        Ok(Keyspace::open(filling.engine)?)
    }
}

impl RestoreTarget {
    fn put(&mut self, record: StreamRecord<'_>) -> Result<(), RestoreError> {
        self.engine.put_copy(record.key, record.value)?;
        self.batch_bytes += record.key.len() + record.value.len();
        // Batches keep the engine's memory bounded. Each needs its own index below the snapshot's;
        // if those run out, the last batch takes all the rest.
        let index = self.engine.applied() + 1;
        if self.batch_bytes >= BATCH_BYTES && index < record.applied {
            self.batch_bytes = 0;
            self.engine.write(index)?;
            work_off(&mut *self.engine)?;
        }
        Ok(())
    }
}

/// Runs the background work of `engine` on this thread, for a caller that may wait for the disk.
///
/// # Errors
/// The engine failed, or its disk is full.
pub fn work_off(engine: &mut dyn Engine) -> Result<(), EngineError> {
    while let Some(background) = engine.background_mut()
        && let Some(work) = background.take_work()
    {
        work.run();
        background.settle()?;
    }
    // Free what a flush has left behind, or it would stay in memory until the caller ends.
    while engine.maintain(MAINTAINED) {}
    if engine.stats().disk_full {
        return Err(EngineError::Io(std::io::ErrorKind::StorageFull.into()));
    }
    Ok(())
}
