//! The forms in which Redis keeps small collections, and dumps them as one string: listpacks since
//! 7.0, ziplists before it, and sets of integers.

use quorate_api::limits::ARGS_MAX;

use super::lengths::{array, take};

/// The end of a listpack and of a ziplist.
const END: u8 = 0xff;

/// The elements of a listpack.
///
/// ```text
/// bytes u32 | elements u16 | { encoding and length | content | length of all that, 1 to 5 bytes } ... | ff
/// ```
pub(super) fn listpack(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let all = bytes.len();
    let [total, _] =
        [u32::from_le_bytes(array(&mut bytes)?), u16::from_le_bytes(array(&mut bytes)?).into()];
    (usize::try_from(total) == Ok(all)).then_some(())?;
    let mut elements = Vec::new();
    while *bytes.first()? != END {
        let before = bytes.len();
        (elements.len() < ARGS_MAX).then_some(())?;
        elements.push(listpack_element(&mut bytes)?);
        let back = back_bytes(before - bytes.len());
        take(&mut bytes, back)?;
    }
    (bytes.len() == 1).then_some(elements)
}

/// Bytes of the length that follows an element of a listpack.
fn back_bytes(length: usize) -> usize {
    match length {
        0..=127 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    }
}

fn listpack_element(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let [first] = array(bytes)?;
    let number = match first {
        0..0x80 => i64::from(first),
        0x80..0xc0 => return text(bytes, u32::from(first & 0x3f)),
        0xc0..0xe0 => {
            let [second] = array(bytes)?;
            // 13 bits, the highest of which is the sign.
            i64::from(i16::from_be_bytes([first << 3 | second >> 5, second << 3]) >> 3)
        }
        0xe0..0xf0 => {
            let [second] = array(bytes)?;
            return text(bytes, u32::from(u16::from_be_bytes([first & 0x0f, second])));
        }
        0xf0 => {
            let length = u32::from_le_bytes(array(bytes)?);
            return text(bytes, length);
        }
        0xf1 => i16::from_le_bytes(array(bytes)?).into(),
        0xf2 => integer_of_3_bytes(bytes)?,
        0xf3 => i32::from_le_bytes(array(bytes)?).into(),
        0xf4 => i64::from_le_bytes(array(bytes)?),
        _ => return None,
    };
    Some(number.to_string().into_bytes())
}

fn text(bytes: &mut &[u8], length: u32) -> Option<Vec<u8>> {
    take(bytes, usize::try_from(length).ok()?).map(<[u8]>::to_vec)
}

fn integer_of_3_bytes(bytes: &mut &[u8]) -> Option<i64> {
    let [low, middle, high] = array(bytes)?;
    Some(i64::from(i32::from_le_bytes([0, low, middle, high]) >> 8))
}

/// A listpack under construction.
#[derive(Default)]
pub(super) struct Listpack {
    elements: Vec<u8>,
    count: usize,
}

impl Listpack {
    /// Appends a number.
    pub(super) fn number(&mut self, number: i64) {
        match u8::try_from(number) {
            Ok(small @ 0..0x80) => self.put(&[small], &[]),
            _ => self.put(&[0xf4], &number.to_le_bytes()),
        }
    }

    /// Appends a string.
    pub(super) fn text(&mut self, text: &[u8]) {
        let [.., high, low] = text.len().to_be_bytes();
        match text.len() {
            0..0x40 => self.put(&[0x80 | low], text),
            0x40..0x1000 => self.put(&[0xe0 | high, low], text),
            length => {
                let [a, b, c, d, ..] = length.to_le_bytes();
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
        let bytes = back_bytes(length);
        self.elements.extend((0..bytes).rev().map(|nth| {
            let bits = u8::try_from((length >> (7 * nth)) % 0x80).unwrap_or_default();
            if nth + 1 == bytes { bits } else { bits | 0x80 }
        }));
    }

    /// Its bytes.
    pub(super) fn finish(self) -> Vec<u8> {
        let total = u32::try_from(self.elements.len() + 7).unwrap_or(u32::MAX);
        // The highest number means "this many or more".
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [&total.to_le_bytes()[..], &count.to_le_bytes(), &self.elements, &[END]].concat()
    }
}

/// The elements of a ziplist.
///
/// ```text
/// bytes u32 | last element u32 | elements u16 | { length of the one before | encoding and length | content } ... | ff
/// ```
pub(super) fn ziplist(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let all = bytes.len();
    let total = u32::from_le_bytes(array(&mut bytes)?);
    (usize::try_from(total) == Ok(all)).then_some(())?;
    take(&mut bytes, 6)?;
    let mut elements = Vec::new();
    while *bytes.first()? != END {
        let [before] = array(&mut bytes)?;
        if before == 0xfe {
            take(&mut bytes, 4)?;
        }
        (elements.len() < ARGS_MAX).then_some(())?;
        elements.push(ziplist_element(&mut bytes)?);
    }
    (bytes.len() == 1).then_some(elements)
}

fn ziplist_element(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let [first] = array(bytes)?;
    let number = match first {
        0..0x40 => return text(bytes, u32::from(first)),
        0x40..0x80 => {
            let [second] = array(bytes)?;
            return text(bytes, u32::from(u16::from_be_bytes([first & 0x3f, second])));
        }
        0x80 => {
            let length = u32::from_be_bytes(array(bytes)?);
            return text(bytes, length);
        }
        0xc0 => i16::from_le_bytes(array(bytes)?).into(),
        0xd0 => i32::from_le_bytes(array(bytes)?).into(),
        0xe0 => i64::from_le_bytes(array(bytes)?),
        0xf0 => integer_of_3_bytes(bytes)?,
        0xfe => i8::from_le_bytes(array(bytes)?).into(),
        0xf1..0xfe => i64::from(first & 0x0f) - 1,
        _ => return None,
    };
    Some(number.to_string().into_bytes())
}

/// The members of a set of integers: their width u32 | how many u32 | the numbers.
pub(super) fn integers(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (width, count) =
        (u32::from_le_bytes(array(&mut bytes)?), u32::from_le_bytes(array(&mut bytes)?));
    let mut members = Vec::new();
    for _ in 0..count {
        let number = match width {
            2 => i16::from_le_bytes(array(&mut bytes)?).into(),
            4 => i32::from_le_bytes(array(&mut bytes)?).into(),
            8 => i64::from_le_bytes(array(&mut bytes)?),
            _ => return None,
        };
        members.push(number.to_string().into_bytes());
    }
    bytes.is_empty().then_some(members)
}
