//! Reimplements the Lua functions that search or build strings. The original C functions cannot be
//! interrupted, and some produce garbage that is many times the size of their result.

use std::ops::Range;
use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value, Variadic};

use crate::convert::truncated;
use crate::failure::{RaisedError, number};
use crate::meter::Meter;
use crate::number::general;
use crate::pattern::{CaptureValue, Failure, Matcher};
use crate::run::RunState;

/// The cost of one step of the pattern matcher, in the meter's steps.
const MATCHER_STEPS: usize = 5;
/// The maximum number of results that fit on Lua's stack.
const RESULTS_MAX: usize = 7997;

/// Adds the functions to `string` and `table`, and the helpers from which `sandbox.lua` builds
/// `string.gsub` and `string.gmatch`.
pub(crate) fn extend(lua: &Lua, run: &Rc<RunState>, native: &Table) -> mlua::Result<()> {
    let add = |to: &Table,
               name: &'static str,
               function: fn(&Call<'_>) -> mlua::Result<Variadic<Value>>| {
        let function = move |lua: &Lua, run: &RunState, args: &[Value]| {
            function(&Call { lua, meter: &run.meter, name, args })
        };
        to.set(name, run.function(lua, function)?)
    };
    let string = &lua.globals().get("string")?;
    add(string, "find", |call| search(call, true))?;
    add(string, "match", |call| search(call, false))?;
    add(string, "rep", repeat)?;
    add(string, "byte", bytes)?;
    add(string, "lower", |call| changed(call, <[u8]>::make_ascii_lowercase))?;
    add(string, "upper", |call| changed(call, <[u8]>::make_ascii_uppercase))?;
    add(string, "reverse", |call| changed(call, <[u8]>::reverse))?;
    add(&lua.globals().get("table")?, "concat", join)?;
    add(native, "gsub", substitute)?;
    add(native, "gmatch", next)
}

struct Call<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    name: &'static str,
    args: &'a [Value],
}

impl Call<'_> {
    fn text(&self, position: usize) -> mlua::Result<LuaString> {
        let given = self.args.get(position).cloned().unwrap_or(Value::Nil);
        if let Some(text) = self.lua.coerce_string(given)? {
            return Ok(text);
        }
        Err(self.wrong(position, "string"))
    }

    fn wrong(&self, position: usize, expected: &str) -> mlua::Error {
        let kind = self.args.get(position).map_or("no value", kind);
        let why = format!("{expected} expected, got {kind}");
        RaisedError::argument(self.lua, position + 1, self.name, &why)
    }

    fn string(&self, bytes: &[u8]) -> mlua::Result<Value> {
        self.meter.string(self.lua, bytes).map(Value::String)
    }

    fn append(&self, out: &mut Vec<u8>, bytes: Option<&[u8]>) -> mlua::Result<()> {
        self.meter.append(self.lua, out, bytes.unwrap_or_default())
    }

    fn matched(&self, steps: usize) -> mlua::Result<()> {
        self.meter.charge(self.lua, steps * MATCHER_STEPS)
    }

    fn number(&self, position: usize, otherwise: i64) -> mlua::Result<i64> {
        match self.args.get(position) {
            None | Some(Value::Nil) => Ok(otherwise),
            Some(given) => number(self.lua, given, position + 1, self.name).map(truncated),
        }
    }

    fn failed(&self, failure: Failure<mlua::Error>) -> mlua::Error {
        match failure {
            Failure::Pattern(why) => RaisedError::text(self.lua, why),
            Failure::Stopped(error) => error,
        }
    }

    /// The captures as Lua values.
    fn values(&self, text: &[u8], found: Vec<CaptureValue>) -> mlua::Result<Vec<Value>> {
        let value = |found| match found {
            CaptureValue::Position(at) => Ok(Value::Integer(i64::try_from(at).unwrap_or(i64::MAX))),
            CaptureValue::Text(range) => self.string(text.get(range).unwrap_or_default()),
        };
        found.into_iter().map(value).collect()
    }
}

/// The type of a value, as Lua 5.1 calls it.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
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
    call.meter.charge(call.lua, 2 * pattern.len())?;
    if find && (plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte))) {
        let rest = text.get(from..).unwrap_or_default();
        let found = position(rest, &pattern);
        call.meter.charge(call.lua, found.unwrap_or(rest.len()) / 8)?;
        let Some(start) = found.map(|at| from + at) else { return Ok(vec![Value::Nil].into()) };
        return Ok(vec![place(start + 1), place(start + pattern.len())].into());
    }
    let (pattern, anchored) =
        pattern.strip_prefix(b"^").map_or((&*pattern, false), |rest| (rest, true));
    let mut go_on = |steps| call.matched(steps);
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
    let length = text.len().saturating_mul(count);
    let mut out = Vec::new();
    call.meter.reserve(call.lua, &mut out, length)?;
    out.extend_from_slice(text.get(..length).unwrap_or(&text));
    while out.len() < length {
        out.extend_from_within(..out.len().min(length - out.len()));
    }
    Ok(vec![call.string(&out)?].into())
}

