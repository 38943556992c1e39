//! Counts, searches and combines the bytes of bitmaps in vectorized loops. Each function uses AVX2
//! if the processor has it.

use multiversion::multiversion;

/// The number of bytes that a search compares at once.
const BLOCK_BYTES: usize = 256;

/// The number of set bits.
#[multiversion(targets("x86_64+avx+avx2+popcnt", "x86_64+popcnt"))]
pub(super) fn count_ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    // The sum can't overflow, but a check for that would keep the loop from being vectorized.
    let mut ones = 0_u64;
    for word in words {
        ones = ones.wrapping_add(u64::from_le_bytes(*word).count_ones().into());
    }
    ones + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// The position of the first byte that differs from `skipped`.
#[multiversion(targets("x86_64+avx+avx2"))]
pub(super) fn find_other(bytes: &[u8], skipped: u8) -> Option<usize> {
    let mut start = 0;
    for block in bytes.as_chunks::<BLOCK_BYTES>().0 {
        if block.iter().fold(0, |different, byte| different | (byte ^ skipped)) != 0 {
            break;
        }
        start += BLOCK_BYTES;
    }
    Some(start + bytes.get(start..)?.iter().position(|byte| *byte != skipped)?)
}

/// Combines each byte of `result` with the same byte of `next`, which is padded with zeros.
#[multiversion(targets("x86_64+avx+avx2"))]
pub(super) fn join<F: Fn(u8, u8) -> u8>(result: &mut [u8], next: &[u8], how: F) {
    let (both, rest) = result.split_at_mut(next.len());
    for (byte, next) in both.iter_mut().zip(next) {
        *byte = how(*byte, *next);
    }
    // Most operations leave a byte unchanged when the other is zero, so they skip the padding.
    if how(u8::MAX, 0) != u8::MAX || how(0, 0) != 0 {
        for byte in rest {
            *byte = how(*byte, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_search_and_bit_count_are_correct_at_every_offset_of_blocks_and_tail() {
        let len = 2 * BLOCK_BYTES + 13;
        for (skipped, other, ones) in [(0, 0x81, 2), (0xff, 0xfe, 8 * len as u64 - 1)] {
            assert_eq!(find_other(&vec![skipped; len], skipped), None);
            for at in 0..len {
                let mut bytes = vec![skipped; len];
                bytes[at] = other;
                assert_eq!((find_other(&bytes, skipped), count_ones(&bytes)), (Some(at), ones));
            }
        }
    }
}
