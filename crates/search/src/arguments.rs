//! Reads keywords, numbers and counted lists from the arguments of a command.

use crate::error::{Error, check_limit, quote};
use crate::limits::{ARGUMENTS_BYTES_MAX, LIST_ITEMS_MAX};

/// The arguments that have not been read yet.
pub(crate) struct Arguments<'a>(&'a [&'a [u8]]);

impl<'a> Arguments<'a> {
    pub(crate) fn new(arguments: &'a [&'a [u8]]) -> Result<Self, Error> {
        let mut bytes = 0;
        for argument in arguments {
            bytes += argument.len().max(1);
            check_limit(bytes, "the size of the arguments in bytes", ARGUMENTS_BYTES_MAX)?;
        }
        Ok(Self(arguments))
    }

    pub(crate) fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Consumes the next argument if it equals `keyword`, ignoring case.
    pub(crate) fn accept(&mut self, keyword: &str) -> bool {
        let next = self.0.first().copied().unwrap_or_default();
        next.eq_ignore_ascii_case(keyword.as_bytes()) && self.next().is_some()
    }

    /// Reads a required value of `option`.
    pub(crate) fn value(&mut self, option: &str) -> Result<&'a [u8], Error> {
        self.next().ok_or_else(|| {
            Error::invalid(format!("Bad arguments for {option}: a value is missing; add it"))
        })
    }

    pub(crate) fn integer(&mut self, option: &str) -> Result<usize, Error> {
        integer(self.value(option)?, option)
    }

    pub(crate) fn number(&mut self, option: &str) -> Result<f64, Error> {
        number(self.value(option)?, option)
    }

    /// Reads a count, followed by that many arguments.
    pub(crate) fn list(&mut self, option: &str) -> Result<&'a [&'a [u8]], Error> {
        let count = self.integer(option)?;
        check_limit(count, &format!("the count of {option}"), LIST_ITEMS_MAX)?;
        self.0.split_off(..count).ok_or_else(|| {
            Error::invalid(format!(
                "Bad arguments for {option}: fewer than {count} values follow; correct the count"
            ))
        })
    }
}

pub(crate) fn bad_value(value: &[u8], option: &str, expected: &str) -> Error {
    Error::invalid(format!("Bad arguments for {option}: found {}; use {expected}", quote(value)))
}

pub(crate) fn unsupported_option(option: &[u8], context: &str) -> Error {
    Error::unsupported(&format!("the {context} option {}", quote(option)), "remove the option")
}

pub(crate) fn integer(text: &[u8], option: &str) -> Result<usize, Error> {
    let parsed = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| bad_value(text, option, "a non-negative integer"))
}

pub(crate) fn number(text: &[u8], option: &str) -> Result<f64, Error> {
    parse_number(text).ok_or_else(|| bad_value(text, option, "a number"))
}

/// Parses a decimal number or an infinity. Like Redis, rejects NaN, overflow and underflow.
pub(crate) fn parse_number(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    if number == 0.0 || number.is_infinite() {
        let mut mantissa = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
        if mantissa.any(|byte| matches!(byte, b'1'..=b'9')) {
            return None;
        }
    }
    if number.is_nan() { None } else { Some(number) }
}