/// `string.byte`.
fn bytes(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let text = call.text(0)?.as_bytes();
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    // A negative position counts from the end.
    let absolute = |at: i64| if at < 0 { (length + 1).saturating_add(at).max(0) } else { at };
    let first = absolute(call.number(1, 1)?);
    let last = absolute(call.number(2, first)?).min(length);
    let index = |at: i64| usize::try_from(at).unwrap_or_default();
    let bytes = text.get(index(first - 1)..index(last)).unwrap_or_default();
    if bytes.len() > RESULTS_MAX {
        return Err(RaisedError::text(call.lua, "stack overflow (string slice too long)"));
    }
    call.meter.charge(call.lua, 16 * bytes.len())?;
    Ok(bytes.iter().map(|byte| Value::Integer(i64::from(*byte))).collect())
}

/// `string.lower`, `string.upper` and `string.reverse`.
fn changed(call: &Call<'_>, change: fn(&mut [u8])) -> mlua::Result<Variadic<Value>> {
    let mut out = Vec::new();
    call.append(&mut out, Some(&call.text(0)?.as_bytes()))?;
    change(&mut out);
    Ok(vec![call.string(&out)?].into())
}

/// `table.concat`.
fn join(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let has_separator = call.args.get(1).is_some_and(|separator| !separator.is_nil());
    let separator = has_separator.then(|| call.text(1)).transpose()?.map(|text| text.as_bytes());
    let Some(Value::Table(table)) = call.args.first() else { return Err(call.wrong(0, "table")) };
    let first = call.number(2, 1)?;
    let last = call.number(3, i64::try_from(table.raw_len()).unwrap_or(i64::MAX))?;
    let mut out = Vec::new();
    for position in first..=last {
        if position > first && separator.is_some() {
            call.append(&mut out, separator.as_deref())?;
        }
        let number = match table.raw_get(position)? {
            Value::String(text) => {
                call.append(&mut out, Some(&text.as_bytes()))?;
                continue;
            }
            Value::Integer(number) if number.unsigned_abs() < 100_000_000_000_000 => {
                number.to_string()
            }
            #[allow(clippy::cast_precision_loss, reason = "it was a double before")]
            Value::Integer(number) => general(number as f64, 14),
            Value::Number(number) => general(number, 14),
            other => {
                let kind = kind(&other);
                let why =
                    format!("invalid value ({kind}) at index {position} in table for 'concat'");
                return Err(RaisedError::text(call.lua, why));
            }
        };
        call.meter.charge(call.lua, 30 * number.len())?;
        call.append(&mut out, Some(number.as_bytes()))?;
    }
    Ok(vec![call.string(&out)?].into())
}

/// `string.gsub` with a string as the replacement.
fn substitute(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let (text, pattern, by) = (call.text(0)?, call.text(1)?, call.args.get(2));
    let Some(by) = by.map(|by| call.lua.coerce_string(by.clone())).transpose()?.flatten() else {
        return Err(RaisedError::argument(
            call.lua,
            3,
            call.name,
            "string/function/table expected",
        ));
    };
    let (text, pattern, by) = (text.as_bytes(), pattern.as_bytes(), by.as_bytes());
    let limit = call.number(3, i64::MAX)?;
    let (pattern, anchored) =
        pattern.strip_prefix(b"^").map_or((&*pattern, false), |rest| (rest, true));
    let mut go_on = |steps| call.matched(steps);
    let mut matcher = Matcher::new(&text, pattern, &mut go_on);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < limit {
        let Some(whole) = matcher.find(at, anchored).map_err(|failure| call.failed(failure))?
        else {
            break;
        };
        count += 1;
        call.append(&mut out, text.get(at..whole.start))?;
        let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
        insert(call, &mut out, &text, &by, &whole, &found)?;
        at = whole.end;
        // After an empty match, skip one character.
        if whole.is_empty() {
            let Some(byte) = text.get(at) else { break };
            call.append(&mut out, Some(&[*byte]))?;
            at += 1;
        }
        if anchored {
            break;
        }
    }
    call.append(&mut out, text.get(at..))?;
    Ok(vec![call.string(&out)?, Value::Integer(count)].into())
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
    let mut rest = by;
    while let Some(at) = memchr::memchr(b'%', rest) {
        call.append(out, rest.get(..at))?;
        match rest.get(at + 1) {
            Some(b'0') => call.append(out, text.get(whole.clone()))?,
            Some(digit @ b'1'..=b'9') => match found.get(usize::from(digit - b'1')) {
                Some(CaptureValue::Text(range)) => call.append(out, text.get(range.clone()))?,
                Some(CaptureValue::Position(at)) => {
                    call.append(out, Some(at.to_string().as_bytes()))?;
                }
                None => return Err(RaisedError::text(call.lua, "invalid capture index")),
            },
            other => call.append(out, Some(&[other.copied().unwrap_or(0)]))?,
        }
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    call.append(out, Some(rest))
}

/// For `string.gmatch`, and `string.gsub` with a function: the start, end and captures of the next
/// match at or after a position.
fn next(call: &Call<'_>) -> mlua::Result<Variadic<Value>> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    let from = usize::try_from(call.number(2, 1)? - 1).unwrap_or_default();
    let anchored = matches!(call.args.get(3), Some(Value::Boolean(true)));
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let mut go_on = |steps| call.matched(steps);
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    let Some(whole) = matcher.find(from, anchored).map_err(|failure| call.failed(failure))? else {
        return Ok(vec![Value::Nil].into());
    };
    let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
    let mut values = vec![place(whole.start + 1), place(whole.end)];
    values.extend(call.values(&text, found)?);
    Ok(values.into())
}
