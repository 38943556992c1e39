//! Runs Lua scripts and functions (`docs/design/scripts.md`). The log contains a script's effects,
//! so applying an entry never runs a script.
//!
//! ```text
//!   EVAL, FCALL        ─► a trial on the leader ─► an entry with the reply and the writes   propose
//!                      └► a rehearsal on this node, if recent calls have changed nothing    habits
//!   EVAL_RO, FCALL_RO  ─► a read on this node                                               reads
//! ```
//!
//! Both kinds start on the event loop, and restart on a worker thread if they exceed their
//! [`budget`].

pub(crate) mod budget;
pub(crate) mod code;
pub(crate) mod context;
pub(crate) mod habits;
pub(crate) mod lane_lua;
pub(crate) mod node;
pub(crate) mod reads;
mod running_functions;

use std::cell::Cell;

use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_script::{Interpreter, Limits};

use crate::commands::scripts::habits::WritePredictor;
use crate::commands::scripts::node::SharedScriptState;
use crate::context::settings::Settings;

pub(crate) use self::node::is_read_only;

/// A replica's Lua VM, and the counters of its scripts.
#[derive(Default)]
pub(crate) struct ScriptRuntime {
    /// The event loop's Lua VM, created on first use.
    pub(crate) lua: Option<Interpreter>,
    pub(crate) shared: SharedScriptState,
    pub(crate) habits: WritePredictor,
    /// The number of the latest speculative execution, which identifies its result from a worker
    /// thread.
    pub(crate) next_number: u64,
    /// The number of the leader's speculative executions that were moved to a worker thread.
    pub(crate) on_lane: u64,
    /// The minimum clock value for the next script, so that no two scripts see the same time.
    pub(crate) time_us: Cell<u64>,
}

impl ScriptRuntime {
    /// Advances the time of the next script to the wall clock. That time goes back only if the wall
    /// clock has been stepped back.
    pub(crate) fn advance_time(&self, wall_us: u64) {
        const STEP_US: u64 = 1_000_000;
        self.time_us
            .update(|us| if (wall_us..wall_us + STEP_US).contains(&us) { us } else { wall_us });
    }
}

/// The memory limits of a script. A replica runs up to three scripts at a time, and each needs
/// enough memory to copy the largest value.
#[inline]
pub(crate) fn limits(Settings { live, share, .. }: &Settings) -> Limits {
    let (whole, most) =
        (usize::try_from(live.max_memory_bytes / 8).unwrap_or(usize::MAX), Limits::default());
    let memory_bytes = share.of(whole).clamp(3 * VALUE_BYTES_MAX, most.memory_bytes);
    Limits { memory_bytes, kept_bytes: share.of(most.kept_bytes) }
}

/// Returns the VM in `place` with `limits` applied, and creates the VM if needed.
pub(crate) fn limited(place: &mut Option<Interpreter>, limits: Limits) -> &mut Interpreter {
    let lua = place.get_or_insert_with(|| Interpreter::new(limits));
    lua.set_limits(limits);
    lua
}
