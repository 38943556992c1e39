//! Verifies and decodes a DUMP payload.
//!
//! ```text
//! type | the value in the form of that type | version u16 | CRC-64 of all before u64
//! ```
//!
//! The version and the checksum are little-endian.

use super::input::Input;
use super::value::{self, ValueReader};
use crate::crc;
use crate::error::{Cause, Error};
use crate::format::{Version, opcode};
use crate::piece::{Kind, ValuePiece};

/// The first version in which a checksum of 0 means that none was calculated. Redis 8.10 replicates
/// HIMPORT SET as a RESTORE with such a payload.
const VERSION_OF_OPTIONAL_CHECKSUMS: u16 = 15;

/// Reads the value of a payload.
#[derive(Debug)]
pub struct DumpReader<'a> {
    input: Input<&'a [u8]>,
    kind: Kind,
    value: ValueReader,
}

/// Verifies the checksum of a payload, and returns its content and version.
pub(crate) fn unframed(payload: &[u8]) -> Result<(&[u8], Version), Error> {
    let parts = payload.split_last_chunk().and_then(|(before, crc)| {
        let (content, version) = before.split_last_chunk()?;
        let version = Version::of_number(u16::from_le_bytes(*version));
        let written = u64::from_le_bytes(*crc);
        let is_optional = matches!(version, Version::Redis(VERSION_OF_OPTIONAL_CHECKSUMS..));
        let is_sound = (is_optional && written == 0) || crc::update(0, before) == written;
        is_sound.then_some((content, version))
    });
    parts.ok_or(Error::at(payload.len() as u64, Cause::Checksum))
}

impl<'a> DumpReader<'a> {
    /// Checks the checksum, and reads the type.
    ///
    /// # Errors
    /// The payload is damaged, or Quorate can't hold its value.
    pub fn new(payload: &'a [u8]) -> Result<Self, Error> {
        Self::within(payload, usize::MAX)
    }

    /// Like [`DumpReader::new`], but limits the total decompressed size of all strings. Counting
    /// pieces would not bound the work, because deleted entries and empty listpacks produce no
    /// pieces.
    ///
    /// # Errors
    /// The payload is damaged, exceeds the limit, or contains a value that Quorate can't store.
    pub fn within(payload: &'a [u8], unpacked_bytes_max: usize) -> Result<Self, Error> {
        let (content, version) = unframed(payload)?;
        let mut input = Input::new(content);
        input.unpacked_bytes_max = unpacked_bytes_max;
        let form = match input.byte() {
            Ok(form) if value::is_known(form, version) => Ok(form),
            Ok(opcode::KEY_META) => Err(Cause::Unsupported("a module's metadata".to_owned())),
            Ok(form) => Err(Cause::UnknownType(form)),
            Err(cause) => Err(cause),
        };
        let (kind, value) =
            ValueReader::begin(form.map_err(|cause| Error::at(0, cause))?, &mut input)?;
        Ok(Self { input, kind, value })
    }

    /// The type of the value.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the next piece. The value is known to be valid only once this returns `None`.
    ///
    /// # Errors
    /// The value is damaged, or exceeds a limit.
    pub fn next_piece(&mut self) -> Result<Option<ValuePiece>, Error> {
        match self.value.next_piece(&mut self.input)? {
            None if !self.input.inner.is_empty() => Err(Error::at(
                self.input.offset,
                Cause::Damaged("unexpected bytes follow the value"),
            )),
            piece => Ok(piece),
        }
    }
}
