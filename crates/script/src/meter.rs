//! Measures the work and memory of a script. After each fixed amount of work, it asks the `Host`
//! whether the script may continue.
//!
//! Lua's hook counts only instructions, but a single instruction can copy megabytes. Automatic
//! garbage collection is therefore disabled, and [`Meter::charge`] runs the collector instead.
//! Memory usage can then only grow between two charges, and the growth equals the amount that the
//! script has allocated.
//!
//! The unit of work is a *step*, which corresponds to about one nanosecond in an optimized build.

use std::cell::{Cell, RefCell};

use mlua::{Function, LightUserData, Lua, LuaString};

use crate::failure::RaisedError;
use crate::host::StopReason;

/// The work between two calls of `Host::go_on`, in steps of about one nanosecond.
pub const QUESTION_STEPS: usize = 32 * 1024;

/// Instructions between two charges. The number is small, because four instructions can double a
/// string.
pub(crate) const HOOK_INSTRUCTIONS: u32 = 25;
const INSTRUCTION_STEPS: usize = 6;
/// An instruction can scan a whole string or table without allocating: to compare, to concatenate
/// to a string that exists already, or to find the next key. So each instruction is charged one
/// step for every this many bytes of the largest value.
const LARGEST_BYTES_PER_STEP: usize = 256;
/// Caps the charge for the largest value, or a script with one huge value would do nothing but ask
/// the host.
const LARGEST_STEPS_MAX: usize = 4 * QUESTION_STEPS;

/// The cost of calling a function that is implemented in Rust.
pub(crate) const CALL_STEPS: usize = 300;
/// The cost of passing one value between Lua and Rust.
pub(crate) const VALUE_STEPS: usize = 80;
/// The cost of iterating a table, excluding its values. An emptied table keeps its capacity, which
/// is unknown.
pub(crate) const TABLE_STEPS: usize = 3000;
/// Bytes that are copied or allocated in one step.
pub(crate) const COPIED_BYTES_PER_STEP: usize = 2;

/// The number of allocated bytes per garbage collector step, as in Lua.
const COLLECTOR_BYTES: usize = 1024;
const COLLECTOR_STEPS: usize = 2000;

/// The amount of garbage that a script may leave for later scripts to collect.
const GARBAGE_BYTES_MAX: usize = 512 * 1024;

/// Asking the host is a Lua call, which fails when Lua's stacks are full. After this many failures
/// in a row the script is ended, because the host could not halt it.
const UNASKED_MAX: u32 = 16;

/// The first argument of host requests other than `redis.call`. Scripts can't create such a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Quietly = 1,
    Log = 2,
    GoOn = 3,
    Check = 4,
}

impl Request {
    pub(crate) fn marker(self) -> LightUserData {
        LightUserData(std::ptr::without_provenance_mut(self as usize))
    }
}

/// Why a script has ended in a way that it can't catch.
#[derive(Clone, Debug)]
pub(crate) enum AbortReason {
    Halted(StopReason),
    TooDeep,
    OutOfSteps,
}

#[derive(Default)]
pub(crate) struct Meter {
    /// The Lua function that forwards requests to the host.
    pub(crate) host: RefCell<Option<Function>>,
    pub(crate) end: RefCell<Option<AbortReason>>,
    pub(crate) limit_bytes: Cell<usize>,
    /// The work done since the host was last asked to continue. It carries over to the next script,
    /// so that many short scripts count like one long script.
    steps: Cell<usize>,
    /// The remaining work until the script is ended, if there is such a limit.
    pub(crate) steps_left: Cell<Option<usize>>,
    /// The number of consecutive failed attempts to ask the host.
    unasked: Cell<u32>,
    /// The VM's memory at the last charge.
    used_bytes: Cell<usize>,
    /// The VM's memory when the script began. `peak_bytes` is its highest value since.
    first_bytes: Cell<usize>,
    peak_bytes: Cell<usize>,
    /// The VM's memory at the end of the garbage collector's last cycle.
    live_bytes: Cell<usize>,
    /// The total number of bytes that the VM has allocated.
    pub(crate) allocated_bytes: Cell<usize>,
    /// An approximate upper bound for the size of any string or table of the script.
    pub(crate) largest_bytes: Cell<usize>,
    /// During a garbage collection cycle, the allocated bytes for which no collector steps have run
    /// yet.
    owed_bytes: Cell<Option<usize>>,
}

