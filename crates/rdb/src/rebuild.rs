//! Generates the commands that recreate a value in Quorate, one command per piece of the value.

use quorate_api::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_api::{Args, CommandId, OwnedArgs, Span, command};

use crate::error::Cause;
use crate::piece::ValuePiece;
use crate::words;

/// Translates the pieces of one value into commands. The first command replaces whatever the key
/// holds.
#[derive(Debug)]
pub struct CommandBuilder<'a> {
    key: &'a [u8],
    deadline_ms: Option<u64>,
    has_begun: bool,
}

impl<'a> CommandBuilder<'a> {
    /// Creates a builder whose commands replace the value of `key`, which expires at `deadline_ms`.
    #[must_use]
    pub fn new(key: &'a [u8], deadline_ms: Option<u64>) -> Self {
        Self { key, deadline_ms, has_begun: false }
    }

    /// Creates a builder whose commands append to the existing value of `key`. An existing group,
    /// consumer or pending entry is updated.
    #[must_use]
    pub fn onto(key: &'a [u8], deadline_ms: Option<u64>) -> Self {
        Self { key, deadline_ms, has_begun: true }
    }

    /// Returns the command for the next piece, or `None` if the piece is not recreated. The command
    /// replies OK.
    ///
    /// # Errors
    /// The command would exceed a limit.
    pub fn command(&mut self, piece: &ValuePiece) -> Result<Option<OwnedArgs>, Cause> {
        within("the key", self.key.len(), KEY_BYTES_MAX)?;
        let deadline = self.deadline_ms.map(|ms| ms.to_string());
        let deadline = deadline.as_ref().map(String::as_bytes);
        match piece {
            ValuePiece::Producers(_) => Ok(None),
            ValuePiece::String(value) => {
                within("a string", value.len(), VALUE_BYTES_MAX)?;
                let expiry = deadline.into_iter().flat_map(|deadline| [b"PXAT", deadline]);
                Ok(Some(OwnedArgs::new([b"SET", self.key, value].into_iter().chain(expiry))))
            }
            _ => {
                let name = command::spec(CommandId::RestorePiece).name.as_bytes();
                let has_begun = std::mem::replace(&mut self.has_begun, true);
                let mode: &[u8] = if has_begun { b"APPEND" } else { b"REPLACE" };
                let mut line = ArgBuffer::new();
                let head = [name, self.key, deadline.unwrap_or(b"0"), mode];
                head.iter().for_each(|word| line.put(word));
                words::of(std::slice::from_ref(piece), &mut |word| line.put(word));
                line.finish().map(Some)
            }
        }
    }
}

fn within(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), Cause> {
    if bytes > bytes_max {
        return Err(Cause::TooLong { what, bytes: bytes as u64, bytes_max });
    }
    Ok(())
}

/// A buffer for the arguments of a command that is being built.
struct ArgBuffer {
    bytes: Vec<u8>,
    spans: Vec<Span>,
    longest: usize,
}

impl ArgBuffer {
    /// Creates a buffer in which a small collection fits without growing.
    fn new() -> Self {
        Self { bytes: Vec::with_capacity(1024), spans: Vec::with_capacity(64), longest: 0 }
    }

    fn put(&mut self, word: &[u8]) {
        let at = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let start = at(&self.bytes);
        self.bytes.extend_from_slice(word);
        self.spans.push(Span { start, end: at(&self.bytes) });
        self.longest = self.longest.max(word.len());
    }

    fn finish(self) -> Result<OwnedArgs, Cause> {
        // On the wire each argument has its length before it.
        const FRAME_BYTES: usize = 16;
        within("an element", self.longest, VALUE_BYTES_MAX)?;
        let bytes = self.bytes.len() + FRAME_BYTES * self.spans.len();
        within("the command for an element", bytes, COMMAND_BYTES_MAX)?;
        Ok(Args::new(&self.bytes, &self.spans).expect("the spans are of these bytes").into())
    }
}
