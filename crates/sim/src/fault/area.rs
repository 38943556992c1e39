//! The parts of a node whose files are damaged. The identity file is never damaged: a node that
//! does not know who it is needs an operator.

use std::path::Path;

use crate::world::{Chance, DiskControl};

/// A part of a node that has files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// The log.
    Log,
    /// Snapshots.
    Snapshots,
    /// The states of an engine on disk.
    Engine,
}

impl Area {
    /// All parts.
    pub const ALL: &[Self] = &[Self::Log, Self::Snapshots, Self::Engine];

    /// The directory with its files.
    pub fn dir(self) -> &'static Path {
        Path::new(match self {
            Self::Log => "/data/log",
            Self::Snapshots => "/data/snapshots",
            Self::Engine => "/data/engine",
        })
    }

    /// A part that has files on `disk`. All such parts are equally likely, however many files they
    /// have.
    pub fn pick(disk: DiskControl<'_>, chance: &mut Chance) -> Option<Self> {
        let paths = disk.paths();
        let has_files = |area: &Self| paths.iter().any(|path| path.starts_with(area.dir()));
        let areas: Vec<Self> = Self::ALL.iter().copied().filter(has_files).collect();
        chance.pick(&areas).copied()
    }
}
