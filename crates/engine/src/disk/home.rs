//! Manages the disk engine's directory, which holds one LSM tree per *state* (a full copy of the
//! data), and records which states are complete.
//!
//! ```text
//! engine/
//!   state-<n>/       a tree; n grows and is never used again
//!     leaving/       second names of its files from before it was opened; goes soon
//!   whole-<n>        written and synced when state n is complete: "QUORWHLE" | version u8 |
//!                    crc32c u32 LE of the rest | note
//!   damaged          what was found wrong; kept until the directory is moved away
//! ```
//!
//! A state that is still being loaded has no `whole-<n>` marker, and a restart removes it. The node
//! uses the complete state with the highest applied index. Writing the marker therefore switches
//! states atomically: a crash at any point leaves either the old state or the new one. No other
//! crate accesses these files. This module bypasses `quorate-env` because the tree does its own
//! file I/O.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::TempDir;

use super::errors::damage;
use crate::engine::EngineError;
use crate::point::{self, Moment};

const MAGIC: &[u8; 9] = b"QUORWHLE\x01";
const DAMAGED: &str = "damaged";
const LEAVING: &str = "leaving";
/// The mode of a directory that only its owner may use.
const PRIVATE: u32 = 0o700;

/// The directory of one state. Dropping it removes the directory if the state is incomplete or
/// retired.
#[derive(Debug)]
pub(super) struct StateDir {
    dir: PathBuf,
    number: u64,
    kept: AtomicBool,
    note: Mutex<Vec<u8>>,
    /// The temporary directory that contains a read-only copy made by `StateDir::shadow`. It is
    /// removed with the copy.
    within: Option<TempDir>,
}

/// The states in a directory.
#[derive(Debug, Default)]
pub(super) struct StateListing {
    /// The numbers of all states. `whole` has the numbers of the complete states.
    pub(super) all: Vec<u64>,
    pub(super) whole: Vec<u64>,
}

fn number_of(name: &str, prefix: &str) -> Option<u64> {
    name.strip_prefix(prefix)?.parse().ok()
}

#[expect(clippy::disallowed_methods, reason = "the engine's own directory, see above")]
impl StateListing {
    /// Lists the states in `dir`, which is created if missing.
    pub(super) fn take(dir: &Path) -> io::Result<Self> {
        // The tree creates world-readable files, so this directory must keep other users out.
        fs::DirBuilder::new().recursive(true).mode(PRIVATE).create(dir)?;
        Self::look(dir)
    }

    /// Lists the states in `dir`, which must exist.
    pub(super) fn look(dir: &Path) -> io::Result<Self> {
        let mut census = Self::default();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            census.all.extend(number_of(&name, "state-"));
            census.whole.extend(number_of(&name, "whole-"));
        }
        census.all.sort_unstable();
        census.whole.sort_unstable();
        Ok(census)
    }

    /// The number of the next state.
    pub(super) fn next(&self) -> u64 {
        self.all.last().max(self.whole.last()).map_or(1, |last| last + 1)
    }
}

#[expect(clippy::disallowed_methods, reason = "the engine's own directory, see above")]
impl StateDir {
    /// Returns the directory for a new state.
    pub(super) fn new(dir: &Path, number: u64) -> Self {
        let (kept, note) = (AtomicBool::new(false), Mutex::default());
        Self { dir: dir.to_owned(), number, kept, note, within: None }
    }

