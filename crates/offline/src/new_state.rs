//! Writes the initial state of a restored or recovered cluster, which the node loads at startup.
//! The state is a snapshot file for the memory engine, and a sealed state for the disk engine.

use std::path::Path;
use std::sync::Arc;

use quorate_consensus::SnapshotMetadata;
use quorate_consensus::snapshot::{SnapshotError, SnapshotStore, SnapshotWriter};
use quorate_engine::{EngineError, EngineFactory, EngineKind, View};
use quorate_env::Env;
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::{RestoreError, SnapshotExporter, SnapshotRestorer};
use quorate_node::directory::{ENGINE_DIR, GROUP, note_of};

/// The number of bytes per write.
pub(crate) const PIECE_BYTES: usize = 1024 * 1024;

/// A state that is being written.
pub(crate) struct StateWriter {
    mark: SnapshotMetadata,
    target: StateSink,
}

enum StateSink {
    File(SnapshotStore, Box<SnapshotWriter>),
    Engine(Box<SnapshotRestorer>),
}

fn failed(error: SnapshotError) -> RestoreError {
    RestoreError::Engine(EngineError::Io(std::io::Error::other(error)))
}

impl StateWriter {
    /// Starts writing the state described by `mark` to `dir`, in the format of `factory`'s engine.
    ///
    /// # Errors
    /// The device failed.
    pub(crate) fn begin(
        env: &Env,
        dir: &Path,
        factory: &dyn EngineFactory,
        mark: SnapshotMetadata,
    ) -> Result<Self, RestoreError> {
        let target = if factory.kind() == EngineKind::Disk {
            StateSink::Engine(Box::new(SnapshotRestorer::new(
                factory.fresh(&dir.join(ENGINE_DIR))?,
            )))
        } else {
            let dir = dir.join("snapshots");
            let store = SnapshotStore::open(Arc::clone(&env.disk), &dir, GROUP).map_err(failed)?;
            let writer = store.writer(&mark).map_err(failed)?;
            StateSink::File(store, Box::new(writer))
        };
        Ok(Self { mark, target })
    }

    /// Writes the next piece of the state's stream.
    ///
    /// # Errors
    /// The device failed.
    pub(crate) fn write(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        match &mut self.target {
            StateSink::File(_, writer) => writer.write(piece).map_err(failed),
            StateSink::Engine(restore) => restore.feed(piece),
        }
    }

    /// Makes the state durable, so that the node loads it at startup.
    ///
    /// # Errors
    /// The device failed.
    pub(crate) fn finish(self) -> Result<(), RestoreError> {
        match self.target {
            StateSink::File(store, writer) => {
                writer.finish().and_then(|_| store.prune()).map_err(failed)
            }
            StateSink::Engine(restore) => seal(restore.finish()?, &self.mark),
        }
    }

    /// Discards the partially written state.
    pub(crate) fn abandon(self) {
        match self.target {
            StateSink::File(_, writer) => writer.abandon(),
            // Dropping the engine discards a state that was not sealed.
            StateSink::Engine(restore) => drop(restore),
        }
    }
}

fn seal(mut keyspace: Keyspace, mark: &SnapshotMetadata) -> Result<(), RestoreError> {
    assert_eq!(keyspace.applied(), mark.index.0, "the state is of its mark's entry");
    Ok(keyspace.engine_mut().seal(&note_of(mark))?)
}

/// Stores `keyspace` as the state `mark` in `dir`. Its engine must be a fresh engine of `factory`
/// in that directory, so that a disk engine needs no copy.
///
/// # Errors
/// The device failed.
pub(crate) fn store(
    env: &Env,
    dir: &Path,
    factory: &dyn EngineFactory,
    mark: &SnapshotMetadata,
    keyspace: Keyspace,
) -> Result<(), RestoreError> {
    match factory.kind() {
        EngineKind::Disk => seal(keyspace, mark),
        EngineKind::Memory => write(env, dir, factory, mark.clone(), keyspace.view(), &mut |_| ()),
    }
}

/// Writes all of `view` as the state `mark` in `dir`, and reports the bytes written to `report_fn`.
///
/// # Errors
/// The device failed, or what `view` reads is damaged.
pub(crate) fn write(
    env: &Env,
    dir: &Path,
    factory: &dyn EngineFactory,
    mark: SnapshotMetadata,
    view: Box<dyn View>,
    report_fn: &mut dyn FnMut(u64),
) -> Result<(), RestoreError> {
    let mut state = StateWriter::begin(env, dir, factory, mark)?;
    match fill(&mut state, view, report_fn) {
        Ok(()) => state.finish(),
        Err(error) => {
            state.abandon();
            Err(error)
        }
    }
}

fn fill(
    state: &mut StateWriter,
    view: Box<dyn View>,
    report_fn: &mut dyn FnMut(u64),
) -> Result<(), RestoreError> {
    let mut export = SnapshotExporter::new(view);
    let mut piece = Vec::new();
    let mut written = 0;
    loop {
        let more = export.next(PIECE_BYTES, &mut piece)?;
        state.write(&piece)?;
        written += piece.len() as u64;
        report_fn(written);
        if !more {
            return Ok(());
        }
        piece.clear();
    }
}
