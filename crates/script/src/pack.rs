//! Implements the `struct` library, which packs and unpacks binary data according to a format
//! string, as in Lua's struct 0.2.

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value, Variadic};
use quorate_api::limits::VALUE_BYTES_MAX;

use crate::arguments::{number, text};
use crate::failure::RaisedError;
use crate::meter::{ResourceMeter, VALUE_STEPS};
use crate::run::RunState;

/// Creates the `struct` library table.
pub(crate) fn library(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.set("pack", run.function(lua, pack)?)?;
    library.set("unpack", run.function(lua, unpack)?)?;
    library.set("size", run.function(lua, size)?)?;
    Ok(library)
}

/// The maximum size of an integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;

/// One item of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FormatItem {
    Integer {
        signed: bool,
    },
    Padding,
    Float,
    Double,
    /// A string of the given length, or of its own length.
    Text,
    /// A string that ends with a zero byte.
    Line,
}

/// A parser for a format string, with the options that the format has set so far.
struct FormatParser<'a> {
    lua: &'a Lua,
    meter: &'a ResourceMeter,
    function: &'static str,
    rest: &'a [u8],
    big_endian: bool,
    alignment: usize,
}

impl<'a> FormatParser<'a> {
    fn new(lua: &'a Lua, run: &'a RunState, function: &'static str, rest: &'a [u8]) -> Self {
        Self { lua, meter: &run.meter, function, rest, big_endian: false, alignment: 1 }
    }

    /// Parses the next digits of the format, or returns `otherwise` if there are none.
    fn number(&mut self, otherwise: usize) -> mlua::Result<usize> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at_checked(count).unwrap_or_default();
        self.rest = rest;
        self.meter.charge(self.lua, 2 * count)?;
        if digits.is_empty() {
            return Ok(otherwise);
        }
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        let number = number.and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| RaisedError::text(self.lua, "integral size overflow"))
    }

    /// The next item, its size, and the padding that aligns it after `length` bytes.
    fn next(&mut self, length: usize) -> mlua::Result<Option<(FormatItem, usize, usize)>> {
        // The format is a C string: it ends at a zero byte.
        while let Some((option @ 1.., rest)) = self.rest.split_first() {
            self.meter.charge(self.lua, VALUE_STEPS)?;
            self.rest = rest;
            let integer =
                |bytes| (FormatItem::Integer { signed: option.is_ascii_lowercase() }, bytes);
            let (item, size) = match option {
                b'b' | b'B' => integer(1),
                b'h' | b'H' => integer(2),
                b'l' | b'L' | b'T' => integer(8),
                b'i' | b'I' => {
                    let bytes = self.number(4)?;
                    if bytes > INTEGER_BYTES_MAX {
                        let text = format!(
                            "integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}"
                        );
                        return Err(RaisedError::text(self.lua, text));
                    }
                    integer(bytes)
                }
                b'x' => (FormatItem::Padding, 1),
                b'f' => (FormatItem::Float, 4),
                b'd' => (FormatItem::Double, 8),
                b's' => (FormatItem::Line, 0),
                b'c' => (FormatItem::Text, self.number(1)?),
                _ => {
                    self.option(*option)?;
                    continue;
                }
            };
            let unit = size.min(self.alignment);
            let aligned = unit.is_power_of_two() && item != FormatItem::Text;
            let padding = if aligned { length.next_multiple_of(unit) - length } else { 0 };
            return Ok(Some((item, size, padding)));
        }
        Ok(None)
    }

    fn option(&mut self, option: u8) -> mlua::Result<()> {
        match option {
            b' ' => {}
            b'>' => self.big_endian = true,
            b'<' => self.big_endian = false,
            b'!' => {
                let alignment = self.number(8)?;
                if !alignment.is_power_of_two() {
                    let text = format!("alignment {alignment} is not a power of 2");
                    return Err(RaisedError::text(self.lua, text));
                }
                self.alignment = alignment;
            }
            other => {
                let text = format!("invalid format option '{}'", char::from(other));
                return Err(RaisedError::argument(self.lua, 1, self.function, &text));
            }
        }
        Ok(())
    }

    /// Appends a little endian number, cut or padded with zeros to `size` bytes.
    fn put(&self, out: &mut Vec<u8>, number: &[u8], size: usize) {
        let start = out.len();
        out.extend_from_slice(number.get(..size).unwrap_or(number));
        out.resize(start + size, 0);
        if self.big_endian {
            out.get_mut(start..).unwrap_or_default().reverse();
        }
    }

    /// Reads an unsigned integer. Only the low 8 bytes count.
    fn bits(&self, bytes: &[u8]) -> u64 {
        let shift_in = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
        if self.big_endian {
            bytes.iter().fold(0, shift_in)
        } else {
            bytes.iter().rfold(0, shift_in)
        }
    }
}

