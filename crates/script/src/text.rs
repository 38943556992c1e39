//! Reimplements the Lua functions that search or build strings. The original C functions cannot be
//! interrupted, and some produce garbage that is many times the size of their result.

use std::ops::Range;
use std::rc::Rc;

use mlua::{BorrowedBytes, Either, IntoLuaMulti, Lua, LuaString, Table, Value, Variadic};

use crate::arguments::{self, as_text, kind, whole};
use crate::convert::truncated;
use crate::failure::RaisedError;
use crate::meter::{ResourceMeter, VALUE_BYTES, VALUE_STEPS, unlimited};
use crate::number::{LUA_PRECISION, general, is_printed_in_full, with_digits};
use crate::pattern::{CaptureValue, Failure, Matcher};
use crate::run::RunState;

/// The cost of one step of the pattern matcher, in the meter's steps.
const MATCHER_STEPS: usize = 5;
/// The maximum number of results that fit on Lua's stack.
const RESULTS_MAX: usize = 7997;
/// `string.gmatch` gets up to this many matches per call, because a call costs more than a match.
const BATCH_MATCHES_MAX: usize = 16;
/// The limit on matcher steps that `string.gmatch` spends on finding matches in advance, after the
/// first match of a batch. The script may never use those matches.
const AHEAD_STEPS_MAX: usize = 1024;

/// The reason why the meter has stopped a match. It is boxed to keep the matcher's results small.
type MatchAbort = Box<mlua::Error>;

/// Adds the functions to `string` and `table`, and the helpers from which `sandbox.lua` builds
/// `string.gsub` and `string.gmatch`.
pub(crate) fn extend(lua: &Lua, run: &Rc<RunState>, native: &Table) -> mlua::Result<()> {
    let string = &lua.globals().get("string")?;
    add(lua, run, string, "find", |call| search(call, true))?;
    add(lua, run, string, "match", |call| search(call, false))?;
    add(lua, run, string, "rep", repeat)?;
    add(lua, run, string, "byte", bytes)?;
    add(lua, run, string, "lower", |call| changed(call, <[u8]>::make_ascii_lowercase))?;
    add(lua, run, string, "upper", |call| changed(call, <[u8]>::make_ascii_uppercase))?;
    add(lua, run, string, "reverse", |call| changed(call, <[u8]>::reverse))?;
    add(lua, run, &lua.globals().get("table")?, "concat", join)?;
    add(lua, run, native, "gsub", substitute)?;
    add(lua, run, native, "gmatch", batch)?;
    add(lua, run, native, "next_match", next)
}

fn add<R: IntoLuaMulti + 'static>(
    lua: &Lua,
    run: &Rc<RunState>,
    to: &Table,
    name: &'static str,
    function: fn(&CallArgs<'_>) -> mlua::Result<R>,
) -> mlua::Result<()> {
    let function = move |lua: &Lua, run: &RunState, args: &[Value]| {
        function(&CallArgs { lua, meter: &run.meter, name, args })
    };
    to.set(name, run.function(lua, function)?)
}

struct CallArgs<'a> {
    lua: &'a Lua,
    meter: &'a ResourceMeter,
    name: &'static str,
    args: &'a [Value],
}

impl CallArgs<'_> {
    fn text(&self, position: usize) -> mlua::Result<BorrowedBytes> {
        arguments::text(self.lua, self.args, position, self.name)
    }

    fn string(&self, bytes: &[u8]) -> mlua::Result<LuaString> {
        self.meter.string(self.lua, bytes)
    }

    fn append(&self, out: &mut Vec<u8>, bytes: Option<&[u8]>) -> mlua::Result<()> {
        self.meter.append(self.lua, out, bytes.unwrap_or_default())
    }

    fn matched(&self, steps: usize) -> Result<(), MatchAbort> {
        self.meter.charge(self.lua, steps * MATCHER_STEPS).map_err(Box::new)
    }

    fn number(&self, position: usize, otherwise: i64) -> mlua::Result<i64> {
        match self.args.get(position) {
            None | Some(Value::Nil) => Ok(otherwise),
            Some(given) => whole(self.lua, given, position + 1, self.name).map(truncated),
        }
    }

    fn failed(&self, failure: Failure<MatchAbort>) -> mlua::Error {
        match failure {
            Failure::Pattern(why) => RaisedError::text(self.lua, why),
            Failure::Stopped(error) => *error,
        }
    }

    /// Appends the captures to `values`.
    fn push_captures(
        &self,
        values: &mut Vec<Value>,
        text: &[u8],
        found: impl Iterator<Item = CaptureValue>,
    ) -> mlua::Result<()> {
        for capture in found {
            values.push(match capture {
                CaptureValue::Position(at) => place(at),
                CaptureValue::Text(range) => {
                    Value::String(self.string(text.get(range).unwrap_or_default())?)
                }
            });
        }
        Ok(())
    }
}

