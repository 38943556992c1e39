//! Compiles and runs scripts in one Lua VM, and caches the compiled scripts.

mod functions;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use mlua::{Function, HookTriggers, Lua, RegistryKey, Table, Value, VmState};
use quorate_api::{Reply, ReplyError};

pub use self::functions::{CompiledLibraries, FunctionRef};
use crate::cache::Cache;
use crate::calls::HostBridge;
use crate::convert::{self, ReplyFields};
use crate::failure::{self, NO_MEMORY, TOO_LARGE, TOO_MANY};
use crate::host::{Host, StopReason};
use crate::meter::{AbortReason, HOOK_INSTRUCTIONS, VALUE_BYTES, limited};
use crate::run::RunState;
use crate::sandbox::{self, Sandbox};
use crate::{bounds, sha1_hex, shebang};

/// The cost of starting and finishing a script, including its cache lookup.
const START_STEPS: usize = 2000;
const COMPARED_BYTES_PER_STEP: usize = 8;

/// The limits of a script.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The memory limit for a script's data, its calls' arguments and its reply. Cached compiled
    /// scripts use up to a quarter of this amount, and cached libraries up to an eighth.
    pub memory_bytes: usize,
    /// An additional limit for the script cache and for the library cache, independent of
    /// `memory_bytes`.
    pub kept_bytes: usize,
}

impl Limits {
    /// Creates limits with the specified script memory and the default cache size.
    pub const fn of_memory(memory_bytes: usize) -> Self {
        Self { memory_bytes, kept_bytes: crate::cache::BYTES_MAX }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::of_memory(256 * 1024 * 1024)
    }
}

/// One Lua VM with the scripts that it has compiled. Each thread has its own.
pub struct Interpreter {
    limits: Limits,
    vm: Vm,
}

struct Vm {
    lua: Lua,
    sandbox: Sandbox,
    fields: ReplyFields,
    /// Compiled scripts, keyed by their whole text so that a hash collision can't mix them up. They
    /// are kept in Lua's registry, because each `Function` would take a slot on the stack that mlua
    /// needs for the arguments of a call.
    scripts: Cache<CachedScript>,
    libraries: Cache<CachedScript>,
    run: Rc<RunState>,
}

/// A compiled script or library that a VM has cached.
struct CachedScript {
    /// The compiled chunk, or the table of callbacks if this is a stateless library.
    value: RegistryKey,
    /// An approximate upper bound for the size of any of its strings or tables.
    largest_bytes: usize,
}

