//! Reads the symbols, terms and quoted strings of a query.

use super::Dialect;
use crate::error::{Error, quote};
use crate::text::is_space;

/// The closing quote of a phrase in single quotes must follow within this many bytes.
const SINGLE_QUOTED_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    /// The unread part of the query.
    pub(super) rest: &'a [u8],
    /// Dialect 1 ignores apostrophes in text, which redis-om puts around its words.
    pub(super) skips_apostrophes: bool,
    /// Dialect 2 accepts a phrase in single quotes.
    has_single_quotes: bool,
    query_bytes: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(query: &'a [u8], dialect: Dialect) -> Self {
        let has_single_quotes = dialect == Dialect::Two;
        Self { rest: query, skips_apostrophes: false, has_single_quotes, query_bytes: query.len() }
    }

    /// Skips whitespace and the punctuation that Redis ignores, and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.rest.first()?;
            let is_ignored = match byte {
                b'.' | b',' | b'/' | b'?' | b'#' | b'&' | b'^' | b'`' => true,
                b'\\' => !starts_with_escape(self.rest),
                b'\'' => self.skips_apostrophes,
                b'_' => term_bytes(self.rest) == 1 && !self.rest.starts_with(b"_*"),
                _ => is_space(byte),
            };
            if !is_ignored {
                return Some(byte);
            }
            self.take(1);
        }
    }

    /// Like `peek`, but also skips prose punctuation that is meaningful only inside a clause.
    pub(super) fn skip_punctuation(&mut self) {
        while matches!(self.peek(), Some(b'!' | b'\'' | b';' | b'+')) {
            let mut ahead = *self;
            if ahead.single_quoted().is_some() {
                break;
            }
            self.take(1);
        }
    }

    /// Reads a phrase in single quotes. An apostrophe starts one only if a word follows, and if
    /// another apostrophe ends a word before the next operator.
    pub(super) fn single_quoted(&mut self) -> Option<&'a [u8]> {
        let inner = self.rest.strip_prefix(b"'").filter(|_| self.has_single_quotes)?;
        let starts_word = |text: &[u8]| {
            text.first().is_some_and(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii())
        };
        if !starts_word(inner) {
            return None;
        }
        let bytes = inner.iter().take(SINGLE_QUOTED_BYTES_MAX);
        let mut bytes = bytes.take_while(|byte| !b"()|@{}\"".contains(byte)).enumerate();
        let (end, _) =
            bytes.find(|(at, byte)| **byte == b'\'' && !starts_word(inner.split_at(at + 1).1))?;
        self.take(end + 2);
        inner.get(..end)
    }

    /// Consumes an apostrophe that joins the previous term to another term.
    pub(super) fn accept_inner_apostrophe(&mut self) -> bool {
        let after = self.rest.strip_prefix(b"'").unwrap_or_default();
        term_bytes(after) > 0 && self.accept_adjacent("'")
    }

    pub(super) fn at_group_end(&mut self) -> bool {
        self.skip_punctuation();
        matches!(self.peek(), None | Some(b')' | b'='))
    }

    fn take(&mut self, bytes: usize) -> &'a [u8] {
        self.rest.split_off(..bytes).unwrap_or_default()
    }

    /// Consumes `symbol` if it is the next token.
    pub(super) fn accept(&mut self, symbol: &str) -> bool {
        self.peek();
        self.accept_adjacent(symbol)
    }

    /// Consumes `symbol` if it follows without whitespace.
    pub(super) fn accept_adjacent(&mut self, symbol: &str) -> bool {
        let found = self.rest.starts_with(symbol.as_bytes());
        if found {
            self.take(symbol.len());
        }
        found
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Result<(), Error> {
        if self.accept(symbol) { Ok(()) } else { Err(self.expected(&format!("`{symbol}`"))) }
    }

    /// Consumes the next term if it equals `keyword`, ignoring case.
    pub(super) fn accept_keyword(&mut self, keyword: &str) -> bool {
        self.peek();
        let mut ahead = *self;
        let found = ahead.take(term_bytes(self.rest)).eq_ignore_ascii_case(keyword.as_bytes());
        if found {
            *self = ahead;
        }
        found
    }

    /// Reads an adjacent term or number, whichever is longer, without removing its escapes.
    pub(super) fn term(&mut self) -> Result<&'a [u8], Error> {
        match term_bytes(self.rest).max(number_bytes(self.rest)) {
            0 => Err(self.expected("a term, with its punctuation escaped by backslashes")),
            bytes => Ok(self.take(bytes)),
        }
    }

    /// Skips to the next numeric operand. Unlike [`Self::peek`], this never skips a decimal point.
    pub(super) fn skip_to_operand(&mut self) {
        self.take(self.rest.iter().take_while(|byte| is_space(**byte) || **byte == b',').count());
    }

    /// Reads the rest of a string after its opening quote, without removing its escapes.
    pub(super) fn quoted(&mut self) -> Result<&'a [u8], Error> {
        let mut bytes = 0;
        while let Some(byte) = self.rest.get(bytes) {
            if *byte == b'"' {
                let string = self.take(bytes);
                self.take(1);
                return Ok(string);
            }
            bytes += if *byte == b'\\' { 2 } else { 1 };
        }
        Err(self.expected("a closing quote"))
    }

    pub(super) fn expected(&self, expected: &str) -> Error {
        let offset = self.query_bytes - self.rest.len();
        let near = quote(self.rest);
        Error::invalid(format!("Syntax error at offset {offset} near {near}: expected {expected}"))
    }
}

fn starts_with_escape(text: &[u8]) -> bool {
    matches!(text, [b'\\', byte, ..] if byte.is_ascii_punctuation() || is_space(*byte))
}

/// Returns the length of the term at the start of `text`, or 0.
fn term_bytes(text: &[u8]) -> usize {
    let mut bytes = 0;
    while let Some(rest @ [byte, ..]) = text.get(bytes..) {
        if starts_with_escape(rest) {
            bytes += 2;
        } else if byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii() {
            bytes += 1;
        } else {
            break;
        }
    }
    bytes
}

/// Returns the length of the number at the start of `text`, or 0. The minus sign of a number is not
/// a negation, so `u-1` consists of the terms `u` and `-1`.
pub(super) fn number_bytes(text: &[u8]) -> usize {
    const PARTS: [&[&str]; 3] = [&["", "-"], &["."], &["e", "E", "e-", "E-", "e+", "E+"]];
    let mut rest = text;
    for markers in PARTS {
        for marker in markers {
            let after = rest.strip_prefix(marker.as_bytes()).unwrap_or_default();
            let digits = after.iter().take_while(|byte| byte.is_ascii_digit()).count();
            if digits > 0 {
                rest = after.split_at(digits).1;
                break;
            }
        }
        if rest.len() == text.len() {
            break;
        }
    }
    text.len() - rest.len()
}

/// Removes each backslash that escapes punctuation or whitespace.
pub(super) fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut unescaped = Vec::with_capacity(text.len());
    while !text.is_empty() {
        if starts_with_escape(text) {
            text.split_off_first();
        }
        unescaped.extend(text.split_off_first());
    }
    unescaped
}
