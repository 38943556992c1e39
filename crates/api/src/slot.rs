//! Computes the hash slot of a key as Redis Cluster does.

/// The number of hash slots.
pub const SLOTS: u16 = 16_384;

/// CRC16-CCITT (XModem), the polynomial 0x1021 that Redis Cluster uses. Table `n` has the checksum
/// of each byte followed by `n` zero bytes, so that one step can process four bytes.
static CRC16: [[u16; 256]; 4] = [crc16_table(0), crc16_table(1), crc16_table(2), crc16_table(3)];

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which refuses a bad index")]
#[expect(clippy::cast_possible_truncation, reason = "at most 255")]
const fn crc16_table(zeros: usize) -> [u16; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * (1 + zeros) {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

#[inline]
fn crc16(bytes: &[u8]) -> u16 {
    let [fourth, third, second, first] = &CRC16;
    let entry = |table: &[u16; 256], byte: u8| table.get(usize::from(byte)).copied().unwrap_or(0);
    let (words, rest) = bytes.as_chunks::<4>();
    let crc = words.iter().fold(0, |crc: u16, word| {
        let [high, low] = crc.to_be_bytes();
        entry(first, high ^ word[0])
            ^ entry(second, low ^ word[1])
            ^ entry(third, word[2])
            ^ entry(fourth, word[3])
    });
    rest.iter().fold(crc, |crc, byte| {
        let [high, _] = crc.to_be_bytes();
        (crc << 8) ^ entry(fourth, high ^ byte)
    })
}

/// The part of `key` that decides its slot: the text between the first `{` and the next `}`, unless
/// that is empty.
#[inline]
fn hash_tag(key: &[u8]) -> &[u8] {
    let tag = (|| {
        let open = key.iter().position(|byte| *byte == b'{')?;
        let rest = key.get(open + 1..)?;
        let close = rest.iter().position(|byte| *byte == b'}')?;
        rest.get(..close).filter(|tag| !tag.is_empty())
    })();
    tag.unwrap_or(key)
}

/// The slot of all keys that begin with `prefix`, if it has a whole hash tag.
pub(crate) fn tagged_slot(prefix: &[u8]) -> Option<u16> {
    (hash_tag(prefix).len() < prefix.len()).then(|| slot(prefix))
}

/// The hash slot of `key`, as Redis Cluster computes it.
#[inline]
pub fn slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key)) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        let known: [(&[u8], u16); 8] = [
            (b"", 0),
            (b"123456789", 12_739),
            (b"foo", 12_182),
            (b"bar", 5_061),
            (b"{user1000}.following", 3_443),
            (b"foo{}{bar}", 8_363),
            (b"foo{{bar}}zap", 4_015),
            (b"foo{bar}{zap}", 5_061),
        ];
        for (key, expected) in known {
            assert_eq!(slot(key), expected, "{}", String::from_utf8_lossy(key));
        }
    }
}
