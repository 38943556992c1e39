//! Encodes replies as RESP2 or RESP3 into a reusable buffer.

use quorate_api::double::DoubleText;
use quorate_api::encoded::{EncodedList, ReplyShape};
pub(crate) use quorate_api::encoded::{put_bulk, put_header};
use quorate_api::{Answer, Reply};

use crate::error;

/// The version of the protocol that a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The default protocol, which every client supports.
    #[default]
    Resp2,
    /// Adds maps, sets, doubles and a single null type. A client selects it with HELLO 3.
    Resp3,
}

impl Protocol {
    /// Returns the protocol version, 2 or 3.
    pub fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// Appends a reply, or a failure of the node.
pub fn put_answer(out: &mut Vec<u8>, protocol: Protocol, answer: &Answer) {
    match answer {
        Ok(reply) => put(out, protocol, reply),
        Err(failure) => error::put_failure(out, failure),
    }
}

/// Appends a reply.
pub fn put(out: &mut Vec<u8>, protocol: Protocol, reply: &Reply) {
    let resp3 = protocol == Protocol::Resp3;
    match reply {
        Reply::Ok => out.extend_from_slice(b"+OK\r\n"),
        Reply::Bulk(bytes) => put_bulk(out, bytes),
        Reply::Int(number) => put_integer(out, *number),
        Reply::Nil => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
        Reply::NilArray => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"*-1\r\n" }),
        Reply::Simple(text) => {
            out.push(b'+');
            error::put_line(out, &**text);
        }
        Reply::Error(failure) => error::put_reply(out, failure),
        Reply::Array(items) | Reply::Set(items) => {
            put_start(out, protocol, reply);
            for item in items {
                put(out, protocol, item);
            }
        }
        Reply::Map(pairs) => {
            put_start(out, protocol, reply);
            for (key, value) in pairs {
                put(out, protocol, key);
                put(out, protocol, value);
            }
        }
        Reply::Double(number) if resp3 => put_double(out, DoubleText::new(*number).as_bytes()),
        Reply::Double(number) => put_bulk(out, DoubleText::new(*number).as_bytes()),
        Reply::Bool(truth) => out.extend_from_slice(match (resp3, truth) {
            (true, true) => b"#t\r\n",
            (true, false) => b"#f\r\n",
            (false, true) => b":1\r\n",
            (false, false) => b":0\r\n",
        }),
        Reply::Verbatim(..) if let Some(list) = EncodedList::of(reply) => {
            put_list(out, protocol, list);
        }
        Reply::Verbatim(format, bytes) if resp3 => {
            put_verbatim_start(out, *format, bytes.len());
            out.extend_from_slice(bytes);
            out.extend_from_slice(b"\r\n");
        }
        Reply::Verbatim(_, bytes) => put_bulk(out, bytes),
    }
}

/// Appends a RESP3 double.
fn put_double(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b',');
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Appends a list whose elements are already encoded as RESP2.
fn put_list(out: &mut Vec<u8>, protocol: Protocol, list: EncodedList<'_>) {
    match (protocol, list.shape) {
        (Protocol::Resp2, _) | (_, ReplyShape::Array) => put_header(out, b'*', list.count),
        (_, ReplyShape::Set) => put_header(out, b'~', list.count),
        (_, ReplyShape::Map) => put_header(out, b'%', list.count / 2),
        (_, ReplyShape::Scored) => {
            put_header(out, b'*', list.count / 2);
            for (member, score) in list.pairs() {
                put_header(out, b'*', 2);
                put_bulk(out, member);
                put_double(out, score);
            }
            return;
        }
    }
    out.extend_from_slice(list.elements);
}

/// Appends the RESP3 header of a big number, or of a verbatim string of length `bytes`.
pub(crate) fn put_verbatim_start(out: &mut Vec<u8>, format: [u8; 3], bytes: usize) {
    if format == Reply::BIG_NUMBER {
        return out.push(b'(');
    }
    put_header(out, b'=', bytes + 4);
    out.extend_from_slice(&format);
    out.push(b':');
}

/// Appends the header of an array, set or map. Appends nothing for other replies.
pub(crate) fn put_start(out: &mut Vec<u8>, protocol: Protocol, reply: &Reply) {
    let resp3 = protocol == Protocol::Resp3;
    match reply {
        Reply::Array(items) => put_header(out, b'*', items.len()),
        Reply::Set(items) => put_header(out, if resp3 { b'~' } else { b'*' }, items.len()),
        Reply::Map(pairs) if resp3 => put_header(out, b'%', pairs.len()),
        Reply::Map(pairs) => put_header(out, b'*', pairs.len() * 2),
        _ => {}
    }
}