fn pack(lua: &Lua, run: &RunState, args: &[Value]) -> mlua::Result<LuaString> {
    const NAME: &str = "pack";
    let template = text(lua, args, 0, NAME)?;
    let mut format = FormatParser::new(lua, run, NAME, &template);
    let mut out = Vec::new();
    let mut position = 1;
    while let Some((item, size, padding)) = format.next(out.len())? {
        if out.len() + size > VALUE_BYTES_MAX {
            return Err(RaisedError::text(lua, "the string is too large"));
        }
        run.meter.reserve(lua, &mut out, padding + size.min(INTEGER_BYTES_MAX))?;
        out.resize(out.len() + padding, 0);
        match item {
            FormatItem::Padding => {
                out.push(0);
                continue;
            }
            FormatItem::Integer { .. } => {
                let number = integer(number(lua, args, position, NAME)?);
                format.put(&mut out, &number.to_le_bytes(), size);
            }
            #[allow(clippy::cast_possible_truncation, reason = "that is what the format asks for")]
            FormatItem::Float => {
                let number = number(lua, args, position, NAME)? as f32;
                format.put(&mut out, &number.to_le_bytes(), size);
            }
            FormatItem::Double => {
                format.put(&mut out, &number(lua, args, position, NAME)?.to_le_bytes(), size);
            }
            FormatItem::Text | FormatItem::Line => {
                let text = text(lua, args, position, NAME)?;
                let wanted = if size == 0 { text.len() } else { size };
                let Some(text) = text.get(..wanted) else {
                    return Err(RaisedError::argument(lua, position + 2, NAME, "string too short"));
                };
                run.meter.reserve(lua, &mut out, text.len() + 1)?;
                out.extend_from_slice(text);
                out.extend((item == FormatItem::Line).then_some(0));
            }
        }
        position += 1;
    }
    run.meter.string(lua, &out)
}

/// Converts a double to a 64-bit integer as C does.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast is the purpose"
)]
fn integer(number: f64) -> u64 {
    if number < 0.0 { crate::convert::truncated(number).cast_unsigned() } else { number as u64 }
}

fn unpack(lua: &Lua, run: &RunState, args: &[Value]) -> mlua::Result<Variadic<Value>> {
    const NAME: &str = "unpack";
    let template = text(lua, args, 0, NAME)?;
    let data = text(lua, args, 1, NAME)?;
    let from = if args.get(2).is_some_and(|from| !from.is_nil()) {
        number(lua, args, 2, NAME)?
    } else {
        1.0
    };
    let Some(mut at) =
        usize::try_from(crate::convert::truncated(from)).ok().and_then(|from| from.checked_sub(1))
    else {
        return Err(RaisedError::argument(lua, 3, NAME, "offset must be 1 or greater"));
    };
    let short = || RaisedError::argument(lua, 2, NAME, "data string too short");
    let mut format = FormatParser::new(lua, run, NAME, &template);
    let mut values = Vec::new();
    while let Some((item, mut size, padding)) = format.next(at)? {
        if values.len() >= RESULTS_MAX {
            return Err(RaisedError::text(lua, "stack overflow (too many results)"));
        }
        at += padding;
        if item == FormatItem::Text && size == 0 {
            let Some(Value::Number(given)) = values.pop() else {
                return Err(RaisedError::text(lua, "format 'c0' needs a previous size"));
            };
            size = usize::try_from(crate::convert::truncated(given)).map_err(|_| short())?;
        }
        let rest = data.get(at..).ok_or_else(short)?;
        let bytes = rest.get(..size).ok_or_else(short)?;
        match item {
            FormatItem::Padding => {}
            FormatItem::Integer { signed } => {
                values.push(Value::Number(read(format.bits(bytes), size, signed)));
            }
            FormatItem::Float => {
                let bits = u32::try_from(format.bits(bytes)).map_err(|_| short())?;
                values.push(Value::Number(f64::from(f32::from_bits(bits))));
            }
            FormatItem::Double => values.push(Value::Number(f64::from_bits(format.bits(bytes)))),
            FormatItem::Text => values.push(Value::String(run.meter.string(lua, bytes)?)),
            FormatItem::Line => {
                let Some(end) = memchr::memchr(0, rest) else {
                    return Err(RaisedError::text(lua, "unfinished string in data"));
                };
                let line = rest.get(..end).unwrap_or_default();
                values.push(Value::String(run.meter.string(lua, line)?));
                size = end + 1;
            }
        }
        at += size;
    }
    values.push(Value::Integer(i64::try_from(at + 1).unwrap_or(i64::MAX)));
    Ok(values.into())
}

/// The maximum number of values that one call returns. Lua's stack holds 8000.
pub(crate) const RESULTS_MAX: usize = 7000;

/// Converts the `low` bits of an integer of `size` bytes to a double.
#[allow(clippy::cast_precision_loss, reason = "Lua has doubles only")]
fn read(low: u64, size: usize, signed: bool) -> f64 {
    let unused = 64_usize.saturating_sub(size * 8);
    if signed && unused < 64 { (low.cast_signed() << unused >> unused) as f64 } else { low as f64 }
}

fn size(lua: &Lua, run: &RunState, args: &[Value]) -> mlua::Result<usize> {
    const NAME: &str = "size";
    let template = text(lua, args, 0, NAME)?;
    let mut format = FormatParser::new(lua, run, NAME, &template);
    let mut length = 0;
    while let Some((item, size, padding)) = format.next(length)? {
        match item {
            FormatItem::Line => {
                return Err(RaisedError::argument(lua, 1, NAME, "option 's' has no fixed size"));
            }
            FormatItem::Text if size == 0 => {
                return Err(RaisedError::argument(lua, 1, NAME, "option 'c0' has no fixed size"));
            }
            _ => length += padding + size,
        }
    }
    Ok(length)
}
