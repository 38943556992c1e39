//! Serializes replies for the idempotency table and for messages between members. An encoded reply
//! is a type tag followed by the reply's data.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use quorate_api::limits::NESTING_MAX;
use quorate_api::{ErrorCode, Reply};

use crate::layout::codec::put_slice;

/// The tags of the kinds of replies. They are stored, so never change or reuse one.
const OK: u8 = 1;
const SIMPLE: u8 = 2;
const ERROR: u8 = 3;
const INT: u8 = 4;
const BULK: u8 = 5;
const NIL: u8 = 6;
const NIL_ARRAY: u8 = 7;
const ARRAY: u8 = 8;
const MAP: u8 = 9;
const SET: u8 = 10;
const DOUBLE: u8 = 11;
const BOOL: u8 = 12;
const VERBATIM: u8 = 13;

/// The maximum nesting depth of a reply: the depth that a script may return, plus one level for a
/// transaction's array.
const LEVELS_MAX: usize = NESTING_MAX + 1;

/// Appends `reply`. False when it needs more than `bytes_max`, or is too deep for [`decode`]; then
/// only a part of it was appended. An entry with a reply that can't be read would stop all nodes.
pub fn encode(reply: &Reply, out: &mut Vec<u8>, bytes_max: usize) -> bool {
    encode_nested(reply, out, bytes_max, LEVELS_MAX)
}

fn encode_nested(reply: &Reply, out: &mut Vec<u8>, bytes_max: usize, nesting: usize) -> bool {
    let Some(nesting) = nesting.checked_sub(1) else { return false };
    let variable = match reply {
        Reply::Simple(text) => text.len(),
        Reply::Error(error) => error.message.len(),
        Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => bytes.len(),
        _ => 0,
    };
    if out.len() + variable > bytes_max {
        return false;
    }
    match reply {
        Reply::Ok => out.push(OK),
        Reply::Simple(text) => put_tagged(out, SIMPLE, text.as_bytes()),
        Reply::Error(error) => {
            out.extend_from_slice(&[ERROR, error.code as u8]);
            put_slice(out, error.message.as_bytes());
        }
        Reply::Int(number) => {
            out.push(INT);
            out.extend_from_slice(&number.to_be_bytes());
        }
        Reply::Bulk(bytes) => put_tagged(out, BULK, bytes),
        Reply::Nil => out.push(NIL),
        Reply::NilArray => out.push(NIL_ARRAY),
        Reply::Array(items) => {
            return put_items(out, ARRAY, items.len(), &mut items.iter(), bytes_max, nesting);
        }
        Reply::Map(pairs) => {
            let mut items = pairs.iter().flat_map(|(key, value)| [key, value]);
            return put_items(out, MAP, pairs.len(), &mut items, bytes_max, nesting);
        }
        Reply::Set(items) => {
            return put_items(out, SET, items.len(), &mut items.iter(), bytes_max, nesting);
        }
        Reply::Double(number) => {
            out.push(DOUBLE);
            out.extend_from_slice(&number.to_bits().to_be_bytes());
        }
        Reply::Bool(truth) => out.extend_from_slice(&[BOOL, u8::from(*truth)]),
        Reply::Verbatim(format, bytes) => {
            out.push(VERBATIM);
            out.extend_from_slice(format);
            put_slice(out, bytes);
        }
    }
    true
}

fn put_tagged(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_slice(out, bytes);
}

fn put_items(
    out: &mut Vec<u8>,
    tag: u8,
    count: usize,
    items: &mut dyn Iterator<Item = &Reply>,
    bytes_max: usize,
    nesting: usize,
) -> bool {
    let Ok(count) = u32::try_from(count) else { return false };
    out.push(tag);
    out.extend_from_slice(&count.to_be_bytes());
    for item in items {
        if !encode_nested(item, out, bytes_max, nesting) {
            return false;
        }
    }
    true
}

/// Decodes a reply that fills all of `bytes`. `None` if [`encode`] can't have written them.
pub fn decode(mut bytes: &[u8]) -> Option<Reply> {
    read(&mut bytes).filter(|_| bytes.is_empty())
}

/// Decodes the reply at the front of `input`. The reply's strings share the memory of `input` if
/// its buffer type supports that.
pub fn read(input: &mut impl Buf) -> Option<Reply> {
    read_nested(input, LEVELS_MAX)
}

fn read_nested(input: &mut impl Buf, nesting: usize) -> Option<Reply> {
    let nesting = nesting.checked_sub(1)?;
    let reply = match input.try_get_u8().ok()? {
        OK => Reply::Ok,
        SIMPLE => Reply::Simple(text(input)?),
        ERROR => {
            let code = ErrorCode::from_u8(input.try_get_u8().ok()?)?;
            Reply::error(code, text(input)?)
        }
        INT => Reply::Int(input.try_get_i64().ok()?),
        BULK => Reply::Bulk(string(input)?),
        NIL => Reply::Nil,
        NIL_ARRAY => Reply::NilArray,
        ARRAY => Reply::Array(items(input, 1, nesting)?),
        MAP => {
            let mut pairs = Vec::new();
            let mut flat = items(input, 2, nesting)?.into_iter();
            while let (Some(key), Some(value)) = (flat.next(), flat.next()) {
                pairs.push((key, value));
            }
            Reply::Map(pairs)
        }
        SET => Reply::Set(items(input, 1, nesting)?),
        DOUBLE => Reply::Double(input.try_get_f64().ok()?),
        BOOL => Reply::Bool(match input.try_get_u8().ok()? {
            0 => false,
            1 => true,
            _ => return None,
        }),
        VERBATIM => {
            let mut format = [0; 3];
            input.try_copy_to_slice(&mut format).ok()?;
            Reply::Verbatim(format, string(input)?)
        }
        _ => return None,
    };
    Some(reply)
}

