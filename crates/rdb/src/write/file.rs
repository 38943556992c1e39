//! Writes an RDB file incrementally.

use super::stream::{self, GroupPart};
use super::value::{Encoder, ValueSummary};
use super::{Target, UnsupportedValue, put_number, put_string};
use crate::crc;
use crate::format::{BROKEN_OFF, Version, opcode};
use crate::piece::{KeyMeta, ValuePiece};

/// Encodes an RDB file, and buffers the bytes until the caller takes them.
#[derive(Debug)]
pub struct Writer {
    target: Target,
    buffer: Vec<u8>,
    /// The checksum of all bytes that the caller has taken.
    crc: u64,
    db: Option<u64>,
    /// The encoder of the value that is being written, and a summary of its pieces written so far.
    value: Option<(Encoder, ValueSummary)>,
}

impl Writer {
    /// Begins a file for `target`.
    #[must_use]
    pub fn new(target: Target) -> Self {
        let version = match target {
            Target::Any | Target::Redis7 => Version::Redis(10),
            Target::Redis => Version::Redis(12),
            Target::Valkey => Version::Valkey(Version::VALKEY),
        };
        Self { target, buffer: version.to_string().into_bytes(), crc: 0, db: None, value: None }
    }

    /// Adds an auxiliary metadata field. Servers ignore the fields that they do not know.
    pub fn aux(&mut self, name: &str, value: &str) {
        self.opcode(opcode::AUX);
        put_string(&mut self.buffer, name.as_bytes());
        put_string(&mut self.buffer, value.as_bytes());
    }

    /// Adds a function library.
    pub fn library(&mut self, code: &[u8]) {
        self.opcode(opcode::LIBRARY);
        put_string(&mut self.buffer, code);
    }

    /// Begins a key. The caller must then add exactly the pieces that `value_summary` has counted.
    ///
    /// # Errors
    /// The target's RDB format cannot represent the value.
    pub fn key(
        &mut self,
        key: &KeyMeta,
        value_summary: ValueSummary,
    ) -> Result<(), UnsupportedValue> {
        if let Some(what) = value_summary.lacks_form(self.target) {
            return Err(UnsupportedValue { db: key.db, name: key.name.clone(), what });
        }
        if self.db.replace(key.db) != Some(key.db) {
            self.opcode(opcode::DATABASE);
            put_number(&mut self.buffer, key.db);
        }
        if let Some(deadline_ms) = key.deadline_ms {
            self.opcode(opcode::DEADLINE_MS);
            self.buffer.extend(deadline_ms.to_le_bytes());
        }
        let encoder = Encoder::new(value_summary, self.target);
        self.opcode(encoder.form());
        put_string(&mut self.buffer, &key.name);
        encoder.begin(&mut self.buffer);
        self.value = Some((encoder, ValueSummary::default()));
        Ok(())
    }

    /// Adds the next piece of the last key.
    ///
    /// # Panics
    /// No key was begun.
    pub fn piece(&mut self, piece: &ValuePiece) {
        let (encoder, written) = self.value.as_mut().expect("a piece follows its key");
        encoder.piece(piece, &mut self.buffer);
        written.add(piece);
    }

    /// Adds the next part of a consumer group. This is an alternative to passing groups as pieces.
    ///
    /// # Panics
    /// No key was begun.
    pub fn group_part(&mut self, part: &GroupPart) {
        let (encoder, written) = self.value.as_mut().expect("a group follows its key");
        stream::put_group_part(&mut self.buffer, part, encoder.form());
        written.add_group_part(part);
    }

    /// How many bytes [`Writer::take`] would return.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the buffered bytes, and empties the buffer.
    pub fn take(&mut self) -> Vec<u8> {
        self.crc = crc::update(self.crc, &self.buffer);
        std::mem::take(&mut self.buffer)
    }

    /// Ends the file, and returns its remaining bytes, including the checksum.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.opcode(opcode::END);
        let mut last = self.take();
        last.extend(self.crc.to_le_bytes());
        last
    }

    /// Aborts the file between two keys, and returns its remaining bytes. The file has no end
    /// marker, so no server loads it. A [`crate::Reader`] reports `reason`.
    #[must_use]
    pub fn break_off(mut self, reason: &str) -> Vec<u8> {
        self.aux(BROKEN_OFF, reason);
        self.buffer
    }

    /// Finishes the current value, if any, and writes `opcode`.
    fn opcode(&mut self, opcode: u8) {
        if let Some((mut encoder, written)) = self.value.take() {
            assert!(encoder.value_summary == written, "a value's pieces are those of its outline");
            encoder.end(&mut self.buffer);
        }
        self.buffer.push(opcode);
    }
}
