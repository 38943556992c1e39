//! Creates a sandboxed Lua VM that exposes only the globals that Redis exposes to scripts. Most of
//! the sandbox is implemented in `sandbox.lua`.

use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value};

use crate::arguments::{as_text, whole};
use crate::calls;
use crate::failure::{self, RaisedError, SANDBOX_NAME};
use crate::json::Cjson;
use crate::meter::HostRequest;
use crate::run::RunState;
use crate::{bits, json, library, msgpack, pack, text};

/// The cost of raising and catching an error. mlua builds a traceback for each error from Rust.
const ERROR_STEPS: usize = 10_000;
/// The cost of hashing one byte with SHA-1.
pub(crate) const DIGEST_STEPS: usize = 3;

/// The Lua functions and tables that `sandbox.lua` returns, through which scripts are compiled and
/// run.
pub(crate) struct Sandbox {
    /// Runs a script: `(script, keys, args, host function) -> (success, result)`.
    pub(crate) start: Function,
    /// Compiles a script: `(text, name) -> (script, error)`.
    pub(crate) compile: Function,
    /// Loads a library: `(chunk, host, is FUNCTION LOAD) -> (success, callbacks by name)`.
    pub(crate) load: Function,
    /// Like `start`, but runs one of a library's callbacks.
    pub(crate) call: Function,
    globals: Table,
    /// The metatable of the globals that scripts see.
    view: Table,
}

impl Sandbox {
    /// Restores the globals after a script. `start` and `load` do this themselves, unless a halt
    /// ends them.
    pub(crate) fn reset(&self) -> mlua::Result<()> {
        self.view.raw_set("__index", &self.globals)?;
        self.view.raw_set("callbacks", Value::Nil)?;
        self.globals.raw_set("KEYS", Value::Nil)?;
        self.globals.raw_set("ARGV", Value::Nil)
    }
}

/// A new VM, and the functions that run scripts in it.
pub(crate) fn open(run: &Rc<RunState>) -> mlua::Result<(Lua, Sandbox)> {
    let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    let globals = lua.globals();
    let clock: Function = globals.get::<Table>("os")?.get("clock")?;
    random(&lua, run, &globals.get("math")?)?;
    let native = natives(&lua, run)?;
    text::extend(&lua, run, &native)?;
    let (start, compile, load, call, globals, view, seen) = lua
        .load(include_str!("sandbox.lua"))
        .set_name(SANDBOX_NAME)
        .set_mode(ChunkMode::Text)
        .call((native, clock))?;
    lua.set_globals(seen)?;
    Ok((lua, Sandbox { start, compile, load, call, globals, view }))
}

fn natives(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    native.set("QUIETLY", HostRequest::Quietly.marker())?;
    native.set("LOG", HostRequest::Log.marker())?;
    let at = Rc::clone(run);
    native.set("charge", lua.create_function(move |lua, steps| at.meter.charge(lua, steps))?)?;
    native.set("collect", run.function(lua, |lua, run, _| run.meter.collect(lua))?)?;
    let cjson = Cjson {
        settings: Rc::clone(&run.json),
        next: lua.globals().get("next")?,
        run: Rc::clone(run),
    };
    let libraries = [
        ("bit", bits::library(lua, run)?),
        ("cjson", json::library(lua, &cjson)?),
        ("cmsgpack", msgpack::library(lua, run)?),
        ("struct", pack::library(lua, run)?),
    ];
    native.set("libraries", lua.create_table_from(libraries)?)?;
    catching(lua, run, &native)?;
    let digest = |lua: &Lua, run: &RunState, args: &[Value]| {
        let [given] = args else {
            return Err(RaisedError::Reply(b"ERR wrong number of arguments".to_vec()).into());
        };
        let text = as_text(lua, given)?;
        let text = text.as_deref().unwrap_or_default();
        run.meter.charge(lua, DIGEST_STEPS * text.len())?;
        run.meter.string(lua, &crate::sha1_hex(text))
    };
    native.set("sha1hex", run.function(lua, digest)?)?;
    let setresp = |lua: &Lua, run: &RunState, args: &[Value]| {
        let fail = |text: &str| Err(RaisedError::Reply(format!("ERR {text}").into()).into());
        let [version] = args else {
            return fail("redis.setresp() requires one argument.");
        };
        match lua.coerce_number(version.clone())?.unwrap_or_default().trunc() {
            2.0 => run.resp3.set(false),
            3.0 => run.resp3.set(true),
            _ => return fail("RESP version must be 2 or 3."),
        }
        Ok(())
    };
    native.set("register", run.function(lua, library::register)?)?;
    native.set("setresp", run.function(lua, setresp)?)?;
    let at = Rc::clone(run);
    let check = move |_: &Lua, args: MultiValue| calls::check_command(&at, args);
    native.set("acl_check_cmd", lua.create_function(check)?)?;
    Ok(native)
}

