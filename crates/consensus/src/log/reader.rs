//! Reads log entries from disk. Reads block, so the reader can be sent to a worker thread.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_env::{Disk, DiskFile, OpenMode};

use super::batch::LogEntry;
use super::error::{IoErrorContext, LogError};
use super::record::{HEADER_BYTES, Header, RecordKind, SaltedPosition};
use super::segment;
use crate::exact::read_exact;
use crate::id::{GroupId, Index, Term};
use crate::planted::{self, PlantedBug};

/// Records that are at most this far apart are fetched with one read, which includes the gap.
const GAP_BYTES: u32 = 4096;
/// The maximum size of one read, unless a single record is larger.
const PIECE_BYTES: u32 = 4 * 1024 * 1024;

/// Identifies an entry to read, and its location on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryLocation {
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) place: SaltedPosition,
    pub(super) data_bytes: u32,
}

impl EntryLocation {
    fn end(&self) -> u32 {
        self.place.at.offset.saturating_add(HEADER_BYTES).saturating_add(self.data_bytes)
    }
}

/// A prepared read, which can be done on any thread.
pub struct PreparedLogRead {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) group: GroupId,
    pub(super) wanted: Vec<EntryLocation>,
}

impl std::fmt::Debug for PreparedLogRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (group, entries) = (self.group, self.wanted.len());
        f.debug_struct("PreparedLogRead").field("group", &group).field("entries", &entries).finish()
    }
}

impl PreparedLogRead {
    /// Reads and checks the entries. Blocks.
    ///
    /// # Errors
    /// [`LogError::Purged`] if the entries' segment was removed in the meantime,
    /// [`LogError::Damage`] if a record is corrupt, or the device's error.
    pub fn read(&self) -> Result<Vec<LogEntry>, LogError> {
        let mut entries = Vec::with_capacity(self.wanted.len());
        let mut rest = self.wanted.as_slice();
        let mut open: Option<(u64, PathBuf, Box<dyn DiskFile>)> = None;
        while let Some(first) = rest.first() {
            let id = first.place.at.segment;
            let (_, path, file) = match open.take().filter(|(open, ..)| *open == id) {
                Some(same) => open.insert(same),
                None => open.insert(self.open(id, first.index)?),
            };
            let run = run_length(rest);
            let (run, behind) = rest.split_at_checked(run).unwrap_or((rest, &[]));
            let start = first.place.at.offset;
            let end = run.iter().map(EntryLocation::end).max().unwrap_or(start);
            let bytes = read_range(&**file, start, end).at("read entries", path)?;
            for wanted in run {
                let found = self.entry(&bytes, start, wanted);
                let damage =
                    || LogError::damage(path, wanted.place.at.offset, "the entry is not valid");
                entries.push(found.ok_or_else(damage)?);
            }
            rest = behind;
        }
        Ok(entries)
    }

    fn open(&self, id: u64, index: Index) -> Result<(u64, PathBuf, Box<dyn DiskFile>), LogError> {
        let path = segment::path(&self.dir, id);
        match self.disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Err(LogError::Purged { group: self.group, index })
            }
            other => other.at("open segment", &path).map(|file| (id, path, file)),
        }
    }

    fn entry(&self, bytes: &Bytes, start: u32, wanted: &EntryLocation) -> Option<LogEntry> {
        let at = wanted.place.at.offset.checked_sub(start)? as usize;
        let header = Header::decode(bytes.get(at..)?, wanted.place)?;
        let from = at + HEADER_BYTES as usize;
        let to = from + header.data_bytes as usize;
        let data = (to <= bytes.len()).then(|| bytes.slice(from..to))?;
        let expected = header.kind == RecordKind::Entry
            && (header.group, header.index, header.term) == (self.group, wanted.index, wanted.term)
            && header.data_crc == crc32c::crc32c(&data);
        let expected = expected || planted::is(PlantedBug::TornTailAccepted);
        let (index, term) = (wanted.index, wanted.term);
        expected.then_some(LogEntry { index, term, kind: header.entry_kind, data })
    }
}

/// Returns how many entries at the front of `wanted` can be fetched with one read.
fn run_length(wanted: &[EntryLocation]) -> usize {
    let Some(first) = wanted.first() else { return 0 };
    let together = |pair: &&[EntryLocation]| match pair {
        [one, two] => {
            one.place.at.segment == two.place.at.segment
                && two.place.at.offset.checked_sub(one.end()).is_some_and(|gap| gap <= GAP_BYTES)
                && two.end() - first.place.at.offset <= PIECE_BYTES
        }
        _ => false,
    };
    1 + wanted.windows(2).take_while(together).count()
}

fn read_range(file: &dyn DiskFile, start: u32, end: u32) -> std::io::Result<Bytes> {
    let mut bytes = vec![0; (end - start) as usize];
    read_exact(file, &mut bytes, u64::from(start))?;
    Ok(Bytes::from(bytes))
}
