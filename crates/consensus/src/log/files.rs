//! Implements the file worker, which creates, seals and removes segment files and updates the
//! manifest. It runs on a separate thread so that appends do not wait for it.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_env::disk::is_short_of_files;
use quorate_env::{Disk, DiskFile, Rng};

use super::ballast::{self, Ballast};
use super::draft::{CreateError, Draft, Progress, Stepped};
use super::error::{Context, LogError};
use super::manifest::{MANIFEST, Manifest, SEGMENTS_MAX};
use super::segment::{self, OpenSegment, SegmentName};

/// It moves to its thread with each job, and returns with the answer.
pub(super) struct SegmentFiles {
    disk: Arc<dyn Disk>,
    rng: Arc<dyn Rng>,
    dir: PathBuf,
    manifest: Manifest,
    file: Box<dyn DiskFile>,
    next_id: u64,
    ballast: Ballast,
    /// The next segment, between two steps.
    draft: Option<Draft>,
    /// The last segment could not be made because too many files are open.
    short_of_files: bool,
}

impl std::fmt::Debug for SegmentFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SegmentFiles").field("manifest", &self.manifest).finish_non_exhaustive()
    }
}

/// A list of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Revision {
    /// Segments that will not grow any more, and their ends.
    pub(super) seal: Vec<(u64, u32)>,
    /// Segments that are no longer needed.
    pub(super) remove: Vec<u64>,
    /// Nobody waits for the file worker, so it may take its time to remove them.
    pub(super) is_gentle: bool,
    /// How far the next segment is to be made.
    pub(super) create: Option<Progress>,
    /// The unused segment that the new one replaces.
    pub(super) replaces: Option<u64>,
    /// What to do about the ballast.
    pub(super) ballast: Option<Handling>,
}

/// What can be done about the ballast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    /// Fill it, if there is space.
    Fill,
    /// Empty it.
    Empty,
}

impl SegmentFiles {
    /// Takes over `manifest`, which is in `file`.
    pub(super) fn new(
        env: &quorate_env::Env,
        dir: PathBuf,
        manifest: Manifest,
        file: Box<dyn DiskFile>,
        next_id: u64,
        ballast: Ballast,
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

    /// The state of the ballast.
    pub(super) fn ballast(&self) -> ballast::State {
        self.ballast.state
    }

    /// The segment that is begun but not complete.
    pub(super) fn draft(&self) -> Option<Progress> {
        self.draft.as_ref().map(Draft::progress)
    }

    /// True when no segment could be made because too many files are open, not because the disk is
    /// full.
    pub(super) fn is_short_of_files(&self) -> bool {
        self.short_of_files
    }

    /// The segments in the manifest.
    pub(super) fn segments(&self) -> &[SegmentName] {
        &self.manifest.segments
    }

    /// Makes the changes. Returns the new segment, if there is space for one and it is complete.
    ///
    /// # Errors
    /// A write or an fsync failed: nobody knows what is on the disk until the next start.
    pub(super) fn revise(&mut self, revision: &Revision) -> Result<Option<OpenSegment>, LogError> {
        // Order matters: a write is waiting for this space.
        if revision.ballast == Some(Handling::Empty) {
            self.handle_ballast(Handling::Empty);
        }
        let created = self.revise_segments(revision)?;
        if revision.ballast == Some(Handling::Fill) {
            self.handle_ballast(Handling::Fill);
        }
        Ok(created)
    }

    fn handle_ballast(&mut self, handling: Handling) {
        let handled = match handling {
            Handling::Fill => self.ballast.fill(),
            Handling::Empty => self.ballast.empty(),
        };
        if let Err(error) = handled {
            tracing::debug!(%error, ?handling, "the log's ballast stays as it is");
        }
    }

    fn revise_segments(&mut self, revision: &Revision) -> Result<Option<OpenSegment>, LogError> {
        if !revision.seal.is_empty() || !revision.remove.is_empty() {
            self.seal(&revision.seal);
            self.manifest.segments.retain(|segment| !revision.remove.contains(&segment.id));
            self.store()?;
            // Order matters: the manifest first, the files later. A crash in between would
            // otherwise look like damage.
            self.remove_files(&revision.remove, revision.is_gentle)?;
        }
        let Some(progress) = revision.create else { return Ok(None) };
        let Some(created) = self.create_up_to(progress)? else { return Ok(None) };
        // Order matters: both in one step, because only the last segment may have no records.
        self.manifest.segments.retain(|segment| revision.replaces != Some(segment.id));
        self.adopt(&created)?;
        self.remove_files(revision.replaces.as_slice(), false)?;
        Ok(Some(created))
    }

    /// Creates a segment that the manifest does not name yet; None when there is no space.
    pub(super) fn create(&mut self, bytes: u32) -> Result<Option<OpenSegment>, LogError> {
        self.create_up_to(Progress::whole(bytes))
    }

    /// Begins or continues the draft. None when it is not complete yet, or there is no space.
    fn create_up_to(&mut self, progress: Progress) -> Result<Option<OpenSegment>, LogError> {
        let draft = match self.draft.take() {
            Some(draft) => Ok(draft),
            None if self.manifest.segments.len() >= SEGMENTS_MAX => return Ok(None),
            None => {
                let (id, salt, bytes) = (self.next_id, self.rng.next_u64(), progress.bytes);
                self.next_id += 1;
                Draft::begin(&*self.disk, &self.dir, SegmentName { id, salt, bytes, end: None })
            }
        };
        let stepped = draft.and_then(|it| it.step(&*self.disk, &self.dir, progress.filled_bytes));
        self.short_of_files =
            matches!(&stepped, Err(CreateError::Later(error)) if is_short_of_files(error));
        match stepped {
            Ok(Stepped::Whole(created)) => Ok(Some(created)),
            Ok(Stepped::Draft(draft)) => {
                self.draft = Some(draft);
                Ok(None)
            }
            Err(CreateError::Later(error)) => {
                tracing::warn!(%error, "no new log segment yet; trying again later");
                Ok(None)
            }
            Err(CreateError::Failed(error)) => Err(error),
        }
    }

    /// Adds a segment to the manifest.
    pub(super) fn adopt(&mut self, created: &OpenSegment) -> Result<(), LogError> {
        self.manifest.segments.push(created.name);
        self.store()
    }

    /// Replaces the list of segments, and then removes all files that are not in it.
    pub(super) fn replace(&mut self, segments: Vec<SegmentName>) -> Result<(), LogError> {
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
        if self.ballast.state == ballast::State::Full
            && stored.as_ref().is_err_and(LogError::is_full)
        {
            self.handle_ballast(Handling::Empty);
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
                // The manifest no longer names it, so the next start removes it.
                tracing::warn!(%error, file = %path.display(), "old log segment not removed");
            }
        }
        if ids.is_empty() {
            return Ok(());
        }
        match self.disk.sync_dir(&self.dir) {
            // The same holds here.
            Err(error) if is_short_of_files(&error) => Ok(()),
            synced => synced.at("sync directory", &self.dir),
        }
    }
}
