//! Converts between command replies and Lua values, following the conversion rules in
//! <https://redis.io/docs/latest/develop/programmability/lua-api/>.

use bytes::Bytes;
use mlua::{Either, IntoLua, Lua, LuaString, Table, Value};
use quorate_api::limits::{NESTING_MAX, OUTPUT_BYTES_MAX};
use quorate_api::{Reply, ReplyError, double};

use crate::failure::{RaisedError, TOO_LARGE};
use crate::meter::{COPIED_BYTES_PER_STEP, ResourceMeter, TABLE_STEPS, VALUE_STEPS};
use crate::run::RunState;

/// A command reply that is converted to a Lua value.
pub(crate) struct LuaReply<'a> {
    pub(crate) reply: &'a Reply,
    pub(crate) resp3: bool,
    pub(crate) meter: &'a ResourceMeter,
}

impl<'a> IntoLua for LuaReply<'a> {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        let Self { reply, resp3, meter } = self;
        let seen = |reply: &'a Reply| match reply {
            Reply::Bulk(bytes) => Either::Left(meter.text(bytes)),
            _ => Either::Right(LuaReply { reply, resp3, meter }),
        };
        let text = |bytes: &[u8]| meter.string(lua, bytes).map(Value::String);
        if !matches!(reply, Reply::Bulk(_)) {
            meter.charge(lua, VALUE_STEPS)?;
        }
        Ok(match reply {
            Reply::Int(number) => Value::Integer(*number),
            Reply::Bulk(bytes) => text(bytes)?,
            Reply::Nil | Reply::NilArray if resp3 => Value::Nil,
            Reply::Nil | Reply::NilArray => Value::Boolean(false),
            Reply::Ok => field(lua, "ok", "OK")?,
            Reply::Simple(status) => field(lua, "ok", &**status)?,
            Reply::Error(error) => error_table(lua, &error.spelled())?,
            Reply::Array(items) => Value::Table(lua.create_sequence_from(items.iter().map(seen))?),
            Reply::Map(pairs) if resp3 => {
                let map = lua.create_table_with_capacity(0, pairs.len())?;
                for (key, value) in pairs {
                    map.raw_set(seen(key), seen(value))?;
                }
                field(lua, "map", map)?
            }
            Reply::Map(pairs) => {
                // Unlike `flat_map`, a range has a known length, so the table is allocated once.
                let flat = (0..2 * pairs.len()).map(|at| {
                    pairs
                        .get(at / 2)
                        .map(|(key, value)| seen(if at % 2 == 0 { key } else { value }))
                });
                Value::Table(lua.create_sequence_from(flat)?)
            }
            Reply::Set(items) if resp3 => {
                let set = lua.create_table_with_capacity(0, items.len())?;
                for item in items {
                    set.raw_set(seen(item), true)?;
                }
                field(lua, "set", set)?
            }
            Reply::Set(items) => Value::Table(lua.create_sequence_from(items.iter().map(seen))?),
            Reply::Double(number) if resp3 => field(lua, "double", *number)?,
            Reply::Double(number) => text(double(*number).as_bytes())?,
            Reply::Bool(truth) if resp3 => Value::Boolean(*truth),
            Reply::Bool(truth) => Value::Integer(i64::from(*truth)),
            Reply::Verbatim(format, bytes) if resp3 => {
                let verbatim = lua.create_table_with_capacity(0, 2)?;
                verbatim.raw_set("format", LuaString::wrap(format))?;
                verbatim.raw_set("string", text(bytes)?)?;
                field(lua, "verbatim_string", verbatim)?
            }
            Reply::Verbatim(_, bytes) => text(bytes)?,
        })
    }
}

fn field(lua: &Lua, name: &str, value: impl IntoLua) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(name, value)?;
    Ok(Value::Table(table))
}

/// The table that `redis.pcall` returns for an error.
pub(crate) fn error_table(lua: &Lua, line: &str) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, 2)?;
    table.raw_set("err", line)?;
    table.raw_set("ignore_error_stats_update", true)?;
    Ok(Value::Table(table))
}

/// The fields that mark a table as a reply other than a list, in the order in which Redis checks
/// them. They are kept as Lua strings, because every list is checked for all of them.
pub(crate) struct ReplyFields([LuaString; 7]);

impl ReplyFields {
    pub(crate) fn new(lua: &Lua) -> mlua::Result<Self> {
        let name = |name: &str| lua.create_string(name);
        Ok(Self([
            name("err")?,
            name("ok")?,
            name("double")?,
            name("big_number")?,
            name("verbatim_string")?,
            name("map")?,
            name("set")?,
        ]))
    }
}

/// Converts a script's result to a reply.
pub(crate) fn reply(
    lua: &Lua,
    run: &RunState,
    fields: &ReplyFields,
    value: &Value,
) -> mlua::Result<Reply> {
    ReplyConverter { lua, run, fields, bytes: 0, memory_bytes: 0 }.reply(value, NESTING_MAX - 1)
}

fn refused(why: &str) -> mlua::Error {
    RaisedError::Text(why.into()).into()
}

struct ReplyConverter<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    fields: &'a ReplyFields,
    /// The estimated size of the reply in a log entry. `memory_bytes` is its size in memory. Small
    /// tables that contain each other repeatedly can produce a large reply.
    bytes: usize,
    memory_bytes: usize,
}

