//! Writes an RDB file incrementally.

use super::stream::{self, GroupPart};
use super::value::{Encoder, Outline};
use super::{NoForm, Target, put_number, put_string};
use crate::crc;
use crate::format::{BROKEN_OFF, Version, opcode};
use crate::piece::{Key, Piece};

/// Makes the bytes of a file. It holds those that are not taken yet.
#[derive(Debug)]
pub struct Writer {
    target: Target,
    buffer: Vec<u8>,
    /// Of all that was taken.
    crc: u64,
    db: Option<u64>,
    /// The value that is being written, and the outline of its pieces so far.
    value: Option<(Encoder, Outline)>,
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

    /// Adds a fact about the file. A server ignores those that it does not know.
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

    /// Begins a key. The same pieces that `outline` has counted must follow.
    ///
    /// # Errors
    /// The target has no form for the value.
    pub fn key(&mut self, key: &Key, outline: Outline) -> Result<(), NoForm> {
        if let Some(what) = outline.lacks_form(self.target) {
            return Err(NoForm { db: key.db, name: key.name.clone(), what });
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
    /// # Panics
    /// No key was begun.
    pub fn piece(&mut self, piece: &Piece) {
        let (encoder, written) = self.value.as_mut().expect("a piece follows its key");
        encoder.piece(piece, &mut self.buffer);
        written.add(piece);
    }

    /// Adds the next part of a group, in place of the pieces that are groups.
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

    /// The next bytes of the file.
    pub fn take(&mut self) -> Vec<u8> {
        self.crc = crc::update(self.crc, &self.buffer);
        std::mem::take(&mut self.buffer)
    }

    /// The last bytes of the file.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.opcode(opcode::END);
        let mut last = self.take();
        last.extend(self.crc.to_le_bytes());
        last
    }

    /// Between two keys: the last bytes of a file that has no end, so that no server loads it. A
    /// [`crate::Reader`] reports `reason`.
    #[must_use]
    pub fn break_off(mut self, reason: &str) -> Vec<u8> {
        self.aux(BROKEN_OFF, reason);
        self.buffer
    }

    /// Ends the last value, and begins something else.
    fn opcode(&mut self, opcode: u8) {
        if let Some((mut encoder, written)) = self.value.take() {
            assert!(encoder.outline == written, "a value's pieces are those of its outline");
            encoder.end(&mut self.buffer);
        }
        self.buffer.push(opcode);
    }
}
