//! Decodes the registers of a HyperLogLog for comparison. Equivalent values can differ in their
//! bytes, because of the cached cardinality, the choice of sparse or dense encoding, and the
//! boundaries of runs.
//!
//! `keyspace/src/types/hyperloglog/sketch.rs` defines the encoding. The comparison deliberately
//! does not reuse that code, because that code wrote the value being verified.

const REGISTERS: usize = 1 << 14;
const HEAD_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;

/// Decodes the registers, or returns `None` if `string` is not a HyperLogLog.
pub(crate) fn registers(string: &[u8]) -> Option<Vec<u8>> {
    let (head, body) = string.split_at_checked(HEAD_BYTES)?;
    let mut all = Vec::new();
    match head.strip_prefix(b"HYLL")? {
        [0, 0, 0, 0, ..] if body.len() == DENSE_BYTES => {
            for [a, b, c] in body.as_chunks::<3>().0 {
                all.extend([*a, a >> 6 | b << 2, b >> 4 | c << 4, c >> 2].map(|bits| bits & 0x3f));
            }
        }
        [1, 0, 0, 0, ..] => {
            let mut bytes = body.iter().copied();
            while let Some(first) = bytes.next() {
                let low = usize::from(first & 0x3f);
                let (number, more) = match first >> 6 {
                    0 => (0, low),
                    1 => (0, low << 8 | usize::from(bytes.next()?)),
                    _ => ((first >> 2 & 0x1f) + 1, low & 3),
                };
                all.resize(Some(all.len() + 1 + more).filter(|it| *it <= REGISTERS)?, number);
            }
        }
        _ => return None,
    }
    (all.len() == REGISTERS).then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_and_dense_hyperloglogs_decode_to_the_same_registers() {
        let sparse = [&b"HYLL\x01\0\0\0count..."[..], &[0x00, 0x89, 0x7f, 0xfc]].concat();
        let mut dense = [&b"HYLL\0\0\0\0another."[..], &[0xc0, 0x30]].concat();
        dense.resize(HEAD_BYTES + DENSE_BYTES, 0);
        assert_eq!(registers(&sparse).unwrap()[..4], [0, 3, 3, 0]);
        assert_eq!(registers(&sparse), registers(&dense));
        for other in
            [&sparse[..19], &dense[..99], &[&sparse[..], &[0]].concat(), b"HYLLAND IS A WORD"]
        {
            assert_eq!(registers(other), None);
        }
    }
}