    /// Returns the directory of an existing complete state.
    ///
    /// # Errors
    /// The state's marker file is unreadable or invalid.
    pub(super) fn of_whole(dir: &Path, number: u64) -> Result<Self, EngineError> {
        let home = Self::new(dir, number);
        // Order matters: the state must not be removed even if its marker file is invalid.
        home.kept.store(true, Ordering::Release);
        let bytes = fs::read(home.mark())?;
        let body = bytes.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk::<4>);
        let note = body.filter(|(sum, note)| crc32c::crc32c(note).to_le_bytes() == **sum);
        let note = note
            .ok_or_else(|| damage("the file that marks the engine's state as complete is corrupt"))?
            .1
            .to_vec();
        *home.lock_note() = note;
        Ok(home)
    }

    /// A copy of the complete state `number` in a directory of its own, for callers that must not
    /// change a byte of the original: opening a tree removes files from it. The tables are linked
    /// instead of copied, which is safe because they never change. Everything written to the copy
    /// is lost when it is dropped.
    ///
    /// # Errors
    /// As [`StateDir::of_whole`].
    pub(super) fn shadow(dir: &Path, number: u64) -> Result<Self, EngineError> {
        let original = Self::of_whole(dir, number)?;
        let private = fs::Permissions::from_mode(PRIVATE);
        let within =
            tempfile::Builder::new().prefix("quorate-state-").permissions(private).tempdir()?;
        let mut shadow = Self::new(within.path(), number);
        *shadow.lock_note() = original.note();
        for entry in fs::read_dir(fs::canonicalize(original.path())?)? {
            let entry = entry?;
            let to = shadow.path().join(entry.file_name());
            fs::create_dir_all(shadow.path())?;
            if !entry.file_type()?.is_dir() {
                fs::copy(entry.path(), to)?;
                continue;
            }
            fs::create_dir(&to)?;
            for file in fs::read_dir(entry.path())? {
                let file = file?;
                std::os::unix::fs::symlink(file.path(), to.join(file.file_name()))?;
            }
        }
        shadow.within = Some(within);
        Ok(shadow)
    }

    /// True if the state was marked complete and has not been replaced, or if it is a temporary
    /// copy made by `StateDir::shadow`.
    pub(super) fn is_whole(&self) -> bool {
        self.kept.load(Ordering::Acquire) || self.within.is_some()
    }

    /// Returns the directory for a new state next to this one.
    pub(super) fn successor(&self) -> io::Result<Self> {
        Ok(Self::new(&self.dir, StateListing::take(&self.dir)?.next()))
    }

    /// Where the state's files are.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.join(format!("state-{}", self.number))
    }

    /// Adds a hard link to each file of the state, until [`StateDir::let_go`]. Opening a tree
    /// removes files that a compaction has consumed or half written. After a load these can be
    /// gigabytes, and startup would wait while their space is freed. With the link, opening removes
    /// only a name, which is quick.
    pub(super) fn keep_until_later(&self) {
        if self.within.is_none() {
            // If linking fails, opening just takes longer.
            drop(self.name_again());
        }
    }

    fn name_again(&self) -> io::Result<()> {
        let leaving = self.path().join(LEAVING);
        for dir in fs::read_dir(self.path())? {
            let dir = dir?;
            if !dir.file_type()?.is_dir() || dir.path() == leaving {
                continue;
            }
            for file in fs::read_dir(dir.path())? {
                let file = file?;
                let kept = leaving.join(dir.file_name());
                fs::create_dir_all(&kept)?;
                match fs::hard_link(file.path(), kept.join(file.file_name())) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                        return Err(error);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Removes the hard links made by [`StateDir::keep_until_later`], also those of an earlier
    /// start. Waits for the device.
    pub(super) fn let_go(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.path().join(LEAVING)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn mark(&self) -> PathBuf {
        self.dir.join(format!("whole-{}", self.number))
    }

    fn lock_note(&self) -> std::sync::MutexGuard<'_, Vec<u8>> {
        self.note.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// The note that was given to [`StateDir::seal`].
    pub(super) fn note(&self) -> Vec<u8> {
        self.lock_note().clone()
    }

    /// Marks the state as complete. All of it must be durable.
    pub(super) fn seal(&self, note: &[u8]) -> io::Result<()> {
        point::arrive("seal", Moment::Before);
        // Order matters: the state's directory entry must be durable before the marker file that
        // refers to it.
        sync_dir(&self.dir)?;
        let temporary = self.dir.join(format!("whole-{}.tmp", self.number));
        let mut file = fs::File::create(&temporary)?;
        file.write_all(MAGIC)?;
        file.write_all(&crc32c::crc32c(note).to_le_bytes())?;
        file.write_all(note)?;
        file.sync_all()?;
        point::arrive("seal", Moment::Half);
        fs::rename(&temporary, self.mark())?;
        sync_dir(&self.dir)?;
        point::arrive("seal", Moment::After);
        *self.lock_note() = note.to_vec();
        self.kept.store(true, Ordering::Release);
        Ok(())
    }

    /// Schedules the state's files for removal when its last user is dropped.
    pub(super) fn retire(&self) {
        self.kept.store(false, Ordering::Release);
    }

    /// Removes the state's files.
    pub(super) fn remove(&self) -> io::Result<()> {
        point::arrive("removal", Moment::Before);
        // Order matters: a state without its marker file is ignored. If the data files were removed
        // first, the marker would refer to half a state.
        match fs::remove_file(self.mark()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => sync_dir(&self.dir)?,
        }
        point::arrive("removal", Moment::Half);
        match fs::remove_dir_all(self.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        point::arrive("removal", Moment::After);
        Ok(())
    }

    /// Durably records that the states in this directory are corrupt. A running node can only stop,
    /// so the next start acts on this record.
    pub(super) fn note_damage(&self, what: &str) {
        // If this write fails too, a read after the restart detects the corruption again.
        let noted = fs::write(self.dir.join(DAMAGED), what).and_then(|()| sync_dir(&self.dir));
        drop(noted);
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        if !self.kept.load(Ordering::Acquire) {
            // Anything that can't be removed here is removed at the next start.
            drop(self.remove());
        }
    }
}

/// Fails if corruption was recorded in `dir`.
#[expect(clippy::disallowed_methods, reason = "the engine's own directory, see above")]
pub(super) fn check_damage(dir: &Path) -> Result<(), EngineError> {
    match fs::read_to_string(dir.join(DAMAGED)) {
        Ok(what) => Err(EngineError::Damage(what)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(damage("the engine's directory was marked as damaged earlier"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Removes all states.
#[expect(clippy::disallowed_methods, reason = "the engine's own directory, see above")]
pub(super) fn clear(dir: &Path) -> io::Result<()> {
    let census = StateListing::take(dir)?;
    for number in census.all.iter().chain(&census.whole) {
        StateDir::new(dir, *number).remove()?;
    }
    match fs::remove_file(dir.join(DAMAGED)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    sync_dir(dir)
}

#[expect(clippy::disallowed_methods, reason = "the engine's own directory, see above")]
fn sync_dir(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}
