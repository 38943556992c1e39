//! Implements the `cmsgpack` library, with which scripts encode and decode MessagePack.

use std::rc::Rc;

use mlua::{Either, Lua, LuaString, Table, Value, Variadic};
use quorate_api::limits::ENTRY_BYTES_MAX;

use crate::arguments::{text, whole};
use crate::convert::truncated;
use crate::failure::RaisedError;
use crate::meter::{LuaText, ResourceMeter, TABLE_STEPS, VALUE_STEPS};
use crate::pack::RESULTS_MAX;
use crate::run::RunState;

/// The size of the longest encoded number, which also exceeds the longest header.
const HEAD_BYTES_MAX: usize = 9;
/// The number of output bytes that can be shifted, to insert a header, for one step of work.
const MOVED_BYTES_PER_STEP: usize = 8;
/// The MessagePack type tags of arrays (and below, of maps): the tag and maximum length of the
/// one-byte form, followed by the tags for 8-, 16- and 32-bit lengths.
const LIST_TAGS: ((u8, usize), [Option<u8>; 3]) = ((0x90, 15), [None, Some(0xDC), Some(0xDD)]);
const MAP_TAGS: ((u8, usize), [Option<u8>; 3]) = ((0x80, 15), [None, Some(0xDE), Some(0xDF)]);
/// The deepest nesting that is packed. Deeper tables become nil, so that cycles end.
const PACK_DEPTH_MAX: usize = 16;
/// The deepest nesting that is unpacked. Each level uses the thread's stack.
const UNPACK_DEPTH_MAX: usize = 200;

/// Creates the `cmsgpack` library table.
pub(crate) fn library(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.set("pack", run.function(lua, pack)?)?;
    let all =
        |lua: &Lua, run: &RunState, args: &[Value]| unpack((lua, run), args, "unpack", None, 0.0);
    library.set("unpack", run.function(lua, all)?)?;
    let one = |lua: &Lua, run: &RunState, args: &[Value]| {
        let from = optional(lua, args, 1, "unpack_one")?;
        unpack((lua, run), args, "unpack_one", Some(1.0), from)
    };
    library.set("unpack_one", run.function(lua, one)?)?;
    let some = |lua: &Lua, run: &RunState, args: &[Value]| {
        let limit = whole(lua, args.get(1).unwrap_or(&Value::Nil), 2, "unpack_limit")?;
        let from = optional(lua, args, 2, "unpack_limit")?;
        unpack((lua, run), args, "unpack_limit", Some(limit), from)
    };
    library.set("unpack_limit", run.function(lua, some)?)?;
    library.set("_NAME", "cmsgpack")?;
    library.set("_VERSION", "lua-cmsgpack 0.4.0")?;
    library.set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    library.set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(library)
}

fn optional(lua: &Lua, args: &[Value], position: usize, function: &str) -> mlua::Result<f64> {
    match args.get(position) {
        None | Some(Value::Nil) => Ok(0.0),
        Some(given) => whole(lua, given, position + 1, function),
    }
}

fn pack(lua: &Lua, run: &RunState, args: &[Value]) -> mlua::Result<LuaString> {
    if args.is_empty() {
        return Err(RaisedError::argument(lua, 0, "pack", "MessagePack pack needs input."));
    }
    let mut out = Vec::new();
    for value in args {
        put((lua, run), &mut out, value, 0)?;
    }
    run.meter.string(lua, &out)
}

fn put(
    (lua, run): (&Lua, &RunState),
    out: &mut Vec<u8>,
    value: &Value,
    depth: usize,
) -> mlua::Result<()> {
    run.meter.reserve(lua, out, HEAD_BYTES_MAX)?;
    // Small tables that contain each other repeatedly can make a huge output.
    if out.len() > ENTRY_BYTES_MAX {
        return Err(RaisedError::text(lua, "the packed values are too large"));
    }
    match value {
        Value::String(text) => {
            let text = text.as_bytes();
            put_length(out, text.len(), (0xA0, 31), [Some(0xD9), Some(0xDA), Some(0xDB)]);
            run.meter.append(lua, out, &text)?;
        }
        Value::Boolean(truth) => out.push(if *truth { 0xC3 } else { 0xC2 }),
        Value::Integer(number) => put_integer(out, *number),
        #[allow(clippy::cast_precision_loss, reason = "asked whether any is lost")]
        Value::Number(number) if truncated(*number) as f64 == *number => {
            put_integer(out, truncated(*number));
        }
        Value::Number(number) => put_double(out, *number),
        Value::Table(table) if depth < PACK_DEPTH_MAX => put_table((lua, run), out, table, depth)?,
        _ => out.push(0xC0),
    }
    Ok(())
}