fn items(input: &mut impl Buf, each: u64, nesting: usize) -> Option<Vec<Reply>> {
    // The count is not trusted, so no memory is reserved for it: each element must really be there.
    let count = u64::from(input.try_get_u32().ok()?) * each;
    (0..count).map(|_| read_nested(input, nesting)).collect()
}

fn string(input: &mut impl Buf) -> Option<Bytes> {
    let length = usize::try_from(input.try_get_u32().ok()?).ok()?;
    (length <= input.remaining()).then(|| input.copy_to_bytes(length))
}

fn text(input: &mut impl Buf) -> Option<Cow<'static, str>> {
    String::from_utf8(string(input)?.into()).ok().map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StagedRequest;

    fn encoded(reply: &Reply) -> Vec<u8> {
        let mut bytes = Vec::new();
        assert!(encode(reply, &mut bytes, usize::MAX));
        bytes
    }

    fn every_kind() -> Vec<(Reply, &'static [u8])> {
        let bulk = || Reply::bulk(b"x");
        vec![
            (Reply::Ok, b"\x01"),
            (Reply::Simple("PONG".into()), b"\x02\0\0\0\x04PONG"),
            (Reply::err("no"), b"\x03\x01\0\0\0\x02no"),
            (Reply::error(ErrorCode::Conflict, "no"), b"\x03\x08\0\0\0\x02no"),
            (Reply::Int(-2), b"\x04\xff\xff\xff\xff\xff\xff\xff\xfe"),
            (bulk(), b"\x05\0\0\0\x01x"),
            (Reply::Nil, b"\x06"),
            (Reply::NilArray, b"\x07"),
            (Reply::Array(vec![Reply::Ok, Reply::Nil]), b"\x08\0\0\0\x02\x01\x06"),
            (Reply::Map(vec![(bulk(), Reply::Ok)]), b"\x09\0\0\0\x01\x05\0\0\0\x01x\x01"),
            (Reply::Set(vec![Reply::Ok]), b"\x0a\0\0\0\x01\x01"),
            (Reply::Double(1.5), b"\x0b\x3f\xf8\0\0\0\0\0\0"),
            (Reply::Bool(true), b"\x0c\x01"),
            (Reply::Verbatim(*b"txt", Bytes::from_static(b"x")), b"\x0dtxt\0\0\0\x01x"),
        ]
    }

    #[test]
    fn whatever_is_encoded_can_be_decoded_at_any_depth() {
        let mut reply = Reply::Int(1);
        for levels in 1..2 * LEVELS_MAX {
            let mut bytes = Vec::new();
            let is_encoded = encode(&reply, &mut bytes, usize::MAX);
            assert_eq!(is_encoded, levels <= NESTING_MAX + 1);
            assert_eq!(decode(&bytes).as_ref(), is_encoded.then_some(&reply));
            reply = Reply::Array(vec![reply]);
        }
    }

    #[test]
    fn every_kind_of_reply_has_its_documented_bytes_and_decodes_again() {
        for (reply, bytes) in every_kind() {
            assert_eq!(encoded(&reply), bytes, "{reply:?}");
            assert_eq!(decode(bytes), Some(reply));
        }
    }

    #[test]
    fn a_reply_is_read_from_pieces_of_any_size() {
        let reply = Reply::Array(every_kind().into_iter().map(|(reply, _)| reply).collect());
        let bytes = [&encoded(&reply)[..], b"rest"].concat();
        for size in 1..=bytes.len() {
            let mut pieces: StagedRequest =
                bytes.chunks(size).map(Bytes::copy_from_slice).collect();
            assert_eq!(read(&mut pieces).as_ref(), Some(&reply), "pieces of {size}");
            assert_eq!(pieces.into_bytes(), &b"rest"[..]);
        }
    }

    #[test]
    fn decoding_does_not_copy_a_bulk_string_that_lies_within_one_input_buffer() {
        let piece = Bytes::from(encoded(&Reply::bulk(b"job")));
        let mut pieces = StagedRequest::from_iter([Bytes::new(), piece.clone()]);
        let Some(Reply::Bulk(job)) = read(&mut pieces) else { panic!("expected a string") };
        assert!(piece.as_ptr_range().contains(&job.as_ptr()));
    }

    #[test]
    fn truncated_input_and_trailing_bytes_are_refused() {
        for (_, bytes) in every_kind() {
            for len in 0..bytes.len() {
                assert_eq!(decode(&bytes[..len]), None, "{bytes:?} cut to {len}");
            }
            assert_eq!(decode(&[bytes, b"\0"].concat()), None);
        }
        assert_eq!(decode(b"\xff"), None);
        assert_eq!(decode(b"\x0c\x02"), None);
        assert_eq!(decode(b"\x08\xff\xff\xff\xff\x01"), None);
    }

    #[test]
    fn nesting_beyond_the_limit_is_refused() {
        let nested = |depth: usize| [b"\x08\0\0\0\x01".repeat(depth), b"\x01".to_vec()].concat();
        assert!(decode(&nested(LEVELS_MAX - 1)).is_some());
        assert!(decode(&nested(LEVELS_MAX)).is_none());
    }

    #[test]
    fn encoding_fails_for_a_reply_above_the_size_limit() {
        let items = vec![Reply::bulk(&[b'x'; 100]); 10];
        assert!(!encode(&Reply::Array(items), &mut Vec::new(), 500));
    }
}
