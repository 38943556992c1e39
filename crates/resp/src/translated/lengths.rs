//! Lengths and strings as Redis writes them into dumps: big-endian lengths of one, two, five or
//! nine bytes, and strings that may be numbers or packed.

use quorate_api::limits::VALUE_BYTES_MAX;

use super::lzf;

/// The two highest bits of a length say how it is written.
const LENGTH_14_BITS: u8 = 0b01;
const LENGTH_LONG: u8 = 0b10;
const LENGTH_32_BITS: u8 = 0x80;
const LENGTH_64_BITS: u8 = 0x81;

/// Appends a length.
pub(super) fn put_length(out: &mut Vec<u8>, length: usize) {
    put_number(out, length as u64);
}

/// Appends a number, written as a length.
pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    match u32::try_from(number) {
        Ok(number @ 0..64) => out.extend(number.to_be_bytes().last()),
        Ok(number) => {
            out.push(LENGTH_32_BITS);
            out.extend(number.to_be_bytes());
        }
        Err(_) => {
            out.push(LENGTH_64_BITS);
            out.extend(number.to_be_bytes());
        }
    }
}

/// Appends a string.
pub(super) fn put_string(out: &mut Vec<u8>, value: &[u8]) {
    put_length(out, value.len());
    out.extend(value);
}

/// The next string.
pub(super) fn string(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    match *bytes.first()? {
        0xc0 => Some(i8::from_le_bytes(behind_first(bytes)?).to_string().into_bytes()),
        0xc1 => Some(i16::from_le_bytes(behind_first(bytes)?).to_string().into_bytes()),
        0xc2 => Some(i32::from_le_bytes(behind_first(bytes)?).to_string().into_bytes()),
        0xc3 => {
            *bytes = bytes.get(1..)?;
            let packed = length(bytes)?;
            let unpacked = length(bytes)?;
            lzf::unpacked(take(bytes, packed)?, unpacked)
        }
        _ => {
            let length = length(bytes)?;
            take(bytes, length).map(<[u8]>::to_vec)
        }
    }
}

/// The next `count` bytes.
pub(super) fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(count)?;
    *bytes = rest;
    Some(taken)
}

/// The next `N` bytes.
pub(super) fn array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

/// The `N` bytes after the first one.
fn behind_first<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    *bytes = bytes.get(1..)?;
    array(bytes)
}

/// Reads a length, and refuses one that is too large for a value.
pub(super) fn length(bytes: &mut &[u8]) -> Option<usize> {
    usize::try_from(number(bytes)?).ok().filter(|length| *length <= VALUE_BYTES_MAX)
}

/// Reads a number that is written as a length.
pub(super) fn number(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.first()?;
    Some(match first {
        LENGTH_32_BITS => u64::from(u32::from_be_bytes(behind_first(bytes)?)),
        LENGTH_64_BITS => u64::from_be_bytes(behind_first(bytes)?),
        _ if first >> 6 >= LENGTH_LONG => return None,
        _ if first >> 6 == LENGTH_14_BITS => {
            let [second] = behind_first(bytes)?;
            u64::from(u16::from_be_bytes([first & 0b11_1111, second]))
        }
        _ => {
            *bytes = bytes.get(1..)?;
            u64::from(first)
        }
    })
}
