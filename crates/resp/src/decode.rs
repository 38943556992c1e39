//! Decodes requests incrementally. The decoder records the position of each argument instead of
//! copying it.
//!
//! A [`Decoder`] never scans the contents of a large argument, but skips from one length header to
//! the next. If a command arrives in many fragments, each fragment only costs parsing one extra
//! header. The decoder never panics, and enforces [`quorate_api::limits`].

use quorate_api::Span;
use quorate_api::limits::{
    ARGS_MAX, COMMAND_BYTES_MAX, INLINE_BYTES_MAX, REFUSED_BYTES_MAX, VALUE_BYTES_MAX,
};

use crate::inline;
use refused::DiscardProgress;
pub use refused::ExceededLimit;

mod refused;

/// The argument limit before AUTH, as in Redis. It limits an unauthenticated client's memory.
const STRANGER_ARGS_MAX: usize = 10;
/// The maximum size of an argument before AUTH, as in Redis.
const STRANGER_BULK_BYTES_MAX: usize = 16 * 1024;
/// The number of decimal digits that always fit in an `i64`.
const DIGITS_MAX: usize = 18;

/// Whether the client has logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthStatus {
    /// The client has logged in, or needs no password.
    Known,
    /// The client has not logged in, so only small commands are accepted.
    Stranger,
}

/// A malformed request. Nothing after it can be decoded, so the connection is closed after the
/// error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// `*` without a valid count.
    #[error("Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// `$` without a valid length.
    #[error("Protocol error: invalid bulk length")]
    BulkLength,
    /// An argument begins with this byte instead of `$`.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    Expected(u8),
    /// An argument is not followed by CR LF.
    #[error("Protocol error: expected CR LF after an argument")]
    Trailer,
    /// Too many arguments before AUTH.
    #[error("Protocol error: unauthenticated multibulk length")]
    StrangerMultibulk,
    /// Too large an argument before AUTH.
    #[error("Protocol error: unauthenticated bulk length")]
    StrangerBulk,
    /// The count after `*` is not terminated within the size limit.
    #[error("Protocol error: too big mbulk count string")]
    MultibulkDigits,
    /// The length after `$` is not terminated within the size limit.
    #[error("Protocol error: too big bulk count string")]
    BulkDigits,
    /// An inline command has no newline within the size limit.
    #[error("Protocol error: too big inline request")]
    Inline,
    /// An inline command with unbalanced quotes.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// All arguments together are too large.
    #[error("Protocol error: too big request")]
    Request,
}

/// The result of decoding the start of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeResult {
    /// The first `length` bytes are a command whose arguments lie in the input.
    Command {
        /// The size of the command in bytes.
        length: usize,
    },
    /// The first `length` bytes are an inline command whose arguments lie in [`Decoder::line`].
    Inline {
        /// The size of the command in bytes.
        length: usize,
    },
    /// The first `length` bytes are an empty command: an empty line, or `*0`.
    Nothing {
        /// The length of the empty command, which the caller must skip.
        length: usize,
    },
    /// The first `length` bytes belong to an oversized command, and more of that command follows.
    Refusing {
        /// The number of input bytes that the caller must discard.
        length: usize,
    },
    /// The first `length` bytes end an oversized command. The next command can be decoded.
    Refused {
        /// The number of input bytes that the caller must discard.
        length: usize,
        /// The limit that the command exceeds.
        why: ExceededLimit,
    },
    /// The command is incomplete, and is at least `needed` bytes long in total.
    Incomplete {
        /// A lower bound on the size of the command.
        needed: usize,
    },
}

/// The state of decoding one connection's bytes.
#[derive(Debug, Default)]
pub struct Decoder {
    /// How many arguments of the current command remain to be decoded, or 0 between commands.
    missing: usize,
    /// Bytes of the current command that are decoded already.
    at: usize,
    /// The arguments of the last inline command, unquoted.
    line: Vec<u8>,
    /// Set while the decoder skips the rest of an oversized command.
    refused: Option<DiscardProgress>,
}

