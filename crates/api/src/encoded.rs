//! Encodes the elements of a long reply into one buffer, so that they need not be allocated,
//! measured and freed one by one.
//!
//! The buffer contains the elements as RESP2, followed by their number as a `u32`. Programs match
//! [`Reply`] exhaustively, so the buffer travels in a [`Reply::Verbatim`]. Its format tag contains
//! zero bytes, which the tag of a script's verbatim string never does.
//!
//! Only a session that has called [`Session::accept_encoded`](crate::Session::accept_encoded) gets
//! such replies.

use bytes::Bytes;

use crate::Reply;
use crate::double::DoubleText;

/// The reply that an encoded list stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ReplyShape {
    /// A [`Reply::Array`].
    Array = b'*',
    /// A [`Reply::Set`].
    Set = b'~',
    /// A [`Reply::Map`]. Keys and values alternate.
    Map = b'%',
    /// A [`Reply::Map`] whose values are doubles, which RESP3 sends as an array of pairs.
    Scored = b',',
}

/// Appends a type byte, a count and CR LF.
#[inline]
pub fn put_header(out: &mut Vec<u8>, kind: u8, count: usize) {
    match u8::try_from(count) {
        Ok(ones @ 0..10) => out.extend_from_slice(&[kind, b'0' + ones, b'\r', b'\n']),
        Ok(small @ 0..100) => {
            out.extend_from_slice(&[kind, b'0' + small / 10, b'0' + small % 10, b'\r', b'\n']);
        }
        _ => put_long_header(out, kind, count),
    }
}

fn put_long_header(out: &mut Vec<u8>, kind: u8, count: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Appends a bulk string.
#[inline]
pub fn put_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    put_header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Builds an encoded list.
#[derive(Debug, Default)]
pub struct ListEncoder {
    bytes: Vec<u8>,
    count: u32,
}

impl ListEncoder {
    /// The size of the elements so far.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.count += 1;
        put_bulk(&mut self.bytes, bytes);
    }

    /// Adds a value to a list of the shape [`ReplyShape::Scored`].
    #[inline]
    pub fn score(&mut self, score: f64) {
        self.bulk(DoubleText::new(score).as_bytes());
    }

    /// Adds an array of the bulk string `name` and of an array of `count` bulk strings.
    #[inline]
    pub fn named<'a>(&mut self, name: &[u8], count: usize, items: impl Iterator<Item = &'a [u8]>) {
        self.count += 1;
        put_header(&mut self.bytes, b'*', 2);
        put_bulk(&mut self.bytes, name);
        put_header(&mut self.bytes, b'*', count);
        items.for_each(|item| put_bulk(&mut self.bytes, item));
    }

    /// Returns the reply, and empties the encoder, which keeps its memory for the next list.
    pub fn finish(&mut self, shape: ReplyShape) -> Reply {
        let bytes = [&self.bytes[..], &std::mem::take(&mut self.count).to_le_bytes()].concat();
        self.bytes.clear();
        Reply::Verbatim([shape as u8, 0, 0], bytes.into())
    }
}

/// The content of an encoded reply.
#[derive(Clone, Copy, Debug)]
pub struct EncodedList<'a> {
    /// The reply that the list stands for.
    pub shape: ReplyShape,
    /// The number of elements. A key and its value count as two.
    pub count: usize,
    /// The elements as RESP2.
    pub elements: &'a [u8],
}

impl<'a> EncodedList<'a> {
    /// Returns `None` unless `reply` is encoded.
    #[inline]
    pub fn of(reply: &'a Reply) -> Option<Self> {
        let Reply::Verbatim([letter, 0, 0], bytes) = reply else { return None };
        let shapes = [ReplyShape::Array, ReplyShape::Set, ReplyShape::Map, ReplyShape::Scored];
        let shape = shapes.into_iter().find(|shape| *shape as u8 == *letter)?;
        let (elements, count) = bytes.split_last_chunk()?;
        Some(Self { shape, count: u32::from_le_bytes(*count) as usize, elements })
    }

    /// The pairs of a list of the shape [`ReplyShape::Map`] or [`ReplyShape::Scored`].
    pub fn pairs(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut rest = self.elements;
        std::iter::from_fn(move || Some((take_bulk(&mut rest)?, take_bulk(&mut rest)?)))
    }
}

/// Converts an encoded reply to the ordinary reply that it stands for. Returns any other reply
/// unchanged.
pub fn expand(reply: Reply) -> Reply {
    let (Some(list), Reply::Verbatim(_, bytes)) = (EncodedList::of(&reply), &reply) else {
        return reply;
    };
    let bulk = |part| Reply::Bulk(bytes.slice_ref(part));
    let mut rest = list.elements;
    let expanded = match list.shape {
        ReplyShape::Array => take_items(bytes, &mut rest, list.count).map(Reply::Array),
        ReplyShape::Set => take_items(bytes, &mut rest, list.count).map(Reply::Set),
        ReplyShape::Map => {
            Some(Reply::Map(list.pairs().map(|it| (bulk(it.0), bulk(it.1))).collect()))
        }
        ReplyShape::Scored => {
            Some(Reply::Map(list.pairs().map(|it| (bulk(it.0), score_of(it.1))).collect()))
        }
    };
    expanded.expect("a `ListEncoder` has written the list")
}

/// The reverse of [`ListEncoder::score`].
pub fn score_of(text: &[u8]) -> Reply {
    let score = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    Reply::Double(score.expect("a `ListEncoder` has written the score"))
}

/// Removes a header from the start of `rest`, and returns its count.
fn take_header(rest: &mut &[u8]) -> Option<usize> {
    let digits = rest.get(1..)?.iter().take_while(|byte| byte.is_ascii_digit());
    let (count, len) =
        digits.fold((0, 0), |(n, len), it| (10 * n + usize::from(it - b'0'), len + 1));
    rest.split_off(..len + 3).map(|_| count)
}

fn take_bulk<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_header(rest)?;
    rest.split_off(..len + 2)?.get(..len)
}

/// Removes `count` bulk strings or arrays from the start of `rest`, which is a part of `bytes`.
fn take_items(bytes: &Bytes, rest: &mut &[u8], count: usize) -> Option<Vec<Reply>> {
    let item = |_| {
        if rest.starts_with(b"$") {
            return take_bulk(rest).map(|part| Reply::Bulk(bytes.slice_ref(part)));
        }
        let count = take_header(rest)?;
        take_items(bytes, rest, count).map(Reply::Array)
    };
    (0..count).map(item).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_header_round_trips_for_counts_of_any_number_of_digits() {
        for count in (0..19).flat_map(|power| [10_usize.pow(power) - 1, 10_usize.pow(power)]) {
            let mut out = Vec::new();
            put_header(&mut out, b'*', count);
            assert_eq!(out, format!("*{count}\r\n").as_bytes());
            assert_eq!(take_header(&mut &out[..]), Some(count));
        }
    }

    #[test]
    fn expand_leaves_verbatim_replies_unchanged_unless_they_are_encoded_lists() {
        for format in [Reply::BIG_NUMBER, *b"*  "] {
            let reply = Reply::Verbatim(format, Bytes::from_static(&[0; 4]));
            assert_eq!(expand(reply.clone()), reply);
        }
    }
}
