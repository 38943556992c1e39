//! Writes, reads and verifies snapshot files, and encodes the metadata (the *note*) that is stored
//! with a complete engine state.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_consensus::snapshot::{SnapshotError, SnapshotReader, SnapshotStore};
use quorate_consensus::{Index, SnapshotMetadata, Term};
use quorate_engine::{Engine, EngineError, View};
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::{RestoreError, SnapshotRestorer, export};

use super::planted::misread;

/// A state read from a snapshot.
#[derive(Debug)]
pub struct RestoredState {
    /// The log position and configuration that the snapshot represents.
    pub mark: SnapshotMetadata,
    /// The restored data.
    pub keyspace: Keyspace,
    /// The size of the snapshot file, or 0 if the state was not read from a file.
    pub bytes: u64,
}

/// Writes `view` as the snapshot `mark`, and returns the size of the file.
pub(crate) fn write(
    store: &SnapshotStore,
    mark: &SnapshotMetadata,
    view: &dyn View,
) -> Result<u64, SnapshotError> {
    let mut writer = store.writer(mark)?;
    let mut failed = None;
    let exported = export(view, &mut |bytes| match writer.write(bytes) {
        Ok(()) => std::ops::ControlFlow::Continue(()),
        Err(error) => {
            failed = Some(error);
            std::ops::ControlFlow::Break(())
        }
    });
    let of_engine = |source| SnapshotError::Io { file: "engine".to_owned(), source };
    if let Some(error) = failed.or(exported.err().map(std::io::Error::other).map(of_engine)) {
        writer.abandon();
        return Err(error);
    }
    let bytes = writer.finish()?;
    store.prune()?;
    Ok(bytes)
}

/// Reads a whole snapshot file and verifies its checksums, without decoding the records.
pub(super) fn check(store: &SnapshotStore, index: Index) -> Result<(), SnapshotError> {
    let read = || {
        let mut reader = store.reader(&store.path(index))?;
        while reader.next_chunk()?.is_some() {}
        Ok(())
    };
    // Ignore an error if a newer snapshot exists: writing that snapshot removes this file, even
    // during the read.
    read().or_else(|error| if store.newest()? > Some(index) { Ok(()) } else { Err(error) })
}

/// Reads a snapshot file into the empty `engine`, and verifies both checksums and content.
pub fn read(
    store: &SnapshotStore,
    path: &std::path::Path,
    engine: Box<dyn Engine>,
) -> Result<RestoredState, SnapshotError> {
    read_telling(store, path, engine, &mut |_, _| ())
}

/// Like [`read`], but reports progress by calling `tell` with the bytes read and the total.
///
/// # Errors
/// The file is damaged or can't be read.
pub fn read_telling(
    store: &SnapshotStore,
    path: &std::path::Path,
    engine: Box<dyn Engine>,
    tell: &mut dyn FnMut(u64, u64),
) -> Result<RestoredState, SnapshotError> {
    let (mut reader, mut loading) = (store.reader(path)?, SnapshotLoader::new(path, engine));
    let total = reader.total_bytes()?;
    while let Some(chunk) = reader.next_chunk()? {
        loading.feed(&chunk)?;
        tell(reader.read_bytes(), total);
    }
    loading.finish(&reader)
}

/// A state that is being built from the chunks of a snapshot file.
#[derive(Debug)]
pub struct SnapshotLoader {
    file: String,
    restore: SnapshotRestorer,
}

impl SnapshotLoader {
    /// Starts to load the file at `path` into the empty `engine`.
    pub fn new(path: &std::path::Path, engine: Box<dyn Engine>) -> Self {
        Self { file: path.display().to_string(), restore: SnapshotRestorer::new(engine) }
    }

    /// Loads the next chunk of the snapshot into the engine.
    ///
    /// # Errors
    /// The chunk is damaged, or the engine failed.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        self.restore.feed(chunk).map_err(|error| malformed(self.file.clone(), error))
    }

    /// Returns the memory that the partially loaded state uses.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.restore.memory_bytes()
    }

    /// Returns the loaded state. Call this after all chunks of `reader` have been fed.
    ///
    /// # Errors
    /// The snapshot is damaged or the engine failed, as in [`SnapshotLoader::feed`].
    pub fn finish(self, reader: &SnapshotReader) -> Result<RestoredState, SnapshotError> {
        let (mark, Self { file, restore }) = (reader.mark().clone(), self);
        let keyspace = restore.finish().and_then(|keyspace| Ok(misread(keyspace, mark.index)?));
        let keyspace = keyspace.map_err(|error| malformed(file.clone(), error))?;
        if keyspace.applied() != mark.index.0 {
            let what = "the snapshot's content does not match its header";
            return Err(SnapshotError::Damage { file, offset: 0, what });
        }
        Ok(RestoredState { mark, keyspace, bytes: reader.total_bytes()? })
    }
}

