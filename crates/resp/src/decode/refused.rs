//! Skips commands that are well-formed but too large. Their bytes are discarded as they arrive, so
//! that the client can finish sending, read the error, and keep using the connection.

use quorate_api::limits::REFUSED_BYTES_MAX;

use super::{DecodeResult, Decoder, ParsedLength, ProtocolError, length, unfinished};

/// Why the decoder refuses a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    /// An argument exceeds the maximum size of a value.
    Argument {
        /// The length of the argument.
        bytes: usize,
    },
    /// All arguments together are too large.
    Command,
}

/// The progress of discarding a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiscardProgress {
    why: ExceededLimit,
    /// The number of bytes to discard before the next argument's header.
    left: usize,
    /// The sum of the lengths in the argument headers that have been skipped so far.
    bytes: usize,
}

impl Decoder {
    /// Discards the rest of the current command.
    pub(super) fn refuse(&mut self, why: ExceededLimit) {
        if self.missing > 0 && self.refused.is_none() {
            self.refused =
                Some(DiscardProgress { why, left: std::mem::take(&mut self.at), bytes: 0 });
        }
    }

    /// Skips the rest of a refused command.
    pub(super) fn throw_away(&mut self, input: &[u8]) -> Result<DecodeResult, ProtocolError> {
        let mut at = 0;
        while let Some(refused) = &mut self.refused {
            let here = refused.left.min(input.len() - at);
            refused.left -= here;
            at += here;
            if refused.left == 0 && self.missing == 0 {
                let why = refused.why;
                self.refused = None;
                return Ok(DecodeResult::Refused { length: at, why });
            }
            if at == input.len() {
                break;
            }
            if input.get(at) != Some(&b'$') {
                return Err(ProtocolError::Expected(input.get(at).copied().unwrap_or_default()));
            }
            let (bytes, next) = match length(input, at + 1) {
                ParsedLength::Is(bytes, next) => (bytes, next),
                ParsedLength::Missing if at > 0 => break,
                ParsedLength::Missing => return unfinished(input, 1, ProtocolError::BulkDigits),
                ParsedLength::Bad => return Err(ProtocolError::BulkLength),
            };
            let bytes = usize::try_from(bytes).map_err(|_| ProtocolError::BulkLength)?;
            refused.bytes = refused.bytes.saturating_add(bytes);
            if refused.bytes > REFUSED_BYTES_MAX {
                return Err(ProtocolError::Request);
            }
            (refused.left, at) = (bytes + b"\r\n".len(), next);
            self.missing -= 1;
        }
        Ok(if at > 0 {
            DecodeResult::Refusing { length: at }
        } else {
            DecodeResult::Incomplete { needed: 1 }
        })
    }
}