fn place(at: usize) -> Value {
    Value::Integer(i64::try_from(at).unwrap_or(i64::MAX))
}

/// `string.find` and `string.match`.
fn search(call: &CallArgs<'_>, find: bool) -> mlua::Result<Variadic<Value>> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    // A negative position counts from the end.
    let from = call.number(2, 1)?;
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let from = if from < 0 { (length + 1).saturating_add(from) } else { from };
    let from = usize::try_from(from.clamp(1, length + 1) - 1).unwrap_or_default();
    let plain = !matches!(call.args.get(3), None | Some(Value::Nil | Value::Boolean(false)));
    call.meter.charge(call.lua, 2 * pattern.len())?;
    if find && (plain || !pattern.iter().copied().any(is_special)) {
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
    let mut values = Vec::with_capacity(4);
    if find {
        values.extend([place(whole.start + 1), place(whole.end)]);
    }
    if !find || matcher.has_captures() {
        let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
        call.push_captures(&mut values, &text, found)?;
    }
    Ok(values.into())
}

/// Returns whether `byte` makes a pattern more than a plain string.
fn is_special(byte: u8) -> bool {
    matches!(byte, b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-')
}

/// The position of `wanted` in `text`, in linear time.
fn position(text: &[u8], wanted: &[u8]) -> Option<usize> {
    match wanted {
        [byte] => memchr::memchr(*byte, text),
        _ => memchr::memmem::find(text, wanted),
    }
}

/// `string.rep`. Returns at once for an empty string, and refuses a result that is too long.
fn repeat(call: &CallArgs<'_>) -> mlua::Result<LuaString> {
    let text = call.text(0)?;
    let count = whole(call.lua, call.args.get(1).unwrap_or(&Value::Nil), 2, call.name)?;
    let count = usize::try_from(truncated(count)).unwrap_or_default();
    let length = text.len().saturating_mul(count);
    let mut out = Vec::new();
    call.meter.reserve(call.lua, &mut out, length)?;
    out.extend_from_slice(text.get(..length).unwrap_or(&text));
    while out.len() < length {
        out.extend_from_within(..out.len().min(length - out.len()));
    }
    call.string(&out)
}

/// `string.byte`.
fn bytes(call: &CallArgs<'_>) -> mlua::Result<Variadic<u8>> {
    let text = call.text(0)?;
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
    Ok(bytes.to_vec().into())
}

/// `string.lower`, `string.upper` and `string.reverse`.
fn changed(call: &CallArgs<'_>, change: fn(&mut [u8])) -> mlua::Result<LuaString> {
    let mut out = Vec::new();
    call.append(&mut out, Some(&call.text(0)?))?;
    change(&mut out);
    call.string(&out)
}

/// `table.concat`.
fn join(call: &CallArgs<'_>) -> mlua::Result<LuaString> {
    let has_separator = call.args.get(1).is_some_and(|separator| !separator.is_nil());
    let separator = has_separator.then(|| call.text(1)).transpose()?;
    let Some(Value::Table(table)) = call.args.first() else {
        return Err(arguments::wrong_type(call.lua, call.args, 0, call.name, "table"));
    };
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
            Value::Integer(number) if is_printed_in_full(number) => {
                call.meter.charge(call.lua, VALUE_STEPS)?;
                with_digits(number, |digits| call.append(&mut out, Some(digits)))?;
                continue;
            }
            #[allow(clippy::cast_precision_loss, reason = "it was a double before")]
            Value::Integer(number) => general(number as f64, LUA_PRECISION),
            Value::Number(number) => general(number, LUA_PRECISION),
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
    call.string(&out)
}

/// `string.gsub` with a string as the replacement.
fn substitute(call: &CallArgs<'_>) -> mlua::Result<(LuaString, i64)> {
    let (text, pattern, by) = (call.text(0)?, call.text(1)?, call.args.get(2));
    let Some(by) = by.map(|by| as_text(call.lua, by)).transpose()?.flatten() else {
        return Err(RaisedError::argument(
            call.lua,
            3,
            call.name,
            "string/function/table expected",
        ));
    };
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
    Ok((call.string(&out)?, count))
}

/// Appends `by`, in which `%0` is the whole match and `%1` the first capture.
fn insert(
    call: &CallArgs<'_>,
    out: &mut Vec<u8>,
    text: &[u8],
    by: &[u8],
    whole: &Range<usize>,
    found: &(impl Iterator<Item = CaptureValue> + Clone),
) -> mlua::Result<()> {
    let mut rest = by;
    while let Some(at) = memchr::memchr(b'%', rest) {
        call.append(out, rest.get(..at))?;
        match rest.get(at + 1) {
            Some(b'0') => call.append(out, text.get(whole.clone()))?,
            Some(digit @ b'1'..=b'9') => match found.clone().nth(usize::from(digit - b'1')) {
                Some(CaptureValue::Text(range)) => call.append(out, text.get(range))?,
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

/// For `string.gmatch`: returns the captures of the next matches at or after a position in one
/// list, the list's length, the number of captures per match, and the position at which the search
/// continues, or nil if there are no more matches.
fn batch(call: &CallArgs<'_>) -> mlua::Result<(Option<Table>, usize, usize, Option<usize>)> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    let from = usize::try_from(call.number(2, 1)? - 1).unwrap_or_default();
    let mut found = Vec::with_capacity(BATCH_MATCHES_MAX);
    let mut go_on = |steps| call.matched(steps);
    let first = advance(&mut Matcher::new(&text, &pattern, &mut go_on), from, &mut found);
    let Some(from) = first.map_err(|failure| call.failed(failure))? else {
        return Ok((None, 0, 0, None));
    };
    let (width, mut steps_ahead) = (found.len(), 0);
    let mut go_on = |steps| {
        steps_ahead += steps;
        if steps_ahead < AHEAD_STEPS_MAX { Ok(()) } else { Err(()) }
    };
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    let mut next = Some(from);
    // Stop the batch at a match that is slow or fails. The next call attempts that match again, as
    // the first of its batch.
    while found.len() < BATCH_MATCHES_MAX * width
        && let Some(from) = next
        && let Ok(after) = advance(&mut matcher, from, &mut found)
    {
        next = after;
    }
    call.matched(steps_ahead).map_err(|error| *error)?;
    call.meter.make_space(call.lua, (1 + found.len()) * VALUE_BYTES)?;
    let values = found.iter().map(|capture| match capture {
        CaptureValue::Position(at) => Either::Left(*at),
        CaptureValue::Text(range) => {
            Either::Right(call.meter.text(text.get(range.clone()).unwrap_or_default()))
        }
    });
    let values = unlimited(call.lua, || call.lua.create_sequence_from(values))?;
    Ok((Some(values), found.len(), width, next.map(|from| from + 1)))
}

/// Appends the captures of the first match at or after `from` to `found`. Returns where the next
/// match may begin, or `None` if there was no match.
fn advance<E>(
    matcher: &mut Matcher<'_, E>,
    from: usize,
    found: &mut Vec<CaptureValue>,
) -> Result<Option<usize>, Failure<E>> {
    let Some(whole) = matcher.find(from, false)? else { return Ok(None) };
    found.extend(matcher.found(&whole)?);
    // After an empty match, skip one character.
    Ok(Some(whole.end + usize::from(whole.is_empty())))
}

/// For `string.gsub` with a function or a table: the start, end and captures of the next match at
/// or after a position.
fn next(call: &CallArgs<'_>) -> mlua::Result<Variadic<Value>> {
    let (text, pattern) = (call.text(0)?, call.text(1)?);
    let from = usize::try_from(call.number(2, 1)? - 1).unwrap_or_default();
    let anchored = matches!(call.args.get(3), Some(Value::Boolean(true)));
    let mut go_on = |steps| call.matched(steps);
    let mut matcher = Matcher::new(&text, &pattern, &mut go_on);
    let Some(whole) = matcher.find(from, anchored).map_err(|failure| call.failed(failure))? else {
        return Ok(vec![Value::Nil].into());
    };
    let found = matcher.found(&whole).map_err(|failure| call.failed(failure))?;
    let mut values = Vec::with_capacity(4);
    values.extend([place(whole.start + 1), place(whole.end)]);
    call.push_captures(&mut values, &text, found)?;
    Ok(values.into())
}
