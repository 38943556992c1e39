//! Builds a listpack, one element at a time.

use crate::format::{PACK_END, back_bytes, is_disputed};

#[derive(Default)]
pub(crate) struct Listpack {
    elements: Vec<u8>,
    count: usize,
    /// True if lengths are padded as Redis 7 expects; see [`is_disputed`].
    pub(crate) pads: bool,
}

impl Listpack {
    pub(crate) fn number(&mut self, number: i64) {
        match (u8::try_from(number), i16::try_from(number)) {
            (Ok(small @ 0..0x80), _) => self.put(&[small], &[]),
            (_, Ok(short)) => self.put(&[0xf1], &short.to_le_bytes()),
            _ => self.put(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(crate) fn text(&mut self, text: &[u8]) {
        let [.., high, low] = text.len().to_be_bytes();
        match text.len() {
            0..0x40 => self.put(&[0x80 | low], text),
            0x40..0x1000 => self.put(&[0xe0 | high, low], text),
            length => {
                let [a, b, c, d, ..] = (length as u64).to_le_bytes();
                self.put(&[0xf0, a, b, c, d], text);
            }
        }
    }

    fn put(&mut self, encoding: &[u8], content: &[u8]) {
        self.elements.extend(encoding);
        self.elements.extend(content);
        self.count += 1;
        // The length again, for reading backwards: seven bits to a byte, with bit 7 set in all but
        // the first.
        let length = encoding.len() + content.len();
        let bytes = back_bytes(length) + usize::from(self.pads && is_disputed(length));
        self.elements.extend((0..bytes).rev().map(|nth| {
            let bits = u8::try_from((length >> (7 * nth)) % 0x80).unwrap_or_default();
            if nth + 1 == bytes { bits } else { bits | 0x80 }
        }));
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        let total = u32::try_from(self.elements.len() + 7).unwrap_or(u32::MAX);
        // In the header, a count of `u16::MAX` means that many elements or more.
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [&total.to_le_bytes()[..], &count.to_le_bytes(), &self.elements, &[PACK_END]].concat()
    }
}
