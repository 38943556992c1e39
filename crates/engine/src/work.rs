//! Defines the background jobs that an engine hands to its owner. An engine has no threads, so the
//! owner decides where the jobs run.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use crate::engine::EngineError;

/// The kind of work. Work of the same kind must not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// Writes applied records to the device.
    Flush,
    /// Rewrites data on the device.
    Compact,
}

/// A background job that blocks on the disk. It may be dropped without being run, and the engine
/// keeps working.
pub struct BackgroundJob {
    /// The kind of job.
    pub kind: WorkKind,
    /// True if writes may soon wait for this job, so it must not run at a lower priority than they
    /// do.
    pub is_urgent: bool,
    job: Box<dyn FnOnce() + Send>,
}

impl BackgroundJob {
    /// Work that calls `job`. A flush is urgent.
    pub fn new(kind: WorkKind, job: impl FnOnce() + Send + 'static) -> Self {
        Self { kind, is_urgent: kind == WorkKind::Flush, job: Box::new(job) }
    }

    /// Does the work. Afterwards call [`crate::BackgroundOps::settle`].
    pub fn run(self) {
        (self.job)();
    }
}

impl fmt::Debug for BackgroundJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Work({:?})", self.kind)
    }
}

/// A request to prefetch a record that a batch will access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrefetchRequest {
    /// The record's key.
    pub key: Vec<u8>,
    /// Set if the batch will only replace or remove the record, with [`crate::Engine::replaced`].
    /// The batch still reads a record that has expired by this time.
    pub replaced_at_ms: Option<u64>,
}

impl PrefetchRequest {
    /// True if the batch will not read a plain record that expires at `expire_ms`.
    #[must_use]
    pub fn skips_plain(&self, expire_ms: Option<u64>) -> bool {
        self.replaced_at_ms.is_some_and(|now_ms| expire_ms.is_none_or(|at_ms| at_ms > now_ms))
    }
}

impl From<Vec<u8>> for PrefetchRequest {
    /// Creates a request for a record that the batch will read.
    fn from(key: Vec<u8>) -> Self {
        Self { key, replaced_at_ms: None }
    }
}

/// A prefetch job, which blocks on the disk.
pub struct FetchJob(Box<dyn FnOnce() -> FetchResult + Send>);

impl FetchJob {
    /// Creates a prefetch that runs `job`.
    pub fn new(job: impl FnOnce() -> FetchResult + Send + 'static) -> Self {
        Self(Box::new(job))
    }

    /// Performs the reads. Pass the result to [`crate::BackgroundOps::admit`].
    #[must_use]
    pub fn run(self) -> FetchResult {
        (self.0)()
    }
}

impl fmt::Debug for FetchJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FetchJob")
    }
}

/// A key and its value, which is `None` if the key is absent.
pub type FetchedRecord = (Box<[u8]>, Option<Bytes>);

/// All on-disk records from `from` to `to` (excluded), read in advance. An empty `to` means no
/// upper bound.
#[derive(Debug)]
pub struct FetchedRange {
    pub(crate) from: Vec<u8>,
    pub(crate) to: Vec<u8>,
    pub(crate) records: RecordBuffer,
}

/// Records whose keys share one allocation. One thread reads thousands of them and another one
/// drops them, which would be slow for both threads with an allocation per key.
#[derive(Debug, Default)]
pub(crate) struct RecordBuffer {
    keys: Vec<u8>,
    /// The byte range of each key in `keys`, and the key's value.
    pub(crate) all: Vec<(Range<usize>, Bytes)>,
}

impl RecordBuffer {
    pub(crate) fn push(&mut self, key: &[u8], value: Bytes) {
        self.all.push((self.keys.len()..self.keys.len() + key.len(), value));
        self.keys.extend_from_slice(key);
    }

    /// Returns the key for a byte range from [`RecordBuffer::all`].
    pub(crate) fn key(&self, place: &Range<usize>) -> &[u8] {
        self.keys.get(place.clone()).unwrap_or_default()
    }

    /// Keeps the first `count`, and frees the memory of the others.
    pub(crate) fn truncate(&mut self, count: usize) {
        let Some((first_gone, _)) = self.all.get(count) else { return };
        self.keys.truncate(first_gone.start);
        self.keys.shrink_to_fit();
        self.all.truncate(count);
        self.all.shrink_to_fit();
    }
}

/// The result of a prefetch.
#[derive(Debug, Default)]
pub struct FetchResult {
    /// The engine's epoch at the time of the read, which shows whether the records may be stale.
    pub(crate) epoch: u64,
    pub(crate) records: Vec<FetchedRecord>,
    /// Ranges that were visited, if [`crate::View::remember_ranges`] asked for them.
    pub(crate) ranges: Vec<FetchedRange>,
    /// Ranges without records.
    pub(crate) gaps: Option<crate::gaps::FoundGaps>,
    /// The error, if a disk operation failed or the data is corrupt.
    pub(crate) failed: Option<EngineError>,
}

impl FetchResult {
    /// Creates a result with the `records` that were read in `epoch`. The engine uses the epoch to
    /// detect stale records, and callers need not interpret it.
    #[must_use]
    pub fn new(epoch: u64, records: Vec<FetchedRecord>) -> Self {
        Self { epoch, records, ..Self::default() }
    }

    /// Creates an empty result for a prefetch that failed with `error`.
    #[must_use]
    pub fn failed(error: EngineError) -> Self {
        Self { failed: Some(error), ..Self::default() }
    }

    /// The epoch, and the records.
    #[must_use]
    pub fn into_parts(self) -> (u64, Vec<FetchedRecord>) {
        (self.epoch, self.records)
    }

    /// Takes the error that ended the prefetch early, if any.
    pub fn take_failed(&mut self) -> Option<EngineError> {
        self.failed.take()
    }
}