fn malformed(file: String, error: RestoreError) -> SnapshotError {
    match error {
        RestoreError::Malformed(what) => SnapshotError::Damage { file, offset: 0, what },
        RestoreError::Engine(error) => {
            // Preserve the I/O error kind, because the caller needs to know whether the disk is
            // full.
            let kind = match &error {
                EngineError::Io(source) => source.kind(),
                EngineError::Damage(_) | EngineError::Deferred(_) => std::io::ErrorKind::Other,
            };
            SnapshotError::Io { file, source: std::io::Error::new(kind, error) }
        }
    }
}

/// Encodes the log index and term of `mark` as the metadata (*note*) that an engine stores with a
/// complete state.
pub fn note_of(mark: &SnapshotMetadata) -> Vec<u8> {
    let mut note = Vec::new();
    put_varint(&mut note, mark.index.0);
    put_varint(&mut note, mark.term.0);
    note
}

/// Decodes the log index and term from the engine metadata that [`note_of`] has encoded.
pub fn place_of(note: &[u8]) -> Result<(Index, Term), DecodeError> {
    let mut reader = WireReader::new(Bytes::copy_from_slice(note));
    let place = (Index(reader.varint()?), Term(reader.varint()?));
    reader.end()?;
    Ok(place)
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::path::Path;
    use std::sync::Arc;

    use quorate_consensus::{GroupId, MembershipConfig};
    use quorate_engine::engine::Visitor;
    use quorate_engine::{EngineStats, FoundValue, MemoryEngine, Reader};
    use quorate_env::local::MemoryDisk;
    use quorate_keyspace::EntryContext;

    use super::*;

    /// An engine that fails every write batch with the given kind of I/O error.
    struct FailingEngine(MemoryEngine, ErrorKind);

    impl Reader for FailingEngine {
        fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
            self.0.get(key)
        }

        fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
            self.0.visit(from, to, visitor)
        }

        fn visit_back(
            &self,
            from: &[u8],
            to: &[u8],
            visitor: Visitor<'_>,
        ) -> Result<(), EngineError> {
            self.0.visit_back(from, to, visitor)
        }
    }

    impl Engine for FailingEngine {
        fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
            self.0.put(key, value)
        }

        fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
            self.0.delete(key)
        }

        fn write(&mut self, _: u64) -> Result<(), EngineError> {
            Err(EngineError::Io(self.1.into()))
        }

        fn applied(&self) -> u64 {
            self.0.applied()
        }

        fn durable_applied(&self) -> u64 {
            0
        }

        fn view(&self) -> Box<dyn View> {
            self.0.view()
        }

        fn reset(&mut self) {
            self.0.reset();
        }

        fn maintain(&mut self, budget: usize) -> bool {
            self.0.maintain(budget)
        }

        fn stats(&self) -> EngineStats {
            self.0.stats()
        }

        fn resident(&self) -> &dyn Reader {
            &self.0
        }
    }

    #[test]
    fn loading_a_snapshot_reports_whether_the_engine_ran_out_of_space() {
        let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
        keyspace.begin(EntryContext { index: 1, timestamp_ms: 1, seed: 0 });
        keyspace.finish().unwrap();
        let disk = Arc::new(MemoryDisk::default());
        let store = SnapshotStore::open(disk, Path::new("/snapshots"), GroupId(1)).unwrap();
        let configuration = MembershipConfig::default();
        let mark = SnapshotMetadata { index: Index(1), term: Term(1), configuration };
        write(&store, &mark, &*keyspace.engine().view()).unwrap();
        for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::BrokenPipe] {
            let engine = Box::new(FailingEngine(MemoryEngine::new(), kind));
            match read(&store, &store.path(mark.index), engine) {
                Err(SnapshotError::Io { source, .. }) => assert_eq!(source.kind(), kind),
                Err(other) => panic!("{other}"),
                Ok(_) => panic!("a batch that failed was taken as written"),
            }
        }
        let whole = read(&store, &store.path(mark.index), Box::new(MemoryEngine::new())).unwrap();
        assert_eq!(whole.keyspace.applied(), 1);
    }
}
