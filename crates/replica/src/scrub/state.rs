//! The progress of a scrub.

use quorate_consensus::Index;
use quorate_engine::EngineError;
use quorate_env::Mono;
use quorate_keyspace::snapshot::Export;
use xxhash_rust::xxh3::Xxh3Default;

/// Bytes that one step reads, so that a scrub takes a small share of each tick.
pub(super) const STEP_BYTES: usize = 1024 * 1024;

/// A walk through the content of a frozen state.
pub(crate) struct Walk {
    pub(super) index: Index,
    pub(super) export: Export,
    pub(super) hash: Xxh3Default,
    pub(super) piece: Vec<u8>,
}

impl Walk {
    /// True when more is left.
    pub(super) fn step(&mut self) -> Result<bool, EngineError> {
        self.piece.clear();
        let more = self.export.next(STEP_BYTES, &mut self.piece)?;
        self.hash.update(&self.piece);
        Ok(more)
    }
}

/// The stage of a scrub.
pub(super) enum Stage {
    Idle,
    /// The content; `None` while a step is on its way.
    Content(Option<Box<Walk>>),
    /// The log, from `next` to before `end`.
    Log {
        next: Index,
        end: Index,
        reading: bool,
    },
}

/// The result of a scrub.
#[derive(Clone, Copy, Debug)]
pub(super) struct Finding {
    pub(super) index: Index,
    pub(super) hash: u64,
    pub(super) at: Mono,
}

/// All work on scrubs.
pub(crate) struct Scrub {
    pub(super) stage: Stage,
    pub(super) finding: Option<Finding>,
    /// Damage that was found. The node stops when the others can do without it.
    pub(super) damage: Option<String>,
    pub(crate) done: u64,
}

impl Scrub {
    pub(crate) fn new() -> Self {
        Self { stage: Stage::Idle, finding: None, damage: None, done: 0 }
    }

    /// The hash over all records, at the index where this node took it last.
    pub(crate) fn finding(&self) -> Option<(Index, u64)> {
        self.finding.map(|finding| (finding.index, finding.hash))
    }
}
