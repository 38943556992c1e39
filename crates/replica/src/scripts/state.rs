//! The Lua VMs of a replica, and the trial that is under way.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_consensus::{Index, Term};
use quorate_env::Mono;
use quorate_script::{Interpreter, Limits};

use crate::scripts::node::Shared;
use crate::scripts::reads::state::ScriptReads;
use crate::write::batch::Taken;

/// A trial on the lane.
pub(super) struct Trying {
    pub(super) number: u64,
    pub(super) taken: Taken,
    /// The end of the log when the trial began.
    pub(super) last: (Index, Term),
    pub(super) since: Mono,
    pub(super) told_at: Mono,
    pub(super) killed: Arc<AtomicBool>,
    pub(super) is_given_up: Arc<AtomicBool>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Scripts {
    /// The loop's Lua VM, made for its first script.
    pub(super) lua: Option<Interpreter>,
    pub(crate) reads: ScriptReads,
    pub(crate) shared: Shared,
    pub(super) trying: Option<Trying>,
    pub(super) next_number: u64,
    /// The time that the last script was told.
    pub(super) time_us: Cell<u64>,
}

/// The limits of a script on a node that has `max_memory_bytes` for its data. Up to three run at a
/// time, and each must be able to pass the largest value on, which takes a copy of it.
pub(crate) fn limits(max_memory_bytes: u64) -> Limits {
    let share = usize::try_from(max_memory_bytes / 8).unwrap_or(usize::MAX);
    Limits { memory_bytes: share.clamp(3 * VALUE_BYTES_MAX, Limits::default().memory_bytes) }
}

impl Scripts {
    /// True while a lane tries an entry out: nothing else may enter the log.
    pub(crate) fn is_trying(&self) -> bool {
        self.trying.is_some()
    }
}
