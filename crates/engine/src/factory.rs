//! Creates and opens a node's storage engines. Only this module chooses between the memory engine
//! and the disk engine.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::engine::{Engine, EngineError};
use crate::memory::MemoryEngine;

/// The kinds of engines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// Everything in memory; the log and snapshots make it durable.
    #[default]
    Memory,
    /// On disk, with recent and frequent records in memory.
    Disk,
}

impl EngineKind {
    /// Returns the engine's name in settings and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        }
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for EngineKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "memory" => Ok(Self::Memory),
            "disk" => Ok(Self::Disk),
            other => Err(format!("{other:?} is not an engine; use \"memory\" or \"disk\"")),
        }
    }
}

/// Creates engines of one kind, in a directory that only this factory uses.
pub trait EngineFactory: fmt::Debug + Send + Sync {
    /// The kind; a data directory keeps the one it was made with.
    fn kind(&self) -> EngineKind;

    /// The newest state in `dir` that was sealed; `None` when there is none, or when engines of
    /// this kind don't survive a restart. Everything else in `dir` is removed.
    ///
    /// # Errors
    /// A disk operation failed, or the data is corrupt.
    fn open(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError>;

    /// Starts to open `dir` in the background, where that takes long. The caller must then call
    /// [`EngineFactory::open`], and may drop its result.
    fn open_ahead(&self, _dir: &Path) {}

    /// As [`EngineFactory::open`], but changes nothing in `dir`: writes to this engine are lost
    /// when it is dropped.
    ///
    /// # Errors
    /// As [`EngineFactory::open`]; also when `dir` does not exist.
    fn look(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError>;

    /// A fresh, empty engine; existing ones stay. [`EngineFactory::open`] finds it once it is
    /// sealed.
    ///
    /// # Errors
    /// A disk operation failed.
    fn fresh(&self, dir: &Path) -> Result<Box<dyn Engine>, EngineError>;

    /// Removes everything in `dir`.
    ///
    /// # Errors
    /// A disk operation failed.
    fn clear(&self, dir: &Path) -> Result<(), EngineError>;

    /// Tells the factory that the process may open `files` files, and returns how many of them the
    /// engines need at most. Engines opened afterwards observe that limit.
    fn claim_files(&self, _files: usize) -> usize {
        0
    }
    /// Returns a factory for one of `parts` directories that share this factory's original cache
    /// and file limits. Returns `None` if there is nothing to divide, so this factory can serve
    /// them all.
    fn part(&self, _parts: u16) -> Option<Arc<dyn EngineFactory>> {
        None
    }
}

/// Makes [`MemoryEngine`]s, which touch no directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFactory;

impl EngineFactory for MemoryFactory {
    fn kind(&self) -> EngineKind {
        EngineKind::Memory
    }

    fn open(&self, _dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        Ok(None)
    }

    fn look(&self, _dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        Ok(None)
    }

    fn fresh(&self, _dir: &Path) -> Result<Box<dyn Engine>, EngineError> {
        Ok(Box::new(MemoryEngine::new()))
    }

    fn clear(&self, _dir: &Path) -> Result<(), EngineError> {
        Ok(())
    }
}
