//! Computes the checksum of RDB files and DUMP payloads: CRC-64 with the Jones polynomial.

/// The polynomial, its bits reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

/// Lookup tables for processing eight bytes per step. Table `n` is for a byte followed by `n` more.
static TABLES: [[u64; 256]; 8] = tables();

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which refuses a bad index")]
const fn tables() -> [[u64; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u64;
        let mut bit = 0;
        while bit < 64 {
            crc = if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
}

/// Returns `crc` updated with `bytes`. The initial value is 0.
#[expect(clippy::indexing_slicing, reason = "a table has a place for every byte")]
pub(crate) fn update(mut crc: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let mixed = (crc ^ u64::from_le_bytes(*word)).to_be_bytes();
        crc = TABLES.iter().zip(mixed).fold(0, |crc, (table, byte)| crc ^ table[usize::from(byte)]);
    }
    rest.iter()
        .fold(crc, |crc, byte| (crc >> 8) ^ TABLES[0][usize::from(crc.to_le_bytes()[0] ^ byte)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_matches_redis_however_the_input_is_split() {
        for at in 0..=9 {
            let (front, back) = b"123456789".split_at(at);
            assert_eq!(update(update(0, front), back), 0xe9c6_d914_c4b8_d9ca);
        }
    }
}
