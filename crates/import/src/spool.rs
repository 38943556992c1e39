//! Queues data on disk that the source has sent and the cluster has not stored yet. Redis
//! disconnects a replica that reads slowly, so the replication link must never wait for the
//! cluster.
//!
//! ```text
//! quorate-import-<run>/<shard>/lock
//!                              snapshot-<offset>    exists only once it is complete
//!                              commands-<offset>    the stream from that offset on; a segment
//! ```

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};

use quorate_client::halt::Outcome;
use quorate_client::progress::say;

use super::board::{ImportState, locked};
use super::files::failed;

const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
const SEGMENT: &str = "commands-";

/// Removes the spool of this import.
pub(crate) fn remove(import_state: &ImportState) {
    locked(&import_state.spool).iter().for_each(|dir| remove_dir(dir));
}

pub(crate) fn remove_dir(dir: &Path) {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            say(&format!("warning: can't remove the spool directory {}: {error}", dir.display()));
        }
        _ => {}
    }
}

#[derive(Debug, Default)]
struct State {
    /// The start offset of each segment.
    starts: BTreeSet<u64>,
    /// The offset after the last byte.
    end: u64,
    /// The open file of the last segment, or `None` if the next bytes begin a new segment.
    writing: Option<File>,
    is_closed: bool,
}

/// The spool of one shard.
#[derive(Debug)]
pub(crate) struct Spool {
    dir: PathBuf,
    state: Mutex<State>,
    grown: Condvar,
    segment_bytes: u64,
    _lock: File,
}

impl Spool {
    pub(crate) fn open(dir: PathBuf) -> Outcome<Self> {
        let lock = fs::create_dir_all(&dir).and_then(|()| File::create(dir.join("lock")));
        let lock = lock.map_err(|error| unwritable(&dir, &error))?;
        lock.try_lock().map_err(|_| failed(&dir, "another process is running this import"))?;
        let (state, grown) = Default::default();
        Ok(Self { dir, state, grown, segment_bytes: SEGMENT_BYTES, _lock: lock })
    }

    pub(crate) fn snapshot(&self, offset: u64) -> PathBuf {
        self.dir.join(format!("snapshot-{offset}"))
    }

    pub(crate) fn unfinished_snapshot(&self) -> PathBuf {
        self.dir.join("snapshot.partial")
    }

    fn segment(&self, start: u64) -> PathBuf {
        self.dir.join(format!("{SEGMENT}{start}"))
    }

    /// Keeps the contiguous segments that an earlier process has left from offset `needed` on, or
    /// none if they belong to another snapshot. Returns the offset after the kept segments.
    pub(crate) fn recover(&self, needed: u64, is_same_snapshot: bool) -> io::Result<u64> {
        let mut found = BTreeSet::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let start = name.to_str().and_then(|it| it.strip_prefix(SEGMENT)?.parse::<u64>().ok());
            if let Some(start) = start {
                found.insert((start, start + entry.metadata()?.len()));
            }
        }
        let mut state = locked(&self.state);
        state.end = needed;
        for (start, end) in found {
            if is_same_snapshot && (start..end).contains(&state.end) {
                state.starts.insert(start);
                state.end = end;
            } else {
                fs::remove_file(self.segment(start))?;
            }
        }
        Ok(state.end)
    }

    /// Appends bytes of the replication stream. Returns false if the spool is closed.
    pub(crate) fn append(&self, bytes: &[u8]) -> Outcome<bool> {
        let mut state = locked(&self.state);
        if !state.is_closed && !bytes.is_empty() {
            self.write(&mut state, bytes).map_err(|error| unwritable(&self.dir, &error))?;
            self.grown.notify_all();
        }
        Ok(!state.is_closed)
    }

    fn write(&self, state: &mut State, bytes: &[u8]) -> io::Result<()> {
        let is_full = state.starts.last().is_none_or(|it| state.end - it >= self.segment_bytes);
        let mut file = match state.writing.take().filter(|_| !is_full) {
            Some(file) => file,
            None => {
                let file = File::create(self.segment(state.end))?;
                state.starts.insert(state.end);
                file
            }
        };
        file.write_all(bytes)?;
        state.end += bytes.len() as u64;
        state.writing = Some(file);
        Ok(())
    }

    /// Removes the segments that end at or before `offset`.
    pub(crate) fn release(&self, offset: u64) -> Outcome<()> {
        let mut state = locked(&self.state);
        while state.starts.iter().nth(1).is_some_and(|second| *second <= offset) {
            let path = self.segment(state.starts.pop_first().unwrap_or_default());
            fs::remove_file(&path).map_err(|error| failed(&path, error))?;
        }
        Ok(())
    }

    /// Stops accepting bytes, and makes the reader report the end of the stream.
    pub(crate) fn close(&self) {
        locked(&self.state).is_closed = true;
        self.grown.notify_all();
    }

    pub(crate) fn is_closed(&self) -> bool {
        locked(&self.state).is_closed
    }

    /// The stream from `at` on. Reading waits for more, until the spool is closed.
    pub(crate) fn reader(&self, at: u64) -> Reader<'_> {
        Reader { spool: self, at, open: None }
    }
}

