//! Converts the binary form to JSON text of bounded size.

use std::fmt::Write;

use crate::budget::Budget;
use crate::error::Error;
use crate::limits::TEXT_BYTES_MAX;
use crate::number::Number;
use crate::value::{Content, Value};

/// The formatting options of `JSON.GET`, and the output limit. The default prints compact text.
#[derive(Clone, Copy, Debug)]
pub struct PrintOptions<'a> {
    /// `INDENT`: printed at the start of a line, once per nesting level.
    pub indent: &'a [u8],
    /// `NEWLINE`: printed between lines.
    pub newline: &'a [u8],
    /// `SPACE`: printed after the colon of a member.
    pub space: &'a [u8],
    /// The maximum size of the text. [`TEXT_BYTES_MAX`] also applies.
    pub bytes_max: usize,
}

impl Default for PrintOptions<'_> {
    fn default() -> Self {
        Self { indent: b"", newline: b"", space: b"", bytes_max: TEXT_BYTES_MAX }
    }
}

/// Prints a value. Parsing the compact text reproduces the same binary form.
pub fn print(
    value: Value<'_>,
    options: PrintOptions<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>, Error> {
    let mut printer = Printer::new(options, budget);
    printer.value(value)?;
    Ok(printer.finish())
}

pub(crate) struct Printer<'a> {
    text: Vec<u8>,
    options: PrintOptions<'a>,
    depth: usize,
    /// Whether the innermost open container has no items yet.
    is_empty: bool,
    /// A reusable buffer for the text of a number.
    digits: String,
    pub(crate) budget: &'a mut Budget,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(mut options: PrintOptions<'a>, budget: &'a mut Budget) -> Self {
        options.bytes_max = options.bytes_max.min(TEXT_BYTES_MAX);
        Self { text: Vec::new(), options, depth: 0, is_empty: true, digits: String::new(), budget }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.text
    }

    pub(crate) fn value(&mut self, value: Value<'_>) -> Result<(), Error> {
        self.budget.charge_visits(1)?;
        match value.content() {
            Content::Null => self.push(b"null"),
            Content::Boolean(true) => self.push(b"true"),
            Content::Boolean(false) => self.push(b"false"),
            Content::Number(number) => self.number(number),
            Content::String(string) => self.string(string),
            Content::Array(mut elements) => self.array(&mut elements),
            Content::Object(members) => {
                self.open(b"{")?;
                for (name, value) in members {
                    self.start_member(name)?;
                    self.value(value)?;
                }
                self.close(b"}")
            }
        }
    }

    pub(crate) fn array(
        &mut self,
        values: &mut dyn Iterator<Item = Value<'_>>,
    ) -> Result<(), Error> {
        self.open(b"[")?;
        for value in values {
            self.start_item()?;
            self.value(value)?;
        }
        self.close(b"]")
    }

    pub(crate) fn open(&mut self, bracket: &[u8]) -> Result<(), Error> {
        self.depth += 1;
        self.is_empty = true;
        self.push(bracket)
    }

    pub(crate) fn close(&mut self, bracket: &[u8]) -> Result<(), Error> {
        self.depth -= 1;
        if !self.is_empty {
            self.start_line()?;
        }
        self.is_empty = false;
        self.push(bracket)
    }

    pub(crate) fn start_member(&mut self, name: &[u8]) -> Result<(), Error> {
        self.start_item()?;
        self.string(name)?;
        self.push(b":")?;
        self.push(self.options.space)
    }

    fn start_item(&mut self) -> Result<(), Error> {
        if !self.is_empty {
            self.push(b",")?;
        }
        self.is_empty = false;
        self.start_line()
    }

    fn start_line(&mut self) -> Result<(), Error> {
        self.push(self.options.newline)?;
        if !self.options.indent.is_empty() {
            self.budget.charge_visits(self.depth)?;
            for _ in 0..self.depth {
                self.push(self.options.indent)?;
            }
        }
        Ok(())
    }

    fn number(&mut self, number: Number) -> Result<(), Error> {
        if let Number::Double(_) = number {
            self.budget.charge_slow_steps(1)?;
        }
        let mut digits = std::mem::take(&mut self.digits);
        digits.clear();
        write!(digits, "{number}").expect("writing to a string succeeds");
        self.push(digits.as_bytes())?;
        self.digits = digits;
        Ok(())
    }

    fn string(&mut self, string: &[u8]) -> Result<(), Error> {
        // Order matters: a small budget must interrupt before a long string is scanned.
        self.budget.charge_bytes(string.len())?;
        self.push(b"\"")?;
        for run in string.split_inclusive(|&byte| needs_escape(byte)) {
            match run {
                [plain @ .., last] if needs_escape(*last) => {
                    self.push(plain)?;
                    self.escape(*last)?;
                }
                _ => self.push(run)?,
            }
        }
        self.push(b"\"")
    }

    fn escape(&mut self, byte: u8) -> Result<(), Error> {
        self.budget.charge_visits(1)?;
        match byte {
            b'"' | b'\\' => self.push(&[b'\\', byte]),
            0x08 => self.push(b"\\b"),
            0x0c => self.push(b"\\f"),
            b'\n' => self.push(b"\\n"),
            b'\r' => self.push(b"\\r"),
            b'\t' => self.push(b"\\t"),
            _ => {
                self.push(b"\\u00")?;
                self.push(&[hex_digit(byte / 16), hex_digit(byte % 16)])
            }
        }
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if bytes.len() > self.options.bytes_max - self.text.len() {
            return Err(Error::TextTooLarge(self.options.bytes_max));
        }
        self.budget.charge_bytes(bytes.len())?;
        self.text.extend_from_slice(bytes);
        Ok(())
    }
}

fn needs_escape(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

fn hex_digit(nibble: u8) -> u8 {
    if nibble < 10 { b'0' + nibble } else { b'a' + nibble - 10 }
}
