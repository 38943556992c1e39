//! One Lua VM with the scripts that it has compiled.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaString, Table, Value, VmState};
use quorate_api::{Reply, ReplyError};

use crate::cache::Cache;
use crate::calls::{HostBridge, Words};
use crate::convert::{self, Fields};
use crate::failure::Raised;
use crate::host::{Halt, Host};
use crate::run::Run;
use crate::{sandbox, sha1_hex, shebang};

/// Instructions between two checks whether the script may continue.
const INSTRUCTIONS_PER_QUESTION: u32 = 5000;

/// The limits of a script.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The memory of the VM: the script's data and the compiled scripts.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { memory_bytes: 256 * 1024 * 1024 }
    }
}

/// One Lua VM with the scripts that it has compiled. Each thread has its own.
pub struct Interpreter {
    limits: Limits,
    vm: Vm,
}

struct Vm {
    lua: Lua,
    start: sandbox::Start,
    fields: Fields,
    scripts: Cache,
    run: Rc<Run>,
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
        Self { limits, vm: Vm::open().expect("the sandbox is ours") }
    }

    /// Compiles a script without running it. Errors have the same text as in Redis.
    pub fn check(&mut self, body: &[u8]) -> Result<(), ReplyError> {
        self.vm.script(body).map(drop)
    }

    /// Runs a script to its end. Errors of the script are replies; `Err` means that the host has
    /// halted it.
    pub fn run(
        &mut self,
        body: &[u8],
        keys: &[Bytes],
        args: &[Bytes],
        host: &mut dyn Host,
    ) -> Result<Reply, Halt> {
        self.session(|session| session.run(body, keys, args, host).0)
    }

    /// Has `work` run any number of scripts. They share the Lua function that leads to their hosts:
    /// making and collecting one costs as much as a short script.
    ///
    /// # Panics
    ///
    /// The process is out of memory.
    pub fn session<H: Host, T>(&mut self, work: impl FnOnce(&mut Session<'_, H>) -> T) -> T {
        let (lua, run, limits) = (self.vm.lua.clone(), Rc::clone(&self.vm.run), self.limits);
        let (host, mut words) = (RefCell::new(None::<H>), Words::default());
        let outcome = lua.scope(|scope| {
            let call = scope.create_function_mut(|lua, values| {
                let mut host = host.borrow_mut();
                let host = host.as_mut().ok_or(Raised::Halted)?;
                // The limit is for the script. Without one, mlua needs no protection against failed
                // allocations.
                lua.set_memory_limit(0)?;
                let answer = HostBridge { host, run: &run, words: &mut words }.ask(lua, values);
                lua.set_memory_limit(limits.memory_bytes)?;
                answer
            })?;
            run.host.replace(Some(call.clone()));
            let result = work(&mut Session { interpreter: self, host: &host, call });
            run.host.replace(None);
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

    /// As [`Interpreter::run`]; also gives the host back.
    pub fn run(
        &mut self,
        body: &[u8],
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        args: impl IntoIterator<Item: AsRef<[u8]>>,
        host: H,
    ) -> (Result<Reply, Halt>, H) {
        let Interpreter { limits, vm } = &mut *self.interpreter;
        let script = match vm.script(body) {
            Ok(script) => script,
            Err(error) => return (Ok(Reply::Error(error)), host),
        };
        vm.run.begin(limits.memory_bytes);
        self.host.replace(Some(host));
        let result = vm.execute(*limits, [&script, &self.call], keys, args);
        let mut host = self.host.take().expect("the host stays while its script runs");
        let reply = match (vm.run.halt.take(), result) {
            (Some(halt), _) => Err(halt),
            (None, Ok(Ok(value))) => {
                convert::reply(&vm.fields, vm.run.resp3.get(), &value, &mut host)
            }
            (None, Ok(Err(value))) => Ok(vm.failed(body, &value)),
            (None, Err(error)) => Ok(Reply::err(error.to_string())),
        };
        (reply, host)
    }
}

impl Vm {
    fn open() -> mlua::Result<Self> {
        let run = Rc::new(Run::default());
        let (lua, start) = sandbox::open(&run)?;
        let at = Rc::clone(&run);
        // Coroutines inherit it.
        lua.set_global_hook(
            HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_QUESTION),
            move |_, _| at.go_on().map(|()| VmState::Continue),
        )?;
        Ok(Self { fields: Fields::new(&lua)?, lua, start, scripts: Cache::default(), run })
    }

    /// The compiled script.
    fn script(&mut self, body: &[u8]) -> Result<Function, ReplyError> {
        if let Some(script) = self.scripts.get(body) {
            return Ok(script);
        }
        let (_, text) = shebang::split(body)?;
        let compiled =
            self.lua.load(text).set_name("@user_script").set_mode(ChunkMode::Text).into_function();
        let script = compiled.map_err(|error| {
            let why = match error {
                mlua::Error::SyntaxError { message, .. } => message,
                other => other.to_string(),
            };
            ReplyError::from_spelled(format!("ERR Error compiling script (new function): {why}"))
        })?;
        self.scripts.insert(body, script.clone());
        Ok(script)
    }

    /// The script's result or error.
    fn execute(
        &self,
        limits: Limits,
        [script, call]: [&Function; 2],
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        args: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> mlua::Result<Result<Value, Value>> {
        let lua = &self.lua;
        // Lua starts a collection by how much it has allocated, and ignores the limit.
        if lua.used_memory() > limits.memory_bytes / 4 {
            lua.gc_collect()?;
        }
        let keys = strings(lua, keys)?;
        let args = strings(lua, args)?;
        lua.set_memory_limit(limits.memory_bytes)?;
        let outcome = self.start.call::<(bool, Value)>((script, keys, args, call));
        lua.set_memory_limit(0)?;
        outcome.map(|(fine, value)| if fine { Ok(value) } else { Err(value) })
    }

    /// The reply of a script that ended with an error.
    fn failed(&self, body: &[u8], value: &Value) -> Reply {
        let (mut line, origin) = match self.run.failure.take() {
            Some(failure) => failure,
            // Lua calls no handler when it is out of memory, or when the handler itself fails.
            None => (crate::failure::describe(value), None),
        };
        if let Some(origin) = origin {
            let sha = sha1_hex(body);
            line.extend_from_slice(b" script: ");
            line.extend_from_slice(&sha);
            line.extend_from_slice(format!(", on {origin}.").as_bytes());
        }
        Reply::Error(ReplyError::from_spelled(
            String::from_utf8_lossy(&line).replace(['\r', '\n'], " "),
        ))
    }
}

fn strings(lua: &Lua, items: impl IntoIterator<Item: AsRef<[u8]>>) -> mlua::Result<Table> {
    lua.create_sequence_from(items.into_iter().map(LuaString::wrap))
}
