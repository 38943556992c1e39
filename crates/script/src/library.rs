//! Parses the first line of a function library, and validates and collects the functions that the
//! library registers. For example, this library registers one function:
//!
//! ```text
//! #!lua name=counters
//! redis.register_function('add', function(keys, args) return redis.call('INCR', keys[1]) end)
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use mlua::{Function, Lua, LuaString, Table, Value};
use quorate_api::ReplyError;
use quorate_api::functions::{self, Definition};
use quorate_api::limits::{FUNCTION_NAME_BYTES_MAX, LIBRARIES_BYTES_MAX};

use crate::failure::{RaisedError, cut};
use crate::meter::{COPIED_BYTES_PER_STEP, TABLE_STEPS, VALUE_STEPS};
use crate::run::RunState;
use crate::shebang::{Flags, refusal};

/// The limit for the first line, which is copied and split before any work is charged.
const FIRST_LINE_BYTES_MAX: usize = 4 * FUNCTION_NAME_BYTES_MAX;

/// Splits `code` into the library's name and its Lua source. The source keeps the first newline, so
/// that line numbers stay correct.
pub(crate) fn split(code: &[u8]) -> Result<(Bytes, &[u8]), ReplyError> {
    let refuse = |text: &str| refusal(text.to_owned());
    let code = code.strip_prefix(b"#!").ok_or_else(|| refuse("Missing library metadata"))?;
    let invalid = || refuse("Invalid library metadata");
    let end = code.iter().take(FIRST_LINE_BYTES_MAX).position(|byte| *byte == b'\n');
    let (line, text) = end.and_then(|end| code.split_at_checked(end)).ok_or_else(invalid)?;
    let line = String::from_utf8_lossy(line);
    let mut words = line.split(|letter: char| letter.is_ascii_whitespace());
    let (engine, mut name) = (words.next().unwrap_or_default(), None);
    for word in words.filter(|word| !word.is_empty()) {
        let word = unquoted(word).ok_or_else(invalid)?;
        let given = word.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let Some((_, given)) = given else {
            return Err(refusal(format!("Invalid metadata value given: {word}")));
        };
        if name.replace(given.to_owned()).is_some() {
            return Err(refuse("Invalid metadata value, name argument was given multiple times"));
        }
    }
    let name = name.ok_or_else(|| refuse("Library name was not given"))?;
    check_name(name.as_bytes()).map_err(refusal)?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(refusal(format!("Engine '{engine}' not found")));
    }
    Ok((name.into(), text))
}

/// Removes the quotes from a word such as `name="a"`. Returns `None` unless the closing quote ends
/// the word.
fn unquoted(word: &str) -> Option<String> {
    let Some(quote) = word.chars().find(|letter| matches!(letter, '"' | '\'')) else {
        return Some(word.to_owned());
    };
    let (before, inside) = word.split_once(quote)?;
    Some([before, inside.strip_suffix(quote)?].concat())
}

/// Checks the name of a library or a function. Redis' error says "Library names" in both cases.
fn check_name(name: &[u8]) -> Result<(), String> {
    if name.len() > FUNCTION_NAME_BYTES_MAX {
        return Err(format!(
            "the name of a library or a function has at most {FUNCTION_NAME_BYTES_MAX} bytes"
        ));
    }
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        let text = "Library names can only contain letters, numbers, or underscores(_) and must be \
                    at least one character long";
        return Err(text.to_owned());
    }
    Ok(())
}

/// The functions that the library being loaded has registered so far.
#[derive(Default)]
pub(crate) struct Registrations {
    /// The functions, keyed by lowercase name.
    functions: BTreeMap<Vec<u8>, Definition>,
    bytes: usize,
}

impl Registrations {
    pub(crate) fn into_functions(self) -> Vec<Definition> {
        self.functions.into_values().collect()
    }
}

fn error(text: &str) -> mlua::Error {
    RaisedError::Reply(format!("ERR {text}").into()).into()
}

/// The arguments of `redis.register_function`.
#[derive(Default)]
struct Arguments {
    name: Option<LuaString>,
    callback: Option<Function>,
    description: Option<LuaString>,
    flags: Flags,
}

