//! Decodes the compact encodings that store a small collection as one string: listpacks (since
//! Redis 7.0), ziplists (before Redis 7.0) and intsets.
//!
//! ```text
//! listpack  bytes u32 | elements u16 | { encoding and length | content | length of all that } ... | ff
//! ziplist   bytes u32 | last element u32 | elements u16 | { length of the one before | encoding and length | content } ... | ff
//! integers  width u32 | how many u32 | the numbers
//! ```

use crate::error::Cause;
use crate::format::{PACK_END, back_bytes, is_disputed};

const DAMAGED: Cause = Cause::Damaged("a listpack, ziplist or intset is malformed");

/// The compact encoding of a collection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    Listpack,
    Ziplist,
    Integers,
}

/// A listpack, ziplist or intset. It is decoded one element at a time, because separate strings for
/// all elements would need many times its size.
#[derive(Clone, Debug)]
pub(super) struct PackedReader {
    encoding: Encoding,
    bytes: Vec<u8>,
    /// Where the next element begins, and where the last one ends.
    at: usize,
    end: usize,
}

impl PackedReader {
    pub(super) fn new(encoding: Encoding, bytes: Vec<u8>) -> Result<Self, Cause> {
        let number =
            |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
        let all = bytes.len();
        let is_framed = number(0) == Some(all) && bytes.last() == Some(&PACK_END);
        let (at, end) = match (encoding, number(0).zip(number(4))) {
            (Encoding::Listpack, _) if is_framed && all > 6 => (6, all - 1),
            (Encoding::Ziplist, _) if is_framed && all > 10 => (10, all - 1),
            (Encoding::Integers, Some((width @ (2 | 4 | 8), count)))
                if width.checked_mul(count) == Some(all - 8) =>
            {
                (8, all)
            }
            _ => return Err(DAMAGED),
        };
        Ok(Self { encoding, bytes, at, end })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.at == self.end
    }

    /// Returns the next element as a string. Fails if there are no more elements.
    pub(super) fn text(&mut self) -> Result<Vec<u8>, Cause> {
        Ok(match self.element()? {
            Element::Text(text) => text.to_vec(),
            Element::Number(number) => number.to_string().into_bytes(),
        })
    }

    /// The next element, which must be an integer.
    pub(super) fn number(&mut self) -> Result<i64, Cause> {
        match self.element()? {
            Element::Text(text) => parse(text).ok_or(DAMAGED),
            Element::Number(number) => Ok(number),
        }
    }

    fn element(&mut self) -> Result<Element<'_>, Cause> {
        let rest = &mut self.bytes.get(self.at..self.end).unwrap_or_default();
        let element = match (self.encoding, self.bytes.first()) {
            (Encoding::Listpack, _) => listpack_element(rest),
            (Encoding::Ziplist, _) => ziplist_element(rest),
            (Encoding::Integers, Some(2)) => array(rest).map(i16::from_le_bytes).map(number),
            (Encoding::Integers, Some(4)) => array(rest).map(i32::from_le_bytes).map(number),
            (Encoding::Integers, _) => array(rest).map(i64::from_le_bytes).map(number),
        };
        self.at = self.end - rest.len();
        element.ok_or(DAMAGED)
    }
}

/// A number that is written as text.
pub(super) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

enum Element<'a> {
    Text(&'a [u8]),
    Number(i64),
}

fn number(number: impl Into<i64>) -> Element<'static> {
    Element::Number(number.into())
}

fn listpack_element<'a>(bytes: &mut &'a [u8]) -> Option<Element<'a>> {
    let before = bytes.len();
    let element = listpack_content(bytes)?;
    let length = before - bytes.len();
    let is_padded = is_disputed(length) && bytes.first() == Some(&0);
    bytes.split_off(..back_bytes(length) + usize::from(is_padded))?;
    Some(element)
}

fn listpack_content<'a>(bytes: &mut &'a [u8]) -> Option<Element<'a>> {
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
    Some(Element::Number(number))
}

fn ziplist_element<'a>(bytes: &mut &'a [u8]) -> Option<Element<'a>> {
    if array(bytes)? == [0xfe] {
        bytes.split_off(..4)?;
    }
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
    Some(Element::Number(number))
}

fn integer_of_3_bytes(bytes: &mut &[u8]) -> Option<i64> {
    let [low, middle, high] = array(bytes)?;
    Some(i64::from(i32::from_le_bytes([0, low, middle, high]) >> 8))
}

fn text<'a>(bytes: &mut &'a [u8], length: u32) -> Option<Element<'a>> {
    bytes.split_off(..length as usize).map(Element::Text)
}

fn array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