pub(crate) fn unwritable(path: &Path, error: &io::Error) -> quorate_client::halt::StepError {
    failed(path, format!("{error}; use --spool-dir to choose another directory"))
}

#[derive(Debug)]
pub(crate) struct Reader<'a> {
    spool: &'a Spool,
    at: u64,
    /// The start offset and the file of the open segment.
    open: Option<(u64, File)>,
}

impl Reader<'_> {
    pub(crate) fn would_wait(&self) -> bool {
        locked(&self.spool.state).end <= self.at
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let waits = |state: &mut State| state.end <= self.at && !state.is_closed;
        let state = self.spool.grown.wait_while(locked(&self.spool.state), waits);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        let start = state.starts.range(..=self.at).next_back().filter(|_| !state.is_closed);
        let Some(&start) = start else { return Ok(0) };
        let left = usize::try_from(state.end - self.at).unwrap_or(usize::MAX);
        drop(state);
        let file = match self.open.take() {
            Some((open, file)) if open == start => file,
            _ => File::open(self.spool.segment(start))?,
        };
        let (buffer, _) = buffer.split_at_mut(left.min(buffer.len()));
        let read = file.read_at(buffer, self.at - start)?;
        self.at += read as u64;
        self.open = Some((start, file));
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small(dir: &Path) -> Spool {
        Spool { segment_bytes: 4, ..Spool::open(dir.to_owned()).unwrap() }
    }

    fn read(spool: &Spool, at: u64, count: u64) -> String {
        io::read_to_string(spool.reader(at).take(count)).unwrap()
    }

    #[test]
    fn a_resumed_import_keeps_spooled_data_up_to_the_first_gap() {
        let dir = tempfile::tempdir().unwrap();
        let spool = small(dir.path());
        assert_eq!(spool.recover(100, false).unwrap(), 100);
        for bytes in ["abcd", "ef", "ghi", "jklm", "nopq"] {
            assert!(spool.append(bytes.as_bytes()).unwrap());
        }
        assert_eq!(read(&spool, 102, 15), "cdefghijklmnopq");
        assert!(Spool::open(dir.path().to_owned()).is_err());
        spool.release(105).unwrap();
        assert!(!spool.segment(100).exists());
        // Truncate a segment, as a power failure could.
        fs::write(spool.segment(109), "jk").unwrap();
        drop(spool);

        let spool = small(dir.path());
        assert_eq!(spool.recover(105, true).unwrap(), 111);
        spool.append(b"LM").unwrap();
        assert_eq!(read(&spool, 105, 8), "fghijkLM");
        spool.close();
        assert_eq!((read(&spool, 113, 1), spool.append(b"N").unwrap()), (String::new(), false));
    }
}
