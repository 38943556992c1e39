//! Tests how a snapshot is written to disk, and how it is decoded without a file.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_env::local::MemoryDisk;

use super::*;
use crate::log::tests::disk::FaultyDisk;

/// A file that records its length at each sync, and can't grow beyond `bytes_max`.
struct SyncRecordingFile {
    file: Box<dyn DiskFile>,
    synced: Arc<AtomicU64>,
    bytes_max: u64,
}

impl DiskFile for SyncRecordingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if offset >= self.bytes_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_at(parts, offset)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.len().map(|len| self.synced.store(len, Ordering::Relaxed))
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}

fn store() -> SnapshotStore {
    SnapshotStore::open(Arc::new(MemoryDisk::default()), Path::new("/snapshots"), GroupId(1))
        .unwrap()
}

#[test]
fn pruning_keeps_the_newest_snapshot_and_throttles_the_removal_of_the_others() {
    let disk = FaultyDisk::new();
    let store = SnapshotStore::open(Arc::new(disk.clone()), Path::new("/snapshots"), GroupId(1));
    let store = store.unwrap();
    for index in [3, 20, 100].map(Index) {
        store
            .writer(&SnapshotMetadata { index, ..SnapshotMetadata::default() })
            .unwrap()
            .finish()
            .unwrap();
    }
    store.prune().unwrap();
    assert_eq!((store.list().unwrap().len(), store.newest().unwrap()), (1, Some(Index(100))));
    assert_eq!(disk.gentle_removals(), 2);
}

#[test]
fn the_snapshot_writer_keeps_unsynced_bytes_below_the_limit() {
    let (writer, synced) = (store().writer(&SnapshotMetadata::default()).unwrap(), Arc::default());
    let file = Box::new(SyncRecordingFile {
        file: writer.file,
        synced: Arc::clone(&synced),
        bytes_max: u64::MAX,
    });
    let mut writer = SnapshotWriter { file, ..writer };
    for bytes in [60_000; 100].into_iter().chain([7_000_000]) {
        writer.write(&vec![1; bytes]).unwrap();
        assert!(writer.offset - synced.load(Ordering::Relaxed) < UNSYNCED_BYTES_MAX);
    }
    assert_eq!(writer.finish().unwrap(), synced.load(Ordering::Relaxed));
}

#[test]
fn a_write_error_while_finishing_a_snapshot_leaves_no_file() {
    let store = store();
    let mut writer = store.writer(&SnapshotMetadata::default()).unwrap();
    writer.write(&vec![1; 3 * CHUNK_BYTES]).unwrap();
    let file = Box::new(SyncRecordingFile {
        file: writer.file,
        synced: Arc::default(),
        bytes_max: writer.offset,
    });
    assert!(matches!(SnapshotWriter { file, ..writer }.finish(), Err(SnapshotError::Io { .. })));
    assert_eq!(store.list().unwrap(), [""; 0]);
}

fn encoded(mark: &SnapshotMetadata, content: &[u8]) -> Vec<u8> {
    let (mut encoder, mut bytes) = SnapshotEncoder::start(GroupId(1), mark);
    encoder.push(content, &mut bytes);
    encoder.end(&mut bytes);
    bytes
}

/// Decodes the snapshot `bytes` in pieces of `piece_bytes`, and returns its metadata and content.
fn from_pieces(
    bytes: &[u8],
    piece_bytes: usize,
) -> Result<(SnapshotMetadata, Vec<u8>), SnapshotError> {
    let (mut reader, mut content) = (store().piece_reader("pieces".to_owned()), Vec::new());
    let count = bytes.len().div_ceil(piece_bytes);
    for (at, piece) in bytes.chunks(piece_bytes).enumerate() {
        reader.push(piece, at + 1 == count, |chunk| {
            content.extend_from_slice(chunk);
            Ok(())
        })?;
        let unread = reader.reader().total_bytes()? - reader.reader().read_bytes();
        assert!(unread < CHUNK_BYTES as u64 + 8, "{unread}");
    }
    Ok((reader.reader().mark().clone(), content))
}

#[test]
fn a_snapshot_round_trips_in_pieces_of_any_size() {
    let mark = SnapshotMetadata { index: Index(7), ..SnapshotMetadata::default() };
    for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, 3 * CHUNK_BYTES + 5] {
        let content: Vec<u8> = (0..251).cycle().take(len).collect();
        for piece_bytes in [7, CHUNK_BYTES, CHUNK_BYTES + 8, usize::MAX] {
            let read = from_pieces(&encoded(&mark, &content), piece_bytes).unwrap();
            assert!(read == (mark.clone(), content.clone()), "{len} in pieces of {piece_bytes}");
        }
    }
}

#[test]
fn a_modified_truncated_or_overlong_snapshot_is_reported_as_damaged() {
    let whole = encoded(&SnapshotMetadata::default(), &vec![1; 2 * CHUNK_BYTES]);
    let is_damage =
        |bytes: &[u8]| matches!(from_pieces(bytes, CHUNK_BYTES), Err(SnapshotError::Damage { .. }));
    for at in (0..60).chain([CHUNK_BYTES]).chain(whole.len() - 30..whole.len()) {
        let mut changed = whole.clone();
        changed[at] ^= 1;
        assert!(is_damage(&changed), "byte {at} changed");
        assert!(at == 0 || is_damage(&whole[..at]), "cut at {at}");
    }
    assert!(is_damage(&[whole, vec![0; 3 * CHUNK_BYTES]].concat()));
}