/// Adds to `native` the functions that convert an error to Redis' form, both when a script catches
/// the error and when the error ends the script.
fn catching(lua: &Lua, run: &Rc<RunState>, native: &Table) -> mlua::Result<()> {
    // For `pcall`, which also extracts the text from a table.
    let at = Rc::clone(run);
    let plain = move |lua: &Lua, value: Value| {
        at.meter.charge(lua, ERROR_STEPS)?;
        match value {
            Value::Error(error) => match failure::raised(&error) {
                RaisedError::Reply(text) | RaisedError::Text(text) => {
                    lua.create_string(text).map(Value::String)
                }
                halted @ RaisedError::Halted => Err(halted.into()),
            },
            Value::Table(table) => match table.raw_get::<Value>("err")? {
                text @ (Value::String(_) | Value::Integer(_) | Value::Number(_)) => Ok(text),
                _ => Ok(Value::Table(table)),
            },
            other => Ok(other),
        }
    };
    native.set("plain", lua.create_function(plain)?)?;
    // For `xpcall` and coroutines, which give the script an error reply as a table.
    let at = Rc::clone(run);
    let raised = move |lua: &Lua, value: Value| {
        at.meter.charge(lua, ERROR_STEPS)?;
        let Value::Error(error) = value else { return Ok(value) };
        match failure::raised(&error) {
            RaisedError::Reply(text) => {
                let table = lua.create_table()?;
                table.raw_set("err", lua.create_string(text)?)?;
                Ok(Value::Table(table))
            }
            RaisedError::Text(text) => lua.create_string(text).map(Value::String),
            halted @ RaisedError::Halted => Err(halted.into()),
        }
    };
    native.set("raised", lua.create_function(raised)?)?;
    // For an uncaught error: records its message and location for the reply.
    let at = Rc::clone(run);
    let report = move |lua: &Lua, value: Value| {
        if at.meter.unless_ended().is_ok() {
            at.failure.replace(Some((failure::describe(&value), failure::origin(lua))));
        }
        Ok(())
    };
    native.set("report", lua.create_function(report)?)
}

/// `math.random` and `math.randomseed`, as Redis has them.
fn random(lua: &Lua, run: &Rc<RunState>, math: &Table) -> mlua::Result<()> {
    let random = |lua: &Lua, run: &RunState, args: &[Value]| {
        let mut random = run.random.get();
        let fraction = random.fraction();
        run.random.set(random);
        let bound = |position: usize| {
            whole(lua, args.get(position).unwrap_or(&Value::Nil), position + 1, "random")
        };
        let empty =
            |position: usize| RaisedError::argument(lua, position, "random", "interval is empty");
        match args.len() {
            0 => Ok(fraction),
            1 => match bound(0)? {
                high if high >= 1.0 => Ok((fraction * high).floor() + 1.0),
                _ => Err(empty(1)),
            },
            2 => match (bound(0)?, bound(1)?) {
                (low, high) if low <= high => Ok((fraction * (high - low + 1.0)).floor() + low),
                _ => Err(empty(2)),
            },
            _ => Err(RaisedError::text(lua, "wrong number of arguments")),
        }
    };
    math.set("random", run.function(lua, random)?)?;
    let at = Rc::clone(run);
    let seed = move |lua: &Lua, seed: Value| {
        // Only the low 32 bits count.
        let seed = whole(lua, &seed, 1, "randomseed")?.rem_euclid(4_294_967_296.0);
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "brought into range above"
        )]
        at.random.set(crate::random::Random::seeded(seed as u32));
        Ok(())
    };
    math.set("randomseed", lua.create_function(seed)?)
}
