//! Encodes a large reply in chunks, as the client reads it. Encoding a million elements at once
//! would block other clients and double the memory usage.

use std::vec::IntoIter;

use bytes::{Buf as _, Bytes};
use quorate_api::encoded::EncodedList;
use quorate_api::{ErrorCode, Reply};

use crate::encode::{self, Protocol};
use crate::error;

/// Strings longer than this are encoded in several chunks.
const STRING_BYTES_MAX: usize = 16 * 1024;

/// How a map reply is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MapEncoding {
    /// The reply is encoded unchanged.
    AsItIs,
    /// The map is encoded as an array of two-element arrays, each with a key and its value.
    Lists,
}

/// The elements of an array, set or map that have not been encoded yet.
#[derive(Debug)]
enum RemainingElements {
    Items(IntoIter<Reply>),
    /// A map's remaining pairs, and the pending value of the key that was just encoded.
    Pairs(IntoIter<(Reply, Reply)>, Option<Reply>),
    /// A map's remaining pairs, each of which is encoded as a two-element array.
    Lists(IntoIter<(Reply, Reply)>),
}

impl RemainingElements {
    fn has_next(&self) -> bool {
        match self {
            Self::Items(items) => items.len() > 0,
            Self::Pairs(pairs, value) => pairs.len() > 0 || value.is_some(),
            Self::Lists(pairs) => pairs.len() > 0,
        }
    }

    fn next(&mut self) -> Option<Reply> {
        match self {
            Self::Items(items) => items.next(),
            Self::Pairs(pairs, value) => value.take().or_else(|| {
                let (key, next) = pairs.next()?;
                *value = Some(next);
                Some(key)
            }),
            Self::Lists(pairs) => pairs.next().map(|(name, value)| Reply::Array(vec![name, value])),
        }
    }
}

type AppendBytesFn = fn(&mut Vec<u8>, &[u8]);

/// A reply that is encoded piece by piece.
#[derive(Debug)]
pub(crate) struct ChunkedEncoder {
    protocol: Protocol,
    /// The stack of partly encoded aggregates, outermost first, each with the number of elements
    /// taken from it.
    levels: Vec<(RemainingElements, usize)>,
    /// The largest fully encoded aggregate. Freeing its allocation takes milliseconds, so it is
    /// freed with the whole reply, on another thread.
    spent: Option<(RemainingElements, usize)>,
    /// An encoded header that precedes the first element.
    head: Vec<u8>,
    /// The remainder of a partly encoded string, and the function that appends its bytes.
    string: Option<(Bytes, AppendBytesFn)>,
    /// The number of elements encoded so far, at any depth.
    items: usize,
}

impl ChunkedEncoder {
    /// Prepares `reply` for encoding in chunks.
    pub(crate) fn new(protocol: Protocol, reply: Reply, shape: MapEncoding) -> Self {
        let mut head = Vec::new();
        let first = match reply {
            Reply::Map(pairs) if shape == MapEncoding::Lists => {
                encode::put_header(&mut head, b'*', pairs.len());
                RemainingElements::Lists(pairs.into_iter())
            }
            reply => RemainingElements::Items(vec![reply].into_iter()),
        };
        Self { protocol, levels: vec![(first, 0)], spent: None, head, string: None, items: 0 }
    }

    /// Returns how many elements of the reply have been encoded so far, at any depth.
    pub(crate) fn items(&self) -> usize {
        self.items
    }

    /// Encodes until `out` holds about `bytes` bytes. Returns false once the reply is complete.
    pub(crate) fn put_next(&mut self, out: &mut Vec<u8>, bytes: usize) -> bool {
        out.append(&mut self.head);
        while out.len() < bytes {
            if let Some((string, append)) = &mut self.string {
                let count = string.len().min(bytes - out.len());
                append(out, string.get(..count).unwrap_or_default());
                string.advance(count);
                if string.is_empty() {
                    out.extend_from_slice(b"\r\n");
                    self.string = None;
                }
                continue;
            }
            let Some((level, taken)) = self.levels.last_mut() else { return false };
            *taken += 1;
            self.items += 1;
            match level.next() {
                Some(reply) => self.begin(out, reply),
                None if self.spent.as_ref().is_none_or(|(_, most)| *most < *taken) => {
                    self.spent = self.levels.pop();
                }
                None => drop(self.levels.pop()),
            }
        }
        // Return whether any of the reply remains. This must be exact: if a fully sent reply
        // counted as unsent, a disconnect would put its popped element back into the key.
        self.string.is_some() || self.levels.iter().any(|(level, _)| level.has_next())
    }

