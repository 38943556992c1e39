//! An RDB file.

use std::io::{self, Write};

use super::value::{Encoder, Outline};
use super::{Target, WriteError, put_number, put_string};
use crate::crc;
use crate::format::opcode;
use crate::piece::{Key, Piece};

/// Bytes that are gathered for one write.
const BUFFER_BYTES: usize = 64 * 1024;

/// Writes a file. It holds one piece, and the pending entries of one consumer group.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    target: Target,
    buffer: Vec<u8>,
    /// Of all that has left the buffer.
    crc: u64,
    db: Option<u64>,
    /// The value that is being written, and the outline of its pieces so far.
    value: Option<(Encoder, Outline)>,
}

impl<W: Write> Writer<W> {
    /// Begins a file for `target`.
    pub fn new(out: W, target: Target) -> Self {
        let buffer = target.version().to_string().into_bytes();
        Self { out, target, buffer, crc: 0, db: None, value: None }
    }

    /// Adds a fact about the file. A server ignores those that it does not know.
    pub fn aux(&mut self, name: &str, value: &str) {
        self.opcode(opcode::AUX);
        put_string(&mut self.buffer, name.as_bytes());
        put_string(&mut self.buffer, value.as_bytes());
    }

    /// Adds a function library.
    ///
    /// # Errors
    /// The output has failed.
    pub fn library(&mut self, code: &[u8]) -> io::Result<()> {
        self.opcode(opcode::LIBRARY);
        put_string(&mut self.buffer, code);
        self.flush_from(BUFFER_BYTES)
    }

    /// Begins a key. The same pieces that `outline` has counted must follow.
    ///
    /// # Errors
    /// The target has no form for the value.
    pub fn key(&mut self, key: &Key, outline: Outline) -> Result<(), WriteError> {
        if let Some(what) = outline.lacks_form(self.target) {
            return Err(WriteError::NoForm { db: key.db, name: key.name.clone(), what });
        }
        if self.db.replace(key.db) != Some(key.db) {
            self.opcode(opcode::DATABASE);
            put_number(&mut self.buffer, key.db);
        }
        if let Some(deadline_ms) = key.deadline_ms {
            self.opcode(opcode::DEADLINE_MS);
            self.buffer.extend(deadline_ms.to_le_bytes());
        }
        let encoder = Encoder::new(outline, self.target);
        self.opcode(encoder.form());
        put_string(&mut self.buffer, &key.name);
        encoder.begin(&mut self.buffer);
        self.value = Some((encoder, Outline::default()));
        Ok(())
    }

    /// Adds the next piece of the last key.
    ///
    /// # Errors
    /// The output has failed.
    ///
    /// # Panics
    /// No key was begun.
    pub fn piece(&mut self, piece: &Piece) -> io::Result<()> {
        let (encoder, written) = self.value.as_mut().expect("a piece follows its key");
        encoder.piece(piece, &mut self.buffer);
        written.add(piece);
        self.flush_from(BUFFER_BYTES)
    }

    /// Ends the file, and returns the output.
    ///
    /// # Errors
    /// The output has failed.
    pub fn finish(mut self) -> io::Result<W> {
        self.opcode(opcode::END);
        self.flush_from(0)?;
        self.out.write_all(&self.crc.to_le_bytes())?;
        Ok(self.out)
    }

    /// Ends the last value, and begins something else.
    fn opcode(&mut self, opcode: u8) {
        if let Some((mut encoder, written)) = self.value.take() {
            assert!(encoder.outline == written, "a value's pieces are those of its outline");
            encoder.end(&mut self.buffer);
        }
        self.buffer.push(opcode);
    }

    fn flush_from(&mut self, bytes: usize) -> io::Result<()> {
        if self.buffer.len() >= bytes {
            self.crc = crc::update(self.crc, &self.buffer);
            self.out.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }
}
