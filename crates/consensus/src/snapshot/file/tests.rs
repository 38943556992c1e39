//! How a snapshot reaches its device.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_env::local::MemoryDisk;

use super::*;

/// A file that notes its length at each sync.
struct Watched(Box<dyn DiskFile>, Arc<AtomicU64>);

impl DiskFile for Watched {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.0.write_at(parts, offset)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.len().map(|len| self.1.store(len, Ordering::Relaxed))
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}

#[test]
fn little_of_a_snapshot_is_ever_written_and_not_synced() {
    let disk = Arc::new(MemoryDisk::default());
    let store = SnapshotStore::open(disk, Path::new("/snapshots"), GroupId(1)).unwrap();
    let (writer, synced) = (store.writer(&SnapshotMark::default()).unwrap(), Arc::default());
    let file = Box::new(Watched(writer.file, Arc::clone(&synced)));
    let mut writer = SnapshotWriter { file, ..writer };
    for bytes in [60_000; 100].into_iter().chain([7_000_000]) {
        writer.write(&vec![1; bytes]).unwrap();
        assert!(writer.offset - synced.load(Ordering::Relaxed) < UNSYNCED_BYTES_MAX);
    }
    assert_eq!(writer.finish().unwrap(), synced.load(Ordering::Relaxed));
}
