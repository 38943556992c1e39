//! Implements the `cjson` library for scripts, with the settings and error messages of lua-cjson
//! 2.1.

mod decode;
mod encode;
pub(crate) mod settings;

use std::cell::Cell;
use std::ptr;
use std::rc::Rc;

use mlua::{Function, LightUserData, Lua, Table, Value, Variadic};

use self::settings::{InvalidNumbers, Settings};
use crate::arguments::{text, whole};
use crate::failure::{RaisedError, cut};
use crate::run::RunState;

/// The state that the library's functions share.
#[derive(Clone)]
pub(crate) struct Cjson {
    pub(crate) settings: Rc<Cell<Settings>>,
    /// Lua's `next`: the only way to resume the iteration of a table.
    pub(crate) next: Function,
    pub(crate) run: Rc<RunState>,
}

type CjsonFn = fn(&Lua, &Cjson, &[Value]) -> mlua::Result<Variadic<Value>>;

/// Creates a `cjson` library table that uses the settings in `cjson`.
pub(crate) fn library(lua: &Lua, cjson: &Cjson) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let add =
        |name: &str, function: fn(&Lua, &Cjson, &[Value]) -> mlua::Result<Variadic<Value>>| {
            let own = cjson.clone();
            let function =
                cjson.run.function(lua, move |lua, _, args| function(lua, &own, args))?;
            library.set(name, function)
        };
    add("encode", |lua, cjson, args| {
        let [value] = args else {
            return Err(RaisedError::argument(lua, 1, "encode", "expected 1 argument"));
        };
        one(cjson.run.meter.string(lua, &encode::encode(lua, cjson, value)?).map(Value::String))
    })?;
    add("decode", |lua, cjson, args| {
        if args.len() != 1 {
            return Err(RaisedError::argument(lua, 1, "decode", "expected 1 argument"));
        }
        one(decode::decode(lua, cjson, &text(lua, args, 0, "decode")?))
    })?;
    settings(&add)?;
    add("new", |lua, cjson, _| {
        let cjson = Cjson { settings: Rc::default(), ..cjson.clone() };
        one(self::library(lua, &cjson).map(Value::Table))
    })?;
    library.set("null", null())?;
    library.set("_NAME", "cjson")?;
    library.set("_VERSION", "2.1.0")?;
    Ok(library)
}

/// Adds the functions that get and set the settings.
fn settings(add: &dyn Fn(&str, CjsonFn) -> mlua::Result<()>) -> mlua::Result<()> {
    add("encode_sparse_array", sparse)?;
    add("encode_max_depth", |lua, cjson, args| {
        change(lua, &cjson.settings, args, "encode_max_depth", (1, i32::MAX), |it| {
            &mut it.encode_depth_max
        })
    })?;
    add("decode_max_depth", |lua, cjson, args| {
        change(lua, &cjson.settings, args, "decode_max_depth", (1, i32::MAX), |it| {
            &mut it.decode_depth_max
        })
    })?;
    add("encode_number_precision", |lua, cjson, args| {
        change(lua, &cjson.settings, args, "encode_number_precision", (1, 14), |it| {
            &mut it.precision
        })
    })?;
    // Accept this setting but ignore it, because a script can't observe whether the encoder keeps
    // its buffer.
    add("encode_keep_buffer", |lua, _, args| {
        one(choice(lua, args, "encode_keep_buffer", &["off", "on"], 1)
            .map(|chosen| Value::Boolean(chosen == 1)))
    })?;
    add("encode_invalid_numbers", |lua, cjson, args| {
        let mut now = cjson.settings.get();
        let was = [InvalidNumbers::Refused, InvalidNumbers::Written, InvalidNumbers::Null]
            .iter()
            .position(|it| *it == now.encode_invalid);
        let chosen = choice(
            lua,
            args,
            "encode_invalid_numbers",
            &["off", "on", "null"],
            was.unwrap_or_default(),
        )?;
        now.encode_invalid = match chosen {
            0 => InvalidNumbers::Refused,
            1 => InvalidNumbers::Written,
            _ => InvalidNumbers::Null,
        };
        cjson.settings.set(now);
        one(if chosen == 2 {
            lua.create_string("null").map(Value::String)
        } else {
            Ok(Value::Boolean(chosen == 1))
        })
    })?;
    add("decode_invalid_numbers", |lua, cjson, args| {
        let mut now = cjson.settings.get();
        let was = usize::from(now.decode_invalid);
        now.decode_invalid = choice(lua, args, "decode_invalid_numbers", &["off", "on"], was)? == 1;
        cjson.settings.set(now);
        one(Ok(Value::Boolean(now.decode_invalid)))
    })
}

