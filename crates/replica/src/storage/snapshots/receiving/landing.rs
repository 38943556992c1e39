//! Stores the pieces of an incoming snapshot, and turns them into a durable state. All operations
//! in this module block.
//!
//! The memory engine needs the snapshot file, and reads it back to verify the copy on disk. The
//! disk engine loads the pieces directly, because a file would double the space that the new state
//! needs.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::size;
use quorate_consensus::Index;
use quorate_consensus::snapshot::{
    SnapshotError, SnapshotPieceSink, SnapshotStore, StreamingSnapshotReader, TransferPiece,
};
use quorate_engine::{EngineError, EngineFactory};
use quorate_env::DiskFile;

use crate::storage::snapshots::file::{RestoredState, SnapshotLoader, note_of};

/// The storage in which a [`SnapshotSink`] is created for each incoming snapshot.
pub(super) struct SinkFactory {
    pub(super) store: SnapshotStore,
    pub(super) factory: Arc<dyn EngineFactory>,
    pub(super) engine_dir: PathBuf,
    /// True if the engine persists its own state, and so needs no snapshot file.
    pub(super) is_durable: bool,
}

/// The destination of an incoming snapshot: a temporary file, or a new engine that is being loaded.
pub(crate) enum SnapshotSink {
    File(TemporaryFile),
    State(Box<(StreamingSnapshotReader, SnapshotLoader)>),
}

/// A temporary file that is removed on drop, unless it has been published under its final name.
pub(crate) struct TemporaryFile {
    store: SnapshotStore,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    is_published: bool,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.is_published {
            self.store.discard(&self.path);
        }
    }
}

impl TemporaryFile {
    fn write(&self, piece: &TransferPiece) -> io::Result<()> {
        self.file.write_at(&[IoSlice::new(&piece.bytes)], piece.offset)?;
        if piece.is_last() { self.file.sync_all() } else { Ok(()) }
    }
}

impl SnapshotPieceSink for SnapshotSink {
    type Error = ReceiveError;

    fn take(&mut self, piece: &TransferPiece) -> Result<(), ReceiveError> {
        let taken = match self {
            Self::File(temporary) => temporary.write(piece).map_err(|source| SnapshotError::Io {
                file: temporary.path.display().to_string(),
                source,
            }),
            Self::State(state) => {
                let (pieces, loading) = &mut **state;
                pieces.push(&piece.bytes, piece.is_last(), |chunk| loading.feed(chunk))
            }
        };
        Ok(taken?)
    }
}

impl SinkFactory {
    /// Creates the destination of a transfer when its first piece arrives.
    pub(super) fn open(&self) -> Result<SnapshotSink, ReceiveError> {
        let Self { store, factory, engine_dir, is_durable } = self;
        if *is_durable {
            let pieces = store.piece_reader(engine_dir.display().to_string());
            let loading = SnapshotLoader::new(engine_dir, factory.fresh(engine_dir)?);
            return Ok(SnapshotSink::State(Box::new((pieces, loading))));
        }
        let path = store.temporary("receiving");
        let file = store.create(&path)?;
        Ok(SnapshotSink::File(TemporaryFile {
            store: store.clone(),
            path,
            file,
            is_published: false,
        }))
    }

    /// Loads a snapshot file into memory. Fails if the state needs more than `memory_max` bytes.
    fn load(&self, path: &Path, memory_max: u64) -> Result<RestoredState, ReceiveError> {
        let mut loading = SnapshotLoader::new(path, self.factory.fresh(&self.engine_dir)?);
        let mut reader = self.store.reader(path)?;
        while let Some(chunk) = reader.next_chunk()? {
            loading.feed(&chunk)?;
            if loading.memory_bytes() > memory_max {
                let why = format!(
                    "the data needs more than {} of memory, far more than the member's \
                     max-memory. Raise max-memory, delete data, or replace this member with one \
                     that uses the disk engine",
                    size::rounded(memory_max)
                );
                return Err(ReceiveError { why, no_space: false });
            }
        }
        Ok(loading.finish(&reader)?)
    }

    /// Completes a transfer after its last piece: checks that the received state is at `index`, and
    /// makes the state durable by publishing the file or sealing the engine. A state that is loaded
    /// into memory may use at most `memory_max` bytes.
    pub(super) fn finish(
        &self,
        snapshot_sink: SnapshotSink,
        index: Index,
        memory_max: u64,
    ) -> Result<Box<RestoredState>, ReceiveError> {
        let announced = |restored: RestoredState| {
            if restored.mark.index == index {
                return Ok(Box::new(restored));
            }
            let why = "the received snapshot differs from the one that the sender announced";
            Err(ReceiveError { why: why.to_owned(), no_space: false })
        };
        match snapshot_sink {
            SnapshotSink::File(mut temporary) => {
                let restored = announced(self.load(&temporary.path, memory_max)?)?;
                self.store.publish(&temporary.path, index)?;
                temporary.is_published = true;
                self.store.prune()?;
                Ok(restored)
            }
            SnapshotSink::State(state) => {
                let (pieces, loading) = *state;
                let mut restored = announced(loading.finish(pieces.reader())?)?;
                let note = note_of(&restored.mark);
                restored.keyspace.engine_mut().seal(&note)?;
                Ok(restored)
            }
        }
    }
}

/// Why this node could not accept a snapshot from the leader.
#[derive(Debug)]
pub(crate) struct ReceiveError {
    pub(super) why: String,
    /// True if the cause is a full disk or an exceeded file system quota.
    pub(super) no_space: bool,
}

impl ReceiveError {
    fn of(why: String, error: Option<&io::Error>) -> Self {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        Self { why, no_space: error.is_some_and(|error| full.contains(&error.kind())) }
    }
}

impl From<SnapshotError> for ReceiveError {
    fn from(error: SnapshotError) -> Self {
        let of_device = match &error {
            SnapshotError::Io { source, .. } => Some(source),
            SnapshotError::Version { .. } | SnapshotError::Damage { .. } => None,
        };
        Self::of(error.to_string(), of_device)
    }
}

impl From<EngineError> for ReceiveError {
    fn from(error: EngineError) -> Self {
        let of_device = match &error {
            EngineError::Io(source) => Some(source),
            EngineError::Damage(_) | EngineError::Deferred(_) => None,
        };
        Self::of(error.to_string(), of_device)
    }
}
