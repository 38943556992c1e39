//! The bytes of DUMP, which are Redis' own:
//!
//! ```text
//! type (0: string) | the value in the form of that type | version, 2 bytes | CRC-64 of all before, 8 bytes
//! ```
//!
//! Numbers of the frame are little-endian.

use quorate_api::Reply;

use super::content::Content;

/// The first version with DUMP, which every Redis understands: the plain forms of strings and
/// hashes are the same in all.
const VERSION: u16 = 6;
/// The first one whose sorted sets have scores of eight bytes.
const VERSION_OF_SCORES: u16 = 8;

/// The first one whose streams remember how many entries were added: Redis 7.0.
const VERSION_OF_STREAMS: u16 = 10;
/// The first one with times of fields: Redis 7.4.
const VERSION_OF_TIMES: u16 = 12;

/// The payload of a value.
pub(super) fn of(content: &Content) -> Vec<u8> {
    let version = match content {
        Content::Zset(_) => VERSION_OF_SCORES,
        Content::HashWithTimes(_) => VERSION_OF_TIMES,
        Content::Stream(_) => VERSION_OF_STREAMS,
        _ => VERSION,
    };
    let mut payload = content.encode();
    payload.extend(version.to_le_bytes());
    payload.extend(crc64(&payload).to_le_bytes());
    payload
}

/// The value of a payload.
///
/// # Errors
/// The error for the client.
pub(super) fn content(payload: &[u8]) -> Result<Content, Reply> {
    let parts = payload.split_last_chunk::<8>().and_then(|(before, crc)| {
        let (content, _version) = before.split_last_chunk::<2>()?;
        (crc64(before) == u64::from_le_bytes(*crc)).then_some(content)
    });
    let bytes = parts.ok_or_else(|| Reply::err("DUMP payload version or checksum are wrong"))?;
    Content::decode(bytes).ok_or_else(|| Reply::err("Bad data format"))
}

/// Jones' polynomial, its bits reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

const TABLE: [u64; 256] = table();

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which refuses a bad index")]
const fn table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut crc = byte as u64;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

fn crc64(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |crc: u64, byte| {
        let at = usize::from(crc.to_le_bytes()[0] ^ byte);
        (crc >> 8) ^ TABLE.get(at).copied().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What redis-server 7.0.15 answers to DUMP.
    const OF_REDIS: &[(&[u8], &[u8])] = &[
        (b"", b"\x00\x00\x0a\x00]\x9b\x5c@\x0f\x7f\xa2\xda"),
        (b"foo", b"\x00\x03foo\x0a\x00sI9\xdbM\xc1\xba\x97"),
        (b"12", b"\x00\xc0\x0c\x0a\x00<*\xf8Q\x5c\x04\xbc\xd5"),
        (b"-12", b"\x00\xc0\xf4\x0a\x00Dt\xce\xd7Z\xa7\xef\x82"),
        (b"300", b"\x00\xc1,\x01\x0a\x00\x95Ba\xf2e\x82\x5c\x10"),
        (b"-70000", b"\x00\xc2\x90\xee\xfe\xff\x0a\x00(u\xde{\x13\xeb(\x00"),
        (b"123456789012", b"\x00\x0c123456789012\x0a\x00\x91\x10\x01\xb1\xd1\x16\xe7\xac"),
        (b"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", b"\x00\xc3\x09@d\x01xx\xe0W\x00\x01xx\x0a\x00]\xb7\xf6c\xbb\x08b_"),
        (b"abcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabctail", b"\x00\xc3\x0d@L\x03abca\xe0;\x02\x03tail\x0a\x00x]N<\x10\x9f\xe6C"),
        (b"\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f !\x22#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\x5c]^_`abc", b"\x00@d\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f !\x22#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\x5c]^_`abc\x0a\x00sU\xfc\xc4\xaddf\xbe"),
        (b"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", b"\x00\xc3\x0cA\x90\x01aa\xe0\xff\x00\xe0{\x00\x01aa\x0a\x00\xa1\x91D\xf5\xf5\x9c%]"),
    ];

    #[test]
    fn the_checksum_is_that_of_redis() {
        assert_eq!(crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn every_string_comes_back() {
        for length in [0, 1, 63, 64, 16_383, 16_384, 70_000] {
            let value: Vec<u8> = (0..length).map(|at: u32| at.to_le_bytes()[0]).collect();
            assert_eq!(content(&of(&Content::String(value.clone()))), Ok(Content::String(value)));
        }
    }

    #[test]
    fn what_redis_dumps_is_understood() {
        for (value, payload) in OF_REDIS {
            assert_eq!(content(payload), Ok(Content::String(value.to_vec())));
        }
    }

    #[test]
    fn a_payload_that_is_cut_or_changed_is_refused() {
        for (_, payload) in OF_REDIS {
            for at in 0..payload.len() {
                assert!(content(payload.get(..at).unwrap()).is_err(), "{at}");
                let mut changed = payload.to_vec();
                changed[at] ^= 1;
                assert!(content(&changed).is_err(), "{at}");
            }
        }
    }

    #[test]
    fn nonsense_with_a_right_checksum_is_refused() {
        for bytes in [
            &b""[..],
            b"\0",
            b"\0\x05abc",
            b"\0\x01ab",
            b"\0\x81\xff",
            b"\0\xc3\x02\x09\xe0\x01",
            b"\0\xff",
            b"\x01\x01a",
        ] {
            let mut payload = [bytes, &VERSION.to_le_bytes()].concat();
            payload.extend(crc64(&payload).to_le_bytes());
            assert!(content(&payload).is_err(), "{bytes:?}");
        }
    }
}
