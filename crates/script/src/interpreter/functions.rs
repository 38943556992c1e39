//! Loads function libraries and calls their functions (`docs/design/scripts.md`). The diagram shows
//! the stages of a call and where the result of each stage is cached.
//!
//! ```text
//!   code ──compile──> bytecode ──read──> chunk ──run the top level──> callbacks ──> the call
//!                     kept for all       kept by each VM              kept in its place if no
//!                     VMs of a node                                   call can change them
//! ```

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Table, Value};
use quorate_api::functions::{self, Definition, Library};
use quorate_api::limits::LIBRARIES_BYTES_MAX;
use quorate_api::{Reply, ReplyError};

use super::{CachedScript, RunError, START_STEPS, Session, Vm, is_no_memory};
use crate::bounds;
use crate::bytecode::{self, Analysis};
use crate::cache::Cache;
use crate::failure;
use crate::host::{Host, StopReason};
use crate::library::{self, Registrations};
use crate::meter::{AbortReason, limited};
use crate::sandbox::DIGEST_STEPS;
use crate::sha1_hex;
use crate::shebang::refusal;

/// The maximum work for a library's top-level code. Redis allows half a second.
const LOAD_STEPS_MAX: usize = 500_000_000;
/// The cost of loading or dumping one byte of bytecode. That work can't be halted, so it is charged
/// in advance.
const BYTECODE_STEPS: usize = 2;

/// A compiled library, outside of any VM.
struct CompiledLibrary {
    bytecode: Vec<u8>,
    findings: Analysis,
}

/// The compiled libraries that the VMs of a node share, keyed by the SHA-1 of their code. A large
/// library takes too long to compile on the event loop, so a worker thread compiles it for the
/// loop.
#[derive(Clone, Default)]
pub struct CompiledLibraries(Arc<Mutex<Cache<Arc<CompiledLibrary>>>>);

impl CompiledLibraries {
    fn lock(&self) -> MutexGuard<'_, Cache<Arc<CompiledLibrary>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for CompiledLibraries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompiledLibraries").finish_non_exhaustive()
    }
}

/// A function to call.
#[derive(Clone, Copy, Debug)]
pub struct FunctionRef<'a> {
    /// The name under which the function was registered.
    pub name: &'a [u8],
    /// The SHA-1 of its library's code.
    pub sha: &'a [u8],
    /// The shared cache that may contain the compiled library.
    pub compiled: &'a CompiledLibraries,
}

impl<H: Host> Session<'_, H> {
    /// Runs a library's top-level code to discover its functions, and also returns the host. No
    /// commands reach the host. Errors have the same text as in Redis.
    pub fn load(
        &mut self,
        code: &Bytes,
        compiled: &CompiledLibraries,
        host: H,
    ) -> (Result<Result<Library, ReplyError>, StopReason>, H) {
        self.interpreter.vm.run.begin(host.seed());
        self.hosted(&[], host, |vm, call| vm.load(code, compiled, call))
    }

    /// Calls a function, as [`Session::run`] runs a script. `code` fetches the code of its library,
    /// if that is not compiled yet.
    pub fn call(
        &mut self,
        callee: FunctionRef<'_>,
        code: impl FnOnce() -> Result<Bytes, StopReason>,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        args: impl IntoIterator<Item: AsRef<[u8]>>,
        host: H,
    ) -> (Result<Reply, StopReason>, H) {
        self.interpreter.vm.run.begin(host.seed());
        let (ran, host) = self.hosted(&[], host, |vm, call| {
            let callbacks = vm.callbacks(callee, code, call)?;
            let callback = callbacks.raw_get::<Option<Function>>(vm.run.meter.text(callee.name))?;
            // The function may be missing: a library can register different functions depending on
            // the version that `redis` reports.
            let callback = callback.ok_or_else(|| RunError::Reply(functions::not_found()))?;
            let name = || String::from_utf8_lossy(callee.name).into_owned();
            vm.execute(name, [&vm.sandbox.call, &callback, call], keys, args)
        });
        (ran.map(|reply| reply.unwrap_or_else(Reply::Error)), host)
    }
}

impl Vm {
    fn load(
        &self,
        code: &Bytes,
        shared: &CompiledLibraries,
        call: &Function,
    ) -> Result<Library, RunError> {
        let (name, _) = library::split(code).map_err(RunError::Reply)?;
        if code.len() > LIBRARIES_BYTES_MAX {
            return Err(RunError::Reply(refusal(functions::too_large())));
        }
        self.run.meter.charge(&self.lua, START_STEPS + DIGEST_STEPS * code.len())?;
        let sha = sha1_hex(code);
        let compiled = self.compiled(&sha, shared, || Ok(code.clone()))?;
        let functions = self.definitions(&self.chunk(&compiled)?, call)?;
        if functions.is_empty() {
            return Err(RunError::Reply(refusal("No functions registered".to_owned())));
        }
        Ok(Library { name, sha, code: code.clone(), functions })
    }

