//! Provides a substitute for the disk engine that stores its files on simulated disks. The real
//! disk engine bypasses the simulated disk, so the simulator cannot corrupt its files.
//!
//! The node runs the same code for any engine that waits for disk I/O: it handles uncached keys,
//! background work, and states that are flushed, sealed, lost, corrupted, sent and installed. The
//! substitute's files are simpler than the real ones. They hold a state in checksummed blocks, a
//! marker that the state is complete, and a record of detected corruption for the next start. The
//! engine verifies everything that it reads from these files, and reports corruption.

mod corrupting;
mod engine;
mod state;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_engine::{Engine, EngineError, EngineFactory, EngineKind, MemoryEngine};
use quorate_env::Disk;

pub use self::corrupting::{CORRUPTED_KEY, CorruptingFactory, CorruptionSwitch};
use self::engine::SimDiskEngine;
use self::state::StateFiles;

/// Which nodes use the disk engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineMix {
    /// All nodes use the memory engine.
    #[default]
    Memory,
    /// Either the odd-numbered or the even-numbered nodes use the disk engine.
    Mixed {
        /// Whether the odd-numbered nodes use the disk engine.
        odd: bool,
    },
    /// All nodes use the disk engine.
    Disk,
}

impl EngineMix {
    /// The engine of the node `number`.
    pub fn of(self, number: u64) -> EngineKind {
        let disk = match self {
            Self::Memory => false,
            Self::Mixed { odd } => odd == (number % 2 == 1),
            Self::Disk => true,
        };
        if disk { EngineKind::Disk } else { EngineKind::Memory }
    }
}

/// Creates engines whose states are files of a simulated disk.
pub struct SimEngineFactory {
    disk: Arc<dyn Disk>,
    /// The highest state number assigned so far.
    last: AtomicU64,
}

impl fmt::Debug for SimEngineFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimEngineFactory")
    }
}

impl SimEngineFactory {
    /// Creates engines on this disk.
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, last: AtomicU64::new(0) }
    }

    /// All complete states, the newest first.
    fn whole(&self, dir: &Path) -> Result<Vec<(StateFiles, MemoryEngine)>, EngineError> {
        let found = self.read_whole(dir);
        if matches!(found, Err(EngineError::Damage(_))) {
            tracing::info!("the engine has met damage at its start");
        }
        found
    }

    fn read_whole(&self, dir: &Path) -> Result<Vec<(StateFiles, MemoryEngine)>, EngineError> {
        state::check_damage(&*self.disk, dir)?;
        let mut whole = Vec::new();
        for number in state::census(&*self.disk, dir)?.whole {
            let mut state = StateFiles::new(&self.disk, dir, number);
            let content = state.read()?;
            whole.push((state, content));
        }
        whole.sort_by_key(|(_, content)| std::cmp::Reverse(content.applied()));
        Ok(whole)
    }
}

fn engine((state, content): (StateFiles, MemoryEngine)) -> Box<dyn Engine> {
    Box::new(SimDiskEngine::sealed(state, content))
}

impl EngineFactory for SimEngineFactory {
    fn kind(&self) -> EngineKind {
        EngineKind::Disk
    }

    fn open(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        self.disk.create_dir_all(dir)?;
        let mut whole = self.whole(dir)?.into_iter();
        let newest = whole.next();
        for (older, _) in whole {
            older.remove()?;
        }
        let census = state::census(&*self.disk, dir)?;
        for number in census.all.iter().filter(|number| !census.whole.contains(number)) {
            StateFiles::new(&self.disk, dir, *number).remove()?;
        }
        for file in census.temporary {
            self.disk.remove(&dir.join(file))?;
        }
        Ok(newest.map(engine))
    }

    fn look(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        Ok(self.whole(dir)?.into_iter().next().map(engine))
    }

    fn fresh(&self, dir: &Path) -> Result<Box<dyn Engine>, EngineError> {
        self.disk.create_dir_all(dir)?;
        let census = state::census(&*self.disk, dir)?;
        let there = census.all.iter().chain(&census.whole).max().copied().unwrap_or(0);
        let number = self.last.fetch_max(there, Ordering::Relaxed).max(there) + 1;
        self.last.store(number, Ordering::Relaxed);
        Ok(Box::new(SimDiskEngine::fresh(StateFiles::new(&self.disk, dir, number))))
    }

    fn clear(&self, dir: &Path) -> Result<(), EngineError> {
        for file in self.disk.list(dir)? {
            self.disk.remove(&dir.join(file))?;
        }
        Ok(self.disk.sync_dir(dir)?)
    }
}
