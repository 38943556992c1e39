//! Reads the arguments of a function that is implemented in Rust. Like Lua's own functions, it
//! accepts a string for a number, and a number for a string.

use mlua::{BorrowedBytes, Lua, Value};

use crate::failure::RaisedError;

/// Returns the type of a value, as Lua 5.1 calls it.
pub(crate) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// Returns the bytes of a string or a formatted number, or `None` for any other value.
pub(crate) fn as_text(lua: &Lua, value: &Value) -> mlua::Result<Option<BorrowedBytes>> {
    match value {
        Value::String(text) => Ok(Some(text.as_bytes())),
        other => Ok(lua.coerce_string(other.clone())?.map(|text| text.as_bytes())),
    }
}

/// Returns a number or a parsed string, or `None` for any other value.
#[inline]
pub(crate) fn as_number(lua: &Lua, value: &Value) -> mlua::Result<Option<f64>> {
    match value {
        #[allow(clippy::cast_precision_loss, reason = "Lua has doubles only: it was one")]
        Value::Integer(number) => Ok(Some(*number as f64)),
        Value::Number(number) => Ok(Some(*number)),
        other => lua.coerce_number(other.clone()),
    }
}

/// Returns the argument at index `at` as a string.
pub(crate) fn text(
    lua: &Lua,
    args: &[Value],
    at: usize,
    function: &str,
) -> mlua::Result<BorrowedBytes> {
    as_text(lua, args.get(at).unwrap_or(&Value::Nil))?
        .ok_or_else(|| wrong_type(lua, args, at, function, "string"))
}

/// Returns the argument at index `at` as a number.
#[inline]
pub(crate) fn number(lua: &Lua, args: &[Value], at: usize, function: &str) -> mlua::Result<f64> {
    as_number(lua, args.get(at).unwrap_or(&Value::Nil))?
        .ok_or_else(|| wrong_type(lua, args, at, function, "number"))
}

/// Converts the argument `given`, whose `position` counts from 1, to a number without a fraction.
pub(crate) fn whole(lua: &Lua, given: &Value, position: usize, name: &str) -> mlua::Result<f64> {
    let missing = || {
        let kind = if given.is_nil() { "no value" } else { kind(given) };
        RaisedError::argument(lua, position, name, &format!("number expected, got {kind}"))
    };
    as_number(lua, given)?.map(f64::trunc).ok_or_else(missing)
}

/// Creates the error for an argument at index `at` that does not have the `expected` type.
#[cold]
pub(crate) fn wrong_type(
    lua: &Lua,
    args: &[Value],
    at: usize,
    function: &str,
    expected: &str,
) -> mlua::Error {
    let kind = args.get(at).map_or("no value", kind);
    RaisedError::argument(lua, at + 1, function, &format!("{expected} expected, got {kind}"))
}
