//! A replica's share of the volume, and how it is divided between log and state.

use std::time::Duration;

use quorate_env::Mono;

/// Half the time for which a removed file may still take space. Some file systems free it only with
/// their next commit.
const FREED_WITHIN: Duration = Duration::from_secs(20);

/// The space for log and snapshots, as it was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measured {
    /// Free bytes.
    pub free: u64,
    /// Bytes of the log and the snapshots.
    pub used: u64,
}

impl Measured {
    /// The space that is available for log and snapshots.
    pub fn bytes(self) -> u64 {
        self.free.saturating_add(self.used)
    }
}

/// The most space that was available recently: see [`FREED_WITHIN`].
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
    /// The space for the log.
    pub(crate) log_bytes: u64,
    /// Too little is left for a log.
    pub(crate) is_short: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct DiskShare {
    pub(super) volume: Volume,
    pub(super) free: Option<u64>,
    pub(super) told_at: Option<Mono>,
    pub(super) division: Option<Division>,
    /// The bytes of all applied entries when it was made.
    pub(super) divided_at_bytes: u64,
    /// Since when a disk engine, with its dead data, takes too much space.
    pub(super) spares_since: Option<Mono>,
    pub(super) is_sparing: bool,
    /// Since when the log is full, with no cut under way.
    pub(super) uncut_since: Option<Mono>,
    pub(super) is_stuck: bool,
    /// When the log was last cut at any price.
    pub(super) forced_at: Option<Mono>,
}

impl DiskShare {
    /// As it was found at the start.
    pub(crate) fn new(measured: Measured, engine_bytes: u64, now: Mono) -> Self {
        let mut disk_share = Self::default();
        disk_share.note(measured, engine_bytes, now);
        disk_share
    }

    /// `engine_bytes` is the size of the engine's files.
    pub(super) fn note(&mut self, measured: Measured, engine_bytes: u64, now: Mono) {
        self.volume.note(measured.bytes().saturating_add(engine_bytes), now);
        self.free = Some(measured.free);
    }

    /// The free bytes at the last measurement.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free.unwrap_or(u64::MAX)
    }

    /// The space for the log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.division.map_or(u64::MAX, |division| division.log_bytes)
    }

    /// True when the state leaves too little space for a log, or for the snapshot that cuts it.
    pub(crate) fn is_short(&self) -> bool {
        self.is_stuck || (self.takes_too_much() && !self.is_sparing)
    }

    /// True when the state takes too much space, perhaps because of dead data.
    pub(crate) fn takes_too_much(&self) -> bool {
        self.division.is_some_and(|division| division.is_short)
    }

    /// True when there may be enough space in a moment: writes wait.
    pub(crate) fn is_sparing(&self) -> bool {
        self.is_sparing
    }
}