/// The result of parsing the number in a `*` or `$` header.
enum ParsedLength {
    /// The number, and the offset of the first byte after the header.
    Is(i64, usize),
    /// The header is incomplete, because its CR LF has not arrived yet.
    Missing,
    /// The header does not contain a valid number.
    Bad,
}

impl Decoder {
    /// Creates a decoder that expects the start of a command.
    pub fn new() -> Self {
        Self::default()
    }

    /// The buffer that the spans of [`DecodeResult::Inline`] refer to.
    pub fn line(&self) -> &[u8] {
        &self.line
    }

    /// Decodes the command at the start of `input` and puts its arguments into `spans`.
    ///
    /// After [`DecodeResult::Incomplete`], `input` must begin with the same bytes and `spans` be
    /// untouched at the next call; otherwise the next call begins a new command.
    ///
    /// # Errors
    /// The request is malformed.
    pub fn decode(
        &mut self,
        input: &[u8],
        spans: &mut Vec<Span>,
        auth_status: AuthStatus,
    ) -> Result<DecodeResult, ProtocolError> {
        if self.refused.is_some() {
            return self.throw_away(input);
        }
        if self.missing == 0 {
            match input.first() {
                None => return Ok(DecodeResult::Incomplete { needed: 1 }),
                Some(b'*') => {}
                Some(_) => return self.decode_inline(input, spans),
            }
            spans.clear();
            let (count, next) = match length(input, 1) {
                ParsedLength::Is(count, next) => (count, next),
                ParsedLength::Missing => {
                    return unfinished(input, 1, ProtocolError::MultibulkDigits);
                }
                ParsedLength::Bad => return Err(ProtocolError::MultibulkLength),
            };
            let Ok(count) = usize::try_from(count) else {
                return Ok(DecodeResult::Nothing { length: next });
            };
            if count == 0 {
                return Ok(DecodeResult::Nothing { length: next });
            }
            if count > ARGS_MAX {
                return Err(ProtocolError::MultibulkLength);
            }
            if auth_status == AuthStatus::Stranger && count > STRANGER_ARGS_MAX {
                return Err(ProtocolError::StrangerMultibulk);
            }
            (self.missing, self.at) = (count, next);
        }
        self.decode_arguments(input, spans, auth_status)
    }

    /// Decodes the remaining arguments of a multibulk request whose count has been parsed.
    fn decode_arguments(
        &mut self,
        input: &[u8],
        spans: &mut Vec<Span>,
        auth_status: AuthStatus,
    ) -> Result<DecodeResult, ProtocolError> {
        while self.missing > 0 {
            match input.get(self.at) {
                None => return Ok(DecodeResult::Incomplete { needed: self.at + 1 }),
                Some(b'$') => {}
                Some(&other) => return Err(ProtocolError::Expected(other)),
            }
            let (bytes, start) = match length(input, self.at + 1) {
                ParsedLength::Is(bytes, start) => (bytes, start),
                ParsedLength::Missing => {
                    return unfinished(input, self.at + 1, ProtocolError::BulkDigits);
                }
                ParsedLength::Bad => return Err(ProtocolError::BulkLength),
            };
            let bytes = usize::try_from(bytes).map_err(|_| ProtocolError::BulkLength)?;
            if bytes > REFUSED_BYTES_MAX {
                return Err(ProtocolError::BulkLength);
            }
            if auth_status == AuthStatus::Stranger && bytes > STRANGER_BULK_BYTES_MAX {
                return Err(ProtocolError::StrangerBulk);
            }
            let end = start + bytes;
            if bytes > VALUE_BYTES_MAX || end > COMMAND_BYTES_MAX {
                let large = bytes > VALUE_BYTES_MAX;
                self.refuse(if large {
                    ExceededLimit::Argument { bytes }
                } else {
                    ExceededLimit::Command
                });
                return self.throw_away(input);
            }
            match input.get(end..end + 2) {
                None => return Ok(DecodeResult::Incomplete { needed: end + 2 }),
                Some(b"\r\n") => {}
                Some(_) => return Err(ProtocolError::Trailer),
            }
            spans.push(span(start, end)?);
            self.at = end + 2;
            self.missing -= 1;
        }
        let length = std::mem::take(&mut self.at);
        Ok(DecodeResult::Command { length })
    }

