//! A VM in which a script sees what Redis shows it, and nothing else. Most of it is in
//! `sandbox.lua`.

use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{
    Function, LightUserData, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, Variadic,
};

use crate::calls::{self, Request};
use crate::failure::{self, Raised, SANDBOX_NAME, number};
use crate::json::Cjson;
use crate::run::Run;
use crate::{bits, json, msgpack, pack, text};

/// Starts a script: `(script, keys, args, way to the host) -> (fine, result)`.
pub(crate) type Start = Function;

/// A new VM, and the function that starts a script in it.
pub(crate) fn open(run: &Rc<Run>) -> mlua::Result<(Lua, Start)> {
    let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    let globals = lua.globals();
    let clock: Function = globals.get::<Table>("os")?.get("clock")?;
    random(&lua, run, &globals.get("math")?)?;
    let native = natives(&lua, run)?;
    text::extend(&lua, run, &globals.get("string")?, &native)?;
    let (start, seen): (Start, Table) = lua
        .load(include_str!("sandbox.lua"))
        .set_name(SANDBOX_NAME)
        .set_mode(ChunkMode::Text)
        .call((native, clock))?;
    lua.set_globals(seen)?;
    Ok((lua, start))
}

fn natives(lua: &Lua, run: &Rc<Run>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    let marker = |request: Request| Value::LightUserData(LightUserData(request.marker()));
    native.set("QUIETLY", marker(Request::Quietly))?;
    native.set("LOG", marker(Request::Log))?;
    let cjson = Cjson {
        settings: Rc::clone(&run.json),
        next: lua.globals().get("next")?,
        run: Rc::clone(run),
    };
    let libraries = [
        ("bit", bits::library(lua)?),
        ("cjson", json::library(lua, &cjson)?),
        ("cmsgpack", msgpack::library(lua, run)?),
        ("struct", pack::library(lua)?),
    ];
    native.set("libraries", lua.create_table_from(libraries)?)?;
    catching(lua, run, &native)?;
    let digest = |lua: &Lua, args: Variadic<Value>| match args.as_slice() {
        [Value::String(text)] => lua.create_string(crate::sha1_hex(&text.as_bytes())),
        [other] => {
            let text = lua.coerce_string(other.clone())?;
            lua.create_string(crate::sha1_hex(
                &text.map_or_else(Vec::new, |text| text.as_bytes().to_vec()),
            ))
        }
        _ => Err(Raised::Reply(b"ERR wrong number of arguments".to_vec()).into()),
    };
    native.set("sha1hex", lua.create_function(digest)?)?;
    let at = Rc::clone(run);
    let setresp = move |lua: &Lua, args: Variadic<Value>| {
        let fail = |text: &str| Err(Raised::Reply(format!("ERR {text}").into()).into());
        let [version] = args.as_slice() else {
            return fail("redis.setresp() requires one argument.");
        };
        match lua.coerce_number(version.clone())?.unwrap_or_default().trunc() {
            2.0 => at.resp3.set(false),
            3.0 => at.resp3.set(true),
            _ => return fail("RESP version must be 2 or 3."),
        }
        Ok(())
    };
    native.set("setresp", lua.create_function(setresp)?)?;
    let at = Rc::clone(run);
    let check = move |_: &Lua, args: MultiValue| calls::check_command(&at, args);
    native.set("acl_check_cmd", lua.create_function(check)?)?;
    Ok(native)
}

/// Converts errors when a script catches them, or ends with them.
fn catching(lua: &Lua, run: &Rc<Run>, native: &Table) -> mlua::Result<()> {
    // For `pcall`, which also extracts the text from a table.
    let at = Rc::clone(run);
    let plain = move |lua: &Lua, value: Value| {
        at.unless_halted()?;
        match value {
            Value::Error(error) => match failure::raised(&error) {
                Raised::Reply(text) | Raised::Text(text) => {
                    lua.create_string(text).map(Value::String)
                }
                halted @ Raised::Halted => Err(halted.into()),
            },
            Value::Table(table) => match table.get::<Value>("err")? {
                text @ (Value::String(_) | Value::Integer(_) | Value::Number(_)) => Ok(text),
                _ => Ok(Value::Table(table)),
            },
            other => Ok(other),
        }
    };
    native.set("plain", lua.create_function(plain)?)?;
    // For `xpcall` and coroutines, which give the table.
    let at = Rc::clone(run);
    let raised = move |lua: &Lua, value: Value| {
        at.unless_halted()?;
        let Value::Error(error) = value else { return Ok(value) };
        match failure::raised(&error) {
            Raised::Reply(text) => {
                let table = lua.create_table()?;
                table.raw_set("err", LuaString::wrap(text))?;
                Ok(Value::Table(table))
            }
            Raised::Text(text) => lua.create_string(text).map(Value::String),
            halted @ Raised::Halted => Err(halted.into()),
        }
    };
    native.set("raised", lua.create_function(raised)?)?;
    // For the end of the script: its reply, with the place.
    let at = Rc::clone(run);
    let report = move |lua: &Lua, value: Value| {
        at.failure.replace(Some((failure::describe(&value), failure::origin(lua))));
        Ok(())
    };
    native.set("report", lua.create_function(report)?)
}

/// `math.random` and `math.randomseed`, as Redis has them.
fn random(lua: &Lua, run: &Rc<Run>, math: &Table) -> mlua::Result<()> {
    let at = Rc::clone(run);
    let random = move |lua: &Lua, args: Variadic<Value>| {
        let mut random = at.random.get();
        let fraction = random.fraction();
        at.random.set(random);
        let bound = |position: usize| {
            let given = args.get(position).cloned().unwrap_or(Value::Nil);
            number(lua, &given, position + 1, "random")
        };
        let empty =
            |position: usize| Raised::argument(lua, position, "random", "interval is empty");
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
            _ => Err(Raised::text(lua, "wrong number of arguments")),
        }
    };
    math.set("random", lua.create_function(random)?)?;
    let at = Rc::clone(run);
    let seed = move |lua: &Lua, seed: Value| {
        // Only the low 32 bits count.
        let seed = number(lua, &seed, 1, "randomseed")?.rem_euclid(4_294_967_296.0);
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
