//! Implements a minimal DER parser for the certificate fields that `rustls` does not expose.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;

/// Splits `der` into the contents of its first element, which must have this tag, and the rest.
pub(crate) fn element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = der.split_first().filter(|(first, _)| **first == tag)?;
    debug_assert_eq!(first, tag);
    let (&length, rest) = rest.split_first()?;
    if length < 0x80 {
        return rest.split_at_checked(usize::from(length));
    }
    // In the long form, the low seven bits give the number of bytes that encode the length.
    let (length, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
    if length.len() > 4 {
        return None;
    }
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    rest.split_at_checked(length)
}

/// As [`element`], but the first result is the whole element, with its tag and length.
pub(crate) fn whole(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (_, rest) = element(der, tag)?;
    der.split_at_checked(der.len() - rest.len())
}

/// `der` after its first element if that has this tag, and otherwise all of it.
pub(crate) fn after_optional(der: &[u8], tag: u8) -> &[u8] {
    element(der, tag).map_or(der, |(_, rest)| rest)
}

/// The contents of all elements in `der`, which must have this tag.
pub(crate) fn elements(mut der: &[u8], tag: u8) -> Option<Vec<&[u8]>> {
    let mut all = Vec::new();
    while !der.is_empty() {
        let (one, rest) = element(der, tag)?;
        all.push(one);
        der = rest;
    }
    Some(all)
}

/// The bytes of the bit string at the start of `der`, and the rest. Keys and signatures have no
/// unused bits.
pub(crate) fn bits(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (bits, rest) = element(der, BIT_STRING)?;
    Some((bits.strip_prefix(&[0])?, rest))
}
