//! Manages the emergency space file (`ballast`), which reserves disk space. The log truncates this
//! file when the disk is so full that even a write to a preallocated segment fails.
//!
//! Some file systems share blocks between copies of a file (after `cp -a` of the data directory, or
//! a snapshot of the volume). A write to a shared block needs a new block, so on a full disk it
//! fails even in preallocated space. The node could then write no vote, and no leader could be
//! elected. The log therefore keeps a file that only occupies space, and truncates it in this case.
//! An empty file means, even after a restart, that the disk is full and that preallocated space is
//! unreliable. Until the file can be refilled, the log writes only votes and similar small records.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::{Disk, OpenMode};

/// The name of the file that reserves emergency disk space. Older versions ignore the file, because
/// its name is not a segment name.
const FILE: &str = "ballast";

/// Whether the emergency space file currently reserves disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmergencySpaceState {
    /// The emergency space file does not exist yet. The disk may have been full from the start.
    Missing,
    /// The emergency space file occupies its reserved disk space.
    Full,
    /// The emergency space file was truncated to free its disk space.
    Empty,
}

/// A file that reserves disk space, which the log frees when a write fails on a full disk.
pub(super) struct EmergencySpaceFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    bytes: u64,
    pub(super) state: EmergencySpaceState,
}

impl EmergencySpaceFile {
    /// Determines the state of the emergency space file in `dir`. `bytes` is the space that it
    /// should reserve.
    pub(super) fn find(disk: Arc<dyn Disk>, dir: &Path, bytes: u64) -> io::Result<Self> {
        let path = dir.join(FILE);
        let state = match disk.exists(&path)? {
            false => EmergencySpaceState::Missing,
            true if disk.open(&path, OpenMode::Read)?.is_empty()? => EmergencySpaceState::Empty,
            true => EmergencySpaceState::Full,
        };
        Ok(Self { disk, path, bytes, state })
    }

    /// Creates or refills the emergency space file. On failure, the file's state is unchanged.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        let mode = if self.state == EmergencySpaceState::Missing {
            OpenMode::CreateNew
        } else {
            OpenMode::Write
        };
        let file = self.disk.open(&self.path, mode)?;
        let filled = file.reserve(self.bytes).and_then(|()| file.sync_all());
        if filled.is_ok() {
            self.state = EmergencySpaceState::Full;
        } else if self.state == EmergencySpaceState::Missing {
            drop(file);
            self.disk.remove(&self.path)?;
        }
        filled
    }

    /// Truncates the emergency space file to free its disk space.
    pub(super) fn empty(&mut self) -> io::Result<()> {
        let file = self.disk.open(&self.path, OpenMode::Write)?;
        file.set_len(0)?;
        // Some file systems free the blocks only after an fsync.
        file.sync_all()?;
        self.state = EmergencySpaceState::Empty;
        Ok(())
    }
}