impl Meter {
    /// Resets the meter for a script of `text_bytes`, which bounds the size of its constants.
    pub(crate) fn begin(&self, lua: &Lua, text_bytes: usize) {
        self.end.replace(None);
        self.unasked.set(0);
        self.largest_bytes.set(text_bytes);
        self.first_bytes.set(lua.used_memory());
        self.peak_bytes.set(0);
    }

    /// Collects garbage after a script that has used much memory. This takes time in proportion to
    /// what the script was charged.
    pub(crate) fn finish(&self, lua: &Lua) {
        let (first, peak) = (self.first_bytes.get(), self.peak_bytes.get().max(lua.used_memory()));
        if peak > first + GARBAGE_BYTES_MAX.max(first / 2).min(self.limit_bytes.get() / 8) {
            self.shrink(lua);
        }
    }

    /// Frees as much memory as possible. This takes several cycles, because Lua only halves its
    /// buffers and stacks in each.
    pub(crate) fn shrink(&self, lua: &Lua) {
        let mut before = lua.used_memory();
        while lua.gc_collect().is_ok() && lua.used_memory() < before - before / 8 {
            before = lua.used_memory();
        }
        lua.gc_stop();
        self.used_bytes.set(lua.used_memory());
        self.live_bytes.set(lua.used_memory());
        self.owed_bytes.set(None);
    }

    /// Ends the script with the host's reason `halt`, and returns the error that unwinds it.
    pub(crate) fn halt(&self, halt: StopReason) -> mlua::Error {
        self.end.replace(Some(AbortReason::Halted(halt)));
        RaisedError::Halted.into()
    }

    pub(crate) fn unless_ended(&self) -> mlua::Result<()> {
        if self.end.borrow().is_some() { Err(RaisedError::Halted.into()) } else { Ok(()) }
    }

    /// Charges the instructions between two calls of Lua's hook.
    pub(crate) fn charge_instructions(&self, lua: &Lua) -> mlua::Result<()> {
        let count = HOOK_INSTRUCTIONS as usize;
        let largest = count * (self.largest_bytes.get() / LARGEST_BYTES_PER_STEP);
        self.charge(lua, count * INSTRUCTION_STEPS + largest.min(LARGEST_STEPS_MAX))
    }

    /// Charges `steps` and what was allocated since the last charge. Call it before the work, so
    /// that the host can prevent it.
    pub(crate) fn charge(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        self.unless_ended()?;
        let used = lua.used_memory();
        let grown = used.saturating_sub(self.used_bytes.replace(used));
        self.work(lua, steps.saturating_add(grown / COPIED_BYTES_PER_STEP))?;
        if grown == 0 {
            return Ok(());
        }
        self.allocated_bytes.set(self.allocated_bytes.get().wrapping_add(grown));
        self.largest_bytes.set(self.largest_bytes.get().max(grown));
        self.peak_bytes.set(self.peak_bytes.get().max(used));
        self.keep_up(lua, used, grown)
    }

    /// Fails unless the script's memory limit allows `bytes` more, inside or outside the VM.
    pub(crate) fn make_space(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        let limit = self.limit_bytes.get();
        let fits = || lua.used_memory().saturating_add(bytes) <= limit;
        if fits() {
            return Ok(());
        }
        if bytes <= limit {
            self.collect(lua)?;
        }
        if fits() { Ok(()) } else { Err(RaisedError::no_memory().into()) }
    }

    /// Copies `bytes` into the VM.
    pub(crate) fn string(&self, lua: &Lua, bytes: &[u8]) -> mlua::Result<LuaString> {
        self.make_space(lua, bytes.len())?;
        self.charge(lua, VALUE_STEPS + bytes.len() / COPIED_BYTES_PER_STEP)?;
        // Lua allocates nothing for a string that it has already.
        self.largest_bytes.set(self.largest_bytes.get().max(bytes.len()));
        lua.create_string(bytes)
    }

    /// Prepares `out`, which will become a string of the script, for `bytes` more.
    pub(crate) fn reserve(&self, lua: &Lua, out: &mut Vec<u8>, bytes: usize) -> mlua::Result<()> {
        let needed = out.len().saturating_add(bytes);
        if needed > out.capacity() {
            // The buffer and its copy in the VM exist at the same time.
            self.make_space(lua, needed.saturating_mul(2))?;
            let most = self.limit_bytes.get().saturating_sub(lua.used_memory()) / 2;
            out.reserve_exact((2 * out.capacity()).max(128).min(most).max(needed) - out.len());
        }
        self.charge(lua, VALUE_STEPS + bytes / COPIED_BYTES_PER_STEP)
    }