    /// Runs the top level and returns the functions that it registers. Fails if it takes more than
    /// `LOAD_STEPS_MAX`.
    fn definitions(&self, chunk: &Function, call: &Function) -> Result<Vec<Definition>, RunError> {
        let meter = &self.run.meter;
        self.run.registered.replace(Some(Registrations::default()));
        meter.steps_left.set(Some(LOAD_STEPS_MAX));
        let ran = self.run_top_level(chunk, call);
        meter.steps_left.set(None);
        let registered = self.run.registered.take().unwrap_or_default();
        if meter.end.borrow_mut().take_if(|end| matches!(end, AbortReason::OutOfSteps)).is_some() {
            let text = "Error registering functions: ERR FUNCTION LOAD timeout";
            return Err(RunError::Reply(refusal(text.to_owned())));
        }
        ran.map(|_| registered.into_functions())
    }

    /// Returns a library's callbacks by name, in the state that they have right after loading.
    fn callbacks(
        &mut self,
        callee: FunctionRef<'_>,
        code: impl FnOnce() -> Result<Bytes, StopReason>,
        call: &Function,
    ) -> Result<Table, RunError> {
        let (lua, meter) = (&self.lua, &self.run.meter);
        meter.settle(lua, START_STEPS)?;
        if let Some(kept) = self.libraries.get(callee.sha) {
            meter.largest_bytes.set(kept.largest_bytes);
            let kept = lua.registry_value(&kept.value)?;
            return self.callbacks_of(kept, call);
        }
        let compiled = self.compiled(callee.sha, callee.compiled, code)?;
        let before = meter.allocated_bytes.get();
        let chunk = self.chunk(&compiled)?;
        let value = if compiled.findings.is_stateless {
            Value::Table(self.run_top_level(&chunk, call)?)
        } else {
            Value::Function(chunk)
        };
        meter.settle(lua, 0)?;
        let key = lua.create_registry_value(&value)?;
        let kept = CachedScript { value: key, largest_bytes: meter.largest_bytes.get() };
        self.libraries.insert(callee.sha, kept, meter.allocated_bytes.get().wrapping_sub(before));
        lua.expire_registry_values();
        self.callbacks_of(value, call)
    }

    /// The callbacks of a cached library: the `kept` table itself, or the result of running the
    /// `kept` chunk again.
    fn callbacks_of(&self, kept: Value, call: &Function) -> Result<Table, RunError> {
        match kept {
            Value::Table(callbacks) => Ok(callbacks),
            chunk => self.run_top_level(&self.lua.unpack(chunk)?, call),
        }
    }

    /// Returns the compiled library `sha`, and compiles it unless a VM of this node already has.
    fn compiled(
        &self,
        sha: &[u8],
        shared: &CompiledLibraries,
        code: impl FnOnce() -> Result<Bytes, StopReason>,
    ) -> Result<Arc<CompiledLibrary>, RunError> {
        if let Some(compiled) = shared.lock().get(sha) {
            return Ok(Arc::clone(compiled));
        }
        let (lua, meter) = (&self.lua, &self.run.meter);
        let code = code().map_err(|halt| meter.halt(halt))?;
        let (_, text) = library::split(&code).map_err(RunError::Reply)?;
        let before = meter.allocated_bytes.get();
        let chunk = self.compile(text, "@user_function", "Error compiling function")?;
        let most = bounds::bytecode_bytes(text, meter.allocated_bytes.get().wrapping_sub(before));
        meter.make_space(lua, most)?;
        meter.charge(lua, BYTECODE_STEPS * most)?;
        let bytecode = chunk.dump(false);
        let (findings, bytes) = (bytecode::examine(&bytecode), bytecode.capacity());
        let compiled = Arc::new(CompiledLibrary { bytecode, findings });
        shared.lock().insert(sha, Arc::clone(&compiled), bytes);
        Ok(compiled)
    }

    fn chunk(&self, compiled: &CompiledLibrary) -> mlua::Result<Function> {
        let (lua, meter) = (&self.lua, &self.run.meter);
        meter.charge(lua, BYTECODE_STEPS * compiled.bytecode.len())?;
        // Lua does not verify bytecode. This bytecode is safe, because Lua's own compiler made it
        // in this process.
        let read = || lua.load(&compiled.bytecode).set_mode(ChunkMode::Binary).into_function();
        let chunk = limited(lua, meter.limit_bytes.get(), read)?;
        meter.settle(lua, 0)?;
        // The meter charges each instruction according to the script's largest value, so start with
        // the longest string constant. With the size of the whole library, each instruction would
        // cost as much as hundreds of instructions.
        meter.largest_bytes.set(compiled.findings.constant_bytes);
        Ok(chunk)
    }

    /// Runs the top level of a library, and returns the callbacks that it has registered, by name.
    fn run_top_level(&self, chunk: &Function, call: &Function) -> Result<Table, RunError> {
        let is_load = self.run.registered.borrow().is_some();
        let load = || self.sandbox.load.call((chunk, call, is_load));
        match self.sandboxed(load)? {
            (true, Value::Table(callbacks)) => Ok(callbacks),
            (_, why) => {
                let mut line = failure::describe(&why);
                if !is_no_memory(&line) {
                    line.splice(..0, *b"ERR Error registering functions: ");
                }
                Err(self.error(line, ""))
            }
        }
    }
}
