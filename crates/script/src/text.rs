//! The functions of `string` whose C versions can't be interrupted: patterns and repetitions.

use std::ops::Range;
use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value, Variadic};

use crate::convert::truncated;
use crate::failure::{Raised, number};
use crate::pattern::{CaptureValue, Failure, Matcher};
use crate::run::Run;

/// Adds the functions to `string`, and the helpers from which `sandbox.lua` builds `string.gsub`
/// and `string.gmatch`.
pub(crate) fn extend(lua: &Lua, run: &Rc<Run>, string: &Table, native: &Table) -> mlua::Result<()> {
    let add = |to: &Table,
               name: &'static str,
               function: fn(&Call<'_>) -> mlua::Result<Variadic<Value>>| {
        let run = Rc::clone(run);
        let function = move |lua: &Lua, args: Variadic<Value>| {
            function(&Call { lua, run: &run, name, args: &args })
        };
        to.set(name, lua.create_function(function)?)
    };
    add(string, "find", |call| search(call, true))?;
    add(string, "match", |call| search(call, false))?;
    add(string, "rep", repeat)?;
    add(native, "gsub", substitute)?;
    add(native, "gmatch", next)
}

struct Call<'a> {
    lua: &'a Lua,
    run: &'a Run,
    name: &'static str,
    args: &'a [Value],
}

impl Call<'_> {
    fn text(&self, position: usize) -> mlua::Result<LuaString> {
        let given = self.args.get(position).cloned().unwrap_or(Value::Nil);
        if let Some(text) = self.lua.coerce_string(given.clone())? {
            return Ok(text);
        }
        let kind = if self.args.len() <= position { "no value" } else { given.type_name() };
        Err(Raised::argument(
            self.lua,
            position + 1,
            self.name,
            &format!("string expected, got {kind}"),
        ))
    }

    fn number(&self, position: usize, otherwise: i64) -> mlua::Result<i64> {
        match self.args.get(position) {
            None | Some(Value::Nil) => Ok(otherwise),
            Some(given) => number(self.lua, given, position + 1, self.name).map(truncated),
        }
    }

    fn failed(&self, failure: Failure<mlua::Error>) -> mlua::Error {
        match failure {
            Failure::Pattern(why) => Raised::text(self.lua, why),
            Failure::Stopped(error) => error,
        }
    }

    /// The captures as Lua values.
    fn values(&self, text: &[u8], found: Vec<CaptureValue>) -> mlua::Result<Vec<Value>> {
        let value = |found| match found {
            CaptureValue::Position(at) => Ok(Value::Integer(i64::try_from(at).unwrap_or(i64::MAX))),
            CaptureValue::Text(range) => {
                self.lua.create_string(text.get(range).unwrap_or_default()).map(Value::String)
            }
        };
        found.into_iter().map(value).collect()
    }
}

fn place(at: usize) -> Value {
    Value::Integer(i64::try_from(at).unwrap_or(i64::MAX))
}

/// `string.find` and `string.match`.
fn search(call: &Call<'_>, find: bool) -> mlua::Result<Variadic<Value>> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    // A negative position counts from the end.
    let from = call.number(2, 1)?;
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let from = if from < 0 { (length + 1).saturating_add(from) } else { from };
    let from = usize::try_from(from.clamp(1, length + 1) - 1).unwrap_or_default();
    let plain = !matches!(call.args.get(3), None | Some(Value::Nil | Value::Boolean(false)));
    if find && (plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte))) {
        let found = position(text.get(from..).unwrap_or_default(), &pattern);
        let Some(start) = found.map(|at| from + at) else { return Ok(vec![Value::Nil].into()) };
        return Ok(vec![place(start + 1), place(start + pattern.len())].into());
    }
    let (pattern, anchored) =
        pattern.strip_prefix(b"^").map_or((&*pattern, false), |rest| (rest, true));
    let mut go_on = || call.run.go_on();
    let mut matcher = Matcher::new(&text, pattern, &mut go_on);
    let Some(whole) = matcher.find(from, anchored).map_err(|failure| call.failed(failure))? else {
        return Ok(vec![Value::Nil].into());
    };
    let captures = if find && !matcher.has_captures() {
        Vec::new()
    } else {
        matcher.found(&whole).map_err(|failure| call.failed(failure))?
    };
    let mut values = if find { vec![place(whole.start + 1), place(whole.end)] } else { Vec::new() };
    values.extend(call.values(&text, captures)?);
    Ok(values.into())
}