    fn begin(&mut self, out: &mut Vec<u8>, reply: Reply) {
        encode::put_start(out, self.protocol, &reply);
        match reply {
            Reply::Array(items) | Reply::Set(items) => {
                self.levels.push((RemainingElements::Items(items.into_iter()), 0));
            }
            Reply::Map(pairs) => {
                self.levels.push((RemainingElements::Pairs(pairs.into_iter(), None), 0));
            }
            // An encoded list is short enough to be copied at once.
            list if EncodedList::of(&list).is_some() => encode::put(out, self.protocol, &list),
            Reply::Verbatim(format, bytes) if self.protocol == Protocol::Resp3 => {
                encode::put_verbatim_start(out, format, bytes.len());
                self.string = Some((bytes, Vec::extend_from_slice));
            }
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) if bytes.len() > STRING_BYTES_MAX => {
                encode::put_header(out, b'$', bytes.len());
                self.string = Some((bytes, Vec::extend_from_slice));
            }
            Reply::Simple(text) if text.len() > STRING_BYTES_MAX => {
                out.push(b'+');
                self.string = Some((text.into_owned().into(), error::put_within_line));
            }
            Reply::Error(failure) if failure.message.len() > STRING_BYTES_MAX => {
                out.push(b'-');
                if failure.code != ErrorCode::Own {
                    out.extend_from_slice(format!("{} ", failure.code.word()).as_bytes());
                }
                self.string = Some((failure.message.into_owned().into(), error::put_within_line));
            }
            other => encode::put(out, self.protocol, &other),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::encoded::{ListEncoder, ReplyShape};

    use super::*;

    #[test]
    fn encoding_a_reply_in_chunks_gives_the_same_bytes_as_encoding_it_at_once() {
        let long = || Reply::Bulk(vec![b'v'; 3 * STRING_BYTES_MAX].into());
        let pair = |n: i64| (Reply::bulk(n.to_string().as_bytes()), Reply::Double(0.5));
        let map = Reply::Map((0..40).map(pair).chain([(Reply::Nil, long())]).collect());
        let set = Reply::Set(vec![Reply::Int(1), Reply::Array(Vec::new()), Reply::Bool(true)]);
        let text = || "1\n".repeat(STRING_BYTES_MAX);
        let lines = Reply::Array(vec![
            Reply::Verbatim(*b"txt", text().into()),
            Reply::Verbatim(*b"txt", Bytes::new()),
            Reply::Verbatim(Reply::BIG_NUMBER, text().into()),
            Reply::Simple(text().into()),
            Reply::err(text()),
            Reply::error(ErrorCode::Own, text()),
        ]);
        let mut encoder = ListEncoder::default();
        encoder.bulk(b"member");
        let (empty, encoded) = (Reply::Map(Vec::new()), encoder.finish(ReplyShape::Set));
        let reply = Reply::Array(vec![map, set, long(), empty, lines, encoded, Reply::Ok]);
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut expected = Vec::new();
            encode::put(&mut expected, protocol, &reply);
            for bytes in [1, 7, 1000, 1 << 20] {
                let all =
                    sent(ChunkedEncoder::new(protocol, reply.clone(), MapEncoding::AsItIs), bytes);
                assert!(all == expected, "{protocol:?}, pieces of {bytes} bytes");
            }
        }
    }

    fn sent(mut large: ChunkedEncoder, bytes: usize) -> Vec<u8> {
        let (mut all, mut goes_on) = (Vec::new(), true);
        while goes_on {
            let mut piece = Vec::new();
            goes_on = large.put_next(&mut piece, bytes);
            assert!(piece.len() < bytes + STRING_BYTES_MAX);
            all.extend(piece);
        }
        all
    }

    #[test]
    fn a_map_may_be_sent_as_a_list_of_lists() {
        let map = Reply::Map((0..3).map(|n| (Reply::Int(n), Reply::Nil)).collect());
        let lists = (0..3).map(|n| Reply::Array(vec![Reply::Int(n), Reply::Nil]));
        let mut whole = Vec::new();
        encode::put(&mut whole, Protocol::Resp3, &Reply::Array(lists.collect()));
        assert_eq!(sent(ChunkedEncoder::new(Protocol::Resp3, map, MapEncoding::Lists), 5), whole);
    }
}
