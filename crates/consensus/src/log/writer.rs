//! Performs one write and one fsync per job, on the log's worker thread.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::disk::DirLock;
use quorate_env::{BLOCK_BYTES, Clock, DiskFile};

use super::batch::LogBatch;
use super::encoder::Encoder;
use super::error::{WriteFailure, is_full};
use super::record::{Position, SaltedPosition};
use super::segment::OpenSegment;
use super::state::GroupMetadata;
use super::tail::TailBlockCache;
use crate::id::GroupId;

/// Appends to the active segment. This value moves to a worker thread with each job, and moves back
/// with the result, which rules out concurrent writes without a lock.
pub(super) struct Writer {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    /// The segment's size.
    bytes: u32,
    tail: TailBlockCache,
    clock: Arc<dyn Clock>,
    /// The directory lock, which excludes other processes for as long as this writer can write.
    _lock: Box<dyn DirLock>,
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The records that the writer stores with one write and one fsync.
#[derive(Debug)]
pub(super) struct WriteJob {
    /// The new segment to switch to before writing, if the batches don't fit into the active one.
    pub(super) rotate: Option<OpenSegment>,
    /// Each group's hard state and log bounds, which are written at the start of a new segment.
    /// Empty if the write continues the active segment.
    pub(super) heads: Vec<(GroupId, GroupMetadata)>,
    /// The batches to write, in the order of submission.
    pub(super) batches: Vec<LogBatch>,
    /// The position of the write's first record.
    pub(super) start: SaltedPosition,
    /// The offset in the segment at which the write ends.
    pub(super) end: u32,
    /// Everything before this position is durable.
    pub(super) mark: Position,
}

/// The result of a write.
#[derive(Debug)]
pub(super) enum WriteOutcome {
    /// The write is durable. The value is the duration of the fsync.
    Synced(Duration),
    /// The disk was full, although the space was preallocated. No data is lost, and the job can be
    /// retried at the same position.
    Full(Box<WriteJob>),
    /// The write or the fsync has failed, so the disk's content is unknown.
    Failed(WriteFailure),
}

impl Writer {
    /// Creates a writer that appends to `segment`.
    pub(super) fn new(segment: OpenSegment, clock: Arc<dyn Clock>, lock: Box<dyn DirLock>) -> Self {
        let OpenSegment { path, file, name } = segment;
        Self { file, path, bytes: name.bytes, tail: TailBlockCache::new(), clock, _lock: lock }
    }

    /// Encodes, writes and fsyncs the records of `job`.
    pub(super) fn write(&mut self, mut job: Box<WriteJob>) -> WriteOutcome {
        if let Some(segment) = job.rotate.take() {
            (self.file, self.path, self.bytes) = (segment.file, segment.path, segment.name.bytes);
            self.tail.forget();
        }
        let mut encoder = Encoder::new(job.start, job.mark);
        for (group, state) in &job.heads {
            encoder.state(*group, state);
        }
        for batch in &job.batches {
            encoder.batch(batch);
        }
        encoder.finish();
        assert_eq!(encoder.place().at.offset, job.end, "encoded as planned");
        match self.write_parts(&encoder.parts(), u64::from(job.start.at.offset)) {
            Ok(()) => {}
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "the disk is full: log write failed; trying again later");
                return WriteOutcome::Full(job);
            }
            Err(error) => return self.failed("write", &error),
        }
        let started = self.clock.now();
        match self.file.sync_data() {
            Ok(()) => WriteOutcome::Synced(self.clock.now().since(started)),
            Err(error) => self.failed("sync", &error),
        }
    }

    fn write_parts(&mut self, parts: &[IoSlice<'_>], start: u64) -> io::Result<()> {
        // If the segment's size is not a multiple of a block, whole blocks would go beyond its end.
        if (self.bytes as usize).is_multiple_of(BLOCK_BYTES) {
            self.tail.write(&*self.file, parts, start)
        } else {
            self.file.write_at(parts, start)
        }
    }

    fn failed(&self, action: &'static str, error: &io::Error) -> WriteOutcome {
        WriteOutcome::Failed(WriteFailure::new(action, &self.path, &error.to_string()))
    }
}
