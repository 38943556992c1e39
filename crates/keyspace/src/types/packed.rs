//! Packs the elements of a small collection consecutively into the key's record.
//!
//! ```text
//! { name length | name | value length | value } ...       a length below 128 in one byte, else in two
//! ```
//!
//! A command on a small collection therefore reads and writes only one record. Because there are no
//! separate element records, the collection can be overwritten or deleted without being read.

use std::ops::Range;

use quorate_engine::EngineError;

use crate::layout::copies::COPY_BYTES_MAX;
use crate::layout::space::damaged;

/// The maximum number of packed elements. A larger collection stores its elements in separate
/// records.
pub(crate) const ELEMENTS_MAX: usize = 128;
/// The maximum size of the packed elements. A larger collection stores its elements in separate
/// records. This is also the largest value that can be overwritten in place.
pub(crate) const BYTES_MAX: usize = COPY_BYTES_MAX;

/// The smallest length that needs a two-byte prefix. The second byte holds the higher bits.
const LONG: usize = 1 << 7;

/// An element and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Element<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    at: usize,
    end: usize,
}

impl Element<'_> {
    /// Returns the byte range of the element in the packed buffer.
    pub(crate) fn range(&self) -> Range<usize> {
        self.at..self.end
    }
}

/// How many bytes an element with this name and value takes when packed.
pub(crate) fn weight(name: &[u8], value: &[u8]) -> usize {
    let prefix = |bytes: &[u8]| if bytes.len() < LONG { 1 } else { 2 };
    prefix(name) + name.len() + prefix(value) + value.len()
}

/// True when this many elements with this many bytes may be stored in their key's record.
pub(crate) fn is_small(count: usize, bytes: usize) -> bool {
    count <= ELEMENTS_MAX && bytes <= BYTES_MAX
}

/// Appends an element, which must fit.
pub(crate) fn put(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    put_bytes(out, name);
    put_bytes(out, value);
}

/// Replaces the bytes in `range` by an element, which must fit.
pub(crate) fn replace(bytes: &mut Vec<u8>, range: Range<usize>, name: &[u8], value: &[u8]) {
    let (start, end) = (range.start, bytes.len());
    put(bytes, name, value);
    let taken = bytes.len() - end;
    if taken == range.len() {
        bytes.copy_within(end.., start);
        bytes.truncate(end);
        return;
    }
    bytes.drain(range);
    if let Some(behind) = bytes.get_mut(start..) {
        behind.rotate_right(taken);
    }
}

#[expect(clippy::cast_possible_truncation, reason = "below 2^14, as all in a small collection")]
fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    debug_assert!(bytes.len() <= BYTES_MAX, "what does not fit is never put");
    if bytes.len() < LONG {
        out.push(bytes.len() as u8);
    } else {
        out.extend_from_slice(&[(bytes.len() % LONG + LONG) as u8, (bytes.len() / LONG) as u8]);
    }
    out.extend_from_slice(bytes);
}

#[inline]
fn take<'a>(bytes: &'a [u8], at: &mut usize) -> Option<&'a [u8]> {
    let first = usize::from(*bytes.get(*at)?);
    *at += 1;
    let mut length = first;
    if first >= LONG {
        length = first - LONG + LONG * usize::from(*bytes.get(*at)?);
        *at += 1;
    }
    let taken = bytes.get(*at..*at + length)?;
    *at += length;
    Some(taken)
}

#[inline]
fn next<'a>(bytes: &'a [u8], at: &mut usize) -> Option<Element<'a>> {
    let start = *at;
    let (name, value) = (take(bytes, at)?, take(bytes, at)?);
    Some(Element { name, value, at: start, end: *at })
}

/// The elements in `bytes`, in their order.
pub(crate) fn elements(bytes: &[u8]) -> impl Iterator<Item = Element<'_>> + Clone {
    let mut at = 0;
    std::iter::from_fn(move || next(bytes, &mut at))
}

/// The number of elements in `bytes`; every byte must belong to one.
pub(crate) fn count(bytes: &[u8]) -> Result<usize, EngineError> {
    let (mut at, mut count) = (0, 0);
    while at < bytes.len() {
        next(bytes, &mut at).ok_or_else(|| damaged("small collection"))?;
        count += 1;
    }
    Ok(count)
}

/// The element called `name`.
pub(crate) fn find<'a>(bytes: &'a [u8], name: &[u8]) -> Option<Element<'a>> {
    elements(bytes).find(|element| element.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_have_their_documented_bytes_and_decode_again() {
        let mut bytes = Vec::new();
        put(&mut bytes, b"ab", b"");
        put(&mut bytes, b"", &[7; 300]);
        assert_eq!(bytes[..8], *b"\x02ab\x00\x00\xac\x02\x07");
        let found: Vec<_> = elements(&bytes).map(|it| (it.name, it.value, it.range())).collect();
        assert_eq!(found, [(&b"ab"[..], &b""[..], 0..4), (&b""[..], &[7; 300][..], 4..307)]);
        assert_eq!(count(&bytes).unwrap(), 2);
        assert_eq!(weight(b"", &[7; 300]), 303);
        assert_eq!(find(&bytes, b"").unwrap().value.len(), 300);
        assert!(find(&bytes, b"a").is_none());
    }

    #[test]
    fn replacing_a_packed_element_with_any_length_leaves_its_neighbours_intact() {
        let names = |bytes: &[u8]| -> Vec<_> {
            elements(bytes).map(|it| [it.name, b"=", it.value].concat()).collect()
        };
        for value in [&b""[..], b"1", b"two", b"long"] {
            let mut bytes = Vec::new();
            replace(&mut bytes, 0..0, b"b", b"2");
            replace(&mut bytes, 0..0, b"a", b"1");
            let end = bytes.len();
            replace(&mut bytes, end..end, b"c", b"3");
            let range = find(&bytes, b"b").unwrap().range();
            replace(&mut bytes, range, b"b", value);
            let changed = [b"b=", value].concat();
            assert_eq!(names(&bytes), [b"a=1".to_vec(), changed, b"c=3".to_vec()]);
        }
    }

    #[test]
    fn a_truncated_element_is_reported_as_damage() {
        let mut bytes = Vec::new();
        put(&mut bytes, b"ab", &[7; 200]);
        for end in 1..bytes.len() {
            assert!(matches!(count(&bytes[..end]), Err(EngineError::Damage(_))), "{end}");
        }
        assert_eq!(count(b"").unwrap(), 0);
    }
}
