//! Implements the file worker, which creates, seals and removes segment files and updates the
//! manifest. It runs on a separate thread so that appends do not wait for it.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_env::disk::is_short_of_files;
use quorate_env::{Disk, DiskFile, Rng};

use super::ballast::{self, EmergencySpaceFile};
use super::draft::{SegmentCreateError, UnfinishedSegment, ZeroFillOutcome, ZeroFillProgress};
use super::error::{IoErrorContext, LogError};
use super::manifest::{MANIFEST, Manifest, SEGMENTS_MAX};
use super::segment::{self, OpenSegment, SegmentDescriptor};

/// The file worker, which manages the segment files, the manifest and the emergency space file.
/// This value moves to a worker thread with each job, and moves back with the result.
pub(super) struct SegmentFileWorker {
    disk: Arc<dyn Disk>,
    rng: Arc<dyn Rng>,
    dir: PathBuf,
    manifest: Manifest,
    file: Box<dyn DiskFile>,
    next_id: u64,
    ballast: EmergencySpaceFile,
    /// The next segment, while it is only partly filled with zeros.
    draft: Option<UnfinishedSegment>,
    /// True if the last attempt to create a segment failed because too many files are open.
    short_of_files: bool,
}

impl std::fmt::Debug for SegmentFileWorker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SegmentFileWorker")
            .field("manifest", &self.manifest)
            .finish_non_exhaustive()
    }
}

/// The file changes that the file worker makes in one job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentFileJob {
    /// The ids and end offsets of segments to seal, because the log no longer appends to them.
    pub(super) seal: Vec<(u64, u32)>,
    /// The ids of the segments to remove.
    pub(super) remove: Vec<u64>,
    /// True if no log write is waiting for the file worker, which may then throttle the removal of
    /// segments.
    pub(super) is_gentle: bool,
    /// The size of the next segment, and the offset up to which this job zero-fills it.
    pub(super) create: Option<ZeroFillProgress>,
    /// The id of an unused spare segment that is too small, and that the new segment replaces.
    pub(super) replaces: Option<u64>,
    /// Whether to refill or empty the file that reserves emergency disk space.
    pub(super) ballast: Option<EmergencySpaceAction>,
}

/// An operation on the file that reserves disk space for emergencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmergencySpaceAction {
    /// Create or refill the emergency space file, if the disk has space.
    Fill,
    /// Truncate the emergency space file to free its space.
    Empty,
}

impl SegmentFileWorker {
    /// Creates the file worker. `file` is the open file from which `manifest` was loaded.
    pub(super) fn new(
        env: &quorate_env::Env,
        dir: PathBuf,
        manifest: Manifest,
        file: Box<dyn DiskFile>,
        next_id: u64,
        ballast: EmergencySpaceFile,
    ) -> Self {
        let (disk, rng) = (Arc::clone(&env.disk), Arc::clone(&env.rng));
        Self {
            disk,
            rng,
            dir,
            manifest,
            file,
            next_id,
            ballast,
            draft: None,
            short_of_files: false,
        }
    }

    /// Returns whether the emergency space file currently reserves disk space.
    pub(super) fn ballast(&self) -> ballast::EmergencySpaceState {
        self.ballast.state
    }

    /// Returns the progress of the partly zero-filled next segment, if there is one.
    pub(super) fn draft(&self) -> Option<ZeroFillProgress> {
        self.draft.as_ref().map(UnfinishedSegment::progress)
    }

    /// True when no segment could be made because too many files are open, not because the disk is
    /// full.
    pub(super) fn is_short_of_files(&self) -> bool {
        self.short_of_files
    }

    /// The segments in the manifest.
    pub(super) fn segments(&self) -> &[SegmentDescriptor] {
        &self.manifest.segments
    }

    /// Performs the file changes in `revision`. Returns the new segment, if the disk had space and
    /// the segment is complete.
    ///
    /// # Errors
    /// A write or an fsync has failed. The disk's content is unknown until the next recovery.
    pub(super) fn revise(
        &mut self,
        revision: &SegmentFileJob,
    ) -> Result<Option<OpenSegment>, LogError> {
        // Empty the emergency space file first, because a log write is waiting for its space.
        if revision.ballast == Some(EmergencySpaceAction::Empty) {
            self.handle_ballast(EmergencySpaceAction::Empty);
        }
        let created = self.revise_segments(revision)?;
        if revision.ballast == Some(EmergencySpaceAction::Fill) {
            self.handle_ballast(EmergencySpaceAction::Fill);
        }
        Ok(created)
    }

    fn handle_ballast(&mut self, handling: EmergencySpaceAction) {
        let handled = match handling {
            EmergencySpaceAction::Fill => self.ballast.fill(),
            EmergencySpaceAction::Empty => self.ballast.empty(),
        };
        if let Err(error) = handled {
            tracing::debug!(%error, ?handling, "the log's ballast stays as it is");
        }
    }