/// Writes a length in the fewest bytes: inside of the tag, or in one, two or four bytes after it.
fn put_length(
    out: &mut Vec<u8>,
    length: usize,
    (small, small_max): (u8, usize),
    tags: [Option<u8>; 3],
) {
    if let Some(length) = u8::try_from(length).ok().filter(|_| length <= small_max) {
        out.push(small | length);
    } else if let (Ok(length), Some(tag)) = (u8::try_from(length), tags[0]) {
        out.extend_from_slice(&[tag, length]);
    } else if let (Ok(length), Some(tag)) = (u16::try_from(length), tags[1]) {
        out.push(tag);
        out.extend_from_slice(&length.to_be_bytes());
    } else if let (Ok(length), Some(tag)) = (u32::try_from(length), tags[2]) {
        out.push(tag);
        out.extend_from_slice(&length.to_be_bytes());
    }
}

fn put_integer(out: &mut Vec<u8>, number: i64) {
    let bytes = number.to_be_bytes();
    let (tag, count) = match number {
        -32..=0x7F => (None, 1),
        0x80..=0xFF => (Some(0xCC), 1),
        0x100..=0xFFFF => (Some(0xCD), 2),
        0x1_0000..=0xFFFF_FFFF => (Some(0xCE), 4),
        0x1_0000_0000.. => (Some(0xCF), 8),
        -0x80..=-33 => (Some(0xD0), 1),
        -0x8000..=-0x81 => (Some(0xD1), 2),
        -0x8000_0000..=-0x8001 => (Some(0xD2), 4),
        ..=-0x8000_0001 => (Some(0xD3), 8),
    };
    out.extend(tag);
    out.extend_from_slice(bytes.get(8 - count..).unwrap_or_default());
}

fn put_double(out: &mut Vec<u8>, number: f64) {
    #[allow(clippy::cast_possible_truncation, reason = "asked whether anything is lost")]
    let short = number as f32;
    #[allow(clippy::float_cmp, reason = "asked whether anything is lost")]
    if f64::from(short) == number {
        out.push(0xCA);
        out.extend_from_slice(&short.to_be_bytes());
    } else {
        out.push(0xCB);
        out.extend_from_slice(&number.to_be_bytes());
    }
}

fn put_table(
    at: (&Lua, &RunState),
    out: &mut Vec<u8>,
    table: &Table,
    depth: usize,
) -> mlua::Result<()> {
    let (lua, run) = at;
    run.meter.charge(lua, TABLE_STEPS)?;
    let Some(length) = list_length(at, table)? else { return put_map(at, out, table, depth) };
    put_length(out, length, LIST_TAGS.0, LIST_TAGS.1);
    (1..=length).try_for_each(|position| put(at, out, &table.raw_get(position)?, depth + 1))
}

/// Returns the length of a table whose keys are exactly `1..=n`. Returns `None` for any other
/// table, and for an empty table.
fn list_length((lua, run): (&Lua, &RunState), table: &Table) -> mlua::Result<Option<usize>> {
    let length = table.raw_len();
    if length == 0 {
        return Ok(None);
    }
    let (mut count, mut is_list) = (0, true);
    // Read each unused value as a `bool`, so that mlua creates no reference to the value.
    table.for_each(|key: Value, _: bool| {
        count += 1;
        is_list &= key.as_usize().is_some_and(|key| (1..=length).contains(&key));
        run.meter.charge(lua, VALUE_STEPS)
    })?;
    Ok((is_list && count == length).then_some(length))
}

/// Writes a table as a map, or as a list if it is empty. The header is inserted afterwards, when
/// the number of pairs is known.
fn put_map(
    at: (&Lua, &RunState),
    out: &mut Vec<u8>,
    table: &Table,
    depth: usize,
) -> mlua::Result<()> {
    let (lua, run) = at;
    let (start, mut count) = (out.len(), 0);
    table.for_each(|key: Value, value: Value| {
        run.meter.charge(lua, VALUE_STEPS)?;
        count += 1;
        put(at, out, &key, depth + 1)?;
        put(at, out, &value, depth + 1)
    })?;
    let end = out.len();
    run.meter.reserve(lua, out, HEAD_BYTES_MAX)?;
    run.meter.charge(lua, (end - start) / MOVED_BYTES_PER_STEP)?;
    let (small, tags) = if count == 0 { LIST_TAGS } else { MAP_TAGS };
    put_length(out, count, small, tags);
    let header = out.len() - end;
    out.get_mut(start..).unwrap_or_default().rotate_right(header);
    Ok(())
}