/// `cjson.null`, which is needed because a table can't hold nil.
fn null() -> Value {
    Value::LightUserData(LightUserData(ptr::null_mut()))
}

fn one(value: mlua::Result<Value>) -> mlua::Result<Variadic<Value>> {
    value.map(|value| Variadic::from(vec![value]))
}

/// Returns a numeric setting, and sets it first if there is an argument.
fn change(
    lua: &Lua,
    settings: &Cell<Settings>,
    args: &[Value],
    name: &str,
    range: (i32, i32),
    field: fn(&mut Settings) -> &mut u32,
) -> mlua::Result<Variadic<Value>> {
    if args.len() > 1 {
        return Err(RaisedError::argument(lua, 2, name, "found too many arguments"));
    }
    let mut now = settings.get();
    if let Some(value) = integer(lua, args.first(), 1, name, range)? {
        *field(&mut now) = value;
        settings.set(now);
    }
    one(Ok(Value::Integer(i64::from(*field(&mut now)))))
}

fn integer(
    lua: &Lua,
    given: Option<&Value>,
    position: usize,
    name: &str,
    (low, high): (i32, i32),
) -> mlua::Result<Option<u32>> {
    let Some(given) = given.filter(|value| !value.is_nil()) else { return Ok(None) };
    let number = whole(lua, given, position, name)?;
    if !(f64::from(low)..=f64::from(high)).contains(&number) {
        return Err(RaisedError::argument(
            lua,
            1,
            name,
            &format!("expected integer between {low} and {high}"),
        ));
    }
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "within the range above"
    )]
    Ok(Some(number as u32))
}

/// Parses a setting that is one of `words` or a boolean. Returns `was` if there is no argument.
fn choice(
    lua: &Lua,
    args: &[Value],
    name: &str,
    words: &[&str],
    was: usize,
) -> mlua::Result<usize> {
    match args {
        [] | [Value::Nil] => Ok(was),
        [Value::Boolean(truth)] => Ok(usize::from(*truth)),
        [Value::String(word)] => {
            let chosen = words.iter().position(|known| *word == *known);
            chosen.ok_or_else(|| {
                RaisedError::argument(
                    lua,
                    1,
                    name,
                    &format!("invalid option '{}'", String::from_utf8_lossy(cut(&word.as_bytes()))),
                )
            })
        }
        [other] => Err(RaisedError::argument(
            lua,
            1,
            name,
            &format!("string expected, got {}", other.type_name()),
        )),
        _ => Err(RaisedError::argument(lua, 2, name, "found too many arguments")),
    }
}

fn sparse(lua: &Lua, cjson: &Cjson, args: &[Value]) -> mlua::Result<Variadic<Value>> {
    const NAME: &str = "encode_sparse_array";
    if args.len() > 3 {
        return Err(RaisedError::argument(lua, 4, NAME, "found too many arguments"));
    }
    let mut now = cjson.settings.get();
    let was = usize::from(now.sparse_convert);
    now.sparse_convert =
        choice(lua, args.get(..1).unwrap_or_default(), NAME, &["off", "on"], was)? == 1;
    now.sparse_ratio =
        integer(lua, args.get(1), 2, NAME, (0, i32::MAX))?.unwrap_or(now.sparse_ratio);
    now.sparse_safe = integer(lua, args.get(2), 3, NAME, (0, i32::MAX))?.unwrap_or(now.sparse_safe);
    cjson.settings.set(now);
    Ok(Variadic::from(vec![
        Value::Boolean(now.sparse_convert),
        Value::Integer(i64::from(now.sparse_ratio)),
        Value::Integer(i64::from(now.sparse_safe)),
    ]))
}