/// Checks the arguments of `redis.register_function`, and returns the name and the callback. During
/// FUNCTION LOAD it also notes the function.
pub(crate) fn register(
    lua: &Lua,
    run: &RunState,
    args: &[Value],
) -> mlua::Result<(LuaString, Function)> {
    let Arguments { name, callback, description, flags } = match args {
        [Value::Table(table)] => named(lua, run, table)?,
        [_] => {
            return Err(error(
                "calling redis.register_function with a single argument is only applicable to Lua \
                 table (representing named arguments).",
            ));
        }
        [name, callback] => Arguments {
            name: Some(text(lua, name, "first argument")?),
            callback: Some(function(callback, "second argument")?),
            ..Arguments::default()
        },
        _ => return Err(error("wrong number of arguments to redis.register_function")),
    };
    let lacks = |what: &str| error(&format!("redis.register_function must get a {what} argument"));
    let name = name.ok_or_else(|| lacks("function name"))?;
    let callback = callback.ok_or_else(|| lacks("callback"))?;
    check_name(&name.as_bytes()).map_err(|why| error(&why))?;
    if run.registered.borrow().is_some() {
        let description = description.as_ref().map(LuaString::as_bytes);
        note(lua, run, &name.as_bytes(), description.as_deref(), flags)?;
    }
    Ok((name, callback))
}

fn note(
    lua: &Lua,
    run: &RunState,
    name: &[u8],
    description: Option<&[u8]>,
    flags: Flags,
) -> mlua::Result<()> {
    run.meter.charge(lua, description.map_or(0, <[u8]>::len) / COPIED_BYTES_PER_STEP)?;
    let definition = Definition {
        name: Bytes::copy_from_slice(name),
        description: description.map(Bytes::copy_from_slice),
        flags: flags.names().collect::<Vec<_>>().join(",").into(),
    };
    let mut registered = run.registered.borrow_mut();
    let Some(registered) = registered.as_mut() else { return Ok(()) };
    // Limit these copies separately: they are outside the VM, and one string can be the description
    // of any number of functions.
    registered.bytes += definition.bytes();
    if registered.bytes > LIBRARIES_BYTES_MAX {
        return Err(error(&functions::too_large()));
    }
    match registered.functions.insert(name.to_ascii_lowercase(), definition) {
        Some(_) => Err(error("Function already exists in the library")),
        None => Ok(()),
    }
}

fn named(lua: &Lua, run: &RunState, table: &Table) -> mlua::Result<Arguments> {
    run.meter.charge(lua, TABLE_STEPS)?;
    let mut found = Arguments::default();
    for pair in table.pairs::<Value, Value>() {
        run.meter.charge(lua, 2 * VALUE_STEPS)?;
        let (key, value) = pair?;
        let key = lua.coerce_string(key)?.ok_or_else(|| {
            error("named argument key given to redis.register_function is not a string")
        })?;
        match cut(&key.as_bytes()).to_ascii_lowercase().as_slice() {
            b"function_name" => {
                found.name = Some(text(lua, &value, "function_name argument given")?);
            }
            b"description" => {
                found.description = Some(text(lua, &value, "description argument given")?);
            }
            b"callback" => found.callback = Some(function(&value, "callback argument given")?),
            b"flags" => found.flags = flags(lua, run, &value)?,
            _ => return Err(error("unknown argument given to redis.register_function")),
        }
    }
    Ok(found)
}

fn text(lua: &Lua, value: &Value, what: &str) -> mlua::Result<LuaString> {
    let wrong = || error(&format!("{what} to redis.register_function must be a string"));
    lua.coerce_string(value.clone())?.ok_or_else(wrong)
}

fn function(value: &Value, what: &str) -> mlua::Result<Function> {
    let wrong = || error(&format!("{what} to redis.register_function must be a function"));
    value.as_function().cloned().ok_or_else(wrong)
}

fn flags(lua: &Lua, run: &RunState, value: &Value) -> mlua::Result<Flags> {
    let names = value.as_table().ok_or_else(|| {
        error(
            "flags argument to redis.register_function must be a table representing function flags",
        )
    })?;
    names.sequence_values::<Value>().try_fold(Flags::default(), |flags, name| {
        run.meter.charge(lua, VALUE_STEPS)?;
        let name = name?.as_string().map(|name| cut(&name.as_bytes()).to_ascii_lowercase());
        name.and_then(|name| flags.and(&name)).ok_or_else(|| error("unknown flag given"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_shebang_gives_the_name_with_or_without_quotes_and_keeps_the_newline() {
        for line in ["#!lua name=a_1", "#!LUA  NAME=\"a_1\"\r", "#!lua\t'name=a_1' "] {
            let code = format!("{line}\nreturn");
            assert_eq!(split(code.as_bytes()), Ok(("a_1".into(), &b"\nreturn"[..])), "{line}");
        }
    }
}
