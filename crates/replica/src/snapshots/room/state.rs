//! Measures the volume, and divides it between log and state.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_env::{Disk, Mono};

/// Half the time for which a file that was removed may take room still: some file systems free it
/// with the next commit.
const FREED_WITHIN: Duration = Duration::from_secs(20);

/// The room for log and snapshots, as it was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measured {
    /// What nobody has.
    pub(super) free: u64,
    /// What log and snapshots have.
    own: u64,
}

impl Measured {
    /// Looks at the volume of `data_dir`. Waits for the device.
    pub fn take(disk: &dyn Disk, data_dir: &Path) -> io::Result<Self> {
        let mut own = 0;
        for name in ["log", "snapshots"] {
            let dir = data_dir.join(name);
            if disk.exists(&dir)? {
                own += disk.used_bytes(&dir)?;
            }
        }
        Ok(Self { free: disk.free_bytes(data_dir)?, own })
    }

    /// What log and snapshots can have.
    pub fn bytes(self) -> u64 {
        self.free.saturating_add(self.own)
    }
}

/// What the member could have of the volume lately, at most: see [`FREED_WITHIN`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Volume {
    pub(super) since: Mono,
    pub(super) now: u64,
    before: u64,
}

impl Volume {
    pub(super) fn note(&mut self, bytes: u64, now: Mono) {
        if now.since(self.since) > FREED_WITHIN {
            (self.since, self.before, self.now) = (now, self.now, 0);
        }
        self.now = self.now.max(bytes);
    }

    pub(super) fn bytes(self) -> u64 {
        self.now.max(self.before)
    }
}

/// How the volume is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Division {
    /// What the log may take.
    pub(crate) log_bytes: u64,
    /// Too little is left for a log.
    pub(crate) is_short: bool,
}

/// See the file's head.
#[derive(Debug, Default)]
pub(crate) struct Room {
    pub(super) volume: Volume,
    pub(super) free: Option<u64>,
    pub(super) told_at: Option<Mono>,
    pub(super) asked_at: Option<Mono>,
    pub(super) is_asking: bool,
    pub(super) division: Option<Division>,
    /// Since when a disk engine takes too much, with what nobody has any more.
    pub(super) spares_since: Option<Mono>,
    pub(super) is_sparing: bool,
    /// Since when the log has to be cut before it goes on, and nothing is under way that will.
    pub(super) uncut_since: Option<Mono>,
    pub(super) is_stuck: bool,
    /// When the log was last cut at any price.
    pub(super) forced_at: Option<Mono>,
}

impl Room {
    /// As it was found at the start.
    pub(crate) fn new(measured: Measured, engine_bytes: u64, now: Mono) -> Self {
        let mut room = Self::default();
        room.note(measured, engine_bytes, now);
        room
    }

    /// `engine_bytes`: what the engine's files take.
    pub(super) fn note(&mut self, measured: Measured, engine_bytes: u64, now: Mono) {
        self.volume.note(measured.bytes().saturating_add(engine_bytes), now);
        self.free = Some(measured.free);
    }

    /// What nobody has of the volume, as far as is known.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free.unwrap_or(u64::MAX)
    }

    /// What the log may take.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.division.map_or(u64::MAX, |division| division.log_bytes)
    }

    /// True when the state has grown so much that too little room is left for a log, or for what it
    /// is cut by.
    pub(crate) fn is_short(&self) -> bool {
        self.is_stuck || (self.takes_too_much() && !self.is_sparing)
    }

    /// True when the state takes too much, perhaps with what nobody has any more.
    pub(crate) fn takes_too_much(&self) -> bool {
        self.division.is_some_and(|division| division.is_short)
    }

    /// True when there may be enough room in a moment: writes wait.
    pub(crate) fn is_sparing(&self) -> bool {
        self.is_sparing
    }
}
