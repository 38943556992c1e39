//! Decompresses LZF, which Redis uses for long strings. Each chunk begins with a control byte:
//!
//! ```text
//! 000nnnnn                      n + 1 bytes follow as they are
//! nnnooooo [mmmmmmmm] oooooooo  n + 2 bytes are those that came o + 1 bytes before; m is there, and added to n, if n is 7
//! ```

/// The most output per input byte: a back-reference of 3 bytes repeats up to 264.
const EXPANSION_MAX: usize = 88;

/// Unpacks `packed`; `None` unless the result has `length` bytes.
pub(super) fn unpacked(mut packed: &[u8], length: usize) -> Option<Vec<u8>> {
    // `length` may be damaged, so it is trusted only as far as the input can expand.
    let mut all = Vec::with_capacity(length.min(packed.len().saturating_mul(EXPANSION_MAX)));
    while let Some((&first, rest)) = packed.split_first() {
        packed = rest;
        let count = usize::from(first >> 5);
        if count == 0 {
            let (plain, rest) = packed.split_at_checked(usize::from(first) + 1)?;
            all.extend_from_slice(plain);
            packed = rest;
        } else {
            let more = if count == 7 { next(&mut packed)? } else { 0 };
            let back = usize::from(first & 0b1_1111) << 8 | usize::from(next(&mut packed)?);
            let start = all.len().checked_sub(back + 1)?;
            let end = all.len() + count + usize::from(more) + 2;
            // If the back-reference overlaps the destination, its bytes repeat.
            while all.len() < end {
                let step = (end - all.len()).min(all.len() - start);
                all.extend_from_within(start..start + step);
            }
        }
        if all.len() > length {
            return None;
        }
    }
    (all.len() == length).then_some(all)
}

fn next(bytes: &mut &[u8]) -> Option<u8> {
    let (&first, rest) = bytes.split_first()?;
    *bytes = rest;
    Some(first)
}