    /// Appends to `out`, which will become a string of the script.
    pub(crate) fn append(&self, lua: &Lua, out: &mut Vec<u8>, bytes: &[u8]) -> mlua::Result<()> {
        self.reserve(lua, out, bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// Collects all garbage. A cycle in progress misses the newest garbage, so a second cycle
    /// follows it.
    pub(crate) fn collect(&self, lua: &Lua) -> mlua::Result<()> {
        self.charge(lua, 0)?;
        for _ in 0..=usize::from(self.owed_bytes.get().is_some()) {
            self.owed_bytes.set(Some(0));
            while self.collector_step(lua)? {}
        }
        Ok(())
    }

    /// Runs the collector at Lua's usual pace, with two differences: the steps for a large
    /// allocation are made at once, and the cycle is finished when half of the free memory is gone.
    /// Otherwise an allocation could fail while the memory is full of garbage.
    fn keep_up(&self, lua: &Lua, used: usize, grown: usize) -> mlua::Result<()> {
        let live = self.live_bytes.get();
        let is_short = used > live.midpoint(self.limit_bytes.get());
        if self.owed_bytes.get().is_none() && used < 2 * live && !is_short {
            return Ok(());
        }
        let owed = self.owed_bytes.get().unwrap_or(0) + grown;
        self.owed_bytes.set(Some(owed % COLLECTOR_BYTES));
        for _ in 0..if is_short { usize::MAX } else { owed / COLLECTOR_BYTES } {
            if !self.collector_step(lua)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the cycle can continue.
    fn collector_step(&self, lua: &Lua) -> mlua::Result<bool> {
        // Lift the limit, because the collector allocates when it shrinks a table.
        let stepped = unlimited(lua, || lua.gc_step());
        lua.gc_stop();
        self.used_bytes.set(lua.used_memory());
        if matches!(stepped, Ok(true)) {
            self.live_bytes.set(lua.used_memory());
            self.owed_bytes.set(None);
        }
        // A step is a Lua call, so it fails when the stacks are full. A later step makes up for it.
        self.work(lua, if stepped.is_ok() { COLLECTOR_STEPS } else { QUESTION_STEPS })?;
        Ok(matches!(stepped, Ok(false)))
    }

    /// Adds `steps` of work, and asks the host for permission to continue once per
    /// [`QUESTION_STEPS`].
    fn work(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        let steps = self.steps.get().saturating_add(steps);
        if steps < QUESTION_STEPS {
            self.steps.set(steps);
            return Ok(());
        }
        if let Some(left) = self.steps_left.get() {
            self.steps_left.set(Some(left.saturating_sub(steps)));
            if left < steps {
                self.end.borrow_mut().get_or_insert(AbortReason::OutOfSteps);
            }
        }
        let host = self.host.borrow().clone();
        let question = (Request::GoOn.marker(), steps / QUESTION_STEPS);
        if host.is_none_or(|host| unlimited(lua, || host.call::<()>(question)).is_ok()) {
            self.steps.set(steps % QUESTION_STEPS);
            self.unasked.set(0);
        } else {
            // Do not raise the failure: an error in the hook destroys the running function's
            // variables, so no script may catch one.
            self.steps.set(steps.saturating_add(QUESTION_STEPS));
            self.unasked.set(self.unasked.get() + 1);
            if self.unasked.get() >= UNASKED_MAX {
                self.end.borrow_mut().get_or_insert(AbortReason::TooDeep);
            }
        }
        self.unless_ended()
    }
}

/// Runs `work` without the VM's memory limit. This is faster, because mlua then needs no protection
/// against failed allocations. `work` must check its allocations with [`Meter::make_space`].
pub(crate) fn unlimited<T>(lua: &Lua, work: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    limited(lua, 0, work)
}

/// Does `work` with a limit on the VM's memory.
pub(crate) fn limited<T>(
    lua: &Lua,
    bytes: usize,
    work: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    let before = lua.set_memory_limit(bytes)?;
    let result = work();
    lua.set_memory_limit(before)?;
    result
}
