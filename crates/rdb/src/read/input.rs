//! Decodes the lengths and strings of an RDB file or a DUMP payload.
//!
//! A length is big-endian, and occupies one, two, five or nine bytes. A string can be stored
//! verbatim, as an integer, or compressed.

use std::io::{BufRead, ErrorKind};

use quorate_api::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::lzf;
use super::template::Templates;
use crate::crc;
use crate::error::Cause;
use crate::format::{LENGTH_32_BITS, LENGTH_64_BITS};
use crate::piece::QuotedName;

/// The size limit of a listpack, which is read whole. It allows one maximum-size element and many
/// small ones.
pub(super) const PACK_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

/// The input of a reader. An `Err` means that nothing more can be read. An error that affects only
/// the current value is stored as a *flaw* instead: the value is read to its end, and its strings
/// are returned empty.
#[derive(Debug)]
pub(crate) struct Input<R> {
    pub(super) inner: R,
    pub(crate) offset: u64,
    /// The checksum of all bytes read so far, if it is being computed.
    pub(super) crc: Option<u64>,
    pub(crate) flaw: Option<Cause>,
    /// The total decompressed size of all strings so far, and its limit.
    pub(super) unpacked_bytes: usize,
    pub(super) unpacked_bytes_max: usize,
    /// The hash templates that the input has defined so far.
    pub(super) templates: Templates,
}

/// The decoded header of a string.
enum StringHeader {
    Number(i64),
    Plain(u64),
    Compressed { stored: u64, length: u64 },
}

impl<R: BufRead> Input<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self {
            inner,
            offset: 0,
            crc: None,
            flaw: None,
            unpacked_bytes: 0,
            unpacked_bytes_max: usize::MAX,
            templates: Templates::default(),
        }
    }

    /// Records an error in the current value. Only the first error of a value is reported.
    pub(super) fn spoil(&mut self, cause: Cause) {
        self.flaw.get_or_insert(cause);
    }

    /// Hands the next `count` bytes to `take`, as they arrive.
    fn consume(&mut self, mut count: u64, mut take: impl FnMut(&[u8])) -> Result<(), Cause> {
        while count > 0 {
            let arrived = match self.inner.fill_buf() {
                Ok([]) => return Err(Cause::Cut),
                Ok(arrived) => arrived,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(Cause::Io(error)),
            };
            let wanted = usize::try_from(count).ok().and_then(|count| arrived.get(..count));
            let bytes = wanted.unwrap_or(arrived);
            self.crc = self.crc.map(|crc| crc::update(crc, bytes));
            take(bytes);
            let taken = bytes.len();
            self.inner.consume(taken);
            self.offset += taken as u64;
            count -= taken as u64;
        }
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Cause> {
        let mut array = [0; N];
        let mut places = array.iter_mut();
        self.consume(N as u64, |bytes| {
            bytes.iter().zip(&mut places).for_each(|(byte, place)| *place = *byte);
        })?;
        Ok(array)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Cause> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads an eight-byte little-endian number, such as a timestamp.
    pub(super) fn u64(&mut self) -> Result<u64, Cause> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn bytes(&mut self, count: u64) -> Result<Vec<u8>, Cause> {
        let mut all = Vec::new();
        self.consume(count, |bytes| all.extend_from_slice(bytes))?;
        Ok(all)
    }

    pub(super) fn skip(&mut self, count: u64) -> Result<(), Cause> {
        self.consume(count, |_| ())
    }

    /// Reads a number in RDB's length encoding.
    pub(super) fn number(&mut self) -> Result<u64, Cause> {
        let first = self.byte()?;
        self.number_from(first)
    }

    fn number_from(&mut self, first: u8) -> Result<u64, Cause> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            LENGTH_32_BITS => u32::from_be_bytes(self.array()?).into(),
            LENGTH_64_BITS => u64::from_be_bytes(self.array()?),
            _ => return Err(Cause::Damaged("a length has an unknown encoding")),
        })
    }

    /// Skips `count` length-encoded numbers.
    pub(super) fn skip_numbers(&mut self, count: usize) -> Result<(), Cause> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn head(&mut self) -> Result<StringHeader, Cause> {
        Ok(match self.byte()? {
            0xc0 => StringHeader::Number(i8::from_le_bytes(self.array()?).into()),
            0xc1 => StringHeader::Number(i16::from_le_bytes(self.array()?).into()),
            0xc2 => StringHeader::Number(i32::from_le_bytes(self.array()?).into()),
            0xc3 => StringHeader::Compressed { stored: self.number()?, length: self.number()? },
            first => StringHeader::Plain(self.number_from(first)?),
        })
    }

    pub(super) fn skip_string(&mut self) -> Result<(), Cause> {
        match self.head()? {
            StringHeader::Number(_) => Ok(()),
            StringHeader::Plain(stored) | StringHeader::Compressed { stored, .. } => {
                self.skip(stored)
            }
        }
    }

    /// Reads a string of at most `bytes_max` bytes. A longer string is recorded as an error of the
    /// current value. Unless that string is compressed, a prefix is returned for the error message.
    fn string(&mut self, what: &'static str, bytes_max: usize) -> Result<Vec<u8>, Cause> {
        if self.flaw.is_some() {
            return self.skip_string().map(|()| Vec::new());
        }
        let too_long = |bytes| Cause::TooLong { what, bytes, bytes_max };
        match self.head()? {
            StringHeader::Number(number) => Ok(number.to_string().into_bytes()),
            StringHeader::Plain(length) if length <= bytes_max as u64 => self.bytes(length),
            StringHeader::Plain(length) => {
                let shown = length.min(QuotedName::BYTES_MAX as u64 + 1);
                let front = self.bytes(shown)?;
                self.skip(length - shown)?;
                self.spoil(too_long(length));
                Ok(front)
            }
            StringHeader::Compressed { stored, length } => {
                let fits = usize::try_from(length).ok().filter(|_| stored <= bytes_max as u64);
                let Some(length) = fits.filter(|length| *length <= bytes_max) else {
                    self.skip(stored)?;
                    self.spoil(too_long(length.max(stored)));
                    return Ok(Vec::new());
                };
                self.unpacked_bytes = self.unpacked_bytes.saturating_add(length);
                if self.unpacked_bytes > self.unpacked_bytes_max {
                    return Err(Cause::UnpacksBeyond(self.unpacked_bytes_max));
                }
                Ok(lzf::unpacked(&self.bytes(stored)?, length).unwrap_or_else(|| {
                    self.spoil(Cause::Damaged("a compressed string can't be decompressed"));
                    Vec::new()
                }))
            }
        }
    }

    /// Reads the name of a key.
    pub(super) fn key(&mut self) -> Result<Vec<u8>, Cause> {
        self.string("the key", KEY_BYTES_MAX)
    }

    /// Reads a string value, an element, or any other string.
    pub(crate) fn text(&mut self) -> Result<Vec<u8>, Cause> {
        self.string("a string", VALUE_BYTES_MAX)
    }

    /// Reads the text or CBOR of a JSON document, which can be longer than its binary form.
    pub(super) fn document(&mut self) -> Result<Vec<u8>, Cause> {
        self.string("a JSON document", quorate_json::limits::TEXT_BYTES_MAX)
    }

    /// Reads the bytes of a listpack, a ziplist or an intset.
    pub(super) fn pack(&mut self) -> Result<Vec<u8>, Cause> {
        self.string("a listpack", PACK_BYTES_MAX)
    }
}