/// The position of `wanted` in `text`, in linear time.
fn position(text: &[u8], wanted: &[u8]) -> Option<usize> {
    memchr::memmem::find(text, wanted)
}

/// `string.rep`. Returns at once for an empty string, and refuses a result that is too long.
fn repeat(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let text = call.text(0)?;
    let count = number(call.lua, call.args.get(1).unwrap_or(&Value::Nil), 2, call.name)?;
    let count = usize::try_from(truncated(count)).unwrap_or_default();
    let text = text.as_bytes();
    match text.len().checked_mul(count) {
        Some(length) if length <= call.run.memory_bytes.get() => call
            .lua
            .create_string(text.repeat(if length == 0 { 0 } else { count }))
            .map(|text| vec![Value::String(text)].into()),
        _ => Err(Raised::Text(b"not enough memory".to_vec()).into()),
    }
}

/// `string.gsub` with a string as the replacement.
fn substitute(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let (text, pattern, by) = (call.text(0)?, call.text(1)?, call.args.get(2));
    let Some(by) = by.map(|by| call.lua.coerce_string(by.clone())).transpose()?.flatten() else {
        return Err(Raised::argument(call.lua, 3, call.name, "string/function/table expected"));
    };
    let (text, pattern, by) = (text.as_bytes(), pattern.as_bytes(), by.as_bytes());
    let limit = call.number(3, i64::MAX)?;
    let (pattern, anchored) =
        pattern.strip_prefix(b"^").map_or((&*pattern, false), |rest| (rest, true));
    let mut go_on = || call.run.go_on();
    let mut matcher = Matcher::new(&text, pattern, &mut go_on);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < limit {
        let Some(whole) = matcher.find(at, anchored).map_err(|failure| call.failed(failure))?
        else {
            break;
        };
        count += 1;
        out.extend_from_slice(text.get(at..whole.start).unwrap_or_default());
        let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
        insert(call, &mut out, &text, &by, &whole, &found)?;
        at = whole.end;
        if out.len() > call.run.memory_bytes.get() {
            return Err(Raised::Text(b"not enough memory".to_vec()).into());
        }
        // After an empty match, skip one character.
        if whole.is_empty() {
            let Some(byte) = text.get(at) else { break };
            out.push(*byte);
            at += 1;
        }
        if anchored {
            break;
        }
    }
    out.extend_from_slice(text.get(at..).unwrap_or_default());
    Ok(vec![Value::String(call.lua.create_string(out)?), Value::Integer(count)].into())
}

/// Appends `by`, in which `%0` is the whole match and `%1` the first capture.
fn insert(
    call: &Call<'_>,
    out: &mut Vec<u8>,
    text: &[u8],
    by: &[u8],
    whole: &Range<usize>,
    found: &[CaptureValue],
) -> mlua::Result<()> {
    let mut bytes = by.iter();
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        match bytes.next() {
            Some(b'0') => out.extend_from_slice(text.get(whole.clone()).unwrap_or_default()),
            Some(digit @ b'1'..=b'9') => match found.get(usize::from(digit - b'1')) {
                Some(CaptureValue::Text(range)) => {
                    out.extend_from_slice(text.get(range.clone()).unwrap_or_default());
                }
                Some(CaptureValue::Position(at)) => {
                    out.extend_from_slice(at.to_string().as_bytes());
                }
                None => return Err(Raised::text(call.lua, "invalid capture index")),
            },
            Some(other) => out.push(*other),
            None => out.push(0),
        }
    }
    Ok(())
}

/// For `string.gmatch`, and `string.gsub` with a function: the start, end and captures of the next
/// match at or after a position.
fn next(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    let from = usize::try_from(call.number(2, 1)? - 1).unwrap_or_default();
    let anchored = matches!(call.args.get(3), Some(Value::Boolean(true)));
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let mut go_on = || call.run.go_on();
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    let Some(whole) = matcher.find(from, anchored).map_err(|failure| call.failed(failure))? else {
        return Ok(vec![Value::Nil].into());
    };
    let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
    let mut values = vec![place(whole.start + 1), place(whole.end)];
    values.extend(call.values(&text, found)?);
    Ok(values.into())
}