    fn revise_segments(
        &mut self,
        revision: &SegmentFileJob,
    ) -> Result<Option<OpenSegment>, LogError> {
        if !revision.seal.is_empty() || !revision.remove.is_empty() {
            self.seal(&revision.seal);
            self.manifest.segments.retain(|segment| !revision.remove.contains(&segment.id));
            self.store()?;
            // Update the manifest before removing the files. Otherwise a crash in between would
            // leave a listed segment missing, which recovery reports as corruption.
            self.remove_files(&revision.remove, revision.is_gentle)?;
        }
        let Some(progress) = revision.create else { return Ok(None) };
        let Some(created) = self.create_up_to(progress)? else { return Ok(None) };
        // Remove the old spare and add the new one in a single manifest update, because only the
        // last segment may be without records.
        self.manifest.segments.retain(|segment| revision.replaces != Some(segment.id));
        self.adopt(&created)?;
        self.remove_files(revision.replaces.as_slice(), false)?;
        Ok(Some(created))
    }

    /// Creates a segment without adding it to the manifest. Returns `None` if there is no space.
    pub(super) fn create(&mut self, bytes: u32) -> Result<Option<OpenSegment>, LogError> {
        self.create_up_to(ZeroFillProgress::whole(bytes))
    }

    /// Begins or continues zero-filling the next segment. Returns `None` if the segment is not
    /// complete yet, or there is no space.
    fn create_up_to(
        &mut self,
        progress: ZeroFillProgress,
    ) -> Result<Option<OpenSegment>, LogError> {
        let draft = match self.draft.take() {
            Some(draft) => Ok(draft),
            None if self.manifest.segments.len() >= SEGMENTS_MAX => return Ok(None),
            None => {
                let (id, salt, bytes) = (self.next_id, self.rng.next_u64(), progress.bytes);
                self.next_id += 1;
                UnfinishedSegment::begin(
                    &*self.disk,
                    &self.dir,
                    SegmentDescriptor { id, salt, bytes, end: None },
                )
            }
        };
        let stepped = draft.and_then(|it| it.step(&*self.disk, &self.dir, progress.filled_bytes));
        self.short_of_files =
            matches!(&stepped, Err(SegmentCreateError::Later(error)) if is_short_of_files(error));
        match stepped {
            Ok(ZeroFillOutcome::Whole(created)) => Ok(Some(created)),
            Ok(ZeroFillOutcome::Draft(draft)) => {
                self.draft = Some(draft);
                Ok(None)
            }
            Err(SegmentCreateError::Later(error)) => {
                tracing::warn!(%error, "no new log segment yet; trying again later");
                Ok(None)
            }
            Err(SegmentCreateError::Failed(error)) => Err(error),
        }
    }

    /// Adds a segment to the manifest.
    pub(super) fn adopt(&mut self, created: &OpenSegment) -> Result<(), LogError> {
        self.manifest.segments.push(created.name);
        self.store()
    }

    /// Replaces the manifest's list of segments, and then removes all unlisted segment files.
    pub(super) fn replace(&mut self, segments: Vec<SegmentDescriptor>) -> Result<(), LogError> {
        self.manifest.segments = segments;
        self.store()?;
        let names = self.disk.list(&self.dir).at("list directory", &self.dir)?;
        let named = |id: &u64| self.manifest.segments.iter().any(|segment| segment.id == *id);
        let ids = names.iter().filter_map(|name| segment::id_of(name));
        let unnamed: Vec<u64> = ids.filter(|id| !named(id)).collect();
        self.remove_files(&unnamed, false)
    }

    fn seal(&mut self, seals: &[(u64, u32)]) {
        for segment in &mut self.manifest.segments {
            let end = seals.iter().find(|(id, _)| *id == segment.id).map(|(_, end)| *end);
            segment.end = segment.end.or(end);
        }
    }

    fn store(&mut self) -> Result<(), LogError> {
        let path = self.dir.join(MANIFEST);
        let stored = self.manifest.store(&*self.file, &path);
        if self.ballast.state == ballast::EmergencySpaceState::Full
            && stored.as_ref().is_err_and(LogError::is_full)
        {
            self.handle_ballast(EmergencySpaceAction::Empty);
            return self.manifest.store(&*self.file, &path);
        }
        stored
    }

    fn remove_files(&self, ids: &[u64], is_gentle: bool) -> Result<(), LogError> {
        for id in ids {
            let path = segment::path(&self.dir, *id);
            let removed =
                if is_gentle { self.disk.remove_gently(&path) } else { self.disk.remove(&path) };
            if let Err(error) = removed {
                // The manifest no longer lists the file, so the next recovery removes it.
                tracing::warn!(%error, file = %path.display(), "old log segment not removed");
            }
        }
        if ids.is_empty() {
            return Ok(());
        }
        match self.disk.sync_dir(&self.dir) {
            // If a crash undoes the removals, the next recovery removes the unlisted files again.
            Err(error) if is_short_of_files(&error) => Ok(()),
            synced => synced.at("sync directory", &self.dir),
        }
    }
}
