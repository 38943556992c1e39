//! Measures the work and memory of a script. After each fixed amount of work, it asks the `Host`
//! whether the script may continue.
//!
//! Lua's hook counts only instructions, but a single instruction can copy megabytes. Automatic
//! garbage collection is therefore disabled, and [`ResourceMeter::settle`] runs the collector
//! instead. Memory usage can then only grow between two of its calls, and the growth equals the
//! amount that the script has allocated.
//!
//! Reading the VM's memory usage costs as much as converting a value. Small charges and small
//! allocations are therefore only accumulated, and the meter reads the VM's memory usage once their
//! sum reaches a threshold.
//!
//! The unit of work is a *step*, which corresponds to about one nanosecond in an optimized build.

use std::cell::{Cell, RefCell};

use mlua::{Either, Function, IntoLua, LightUserData, Lua, LuaString, Value};

use crate::failure::RaisedError;
use crate::host::StopReason;

/// The work between two calls of `Host::go_on`, in steps of about one nanosecond.
pub const QUESTION_STEPS: usize = 32 * 1024;

/// The number of Lua instructions between two calls of the hook that charges for them. The number
/// is small, because four instructions can double the size of a string.
pub(crate) const HOOK_INSTRUCTIONS: u32 = 25;
const INSTRUCTION_STEPS: usize = 6;
/// An instruction can scan a whole string or table without allocating: to compare, to concatenate
/// to a string that exists already, or to find the next key. So each instruction is charged one
/// step for every this many bytes of the largest value.
const LARGEST_BYTES_PER_STEP: usize = 256;
/// The maximum extra charge that the size of the largest value can cause. Without a cap, a script
/// with one huge value would spend all its time asking the host whether it may continue.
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

/// The maximum number of steps that small charges accumulate before `settle` is called.
const UNSETTLED_STEPS_MAX: usize = 2048;
/// The maximum number of bytes that can be allocated between two checks of the memory limit. A
/// script can exceed its limit by this amount.
const UNCHECKED_BYTES_MAX: usize = 4096;
/// The approximate size of a value in a Lua table, excluding the bytes of a string.
pub(crate) const VALUE_BYTES: usize = 64;
/// The worst-case memory usage per byte of parsed input: one byte can create a new table, and make
/// the parent table double its capacity.
const PARSED_BYTES_PER_BYTE: usize = 256;

/// The number of allocated bytes per garbage collector step, as in Lua.
const COLLECTOR_BYTES: usize = 1024;
const COLLECTOR_STEPS: usize = 2000;

/// The amount of garbage that a script may leave for later scripts to collect.
const GARBAGE_BYTES_MAX: usize = 512 * 1024;

/// Asking the host whether the script may continue is a Lua call, which fails when Lua's stacks are
/// full. After this many consecutive failures the script is ended, because the host would have no
/// way to halt it.
const UNASKED_MAX: u32 = 16;

/// The first argument of host requests other than `redis.call`. Scripts can't create such a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostRequest {
    Quietly = 1,
    Log = 2,
    GoOn = 3,
    Check = 4,
}

impl HostRequest {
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

/// Bytes that become a Lua string. mlua stores a `str` in a table without creating a handle for it,
/// which halves the cost of a short string.
pub(crate) type LuaText<'a> = Either<&'a str, LuaBytes<'a>>;

/// Bytes that are charged to the meter when they are converted to a Lua string.
pub(crate) struct LuaBytes<'a> {
    bytes: &'a [u8],
    meter: &'a ResourceMeter,
}

impl IntoLua for LuaBytes<'_> {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        self.meter.string(lua, self.bytes).map(Value::String)
    }
}

