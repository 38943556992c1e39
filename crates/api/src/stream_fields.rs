//! Encodes the field names and values of a stream entry for storage and for DUMP. The items are
//! concatenated, and each is prefixed with its length as a varint with seven bits per byte.

use std::ops::Range;

/// Appends a length-prefixed field name or value to `out`.
pub fn put(out: &mut Vec<u8>, field: &[u8]) {
    let mut rest = field.len();
    while rest >= 0x80 {
        out.push(0x80 | u8::try_from(rest % 0x80).unwrap_or_default());
        rest /= 0x80;
    }
    out.push(u8::try_from(rest).unwrap_or_default());
    out.extend_from_slice(field);
}

/// Calls `take` with the byte range of each field name and value in `bytes`, and collects the
/// results. Returns `None` if the last item is truncated.
#[inline]
pub fn read<T>(bytes: &[u8], take: impl FnMut(Range<usize>) -> T) -> Option<Vec<T>> {
    // Count the items first, so that a reply allocates no more memory than it needs.
    let mut fields = Vec::with_capacity(count(bytes)?);
    fields.extend(places(bytes).map(take));
    Some(fields)
}

/// The number of field names and values in `bytes`; `None` if the last item is truncated.
#[inline]
pub fn count(bytes: &[u8]) -> Option<usize> {
    let (count, end) = places(bytes).fold((0, 0), |(count, _), field| (count + 1, field.end));
    (end == bytes.len()).then_some(count)
}

/// The byte range of each complete field name and value in `bytes`.
#[inline]
pub fn places(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    std::iter::successors(place(bytes, 0), |field| place(bytes, field.end))
}

/// The range of the name or value whose length prefix begins at `at`.
#[inline]
fn place(bytes: &[u8], mut at: usize) -> Option<Range<usize>> {
    let (mut length, mut shift) = (0_usize, 0);
    loop {
        let byte = usize::from(*bytes.get(at)?);
        at += 1;
        length |= (byte % 0x80).checked_shl(shift)?;
        shift += 7;
        if byte < 0x80 {
            break;
        }
    }
    Some(at..at.checked_add(length).filter(|end| *end <= bytes.len())?)
}