impl fmt::Debug for Interpreter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interpreter").field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl Interpreter {
    /// An interpreter that has compiled nothing yet.
    ///
    /// # Panics
    ///
    /// If our own Lua code fails to run. No script or setting can cause that.
    #[allow(clippy::expect_used, reason = "said above")]
    pub fn new(limits: Limits) -> Self {
        let vm = Vm::open().expect("the sandbox is ours");
        let mut interpreter = Self { limits: Limits::default(), vm };
        interpreter.set_limits(limits);
        interpreter
    }

    /// Returns the current limits.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Changes the limits for later scripts. This is cheap if the limits are unchanged.
    pub fn set_limits(&mut self, limits: Limits) {
        let kept_before = std::mem::replace(&mut self.limits, limits).kept_bytes;
        let Vm { lua, scripts, libraries, run, .. } = &mut self.vm;
        // For mlua, 0 means no limit.
        let bytes = limits.memory_bytes.max(1);
        if run.meter.limit_bytes.replace(bytes) != bytes || kept_before != limits.kept_bytes {
            scripts.fit(limits.kept_bytes.min(bytes / 4));
            libraries.fit(limits.kept_bytes.min(bytes / 8));
            lua.expire_registry_values();
            if lua.used_memory() > bytes / 2 {
                run.meter.shrink(lua);
            }
        }
    }

    /// Returns the VM's current memory usage.
    pub fn memory_bytes(&self) -> usize {
        self.vm.lua.used_memory()
    }

    /// Compiles a script without running it. Errors have the same text as in Redis. The compilation
    /// can't be halted; use [`Session::compile`] if it must be.
    pub fn check(&mut self, body: &[u8]) -> Result<(), ReplyError> {
        match self.vm.metered(body, |vm| vm.script(body).map(drop)) {
            Ok(checked) => checked,
            Err(StopReason::Exceeded(error)) => Err(error),
            Err(halt) => unreachable!("{halt:?} without a host"),
        }
    }

    /// Runs a script to its end. Errors of the script are replies; `Err` means that the host or
    /// a limit has stopped it.
    pub fn run(
        &mut self,
        body: &[u8],
        keys: &[Bytes],
        args: &[Bytes],
        host: &mut dyn Host,
    ) -> Result<Reply, StopReason> {
        self.session(|session| session.run(body, keys, args, host).0)
    }

    /// Calls `work` with a session that can run any number of scripts. The scripts share the Lua
    /// function that calls their host, because creating and collecting such a function costs as
    /// much as a short script.
    ///
    /// # Panics
    ///
    /// If the process is out of memory.
    pub fn session<H: Host, T>(&mut self, work: impl FnOnce(&mut Session<'_, H>) -> T) -> T {
        let (lua, run) = (self.vm.lua.clone(), Rc::clone(&self.vm.run));
        let bridge = HostBridge::new(&run);
        let outcome = lua.scope(|scope| {
            let call = scope.create_function(|lua, values| bridge.ask(lua, values))?;
            run.meter.host.replace(Some(call.clone()));
            let result = work(&mut Session { interpreter: self, host: &bridge.host, call });
            run.meter.host.replace(None);
            // Run the collector, because even a session without scripts leaves garbage.
            run.meter.settle(&lua, 0)?;
            Ok(result)
        });
        outcome.expect("no limit is in force between scripts")
    }
}

/// Runs scripts one after the other: see [`Interpreter::session`].
pub struct Session<'a, H> {
    interpreter: &'a mut Interpreter,
    /// The host of the script that is running.
    host: &'a RefCell<Option<H>>,
    call: Function,
}

impl<H> fmt::Debug for Session<'_, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("interpreter", &self.interpreter).finish_non_exhaustive()
    }
}

impl<H: Host> Session<'_, H> {
    /// As [`Interpreter::check`].
    pub fn check(&mut self, body: &[u8]) -> Result<(), ReplyError> {
        self.interpreter.check(body)
    }

    /// Like [`Interpreter::check`], but the host can halt the compilation. Also returns the host.
    pub fn compile(
        &mut self,
        body: &[u8],
        host: H,
    ) -> (Result<Result<(), ReplyError>, StopReason>, H) {
        self.hosted(body, host, |vm, _| vm.script(body).map(drop))
    }

    /// Like [`Interpreter::run`], but also returns the host.
    pub fn run(
        &mut self,
        body: &[u8],
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        args: impl IntoIterator<Item: AsRef<[u8]>>,
        host: H,
    ) -> (Result<Reply, StopReason>, H) {
        self.interpreter.vm.run.begin(host.seed());
        let (ran, host) = self.hosted(body, host, |vm, call| {
            let script = vm.script(body)?;
            let name = || String::from_utf8_lossy(&sha1_hex(body)).into_owned();
            vm.execute(name, [&vm.sandbox.start, &script, call], keys, args)
        });
        (ran.map(|reply| reply.unwrap_or_else(Reply::Error)), host)
    }

    fn hosted<T>(
        &mut self,
        body: &[u8],
        host: H,
        work: impl FnOnce(&mut Vm, &Function) -> Result<T, RunError>,
    ) -> (Result<Result<T, ReplyError>, StopReason>, H) {
        self.host.replace(Some(host));
        let outcome = self.interpreter.vm.metered(body, |vm| work(vm, &self.call));
        (outcome, self.host.take().expect("the host stays while its script runs"))
    }
}

