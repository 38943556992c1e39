//! Manages the ballast file, which reserves disk space. The log truncates this file when the disk
//! is so full that even a write to a preallocated segment fails.
//!
//! A write into allocated space can fail, too. Some file systems share blocks between copies of a
//! file (after `cp -a` of the data directory, or a snapshot of the volume). A write to a shared
//! block then needs a new block, and on a full disk there is none. Then no vote could be written,
//! and no leader elected. So the log keeps a file without content, and empties it in this case. An
//! empty ballast file means, also at the next start, that the disk is full and that allocated space
//! can't be relied on. Until the file can be filled again, only votes and similar small records are
//! written.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::{Disk, OpenMode};

/// No segment has this name, so versions without ballast leave it alone.
const FILE: &str = "ballast";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Not made yet: the disk may have been full from the start.
    Missing,
    /// The file has its space.
    Full,
    /// The file has given its space away.
    Empty,
}

pub(super) struct Ballast {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    bytes: u64,
    pub(super) state: State,
}

impl Ballast {
    /// Finds the ballast in `dir`; `bytes` is its size.
    pub(super) fn find(disk: Arc<dyn Disk>, dir: &Path, bytes: u64) -> io::Result<Self> {
        let path = dir.join(FILE);
        let state = match disk.exists(&path)? {
            false => State::Missing,
            true if disk.open(&path, OpenMode::Read)?.is_empty()? => State::Empty,
            true => State::Full,
        };
        Ok(Self { disk, path, bytes, state })
    }

    /// Creates or fills the file. If that fails, it is left as it was.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        let mode = if self.state == State::Missing { OpenMode::CreateNew } else { OpenMode::Write };
        let file = self.disk.open(&self.path, mode)?;
        let filled = file.reserve(self.bytes).and_then(|()| file.sync_all());
        if filled.is_ok() {
            self.state = State::Full;
        } else if self.state == State::Missing {
            drop(file);
            self.disk.remove(&self.path)?;
        }
        filled
    }

    /// Frees its space.
    pub(super) fn empty(&mut self) -> io::Result<()> {
        let file = self.disk.open(&self.path, OpenMode::Write)?;
        file.set_len(0)?;
        // Some file systems free the blocks only after this.
        file.sync_all()?;
        self.state = State::Empty;
        Ok(())
    }
}