/// Unpacks all values of a string. With `limit` it unpacks at most that many, and also returns the
/// next offset (-1 at the end).
fn unpack(
    (lua, run): (&Lua, &RunState),
    args: &[Value],
    function: &str,
    limit: Option<f64>,
    from: f64,
) -> mlua::Result<Variadic<Value>> {
    let text = text(lua, args, 0, function)?;
    let all = limit.is_none_or(|limit| limit == 0.0 && from == 0.0);
    let limit = if all { i64::MAX } else { truncated(limit.unwrap_or_default()) };
    let length = text.len();
    let (Ok(limit), Ok(start)) = (usize::try_from(limit), usize::try_from(truncated(from))) else {
        let text =
            format!("Invalid request to unpack with offset of {from} and limit of {length}.");
        return Err(RaisedError::text(lua, text));
    };
    let Some(rest) = text.get(start..) else {
        return Err(RaisedError::text(
            lua,
            format!("Start offset {start} greater than input length {length}."),
        ));
    };
    let mut reader = Reader { lua, meter: &run.meter, rest };
    let mut values = Vec::new();
    while !reader.rest.is_empty() && values.len() < limit {
        if values.len() >= RESULTS_MAX {
            let text = "too many return values at once; use unpack_one or unpack_limit instead.";
            return Err(RaisedError::text(lua, format!("stack overflow ({text})")));
        }
        values.push(reader.outermost()?);
    }
    if !all {
        let left = reader.rest.len();
        let next = if left == 0 { -1 } else { i64::try_from(length - left).unwrap_or(-1) };
        values.insert(0, Value::Integer(next));
    }
    Ok(values.into())
}

struct Reader<'a> {
    lua: &'a Lua,
    meter: &'a ResourceMeter,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> mlua::Result<&'a [u8]> {
        let Some((taken, rest)) = self.rest.split_at_checked(count) else {
            return Err(RaisedError::text(self.lua, "Missing bytes in input."));
        };
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> mlua::Result<[u8; N]> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.take(N)?);
        Ok(bytes)
    }

    fn length(&mut self, bytes: usize) -> mlua::Result<usize> {
        Ok(self.take(bytes)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    }

    /// Unpacks the next top-level value.
    fn outermost(&mut self) -> mlua::Result<Value> {
        let (lua, meter) = (self.lua, self.meter);
        meter.parsing(lua, self.rest.len(), || lua.pack(self.value(0)?))
    }

    #[allow(clippy::cast_precision_loss, reason = "Lua has doubles only")]
    fn value(&mut self, depth: usize) -> mlua::Result<Either<LuaText<'a>, Value>> {
        if depth > UNPACK_DEPTH_MAX {
            return Err(RaisedError::text(
                self.lua,
                "stack overflow (too many tables within tables)",
            ));
        }
        self.meter.charge(self.lua, 2 * VALUE_STEPS)?;
        let [tag] = self.array()?;
        Ok(Either::Right(match tag {
            0..=0x7F => Value::Integer(i64::from(tag)),
            0x80..=0x8F => self.map(usize::from(tag & 15), depth)?,
            0x90..=0x9F => self.list(usize::from(tag & 15), depth)?,
            0xA0..=0xBF => return self.text(usize::from(tag & 31)).map(Either::Left),
            0xC0 => Value::Nil,
            0xC2 => Value::Boolean(false),
            0xC3 => Value::Boolean(true),
            0xCA => Value::Number(f64::from(f32::from_be_bytes(self.array()?))),
            0xCB => Value::Number(f64::from_be_bytes(self.array()?)),
            0xCC => Value::Integer(i64::from(u8::from_be_bytes(self.array()?))),
            0xCD => Value::Integer(i64::from(u16::from_be_bytes(self.array()?))),
            0xCE => Value::Integer(i64::from(u32::from_be_bytes(self.array()?))),
            0xCF => Value::Number(u64::from_be_bytes(self.array()?) as f64),
            0xD0 => Value::Integer(i64::from(i8::from_be_bytes(self.array()?))),
            0xD1 => Value::Integer(i64::from(i16::from_be_bytes(self.array()?))),
            0xD2 => Value::Integer(i64::from(i32::from_be_bytes(self.array()?))),
            0xD3 => Value::Integer(i64::from_be_bytes(self.array()?)),
            0xD9..=0xDB => {
                let length = self.length(1 << (tag - 0xD9))?;
                return self.text(length).map(Either::Left);
            }
            0xDC | 0xDD => {
                let length = self.length(2 << (tag - 0xDC))?;
                self.list(length, depth)?
            }
            0xDE | 0xDF => {
                let length = self.length(2 << (tag - 0xDE))?;
                self.map(length, depth)?
            }
            0xE0..=0xFF => Value::Integer(i64::from(tag.cast_signed())),
            0xC1 | 0xC4..=0xC9 | 0xD4..=0xD8 => {
                return Err(RaisedError::text(self.lua, "Bad data format in input."));
            }
        }))
    }

    fn text(&mut self, length: usize) -> mlua::Result<LuaText<'a>> {
        Ok(self.meter.text(self.take(length)?))
    }

    fn list(&mut self, length: usize, depth: usize) -> mlua::Result<Value> {
        let list = self.lua.create_table()?;
        for position in 1..=length {
            list.raw_set(position, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(list))
    }

    fn map(&mut self, length: usize, depth: usize) -> mlua::Result<Value> {
        let map = self.lua.create_table()?;
        for _ in 0..length {
            map.raw_set(self.value(depth + 1)?, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(map))
    }
}