/// Why a script has no result.
enum RunError {
    /// The error for the client.
    Reply(ReplyError),
    /// The error for the client when a limit was exceeded. It becomes [`StopReason::Exceeded`].
    Exceeded(ReplyError),
    /// An error from before or after the script's own code.
    Lua(mlua::Error),
}

impl From<mlua::Error> for RunError {
    fn from(error: mlua::Error) -> Self {
        Self::Lua(error)
    }
}

impl Vm {
    fn open() -> mlua::Result<Self> {
        let run = Rc::new(RunState::default());
        let (lua, sandbox) = sandbox::open(&run)?;
        let fields = ReplyFields::new(&lua)?;
        run.meter.shrink(&lua);
        let at = Rc::clone(&run);
        // Coroutines inherit a global hook, so their instructions are charged too.
        lua.set_global_hook(
            HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS),
            move |lua, _| at.meter.charge_instructions(lua).map(|()| VmState::Continue),
        )?;
        let (scripts, libraries) = Default::default();
        Ok(Self { lua, sandbox, fields, scripts, libraries, run })
    }

    /// Runs `work` for the script `body` under the meter, and cleans up afterwards.
    fn metered<T>(
        &mut self,
        body: &[u8],
        work: impl FnOnce(&mut Self) -> Result<T, RunError>,
    ) -> Result<Result<T, ReplyError>, StopReason> {
        self.run.meter.begin(&self.lua, body.len());
        let result = match work(self) {
            Err(RunError::Lua(error)) => {
                Err(self.error(failure::describe(&Value::Error(error.into())), ""))
            }
            result => result,
        };
        let end = self.run.meter.end.take();
        self.run.meter.finish(&self.lua);
        match (end, result) {
            (Some(AbortReason::Halted(halt)), _) => Err(halt),
            (Some(AbortReason::OutOfSteps), _) => unreachable!("who sets the limit takes this end"),
            (Some(AbortReason::TooDeep), _) => {
                let line = "ERR stack overflow: the script's calls are nested too deeply. Nothing \
                            was changed.";
                Err(StopReason::Exceeded(ReplyError::from_spelled(line.to_owned())))
            }
            (None, Ok(value)) => Ok(Ok(value)),
            (None, Err(RunError::Reply(error))) => Ok(Err(error)),
            (None, Err(RunError::Exceeded(error))) => Err(StopReason::Exceeded(error)),
            (None, Err(RunError::Lua(_))) => unreachable!("it is described above"),
        }
    }

    /// Returns the compiled script from the cache, or compiles and caches it.
    fn script(&mut self, body: &[u8]) -> Result<Function, RunError> {
        let (lua, meter) = (&self.lua, &self.run.meter);
        meter.settle(lua, START_STEPS + body.len() / COMPARED_BYTES_PER_STEP)?;
        if let Some(script) = self.scripts.get(body) {
            meter.largest_bytes.set(script.largest_bytes);
            return Ok(lua.registry_value(&script.value)?);
        }
        let (_, text) = shebang::split(body).map_err(RunError::Reply)?;
        let before = meter.allocated_bytes.get();
        let script = self.compile(text, "@user_script", "Error compiling script (new function)")?;
        // Exclude the two copies of the source text that compilation has allocated (one whole and
        // one in pieces), because they are garbage by now.
        let allocated = meter.allocated_bytes.get().wrapping_sub(before);
        let code_bytes = allocated.saturating_sub(2 * body.len());
        // The meter charges each instruction according to the script's largest value, so start with
        // the longest string constant. With the size of the whole source, each instruction would
        // cost as much as hundreds of instructions.
        meter.largest_bytes.set(bounds::constant_bytes(text));
        let value = lua.create_registry_value(&script)?;
        let kept = CachedScript { value, largest_bytes: meter.largest_bytes.get() };
        self.scripts.insert(body, kept, code_bytes);
        lua.expire_registry_values();
        Ok(script)
    }

    /// Compiles `text` as the chunk `name`. An error begins with `heading`.
    fn compile(&self, text: &[u8], name: &str, heading: &str) -> Result<Function, RunError> {
        let (lua, meter) = (&self.lua, &self.run.meter);
        let text = meter.string(lua, text)?;
        let compile = || self.sandbox.compile.call((text, name));
        match limited(lua, meter.limit_bytes.get(), compile)? {
            (Some(chunk), _) => {
                meter.settle(lua, 0)?;
                Ok(chunk)
            }
            (None, why) => {
                let mut line = failure::describe(&why);
                if !is_no_memory(&line) {
                    line.splice(..3, format!("ERR {heading}:").into_bytes());
                }
                Err(self.error(line, ""))
            }
        }
    }

    /// Calls `enter` under the memory limit, and resets the sandbox if that fails. Returns a status
    /// and a value, like `pcall`.
    fn sandboxed(
        &self,
        enter: impl FnOnce() -> mlua::Result<(bool, Value)>,
    ) -> mlua::Result<(bool, Value)> {
        limited(&self.lua, self.run.meter.limit_bytes.get(), enter).or_else(|error| {
            self.sandbox.reset()?;
            Err(error)
        })
    }

    /// Runs a script or function through `start`, and returns its reply. Errors mention its `name`.
    fn execute(
        &self,
        name: impl FnOnce() -> String,
        [start, script, call]: [&Function; 3],
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        args: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Reply, RunError> {
        let (keys, args) = (self.strings(keys)?, self.strings(args)?);
        let (fine, value) = self.sandboxed(|| start.call((script, keys, args, call)))?;
        if fine {
            return Ok(convert::reply(&self.lua, &self.run, &self.fields, &value)?);
        }
        // Lua calls no handler when it is out of memory, or when the handler itself fails.
        let unreported = || (failure::describe(&value), None);
        let (line, origin) = self.run.failure.take().unwrap_or_else(unreported);
        let place = origin.map(|origin| format!(" script: {}, on {origin}.", name()));
        Err(self.error(line, &place.unwrap_or_default()))
    }

    /// Builds the client's error from the message `line` and the script location `place`.
    fn error(&self, mut line: Vec<u8>, place: &str) -> RunError {
        let limits = [NO_MEMORY, TOO_LARGE, TOO_MANY];
        let is_exceeded = limits.iter().any(|limit| line.ends_with(limit.as_bytes()));
        if is_no_memory(&line) {
            let limit = self.run.meter.limit_bytes.get();
            let more = format!(
                ": a script may use {limit} bytes on this node; let it work on less data at a time"
            );
            line.extend_from_slice(more.as_bytes());
        }
        if is_exceeded {
            line.extend_from_slice(b". Nothing was changed.");
        }
        line.extend_from_slice(place.as_bytes());
        let text = String::from_utf8_lossy(&line).replace(['\r', '\n'], " ");
        let error = ReplyError::from_spelled(text);
        if is_exceeded { RunError::Exceeded(error) } else { RunError::Reply(error) }
    }

    fn strings(&self, items: impl IntoIterator<Item: AsRef<[u8]>>) -> mlua::Result<Table> {
        let (items, meter) = (items.into_iter(), &self.run.meter);
        meter.make_space(&self.lua, items.size_hint().0 * VALUE_BYTES)?;
        let items: Vec<_> = items.collect();
        self.lua.create_sequence_from(items.iter().map(|bytes| meter.text(bytes.as_ref())))
    }
}

/// Checks only the end of `line`, because Lua prefixes an error with its position when the error
/// leaves a coroutine.
fn is_no_memory(line: &[u8]) -> bool {
    line.ends_with(NO_MEMORY.as_bytes())
}
