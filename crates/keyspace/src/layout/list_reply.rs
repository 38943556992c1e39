//! Builds the reply of a read that returns many elements.
//!
//! If the client's session accepts that, the elements are [encoded](quorate_api::encoded) into one
//! buffer. A reply that outgrows the buffer becomes an ordinary reply, which shares long values
//! with the engine and which the front-end sends in chunks.

use quorate_api::Reply;
use quorate_api::encoded::{self, ListEncoder, ReplyShape};
use quorate_engine::FoundValue;

use super::copies::ReplyArena;

/// The size at which a reply stops being encoded.
const ENCODED_BYTES_MAX: usize = 128 * 1024;
/// Sharing a longer element with the engine is cheaper than encoding it.
const ELEMENT_BYTES_MAX: usize = 8 * 1024;

/// How a read returns many elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListFormat {
    /// As arrays, sets and maps of replies.
    #[default]
    Ordinary,
    /// As [encoded](quorate_api::encoded) lists, where that is faster.
    Encoded,
}

enum ReplyBuffer {
    Encoded(ListEncoder),
    Items(Vec<Reply>),
    /// The pairs of a map, and a key that awaits its value.
    Pairs(Vec<(Reply, Reply)>, Option<Reply>),
}

/// A reply under construction. The keys and values of a map are pushed in turn. An element counts
/// the same towards the read's memory limit, whether or not the reply is encoded.
pub(crate) struct ListReplyBuilder<'a> {
    copies: &'a ReplyArena,
    shape: ReplyShape,
    elements: ReplyBuffer,
}

impl<'a> ListReplyBuilder<'a> {
    pub(crate) fn new(copies: &'a ReplyArena, form: ListFormat, shape: ReplyShape) -> Self {
        let elements = match (form, shape) {
            (ListFormat::Encoded, _) => ReplyBuffer::Encoded(copies.encoder.take()),
            (_, ReplyShape::Array | ReplyShape::Set) => ReplyBuffer::Items(Vec::new()),
            (_, ReplyShape::Map | ReplyShape::Scored) => ReplyBuffer::Pairs(Vec::new(), None),
        };
        Self { copies, shape, elements }
    }

    /// Adds a copy of `bytes`.
    #[inline]
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.copies.count_element(bytes.len());
        self.push_uncounted(bytes);
    }

    /// Like `push`, for an element that the caller has counted.
    #[inline]
    pub(crate) fn push_uncounted(&mut self, bytes: &[u8]) {
        match self.encoder_for(bytes.len()) {
            Some(encoder) => encoder.bulk(bytes),
            None => self.push_reply(self.copies.uncounted_reply(bytes)),
        }
    }

    /// Like `push`, but shares a long value with the engine.
    #[inline]
    pub(crate) fn push_value(&mut self, value: &FoundValue<'_>) {
        self.copies.count_element(value.len());
        match self.encoder_for(value.len()) {
            Some(encoder) => encoder.bulk(value),
            None => self.push_reply(Reply::Bulk(self.copies.keep(value))),
        }
    }

    /// Adds a member's score to a reply of the shape [`ReplyShape::Scored`]. It is not counted.
    #[inline]
    pub(crate) fn push_score(&mut self, score: f64) {
        match self.encoder_for(0) {
            Some(encoder) => encoder.score(score),
            None => self.push_reply(Reply::Double(score)),
        }
    }

    /// Returns the encoder, if the next element of about `bytes` is to be encoded.
    #[inline]
    pub(crate) fn encoder_for(&mut self, bytes: usize) -> Option<&mut ListEncoder> {
        let ReplyBuffer::Encoded(encoder) = &mut self.elements else { return None };
        (bytes <= ELEMENT_BYTES_MAX && encoder.bytes() < ENCODED_BYTES_MAX).then_some(encoder)
    }

    /// Adds an element that can't be encoded, without counting it towards the memory limit. An
    /// encoded reply is first converted to an ordinary reply.
    #[inline]
    pub(crate) fn push_reply(&mut self, reply: Reply) {
        match &mut self.elements {
            ReplyBuffer::Encoded(_) => self.expand_and_push(reply),
            ReplyBuffer::Items(items) => items.push(reply),
            ReplyBuffer::Pairs(pairs, key) => match key.take() {
                Some(key) => pairs.push((key, reply)),
                None => *key = Some(reply),
            },
        }
    }

    #[cold]
    fn expand_and_push(&mut self, reply: Reply) {
        let ordinary = Self::new(self.copies, ListFormat::Ordinary, self.shape);
        // Expand the elements as an array, because the last key may still await its value.
        let flat = Self { shape: ReplyShape::Array, ..std::mem::replace(self, ordinary) };
        let Reply::Array(items) = encoded::expand(flat.finish()) else {
            unreachable!("the shape is that of an array")
        };
        for (nth, item) in items.into_iter().enumerate() {
            let is_score = self.shape == ReplyShape::Scored && nth % 2 == 1;
            self.push_reply(match item {
                Reply::Bulk(text) if is_score => encoded::score_of(&text),
                item => item,
            });
        }
        self.push_reply(reply);
    }

    pub(crate) fn is_empty(&self) -> bool {
        match &self.elements {
            ReplyBuffer::Encoded(encoder) => encoder.bytes() == 0,
            ReplyBuffer::Items(items) => items.is_empty(),
            ReplyBuffer::Pairs(pairs, key) => pairs.is_empty() && key.is_none(),
        }
    }

    pub(crate) fn finish(self) -> Reply {
        match self.elements {
            ReplyBuffer::Encoded(mut encoder) => {
                let reply = encoder.finish(self.shape);
                self.copies.encoder.replace(encoder);
                reply
            }
            ReplyBuffer::Items(items) if self.shape == ReplyShape::Set => Reply::Set(items),
            ReplyBuffer::Items(items) => Reply::Array(items),
            ReplyBuffer::Pairs(pairs, _) => Reply::Map(pairs),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::encoded::EncodedList;

    use super::*;
    use crate::testing::TestKeyspace;

    /// `TestKeyspace::run` compares both forms of every reply.
    #[test]
    fn a_list_reply_is_pre_encoded_unless_the_list_or_an_element_is_large() {
        for (count, bytes, is_encoded) in
            [(3, 5, true), (200, 5, true), (200, 700, false), (3, 9000, false)]
        {
            let mut play = TestKeyspace::in_format(7);
            for n in 0..count {
                let text = if n == 0 { "0".to_owned() } else { format!("{n:0bytes$}") };
                for write in ["SADD s #", "ZADD z 0.1% #", "XADD x * f #", "HSET h % #", "SET # v"]
                {
                    play.run(&write.replace('#', &text).replace('%', &n.to_string()));
                }
            }
            let reads = "SMEMBERS s,SINTER s s,SSCAN s 0 COUNT 999,HGETALL h,HVALS h,\
                HSCAN h 0 COUNT 999,ZRANGE z 0 -1,ZRANGE z 0 -1 WITHSCORES,ZUNION 1 z WITHSCORES,\
                ZSCAN z 0 COUNT 999,XRANGE x - +,KEYS *,SCAN 0 COUNT 999";
            for line in reads.split(',') {
                play.run(line);
                let reply = match play.reply_in(ListFormat::Encoded, line) {
                    Reply::Array(mut page) if line.contains("SCAN") => page.remove(1),
                    reply => reply,
                };
                assert_eq!(EncodedList::of(&reply).is_some(), is_encoded, "{line} {count} {bytes}");
            }
        }
    }
}
