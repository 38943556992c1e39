//! Builds the response of `/v1/commands` in chunks that are charged to the node's buffer pool.
//!
//! A reply is replaced by an error if the response would become too large, or if the pool rejects
//! the reply of a read. The request as a whole succeeds, because its commands have been executed.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_api::buffers::{Account, Charge};
use quorate_api::limits::OUTPUT_BYTES_MAX;

use crate::charged::{self, OverflowPolicy};

/// The size of a response chunk. A reply smaller than this is never rejected.
const PIECE_BYTES: usize = 64 * 1024;

const NO_MEMORY: &str = "UNKNOWN the command was run, but this node has insufficient memory for \
                         the reply; request less data at a time";

pub(super) struct ResponseBuilder<'a> {
    account: &'a Account,
    /// The policy for the current reply, and the policies for the remaining replies.
    overflow_policy: OverflowPolicy,
    policies: std::vec::IntoIter<OverflowPolicy>,
    /// The total size of `pieces`.
    bytes: usize,
    pieces: VecDeque<Bytes>,
    /// The piece that is being written.
    last: Vec<u8>,
    /// The start of the current reply: the index of its chunk, and the offset in that chunk.
    reply_at: Option<(usize, usize)>,
    /// There is no memory for the current reply.
    is_refused: bool,
}

impl<'a> ResponseBuilder<'a> {
    pub(super) fn new(account: &'a Account, policies: Vec<OverflowPolicy>) -> Self {
        let last = br#"{"replies":["#.to_vec();
        Self {
            account,
            overflow_policy: OverflowPolicy::Send,
            policies: policies.into_iter(),
            bytes: 0,
            pieces: VecDeque::new(),
            last,
            reply_at: None,
            is_refused: false,
        }
    }

    pub(super) fn begin_reply(&mut self) {
        self.overflow_policy = self.policies.next().unwrap_or(OverflowPolicy::Send);
        if self.reply_at.is_some() {
            self.last.push(b',');
        }
        self.reply_at = Some((self.pieces.len(), self.last.len()));
    }

    pub(super) fn end_reply(&mut self) {
        if self.is_refused {
            self.replace_reply(NO_MEMORY);
        }
    }

    /// Discards what was written of the current reply, and writes `error` instead.
    pub(super) fn replace_reply(&mut self, error: &str) {
        self.take_back();
        self.is_refused = false;
        self.last.extend_from_slice(serde_json::json!({ "error": error }).to_string().as_bytes());
    }

    fn take_back(&mut self) {
        let (piece, at) = self.reply_at.unwrap_or_default();
        self.bytes -= self.pieces.range(piece..).map(Bytes::len).sum::<usize>();
        if let Some(first) = self.pieces.drain(piece..).next() {
            self.last = first.to_vec();
        }
        self.last.truncate(at);
    }

    /// Reserves memory for `bytes` of the current reply. If none is available, rejects the reply.
    pub(super) fn reserve(&mut self, bytes: usize) -> Option<Charge> {
        let is_large = bytes > PIECE_BYTES;
        self.is_refused |= is_large && !self.fits(bytes);
        (!self.is_refused).then(|| self.account.charge(if is_large { bytes } else { 0 }))
    }

    fn fits(&self, more: usize) -> bool {
        self.bytes + more <= OUTPUT_BYTES_MAX
            && (self.overflow_policy == OverflowPolicy::Send
                || self.account.check_reply(more).is_ok())
    }

    fn end_piece(&mut self) {
        let piece = Bytes::copy_from_slice(&self.last);
        self.bytes += piece.len();
        self.pieces.push_back(charged::attach(self.account.charge(piece.len()), piece));
        self.last.clear();
    }

    /// Writes JSON.
    pub(super) fn put(&mut self, json: &str) {
        if self.is_refused {
            return;
        }
        self.last.extend_from_slice(json.as_bytes());
        if self.last.len() < PIECE_BYTES {
            return;
        }
        if self.fits(self.last.len()) {
            self.end_piece();
        } else {
            self.take_back();
            self.is_refused = true;
        }
    }

    /// Writes a part of a JSON string.
    pub(super) fn put_escaped(&mut self, text: &str) {
        let quoted = serde_json::to_string(text).expect("every text is a JSON string");
        self.put(quoted.get(1..quoted.len() - 1).unwrap_or_default());
    }

    /// Writes an object with one string.
    pub(super) fn put_named(&mut self, name: &str, text: &str) {
        self.put(&format!(r#"{{"{name}":""#));
        self.put_escaped(text);
        self.put(r#""}"#);
    }

    pub(super) fn finish(mut self) -> Body {
        self.last.extend_from_slice(b"]}");
        self.end_piece();
        Body::new(ChunkedBody(self.pieces))
    }
}

struct ChunkedBody(VecDeque<Bytes>);

impl HttpBody for ChunkedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}