/// Appends an integer reply, such as `:42`.
pub(crate) fn put_integer(out: &mut Vec<u8>, number: i64) {
    if let Ok(count) = usize::try_from(number) {
        return put_header(out, b':', count);
    }
    out.push(b':');
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Estimates the encoded size of `reply`, so that an oversized reply is rejected before encoding.
pub(crate) fn bytes(reply: &Reply) -> usize {
    /// An upper bound on the size of a RESP header.
    const HEADER_BYTES: usize = 24;
    HEADER_BYTES
        + match reply {
            // A pair with a score is up to one byte longer in RESP3.
            Reply::Verbatim(..) if let Some(list) = EncodedList::of(reply) => {
                list.elements.len() + list.count / 2
            }
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => bytes.len(),
            Reply::Array(items) | Reply::Set(items) => items.iter().map(bytes).sum(),
            Reply::Map(pairs) => pairs.iter().map(|(key, value)| bytes(key) + bytes(value)).sum(),
            Reply::Simple(text) => text.len(),
            Reply::Error(error) => error.message.len(),
            Reply::Ok
            | Reply::Int(_)
            | Reply::Nil
            | Reply::NilArray
            | Reply::Double(_)
            | Reply::Bool(_) => 0,
        }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_api::encoded::{self, ListEncoder};
    use quorate_api::{CommandId, command};

    use super::*;

    fn both(reply: &Reply) -> [String; 2] {
        [Protocol::Resp2, Protocol::Resp3].map(|protocol| {
            let mut out = Vec::new();
            put(&mut out, protocol, reply);
            assert!(out.len() <= bytes(reply));
            out.escape_ascii().to_string()
        })
    }

    #[test]
    fn every_reply_type_has_the_expected_encoding_in_resp2_and_resp3() {
        let one = || vec![Reply::Int(1)];
        let cases: [(Reply, &str, &str); 18] = [
            (Reply::Ok, r"+OK\r\n", r"+OK\r\n"),
            (Reply::Simple("a\nb".into()), r"+a b\r\n", r"+a b\r\n"),
            (Reply::wrong_type(), WRONGTYPE, WRONGTYPE),
            (Reply::Int(i64::MIN), r":-9223372036854775808\r\n", r":-9223372036854775808\r\n"),
            (Reply::Int(120), r":120\r\n", r":120\r\n"),
            (Reply::bulk(b"a\r\n"), r"$3\r\na\r\n\r\n", r"$3\r\na\r\n\r\n"),
            (Reply::bulk(b""), r"$0\r\n\r\n", r"$0\r\n\r\n"),
            (Reply::Nil, r"$-1\r\n", r"_\r\n"),
            (Reply::NilArray, r"*-1\r\n", r"_\r\n"),
            (Reply::Array(one()), r"*1\r\n:1\r\n", r"*1\r\n:1\r\n"),
            (Reply::Set(one()), r"*1\r\n:1\r\n", r"~1\r\n:1\r\n"),
            (
                Reply::Map(vec![(Reply::Ok, Reply::Nil)]),
                r"*2\r\n+OK\r\n$-1\r\n",
                r"%1\r\n+OK\r\n_\r\n",
            ),
            (Reply::Double(1.5), r"$3\r\n1.5\r\n", r",1.5\r\n"),
            (Reply::Double(f64::NEG_INFINITY), r"$4\r\n-inf\r\n", r",-inf\r\n"),
            (Reply::Bool(true), r":1\r\n", r"#t\r\n"),
            (Reply::Bool(false), r":0\r\n", r"#f\r\n"),
            (
                Reply::Verbatim(*b"txt", Bytes::from_static(b"hi")),
                r"$2\r\nhi\r\n",
                r"=6\r\ntxt:hi\r\n",
            ),
            (
                Reply::Verbatim(Reply::BIG_NUMBER, Bytes::from_static(b"123")),
                r"$3\r\n123\r\n",
                r"(123\r\n",
            ),
        ];
        for (reply, resp2, resp3) in cases {
            assert_eq!(both(&reply), [resp2, resp3], "{reply:?}");
        }
    }

    const WRONGTYPE: &str =
        r"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n";

    #[test]
    fn an_encoded_list_is_sent_like_the_reply_that_it_stands_for() {
        for (shape, pairs) in
            [ReplyShape::Array, ReplyShape::Set, ReplyShape::Map, ReplyShape::Scored]
                .into_iter()
                .flat_map(|shape| [(shape, 0), (shape, 150)])
        {
            let mut encoder = ListEncoder::default();
            for n in 0..pairs {
                encoder.bulk(&b"\r\n".repeat(n));
                match shape {
                    ReplyShape::Array => encoder.named(b"id", 2, [&b""[..], b"v"].into_iter()),
                    ReplyShape::Set | ReplyShape::Map => encoder.bulk(b"7"),
                    ReplyShape::Scored => encoder.score(1.0 / n as f64),
                }
            }
            let list = encoder.finish(shape);
            let expanded = encoded::expand(list.clone());
            let id =
                if shape == ReplyShape::Scored { CommandId::Zrange } else { CommandId::Hgetall };
            let reshaped = command::spec(id).resp3(expanded.clone());
            assert_eq!(both(&list), [both(&expanded)[0].clone(), both(&reshaped)[1].clone()]);
        }
    }
}
