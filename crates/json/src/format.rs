//! Defines the tags and sizes of the binary form. Tags are persisted and must never change.
//!
//! ```text
//!   null, false, true   tag
//!   number              tag │ i16, i64, u64 or f64
//!   string              tag │ length: u8 or u32 │ UTF-8
//!   array               tag │ body size: u32 │ count: u32 │ value ...
//!   object              tag │ body size: u32 │ count: u32 │ (string, value) ...
//! ```
//!
//! All numbers are little-endian. An integer or string uses the lowest tag that can hold it, so
//! each document has exactly one encoding.

pub(crate) const NULL: u8 = 0;
pub(crate) const FALSE: u8 = 1;
pub(crate) const TRUE: u8 = 2;
pub(crate) const I16: u8 = 3;
pub(crate) const I64: u8 = 4;
pub(crate) const U64: u8 = 5;
pub(crate) const DOUBLE: u8 = 6;
pub(crate) const SHORT_STRING: u8 = 7;
pub(crate) const LONG_STRING: u8 = 8;
pub(crate) const ARRAY: u8 = 9;
pub(crate) const OBJECT: u8 = 10;

pub(crate) const CONTAINER_HEADER_BYTES: usize = 9;

/// Returns the size that the first value in `bytes` declares, or `None` if its header is invalid.
pub(crate) fn declared_size(bytes: &[u8]) -> Option<usize> {
    match *bytes {
        [NULL | FALSE | TRUE, ..] => Some(1),
        [I16, ..] => Some(3),
        [I64 | U64 | DOUBLE, ..] => Some(9),
        [SHORT_STRING, length, ..] => Some(2 + usize::from(length)),
        [LONG_STRING, ..] => length_at(bytes, 1)?.checked_add(5),
        [ARRAY | OBJECT, ..] => length_at(bytes, 1)?.checked_add(CONTAINER_HEADER_BYTES),
        _ => None,
    }
}

/// Returns the number of elements or members that a container declares.
pub(crate) fn declared_count(container: &[u8]) -> Option<usize> {
    length_at(container, 5)
}

fn length_at(bytes: &[u8], offset: usize) -> Option<usize> {
    let field = bytes.get(offset..)?.first_chunk()?;
    Some(u32::from_le_bytes(*field) as usize)
}

/// Returns the only valid tag for an integer.
pub(crate) fn integer_tag(integer: i128) -> u8 {
    if i16::try_from(integer).is_ok() {
        I16
    } else if i64::try_from(integer).is_ok() {
        I64
    } else {
        U64
    }
}
