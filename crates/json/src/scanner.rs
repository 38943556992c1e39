//! Reads the tokens that JSON text and paths share: strings, numbers and keywords.

use std::borrow::Cow;

use crate::encoder::Encoder;
use crate::error::{Error, SyntaxError};
use crate::format;
use crate::limits::NUMBER_BYTES_MAX;
use crate::number::Number;

/// The language being read. Paths additionally allow single quotes and raw control characters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InputSyntax {
    Json,
    Path,
}

pub(crate) struct Scanner<'a> {
    rest: &'a [u8],
    total_bytes: usize,
    language: InputSyntax,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8], language: InputSyntax) -> Self {
        Self { rest: text, total_bytes: text.len(), language }
    }

    /// Creates a syntax error at the current position.
    pub(crate) fn expected(&self, expected: &'static str) -> Error {
        let error = SyntaxError { offset: self.total_bytes - self.rest.len(), expected };
        match self.language {
            InputSyntax::Json => Error::InvalidJson(error),
            InputSyntax::Path => Error::InvalidPath(error),
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    /// Skips whitespace and consumes `token` if it is next.
    pub(crate) fn accept(&mut self, token: &str) -> bool {
        self.peek();
        self.accept_adjacent(token)
    }

    /// Consumes `token`, or fails with a description of the valid input.
    pub(crate) fn require(&mut self, token: &str, expected: &'static str) -> Result<(), Error> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(expected)) }
    }

    fn accept_adjacent(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(token.as_bytes()) else { return false };
        self.rest = rest;
        true
    }

    pub(crate) fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().position(|&byte| !accepts(byte)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Reads any value other than an array or object, and encodes it.
    pub(crate) fn scalar(&mut self, encoder: &mut Encoder) -> Result<(), Error> {
        match self.peek() {
            Some(b'"' | b'\'') => encoder.string(&self.string()?),
            Some(b'-' | b'0'..=b'9') => encoder.number(self.number()?),
            _ if self.accept("true") => encoder.boolean(true),
            _ if self.accept("false") => encoder.boolean(false),
            _ if self.accept("null") => encoder.raw(&[format::NULL]),
            _ => Err(self.expected("value")),
        }
    }

    /// Reads a number. `-0` and integers beyond 64 bits become doubles, as in Redis.
    pub(crate) fn number(&mut self) -> Result<Number, Error> {
        let start = self.rest;
        self.accept_adjacent("-");
        if !self.accept_adjacent("0") {
            self.digits()?;
        }
        if self.accept_adjacent(".") {
            self.digits()?;
        }
        if self.accept_adjacent("e") || self.accept_adjacent("E") {
            if !self.accept_adjacent("+") {
                self.accept_adjacent("-");
            }
            self.digits()?;
        }
        let (text, _) = start.split_at(start.len() - self.rest.len());
        if text.len() > NUMBER_BYTES_MAX {
            return Err(self.expected("a number with fewer digits"));
        }
        let text = str::from_utf8(text).expect("a number is ASCII");
        if text != "-0"
            && let Some(integer) = text.parse().ok().and_then(Number::from_integer)
        {
            return Ok(integer);
        }
        let double = text.parse().ok().and_then(Number::from_double);
        double.ok_or_else(|| self.expected("a number within the range of a double"))
    }

    fn digits(&mut self) -> Result<(), Error> {
        if self.take_while(|byte| byte.is_ascii_digit()).is_empty() {
            return Err(self.expected("a digit"));
        }
        Ok(())
    }

    /// Reads a quoted string. The result borrows from the input unless it contains escapes.
    pub(crate) fn string(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        let quote = if self.language == InputSyntax::Path && self.accept("'") {
            b'\''
        } else {
            self.require("\"", "a string in double quotes")?;
            b'"'
        };
        let mut string = Cow::Borrowed(self.unescaped(quote)?);
        while self.accept_adjacent("\\") {
            let buffer = string.to_mut();
            buffer.extend_from_slice(self.escape()?.encode_utf8(&mut [0; 4]).as_bytes());
            buffer.extend_from_slice(self.unescaped(quote)?);
        }
        let Some(rest) = self.rest.strip_prefix(&[quote]) else {
            return Err(self.expected("a closing quote or an escaped control character"));
        };
        self.rest = rest;
        Ok(string)
    }

    fn unescaped(&mut self, quote: u8) -> Result<&'a [u8], Error> {
        let lowest = if self.language == InputSyntax::Json { b' ' } else { 0 };
        let run = self.take_while(|byte| byte >= lowest && byte != quote && byte != b'\\');
        self.check_utf8(run)?;
        Ok(run)
    }

    pub(crate) fn check_utf8(&self, bytes: &[u8]) -> Result<(), Error> {
        str::from_utf8(bytes).map_err(|_| self.expected("valid UTF-8 in the text that ends"))?;
        Ok(())
    }

    fn escape(&mut self) -> Result<char, Error> {
        if self.accept_adjacent("u") {
            return self.unicode_escape();
        }
        let character = match self.rest.first() {
            Some(&byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'\'') if self.language == InputSyntax::Path => '\'',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => return Err(self.expected("a valid escape sequence")),
        };
        self.rest = self.rest.split_at(1).1;
        Ok(character)
    }

    fn unicode_escape(&mut self) -> Result<char, Error> {
        let mut code = self.code_unit()?;
        if (0xd800..0xdc00).contains(&code) && self.accept_adjacent("\\u") {
            let low = self.code_unit()?;
            if (0xdc00..0xe000).contains(&low) {
                code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
            }
        }
        char::from_u32(code).ok_or_else(|| self.expected("a complete surrogate pair"))
    }

    fn code_unit(&mut self) -> Result<u32, Error> {
        let invalid = || self.expected("four hexadecimal digits");
        let (digits, rest) = self.rest.split_at_checked(4).ok_or_else(invalid)?;
        let mut code = 0;
        for &digit in digits {
            code = code * 16 + char::from(digit).to_digit(16).ok_or_else(invalid)?;
        }
        self.rest = rest;
        Ok(code)
    }
}
