//! Prepares a new segment file, called a draft. The file is filled with zeros incrementally, so
//! that log writes can use the device between the steps.
//!
//! The manifest does not list drafts, so the next start removes any leftover draft.

use std::io;
use std::path::Path;

use quorate_env::disk::is_short_of_files;
use quorate_env::{Disk, OpenMode};

use super::error::{IoErrorContext, LogError, is_full};
use super::segment::{self, OpenSegment, SegmentDescriptor};

/// Why a segment wasn't created.
#[derive(Debug)]
pub(super) enum SegmentCreateError {
    /// The disk is full, or too many files are open. No data is lost, and the caller can retry.
    Later(io::Error),
    /// An fsync or a write has failed, so the log must be closed.
    Failed(LogError),
}

/// A new segment's size, and how many of its bytes are filled with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ZeroFillProgress {
    pub(super) bytes: u32,
    pub(super) filled_bytes: u32,
}

impl ZeroFillProgress {
    /// Returns the progress of a completely zero-filled segment of `bytes`.
    pub(super) fn whole(bytes: u32) -> Self {
        Self { bytes, filled_bytes: bytes }
    }
}

/// A new segment file that is not completely filled with zeros yet.
pub(super) struct UnfinishedSegment {
    segment: OpenSegment,
    filled_bytes: u32,
}

/// The result of one zero-filling step.
pub(super) enum ZeroFillOutcome {
    /// The segment is only partly filled, and needs more steps.
    Draft(UnfinishedSegment),
    /// The file is allocated, has its header, and is durable.
    Whole(OpenSegment),
}

impl UnfinishedSegment {
    /// Creates the file, and reserves its space.
    pub(super) fn begin(
        disk: &dyn Disk,
        dir: &Path,
        name: SegmentDescriptor,
    ) -> Result<Self, SegmentCreateError> {
        let path = segment::path(dir, name.id);
        let file = disk.open(&path, OpenMode::CreateNew).map_err(SegmentCreateError::Later)?;
        let reserved = file.begin_allocation(name.bytes.into());
        let draft = Self { segment: OpenSegment { name, path, file }, filled_bytes: 0 };
        match reserved {
            Ok(()) => Ok(draft),
            Err(error) => Err(draft.give_up(disk, SegmentCreateError::Later(error))),
        }
    }

    pub(super) fn progress(&self) -> ZeroFillProgress {
        ZeroFillProgress { bytes: self.segment.name.bytes, filled_bytes: self.filled_bytes }
    }

    /// Zero-fills the file up to `filled_bytes`. At the file's end, writes the header and syncs.
    pub(super) fn step(
        mut self,
        disk: &dyn Disk,
        dir: &Path,
        filled_bytes: u32,
    ) -> Result<ZeroFillOutcome, SegmentCreateError> {
        let zeros = self.filled_bytes.into()..filled_bytes.into();
        if let Err(error) = self.segment.file.continue_allocation(zeros) {
            return Err(self.give_up(disk, SegmentCreateError::Later(error)));
        }
        self.filled_bytes = filled_bytes;
        if filled_bytes < self.segment.name.bytes {
            return Ok(ZeroFillOutcome::Draft(self));
        }
        match self.complete(disk, dir) {
            Ok(()) => Ok(ZeroFillOutcome::Whole(self.segment)),
            Err(error) => Err(self.give_up(disk, error)),
        }
    }

    fn complete(&self, disk: &dyn Disk, dir: &Path) -> Result<(), SegmentCreateError> {
        let OpenSegment { name, path, file } = &self.segment;
        match file.write_at(&[io::IoSlice::new(&name.header())], 0) {
            Err(error) if is_full(&error) => return Err(SegmentCreateError::Later(error)),
            other => other.at("write segment", path).map_err(SegmentCreateError::Failed)?,
        }
        file.sync_all().at("sync segment", path).map_err(SegmentCreateError::Failed)?;
        match disk.sync_dir(dir) {
            Err(error) if is_short_of_files(&error) => Err(SegmentCreateError::Later(error)),
            other => other.at("sync directory", dir).map_err(SegmentCreateError::Failed),
        }
    }

    /// Removes the unfinished file to free its space, unless the device has failed. Returns
    /// `error`.
    fn give_up(self, disk: &dyn Disk, error: SegmentCreateError) -> SegmentCreateError {
        drop(self.segment.file);
        if let SegmentCreateError::Later(_) = error {
            // If the removal fails, recovery removes the file at the next start.
            disk.remove(&self.segment.path).unwrap_or_default();
        }
        error
    }
}
