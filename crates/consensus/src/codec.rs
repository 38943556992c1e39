//! Encodes and decodes everything that leaves the process: varints, byte strings, and a reader that
//! never reads outside of its buffer.
//!
//! Numbers are LEB128 varints unless a fixed width is given; byte strings carry their length first.
//! The reader never panics and never allocates more than what it was given.

use bytes::Bytes;

/// Why bytes from a connection or a disk can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The data ends too early.
    #[error("unexpected end of data")]
    Short,
    /// A number is too large for its field.
    #[error("number out of range")]
    Range,
    /// The data contains a type tag that this version does not know.
    #[error("unknown tag {0}")]
    Tag(u64),
    /// Extra bytes follow the last field of the value.
    #[error("unexpected bytes after the end")]
    Trailing,
    /// A string is not UTF-8.
    #[error("text is not UTF-8")]
    Text,
}

/// Appends `value` as a varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    loop {
        let low = (value & 0x7f) as u8;
        value >>= 7;
        if value == 0 {
            out.push(low);
            return;
        }
        out.push(low | 0x80);
    }
}

/// Appends `bytes`, with their length in front.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads from a shared buffer; byte strings are slices of it, not copies.
#[derive(Clone, Debug)]
pub struct WireReader {
    bytes: Bytes,
    at: usize,
}

impl WireReader {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns the number of unread bytes.
    pub fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    /// The number of bytes read so far.
    pub fn position(&self) -> usize {
        self.at
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let byte = *self.bytes.get(self.at).ok_or(DecodeError::Short)?;
        self.at += 1;
        Ok(byte)
    }

    /// Reads a boolean, which is encoded as 0 or 1.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::Tag(other.into())),
        }
    }

    /// Reads a varint.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(DecodeError::Range);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Range)
    }

    /// Reads a varint count of items that occupy at least `bytes_each` bytes each. Rejects a count
    /// that exceeds the remaining data, so that a false count can't cause a huge allocation.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn count(&mut self, bytes_each: usize) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| DecodeError::Range)?;
        if count.checked_mul(bytes_each.max(1)).is_none_or(|need| need > self.left()) {
            return Err(DecodeError::Short);
        }
        Ok(count)
    }

    /// Reads a length-prefixed byte string.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.count(1)?;
        self.take(len)
    }

    /// Reads the next `len` bytes.
    ///
    /// # Errors
    /// [`DecodeError::Short`].
    pub fn take(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        if len > self.left() {
            return Err(DecodeError::Short);
        }
        let slice = self.bytes.slice(self.at..self.at + len);
        self.at += len;
        Ok(slice)
    }

    /// Reads a length-prefixed UTF-8 string.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn text(&mut self) -> Result<String, DecodeError> {
        String::from_utf8(self.bytes()?.to_vec()).map_err(|_| DecodeError::Text)
    }

    /// Reads all remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        let rest = self.bytes.slice(self.at..);
        self.at = self.bytes.len();
        rest
    }

    /// Checks that all bytes have been read.
    ///
    /// # Errors
    /// [`DecodeError::Trailing`].
    pub fn end(&self) -> Result<(), DecodeError> {
        if self.left() == 0 { Ok(()) } else { Err(DecodeError::Trailing) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn varints_and_byte_strings_round_trip(values: Vec<(u64, Vec<u8>)>) {
            let mut out = Vec::new();
            for (number, bytes) in &values {
                put_varint(&mut out, *number);
                put_bytes(&mut out, bytes);
            }
            let mut reader = WireReader::new(out.into());
            for (number, bytes) in &values {
                prop_assert_eq!(reader.varint(), Ok(*number));
                let read = reader.bytes().unwrap();
                prop_assert_eq!(read.as_ref(), bytes.as_slice());
            }
            prop_assert_eq!(reader.end(), Ok(()));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let mut reader = WireReader::new(bytes.into());
            while reader.left() > 0 && reader.bytes().is_ok() && reader.varint().is_ok() {}
        }
    }

    #[test]
    fn a_count_larger_than_the_remaining_input_is_rejected() {
        let mut out = Vec::new();
        put_varint(&mut out, u64::MAX);
        assert_eq!(WireReader::new(out.into()).count(8), Err(DecodeError::Short));
    }
}
