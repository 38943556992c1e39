//! Decodes integers and byte slices from the front of a buffer, with bounds checks.

use quorate_engine::EngineError;

use crate::layout::space::damaged;

/// The bytes that are not decoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    /// Creates a decoder that reads `bytes` from the front.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// The next `count` bytes.
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(count)?;
        self.0 = tail;
        Some(head)
    }

    /// Reads a four-byte length, followed by that many bytes.
    pub(crate) fn slice(&mut self) -> Option<&'a [u8]> {
        let count = usize::try_from(self.u32()?).ok()?;
        self.take(count)
    }

    /// All remaining bytes.
    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, tail) = self.0.split_first_chunk()?;
        self.0 = tail;
        Some(*head)
    }
}

/// Appends a length in four bytes, and the bytes.
///
/// # Panics
/// `bytes` is longer than 4 GiB. All limits are far below that.
pub(crate) fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("below 4 GiB by the limits");
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Decodes the first `N` big-endian 64-bit integers of `bytes`.
pub(crate) fn numbers<const N: usize>(bytes: &[u8]) -> Result<[i64; N], EngineError> {
    let words = bytes.as_chunks::<8>().0.first_chunk::<N>();
    Ok(words.ok_or_else(|| damaged("record of versioned keys"))?.map(i64::from_be_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_past_the_end_returns_none_and_consumes_nothing() {
        let mut decoder = Decoder::new(b"\x01\x02\x03");
        assert_eq!(decoder.u32(), None);
        assert_eq!(decoder.u16(), Some(0x0102));
        assert_eq!(decoder.take(2), None);
        assert_eq!(decoder.u8(), Some(3));
        assert!(decoder.is_empty());
    }

    #[test]
    fn a_slice_survives_encoding() {
        let mut bytes = Vec::new();
        put_slice(&mut bytes, b"abc");
        assert_eq!(bytes, b"\0\0\0\x03abc");
        assert_eq!(Decoder::new(&bytes).slice(), Some(b"abc".as_slice()));
    }
}
