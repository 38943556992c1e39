//! Serializes Lua values as JSON text for `cjson.encode`.

use mlua::{FromLua, Function, Lua, Table, Value};
use quorate_api::limits::ENTRY_BYTES_MAX;

use super::Cjson;
use super::settings::{DEPTH_MAX, InvalidNumbers, Settings};
use crate::arguments::kind;
use crate::failure::RaisedError;
use crate::meter::{TABLE_STEPS, VALUE_STEPS};
use crate::number::{LUA_PRECISION, general, is_printed_in_full, with_digits};
use crate::run::RunState;

/// An upper bound for a quoted number or an escape sequence, including the punctuation around it.
const TOKEN_BYTES_MAX: usize = 64;
/// The cost of formatting a number with a fraction.
const FRACTION_STEPS: usize = 500;
/// The maximum number of key-value pairs that the encoder reads ahead, over all objects that it is
/// encoding. Each pair takes two of the 8000 references to Lua values that mlua can hold.
const AHEAD_PAIRS_MAX: usize = 1024;

pub(super) fn encode(lua: &Lua, cjson: &Cjson, value: &Value) -> mlua::Result<Vec<u8>> {
    let settings = cjson.settings.get();
    let mut text = Encoder { lua, run: &cjson.run, settings, out: Vec::new(), ahead: Vec::new() };
    text.whole(&cjson.next, value.clone())?;
    Ok(text.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    settings: Settings,
    out: Vec<u8>,
    /// The key-value pairs that were read ahead from the objects being encoded, as a stack: the
    /// last pair is written first. Reading the pairs in one pass is several times cheaper than
    /// calling Lua's `next` for each pair.
    ahead: Vec<(Value, Value)>,
}

impl Encoder<'_> {
    /// Makes space for `bytes`, and a token after them.
    #[inline]
    fn reserve(&mut self, bytes: usize) -> mlua::Result<()> {
        self.run.meter.reserve(self.lua, &mut self.out, bytes + TOKEN_BYTES_MAX)
    }

    fn refuse(&self, value: &Value, why: &str) -> mlua::Error {
        RaisedError::text(self.lua, format!("Cannot serialise {}: {why}", kind(value)))
    }

    /// Encodes `value`. Enclosing arrays and objects are kept on the heap, so that deep nesting
    /// cannot overflow the thread's stack.
    fn whole(&mut self, next: &Function, mut value: Value) -> mlua::Result<()> {
        let mut around: Vec<OpenTable> = Vec::new();
        loop {
            // Small tables that contain each other repeatedly can make a huge text.
            if self.out.len() > ENTRY_BYTES_MAX {
                return Err(RaisedError::text(self.lua, "Cannot serialise, the text is too large"));
            }
            self.reserve(0)?;
            match value {
                Value::Table(table) => around.push(self.open(table, around.len() + 1)?),
                single => self.single(&single)?,
            }
            loop {
                let Some(open) = around.last_mut() else { return Ok(()) };
                self.reserve(0)?;
                if let Some(inner) = self.next(next, open)? {
                    value = inner;
                    break;
                }
                self.out.push(if matches!(open, OpenTable::List { .. }) { b']' } else { b'}' });
                around.pop();
            }
        }
    }

    fn open(&mut self, table: Table, depth: usize) -> mlua::Result<OpenTable> {
        let depth_max = self.settings.encode_depth_max.min(DEPTH_MAX);
        if depth > usize::try_from(depth_max).unwrap_or(usize::MAX) {
            return Err(RaisedError::text(
                self.lua,
                format!("Cannot serialise, excessive nesting ({depth})"),
            ));
        }
        self.run.meter.charge(self.lua, TABLE_STEPS)?;
        let start = self.ahead.len();
        // A table without a first element is probably an object.
        let is_complete = (table.raw_len() == 0).then(|| self.read_ahead(&table)).transpose()?;
        let is_object = match self.ahead.get(start) {
            Some((key, _)) => !key.is_integer(),
            None => is_complete == Some(true),
        };
        if !is_object && let Some(length @ 1..) = self.length(&table)? {
            self.ahead.truncate(start);
            self.out.push(b'[');
            return Ok(OpenTable::List { table, position: 0, length });
        }
        let is_complete = is_complete.map_or_else(|| self.read_ahead(&table), Ok)?;
        self.ahead.get_mut(start..).unwrap_or_default().reverse();
        self.out.push(b'{');
        let unread = (!is_complete).then_some(table);
        Ok(OpenTable::Object { start, unread, key: Value::Nil })
    }

    /// Appends the first pairs of `table` to `ahead`. Returns whether these are all of its pairs.
    fn read_ahead(&mut self, table: &Table) -> mlua::Result<bool> {
        // Use only half of the free capacity of `ahead`, leaving the rest for nested objects.
        let end = self.ahead.len().midpoint(AHEAD_PAIRS_MAX);
        visit(table, |key, value| {
            self.run.meter.charge(self.lua, VALUE_STEPS)?;
            let fits = self.ahead.len() < end;
            if fits {
                self.ahead.push((key, value));
            }
            Ok(fits)
        })
    }

    /// Returns the next value of a table, and writes the separator and key before it.
    fn next(&mut self, next: &Function, open: &mut OpenTable) -> mlua::Result<Option<Value>> {
        match open {
            OpenTable::List { position, length, .. } if position == length => Ok(None),
            OpenTable::List { table, position, .. } => {
                if *position > 0 {
                    self.out.push(b',');
                }
                *position += 1;
                table.raw_get(*position).map(Some)
            }
            OpenTable::Object { start, unread, key } => {
                let is_first = key.is_nil();
                let read = if self.ahead.len() > *start { self.ahead.pop() } else { None };
                let value;
                (*key, value) = match (read, unread) {
                    (Some(pair), _) => pair,
                    (None, Some(table)) => next.call((&*table, &*key))?,
                    (None, None) => return Ok(None),
                };
                if key.is_nil() {
                    return Ok(None);
                }
                if !is_first {
                    self.out.push(b',');
                }
                self.key(key)?;
                Ok(Some(value))
            }
        }
    }

    fn key(&mut self, key: &Value) -> mlua::Result<()> {
        match key {
            Value::String(name) => self.string(&name.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                self.out.push(b'"');
                self.number(key)?;
                self.out.push(b'"');
            }
            other => return Err(self.refuse(other, "table key must be a number or string")),
        }
        self.out.push(b':');
        Ok(())
    }

    fn single(&mut self, value: &Value) -> mlua::Result<()> {
        match value {
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => self.number(value)?,
            Value::Boolean(truth) => {
                self.out.extend_from_slice(if *truth { b"true" } else { b"false" });
            }
            Value::Nil => self.out.extend_from_slice(b"null"),
            Value::LightUserData(pointer) if pointer.0.is_null() => {
                self.out.extend_from_slice(b"null");
            }
            other => return Err(self.refuse(other, "type not supported")),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.run.meter.charge(self.lua, text.len())?;
        self.out.push(b'"');
        let mut rest = text;
        while let Some(at) =
            rest.iter().position(|byte| matches!(byte, 0..0x20 | b'"' | b'/' | b'\\' | 0x7F))
        {
            let (plain, special) = rest.split_at(at);
            self.reserve(plain.len())?;
            self.out.extend_from_slice(plain);
            let Some((byte, behind)) = special.split_first() else { break };
            match byte {
                b'"' | b'/' | b'\\' => self.out.extend_from_slice(&[b'\\', *byte]),
                0x08 => self.out.extend_from_slice(b"\\b"),
                b'\t' => self.out.extend_from_slice(b"\\t"),
                b'\n' => self.out.extend_from_slice(b"\\n"),
                0x0C => self.out.extend_from_slice(b"\\f"),
                b'\r' => self.out.extend_from_slice(b"\\r"),
                other => self.out.extend_from_slice(format!("\\u{other:04x}").as_bytes()),
            }
            rest = behind;
        }
        self.reserve(rest.len())?;
        self.out.extend_from_slice(rest);
        self.out.push(b'"');
        Ok(())
    }

    fn number(&mut self, value: &Value) -> mlua::Result<()> {
        let precision = usize::try_from(self.settings.precision).unwrap_or(LUA_PRECISION);
        let number = match value {
            Value::Integer(number) if is_printed_in_full(*number) && precision == LUA_PRECISION => {
                with_digits(*number, |digits| self.out.extend_from_slice(digits));
                return Ok(());
            }
            #[allow(clippy::cast_precision_loss, reason = "it was a double before")]
            Value::Integer(number) => *number as f64,
            Value::Number(number) => *number,
            _ => return Ok(()),
        };
        self.run.meter.charge(self.lua, FRACTION_STEPS)?;
        let text = match self.settings.encode_invalid {
            InvalidNumbers::Refused if !number.is_finite() => {
                return Err(self.refuse(value, "must not be NaN or Inf"));
            }
            InvalidNumbers::Null if !number.is_finite() => "null".to_owned(),
            InvalidNumbers::Written if number.is_nan() => "nan".to_owned(),
            _ => general(number, precision),
        };
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// The last index of a list; `None` if the table is not a list.
    fn length(&self, table: &Table) -> mlua::Result<Option<u64>> {
        let (mut last, mut items) = (0, 0);
        // Read each unused value as a `bool`, so that mlua creates no reference to the value.
        let is_list = visit(table, |key, _: bool| {
            self.run.meter.charge(self.lua, VALUE_STEPS)?;
            let Some(key @ 1..) = key.as_u64() else { return Ok(false) };
            last = last.max(key);
            items += 1;
            Ok(true)
        })?;
        if !is_list {
            return Ok(None);
        }
        let Settings { sparse_ratio: ratio, sparse_safe: safe, sparse_convert, .. } = self.settings;
        if ratio > 0 && last > items * u64::from(ratio) && last > u64::from(safe) {
            if sparse_convert {
                return Ok(None);
            }
            return Err(RaisedError::text(
                self.lua,
                "Cannot serialise table: excessively sparse array",
            ));
        }
        Ok(Some(last))
    }
}

/// Calls `visitor` for the pairs of `table` until it returns false. Returns true if it never did.
fn visit<V: FromLua>(
    table: &Table,
    mut visitor: impl FnMut(Value, V) -> mlua::Result<bool>,
) -> mlua::Result<bool> {
    let mut is_stopped = false;
    let visited = table.for_each(|key, value| {
        is_stopped = !visitor(key, value)?;
        // Only an error ends mlua's iteration early.
        if is_stopped { Err(mlua::Error::StackError) } else { Ok(()) }
    });
    if is_stopped { Ok(false) } else { visited.map(|()| true) }
}

/// A table whose encoding is in progress.
enum OpenTable {
    List {
        table: Table,
        position: u64,
        length: u64,
    },
    Object {
        /// Where the object's pairs begin in [`Encoder::ahead`].
        start: usize,
        /// The table, if it has more pairs than were read ahead.
        unread: Option<Table>,
        /// The key that was written last.
        key: Value,
    },
}
