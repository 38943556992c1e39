//! Serializes Lua values as JSON text for `cjson.encode`.

use mlua::{Function, Lua, Table, Value};
use quorate_api::limits::ENTRY_BYTES_MAX;

use super::Cjson;
use super::settings::{DEPTH_MAX, InvalidNumbers, Settings};
use crate::failure::RaisedError;
use crate::meter::{TABLE_STEPS, VALUE_STEPS};
use crate::number::general;
use crate::run::RunState;

/// An upper bound for a quoted number or an escape sequence, including the punctuation around it.
const TOKEN_BYTES_MAX: usize = 64;
/// The cost of formatting a number with a fraction.
const FRACTION_STEPS: usize = 500;

pub(super) fn encode(lua: &Lua, cjson: &Cjson, value: &Value) -> mlua::Result<Vec<u8>> {
    let mut text =
        Encoder { lua, run: &cjson.run, settings: cjson.settings.get(), out: Vec::new() };
    text.whole(&cjson.next, value.clone())?;
    Ok(text.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    /// Makes space for `bytes`, and a token after them.
    fn reserve(&mut self, bytes: usize) -> mlua::Result<()> {
        self.run.meter.reserve(self.lua, &mut self.out, bytes + TOKEN_BYTES_MAX)
    }

    fn refuse(&self, value: &Value, why: &str) -> mlua::Error {
        let kind = match value {
            Value::Integer(_) => "number",
            Value::LightUserData(_) => "userdata",
            other => other.type_name(),
        };
        RaisedError::text(self.lua, format!("Cannot serialise {kind}: {why}"))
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
        Ok(match self.length(&table)? {
            Some(length) if length > 0 => {
                self.out.push(b'[');
                OpenTable::List { table, position: 0, length }
            }
            _ => {
                self.out.push(b'{');
                OpenTable::Object { table, key: Value::Nil }
            }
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
            OpenTable::Object { table, key } => {
                let is_first = key.is_nil();
                let value;
                (*key, value) = next.call::<(Value, Value)>((&*table, &*key))?;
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
        let number = match value {
            Value::Integer(number)
                if number.unsigned_abs() < 100_000_000_000_000 && self.settings.precision == 14 =>
            {
                self.out.extend_from_slice(number.to_string().as_bytes());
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
            _ => general(number, usize::try_from(self.settings.precision).unwrap_or(14)),
        };
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// The last index of a list; `None` if the table is not a list.
    fn length(&self, table: &Table) -> mlua::Result<Option<u64>> {
        self.run.meter.charge(self.lua, TABLE_STEPS)?;
        let (mut last, mut items) = (0, 0);
        for pair in table.pairs::<Value, Value>() {
            self.run.meter.charge(self.lua, VALUE_STEPS)?;
            let (Value::Integer(key), _) = pair? else { return Ok(None) };
            let Some(key) = u64::try_from(key).ok().filter(|key| *key > 0) else { return Ok(None) };
            last = last.max(key);
            items += 1;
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

/// A table whose encoding is in progress.
enum OpenTable {
    List {
        table: Table,
        position: u64,
        length: u64,
    },
    /// An object, with the key that was written last.
    Object {
        table: Table,
        key: Value,
    },
}