    /// Decodes an inline command: one line of words, as typed into telnet.
    fn decode_inline(
        &mut self,
        input: &[u8],
        spans: &mut Vec<Span>,
    ) -> Result<DecodeResult, ProtocolError> {
        let fresh = input.get(self.at..).unwrap_or_default();
        let Some(newline) = fresh.iter().position(|byte| *byte == b'\n') else {
            if input.len() > INLINE_BYTES_MAX {
                return Err(ProtocolError::Inline);
            }
            self.at = input.len();
            return Ok(DecodeResult::Incomplete { needed: input.len() + 1 });
        };
        let newline = std::mem::take(&mut self.at) + newline;
        if newline > INLINE_BYTES_MAX {
            return Err(ProtocolError::Inline);
        }
        let line = input.get(..newline).unwrap_or_default();
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        inline::split(line, &mut self.line, spans).map_err(|_| ProtocolError::Quotes)?;
        let length = newline + 1;
        Ok(if spans.is_empty() {
            DecodeResult::Nothing { length }
        } else {
            DecodeResult::Inline { length }
        })
    }
}

/// Handles an unterminated header: requests more input, or fails if the header is too long.
fn unfinished(
    input: &[u8],
    at: usize,
    too_long: ProtocolError,
) -> Result<DecodeResult, ProtocolError> {
    if input.len() - at.min(input.len()) > INLINE_BYTES_MAX {
        return Err(too_long);
    }
    Ok(DecodeResult::Incomplete { needed: input.len() + 1 })
}

fn span(start: usize, end: usize) -> Result<Span, ProtocolError> {
    match (u32::try_from(start), u32::try_from(end)) {
        (Ok(start), Ok(end)) => Ok(Span { start, end }),
        _ => Err(ProtocolError::Request),
    }
}

/// Reads the number at `at` and the CR LF after it.
#[inline]
fn length(input: &[u8], at: usize) -> ParsedLength {
    let digits = input.get(at..).unwrap_or_default();
    // Nearly every header has one or two digits.
    match digits {
        [one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            return ParsedLength::Is(i64::from(one - b'0'), at + 3);
        }
        [ten @ b'1'..=b'9', one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            return ParsedLength::Is(i64::from(ten - b'0') * 10 + i64::from(one - b'0'), at + 4);
        }
        _ => {}
    }
    longer_length(digits, at)
}

/// Parses a header number of any length. `digits` begins at offset `at` of the input.
fn longer_length(digits: &[u8], at: usize) -> ParsedLength {
    let mut value = 0_i64;
    for (count, &byte) in digits.iter().enumerate().take(DIGITS_MAX) {
        match byte {
            b'0'..=b'9' => value = value * 10 + i64::from(byte - b'0'),
            b'\r' => {
                // Redis refuses leading zeros, and so do we.
                let padded = count > 1 && digits.first() == Some(&b'0');
                return match digits.get(count + 1) {
                    _ if count == 0 || padded => ParsedLength::Bad,
                    Some(b'\n') => ParsedLength::Is(value, at + count + 2),
                    Some(_) => ParsedLength::Bad,
                    None => ParsedLength::Missing,
                };
            }
            _ => return odd_length(digits, at),
        }
    }
    odd_length(digits, at)
}

/// Parses a header number that is negative, very long, incomplete or malformed.
#[cold]
fn odd_length(digits: &[u8], at: usize) -> ParsedLength {
    let Some(end) = digits.iter().position(|byte| *byte == b'\r') else {
        return ParsedLength::Missing;
    };
    let text = digits.get(..end).unwrap_or_default();
    match (integer(text), digits.get(end + 1)) {
        (Some(value), Some(b'\n')) => ParsedLength::Is(value, at + end + 2),
        (Some(_), None) => ParsedLength::Missing,
        _ => ParsedLength::Bad,
    }
}

/// Parses an integer like Redis' `string2ll`: no plus sign, leading zeros or spaces.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        [b'0'] => text.len() == 1,
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    canonical.then(|| str::from_utf8(text).ok()?.parse().ok()).flatten()
}

#[cfg(test)]
mod tests;
