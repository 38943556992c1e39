//! Replies as Lua values, and Lua values as replies: the tables of
//! <https://redis.io/docs/latest/develop/programmability/lua-api/>.

use std::borrow::Cow;

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Table, Value};
use quorate_api::limits::{ENTRY_BYTES_MAX, NESTING_MAX};
use quorate_api::{Reply, ReplyError, double};

use crate::host::{Halt, Host};

/// A reply as the script gets to see it.
pub(crate) struct LuaReply<'a> {
    pub(crate) reply: &'a Reply,
    pub(crate) resp3: bool,
}

impl IntoLua for LuaReply<'_> {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        let Self { reply, resp3 } = self;
        let seen = |reply| LuaReply { reply, resp3 };
        let text = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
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
                let flat = pairs.iter().flat_map(|(key, value)| [seen(key), seen(value)]);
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
                verbatim.raw_set("string", LuaString::wrap(bytes))?;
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
pub(crate) struct Fields([LuaString; 7]);

impl Fields {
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

/// Converts a script's result to a reply; `Err` if the host ends the script meanwhile.
pub(crate) fn reply(
    fields: &Fields,
    resp3: bool,
    value: &Value,
    host: &mut dyn Host,
) -> Result<Reply, Halt> {
    let converted =
        Conversion { fields, resp3, host, values: 0, bytes: 0 }.reply(value, NESTING_MAX - 1);
    match converted {
        Ok(reply) | Err(Unmade::Refused(reply)) => Ok(reply),
        Err(Unmade::Halted(halt)) => Err(halt),
    }
}

/// Why the conversion failed.
enum Unmade {
    /// The value does not fit into a reply. This error is sent instead.
    Refused(Reply),
    Halted(Halt),
}

struct Conversion<'a> {
    fields: &'a Fields,
    host: &'a mut dyn Host,
    values: usize,
    /// Whether the script has asked for RESP3, which has booleans.
    resp3: bool,
    /// The estimated size of the reply. Small tables that contain each other repeatedly make a
    /// large reply.
    bytes: usize,
}

impl Conversion<'_> {
    fn reply(&mut self, value: &Value, nesting: usize) -> Result<Reply, Unmade> {
        const ITEM_BYTES: usize = 16;
        const VALUES_PER_QUESTION: usize = 1000;
        self.values += 1;
        if self.values.is_multiple_of(VALUES_PER_QUESTION) {
            self.host.go_on().map_err(Unmade::Halted)?;
        }
        self.bytes += ITEM_BYTES;
        let reply = match value {
            Value::String(text) => {
                let bytes = text.as_bytes();
                self.bytes += bytes.len();
                Reply::Bulk(Bytes::copy_from_slice(&bytes))
            }
            Value::Boolean(truth) if self.resp3 => Reply::Bool(*truth),
            Value::Boolean(false) => Reply::Nil,
            Value::Boolean(true) => Reply::Int(1),
            Value::Integer(number) => Reply::Int(*number),
            Value::Number(number) => Reply::Int(truncated(*number)),
            Value::Table(table) => self.table(table, nesting)?,
            _ => Reply::Nil,
        };
        if self.bytes > ENTRY_BYTES_MAX {
            return Err(Unmade::Refused(Reply::err("the reply of the script is too large")));
        }
        Ok(reply)
    }

    fn table(&mut self, table: &Table, nesting: usize) -> Result<Reply, Unmade> {
        let Some(nesting) = nesting.checked_sub(1) else {
            return Err(Unmade::Refused(Reply::err("reached lua stack limit")));
        };
        if let Some(other) = self.marked(table, nesting)? {
            return Ok(other);
        }
        let mut items = Vec::with_capacity(table.raw_len().min(1024));
        for position in 1_i64.. {
            match table.raw_get::<Value>(position) {
                Ok(Value::Nil) | Err(_) => break,
                Ok(value) => items.push(self.reply(&value, nesting)?),
            }
        }
        Ok(Reply::Array(items))
    }

    /// Converts a table with one of the marking fields.
    fn marked(&mut self, table: &Table, nesting: usize) -> Result<Option<Reply>, Unmade> {
        let [err, ok, double, big_number, verbatim, map, set] = &self.fields.0;
        let get = |name: &LuaString| table.raw_get::<Value>(name).unwrap_or(Value::Nil);
        if let Value::String(text) = get(err) {
            return Ok(Some(Reply::Error(ReplyError::from_spelled(one_line(&text)))));
        }
        if let Value::String(text) = get(ok) {
            return Ok(Some(Reply::Simple(one_line(&text).into())));
        }
        match get(double) {
            Value::Number(number) => return Ok(Some(Reply::Double(number))),
            #[allow(clippy::cast_precision_loss, reason = "it was a double before")]
            Value::Integer(number) => return Ok(Some(Reply::Double(number as f64))),
            _ => {}
        }
        // `Reply` has no big numbers, so this is their text, as in RESP2.
        if let Value::String(digits) = get(big_number) {
            return Ok(Some(Reply::Bulk(one_line(&digits).into())));
        }
        if let Value::Table(verbatim) = get(verbatim)
            && let Ok(Value::String(format)) = verbatim.raw_get("format")
            && let Ok(Value::String(text)) = verbatim.raw_get("string")
        {
            let bytes = format.as_bytes();
            let mut format = [b' '; 3];
            format.iter_mut().zip(bytes.iter()).for_each(|(to, from)| *to = *from);
            return Ok(Some(Reply::Verbatim(format, Bytes::copy_from_slice(&text.as_bytes()))));
        }
        if let Value::Table(map) = get(map) {
            let mut pairs = Vec::new();
            for (key, value) in map.pairs::<Value, Value>().flatten() {
                pairs.push((self.reply(&key, nesting)?, self.reply(&value, nesting)?));
            }
            return Ok(Some(Reply::Map(pairs)));
        }
        if let Value::Table(set) = get(set) {
            let mut items = Vec::new();
            for (item, _) in set.pairs::<Value, Value>().flatten() {
                items.push(self.reply(&item, nesting)?);
            }
            return Ok(Some(Reply::Set(items)));
        }
        Ok(None)
    }
}

/// Status and error replies are lines.
fn one_line(text: &LuaString) -> String {
    let bytes = text.as_bytes();
    let line: Cow<'_, str> = String::from_utf8_lossy(&bytes);
    line.replace(['\r', '\n'], " ")
}

/// Casts a double as C does on x86: a value that does not fit becomes the smallest integer.
#[allow(clippy::cast_possible_truncation, reason = "the cast is the purpose")]
pub(crate) fn truncated(number: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