impl ReplyConverter<'_> {
    /// Checks the limits and charges for a part of the reply before that part is allocated.
    #[inline]
    fn add(&mut self, bytes: usize, memory_bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        self.memory_bytes += memory_bytes;
        if self.bytes > OUTPUT_BYTES_MAX {
            return Err(refused(TOO_LARGE));
        }
        self.run.meter.make_space(self.lua, self.memory_bytes)?;
        self.run.meter.charge(self.lua, VALUE_STEPS + memory_bytes / COPIED_BYTES_PER_STEP)
    }

    fn bytes(&mut self, text: &LuaString) -> mlua::Result<Bytes> {
        let bytes = text.as_bytes();
        self.add(bytes.len(), bytes.len())?;
        Ok(Bytes::copy_from_slice(&bytes))
    }

    /// Converts the text of a status or error reply, which must be a single line.
    fn line(&mut self, text: &LuaString) -> mlua::Result<String> {
        let bytes = text.as_bytes();
        // An invalid UTF-8 byte expands to three bytes, and the line is then copied once more.
        self.add(bytes.len(), 6 * bytes.len())?;
        Ok(String::from_utf8_lossy(&bytes).replace(['\r', '\n'], " "))
    }

    fn reply(&mut self, value: &Value, nesting: usize) -> mlua::Result<Reply> {
        const ITEM_BYTES: usize = 16;
        self.add(ITEM_BYTES, size_of::<Reply>())?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.bytes(text)?),
            // Only RESP3 has booleans.
            Value::Boolean(truth) if self.run.resp3.get() => Reply::Bool(*truth),
            Value::Boolean(false) => Reply::Nil,
            Value::Boolean(true) => Reply::Int(1),
            Value::Integer(number) => Reply::Int(*number),
            Value::Number(number) => Reply::Int(truncated(*number)),
            Value::Table(table) => self.table(table, nesting)?,
            _ => Reply::Nil,
        })
    }

    fn table(&mut self, table: &Table, nesting: usize) -> mlua::Result<Reply> {
        let nesting = nesting.checked_sub(1).ok_or_else(|| refused("reached lua stack limit"))?;
        self.run.meter.charge(self.lua, self.fields.0.len() * VALUE_STEPS)?;
        if let Some(other) = self.marked(table, nesting)? {
            return Ok(other);
        }
        let mut items = Vec::with_capacity(table.raw_len().min(1024));
        for position in 1_i64.. {
            match table.raw_get::<Option<Value>>(position) {
                Ok(None) | Err(_) => break,
                Ok(Some(value)) => items.push(self.reply(&value, nesting)?),
            }
        }
        // A list with a hole can be much shorter than the length that Lua reports.
        items.shrink_to_fit();
        Ok(Reply::Array(items))
    }

    /// Converts a table that has one of the special `ReplyFields`. Returns `None` for a plain list.
    fn marked(&mut self, table: &Table, nesting: usize) -> mlua::Result<Option<Reply>> {
        let [err, ok, double, big_number, verbatim, map, set] = &self.fields.0;
        // With `Option`, mlua recognizes a missing field without converting it.
        let get = |name: &LuaString| table.raw_get::<Option<Value>>(name).unwrap_or_default();
        if let Some(Value::String(text)) = get(err) {
            return Ok(Some(Reply::Error(ReplyError::from_spelled(self.line(&text)?))));
        }
        if let Some(Value::String(text)) = get(ok) {
            return Ok(Some(Reply::Simple(self.line(&text)?.into())));
        }
        match get(double) {
            Some(Value::Number(number)) => return Ok(Some(Reply::Double(number))),
            #[allow(clippy::cast_precision_loss, reason = "it was a double before")]
            Some(Value::Integer(number)) => return Ok(Some(Reply::Double(number as f64))),
            _ => {}
        }
        if let Some(Value::String(digits)) = get(big_number) {
            return Ok(Some(Reply::Verbatim(Reply::BIG_NUMBER, self.line(&digits)?.into())));
        }
        if let Some(Value::Table(verbatim)) = get(verbatim)
            && let Ok(Value::String(format)) = verbatim.raw_get("format")
            && let Ok(Value::String(text)) = verbatim.raw_get("string")
        {
            let bytes = format.as_bytes();
            let mut format = [b' '; 3];
            // As in Redis, the format name of a verbatim string ends at a zero byte. The name can
            // therefore never equal `Reply::BIG_NUMBER`.
            let letters = bytes.iter().take_while(|byte| **byte != 0);
            format.iter_mut().zip(letters).for_each(|(to, from)| *to = *from);
            return Ok(Some(Reply::Verbatim(format, self.bytes(&text)?)));
        }
        if let Some(Value::Table(map)) = get(map) {
            self.run.meter.charge(self.lua, TABLE_STEPS)?;
            let mut pairs = Vec::new();
            for (key, value) in map.pairs::<Value, Value>().flatten() {
                pairs.push((self.reply(&key, nesting)?, self.reply(&value, nesting)?));
            }
            return Ok(Some(Reply::Map(pairs)));
        }
        if let Some(Value::Table(set)) = get(set) {
            self.run.meter.charge(self.lua, TABLE_STEPS)?;
            let mut items = Vec::new();
            for (item, _) in set.pairs::<Value, Value>().flatten() {
                items.push(self.reply(&item, nesting)?);
            }
            return Ok(Some(Reply::Set(items)));
        }
        Ok(None)
    }
}

/// Casts a double as C does on x86: a value that does not fit becomes the smallest integer.
#[allow(clippy::cast_possible_truncation, reason = "the cast is the purpose")]
pub(crate) fn truncated(number: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