#[derive(Default)]
pub(crate) struct ResourceMeter {
    /// The Lua function that forwards requests to the host.
    pub(crate) host: RefCell<Option<Function>>,
    pub(crate) end: RefCell<Option<AbortReason>>,
    pub(crate) limit_bytes: Cell<usize>,
    /// The work done since the host was last asked to continue. It carries over to the next script,
    /// so that many short scripts count like one long script.
    steps: Cell<usize>,
    /// The work that is not yet included in `steps`.
    unsettled_steps: Cell<usize>,
    /// The memory that was requested since the limit was last checked.
    unchecked_bytes: Cell<usize>,
    /// The remaining work until the script is ended, if there is such a limit.
    pub(crate) steps_left: Cell<Option<usize>>,
    /// The number of consecutive failed attempts to ask the host.
    unasked: Cell<u32>,
    /// The VM's memory usage at the last call of `settle`.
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

impl ResourceMeter {
    /// Resets the meter for a script of `text_bytes`, which bounds the size of its constants.
    pub(crate) fn begin(&self, lua: &Lua, text_bytes: usize) {
        self.end.replace(None);
        self.unasked.set(0);
        self.unchecked_bytes.set(0);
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

    #[inline]
    pub(crate) fn unless_ended(&self) -> mlua::Result<()> {
        if self.end.borrow().is_some() { Err(RaisedError::Halted.into()) } else { Ok(()) }
    }

    /// Charges the instructions between two calls of Lua's hook.
    pub(crate) fn charge_instructions(&self, lua: &Lua) -> mlua::Result<()> {
        let count = HOOK_INSTRUCTIONS as usize;
        let largest = count * (self.largest_bytes.get() / LARGEST_BYTES_PER_STEP);
        self.settle(lua, count * INSTRUCTION_STEPS + largest.min(LARGEST_STEPS_MAX))
    }

    /// Charges `steps`. Call it before the work, so that the host can prevent it.
    #[inline]
    pub(crate) fn charge(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        let unsettled = self.unsettled_steps.get().saturating_add(steps);
        if unsettled > UNSETTLED_STEPS_MAX {
            return self.settle(lua, steps);
        }
        self.unsettled_steps.set(unsettled);
        Ok(())
    }

    /// Charges `steps`, plus the accumulated small charges and the memory that the VM has allocated
    /// since the last call. Fails if the script has been aborted.
    pub(crate) fn settle(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        self.unless_ended()?;
        let steps = steps.saturating_add(self.unsettled_steps.take());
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
    #[inline]
    pub(crate) fn make_space(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        let unchecked = self.unchecked_bytes.get().saturating_add(bytes);
        if unchecked > UNCHECKED_BYTES_MAX {
            return self.check_space(lua, bytes);
        }
        self.unchecked_bytes.set(unchecked);
        Ok(())
    }

    fn check_space(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        self.unchecked_bytes.set(0);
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
        self.make_space(lua, VALUE_BYTES + bytes.len())?;
        self.charge(lua, copy_steps(bytes.len()))?;
        // Lua allocates nothing for a string that it has already.
        self.largest_bytes.set(self.largest_bytes.get().max(bytes.len()));
        unlimited(lua, || lua.create_string(bytes))
    }

    /// Like [`ResourceMeter::string`], for a string that is stored in a table.
    #[inline]
    pub(crate) fn text<'a>(&'a self, bytes: &'a [u8]) -> LuaText<'a> {
        let unsettled = self.unsettled_steps.get() + copy_steps(bytes.len());
        let unchecked = self.unchecked_bytes.get() + VALUE_BYTES + bytes.len();
        if unsettled <= UNSETTLED_STEPS_MAX
            && unchecked <= UNCHECKED_BYTES_MAX
            && let Ok(text) = str::from_utf8(bytes)
        {
            self.unsettled_steps.set(unsettled);
            self.unchecked_bytes.set(unchecked);
            self.largest_bytes.set(self.largest_bytes.get().max(bytes.len()));
            return Either::Left(text);
        }
        Either::Right(LuaBytes { bytes, meter: self })
    }

    /// Runs `parse`, which builds tables from an input of `bytes`. If the result fits even in the
    /// worst case, its allocations need no checks.
    pub(crate) fn parsing<T>(
        &self,
        lua: &Lua,
        bytes: usize,
        parse: impl FnOnce() -> mlua::Result<T>,
    ) -> mlua::Result<T> {
        let most = lua.used_memory().saturating_add(bytes.saturating_mul(PARSED_BYTES_PER_BYTE));
        if most <= self.limit_bytes.get() { unlimited(lua, parse) } else { parse() }
    }

    /// Prepares `out`, which will become a string of the script, for `bytes` more.
    #[inline]
    pub(crate) fn reserve(&self, lua: &Lua, out: &mut Vec<u8>, bytes: usize) -> mlua::Result<()> {
        if bytes > out.capacity() - out.len() {
            self.grow(lua, out, out.len().saturating_add(bytes))?;
        }
        self.charge(lua, copy_steps(bytes))
    }

    fn grow(&self, lua: &Lua, out: &mut Vec<u8>, needed: usize) -> mlua::Result<()> {
        // The buffer and its copy in the VM exist at the same time.
        self.make_space(lua, needed.saturating_mul(2))?;
        let most = self.limit_bytes.get().saturating_sub(lua.used_memory()) / 2;
        out.reserve_exact((2 * out.capacity()).max(128).min(most).max(needed) - out.len());
        Ok(())
    }

    /// Appends to `out`, which will become a string of the script.
    #[inline]
    pub(crate) fn append(&self, lua: &Lua, out: &mut Vec<u8>, bytes: &[u8]) -> mlua::Result<()> {
        self.reserve(lua, out, bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// Collects all garbage. A cycle in progress misses the newest garbage, so a second cycle
    /// follows it.
    pub(crate) fn collect(&self, lua: &Lua) -> mlua::Result<()> {
        self.settle(lua, 0)?;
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
    #[inline]
    fn work(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        let steps = self.steps.get().saturating_add(steps);
        if steps < QUESTION_STEPS {
            self.steps.set(steps);
            return Ok(());
        }
        self.ask(lua, steps)
    }

    /// Asks the host for permission to continue after `steps` of work.
    #[cold]
    fn ask(&self, lua: &Lua, steps: usize) -> mlua::Result<()> {
        if let Some(left) = self.steps_left.get() {
            self.steps_left.set(Some(left.saturating_sub(steps)));
            if left < steps {
                self.end.borrow_mut().get_or_insert(AbortReason::OutOfSteps);
            }
        }
        let host = self.host.borrow().clone();
        let question = (HostRequest::GoOn.marker(), steps / QUESTION_STEPS);
        if host.is_none_or(|host| unlimited(lua, || host.call::<()>(question)).is_ok()) {
            self.steps.set(steps % QUESTION_STEPS);
            self.unasked.set(0);
        } else {
            // Do not raise the failed call as a Lua error. An error in the instruction hook
            // destroys the running function's variables, so the hook must raise only errors that a
            // script cannot catch.
            self.steps.set(steps.saturating_add(QUESTION_STEPS));
            self.unasked.set(self.unasked.get() + 1);
            if self.unasked.get() >= UNASKED_MAX {
                self.end.borrow_mut().get_or_insert(AbortReason::TooDeep);
            }
        }
        self.unless_ended()
    }
}

/// Returns the cost of passing a string of `bytes` between Lua and Rust.
#[inline]
fn copy_steps(bytes: usize) -> usize {
    VALUE_STEPS + bytes / COPIED_BYTES_PER_STEP
}

/// Runs `work` without the VM's memory limit. This is faster, because mlua then needs no protection
/// against failed allocations. `work` must check its allocations with
/// [`ResourceMeter::make_space`].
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
