//! Replaces the `:authority` header of each request before `h2` reads it. etcd's own clients send
//! values such as `http://host:2379` and `#initially=[...]`, which etcd ignores but `h2` rejects.
//!
//! HPACK (RFC 7541) compresses headers with a dynamic table that both sides maintain, and sends a
//! value in full only when adding it to the table. The replacement is never longer than the
//! original, so the server's table never evicts an entry before the client's table does. Table
//! indexes count from the newest entry, so they remain the same on both sides.

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};

/// The length of the HTTP/2 connection preface, which precedes the client's first frame.
const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
/// The maximum frame size. `h2` closes the connection if a frame is larger.
const FRAME_BYTES_MAX: usize = 16 * 1024;
/// The type of the frame that begins a request, and the flags that shift its header block.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// The name `:authority` as an HPACK literal, plain and Huffman-coded. gRPC's C core sends
/// literals.
const AUTHORITY_NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
/// The replacement value, as an HPACK string of one byte.
const REPLACEMENT: &[u8] = b"\x01x";

/// Buffers the bytes from a client, and rewrites its HEADERS frames.
pub(super) struct InputBuffer {
    arrived: BytesMut,
    /// The number of bytes to pass through unchanged before the next frame begins.
    passing: usize,
}

impl InputBuffer {
    pub(super) fn new() -> Self {
        Self { arrived: BytesMut::new(), passing: PREFACE_BYTES }
    }

    /// Reads from `stream`.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = out.remaining();
        loop {
            self.pass_on(out);
            if out.remaining() < space || space == 0 {
                return Poll::Ready(Ok(()));
            }
            self.arrived.reserve(FRAME_BYTES_MAX);
            if ready!(pin!(stream.read_buf(&mut self.arrived)).poll(cx))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }

    fn pass_on(&mut self, out: &mut ReadBuf<'_>) {
        loop {
            if self.passing == 0 {
                self.passing = self.begin_frame().unwrap_or(0);
            }
            let count = self.passing.min(self.arrived.len()).min(out.remaining());
            let Some(bytes @ [_, ..]) = self.arrived.get(..count) else { return };
            out.put_slice(bytes);
            self.arrived.advance(count);
            self.passing -= count;
        }
    }

    /// Rewrites the next frame if necessary, and returns its length. Returns `None` if more of the
    /// frame must arrive first.
    fn begin_frame(&mut self) -> Option<usize> {
        let &[a, b, c, kind, flags, ..] = self.arrived.first_chunk::<FRAME_HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        let end = FRAME_HEAD_BYTES + length;
        if kind != HEADERS || length > FRAME_BYTES_MAX {
            return Some(end);
        }
        let frame = self.arrived.get_mut(..end)?;
        let Some(value) = authority(frame, flags) else { return Some(end) };
        // Shrink the frame by moving its start, so that the following bytes stay in place.
        let saved = value.len() - REPLACEMENT.len();
        let [_, shorter @ ..] = u32::try_from(length - saved).ok()?.to_be_bytes();
        *frame.first_chunk_mut()? = shorter;
        frame.get_mut(value.start + saved..value.end)?.copy_from_slice(REPLACEMENT);
        frame.copy_within(..value.start, saved);
        self.arrived.advance(saved);
        Some(end - saved)
    }
}

/// Finds a non-empty literal `:authority` value in `frame`. Malformed frames are left to `h2`.
fn authority(frame: &[u8], flags: u8) -> Option<Range<usize>> {
    let mut rest = frame.get(FRAME_HEAD_BYTES..)?;
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*rest.split_off_first()?) };
    rest = rest.get(if flags & PRIORITY == 0 { 0 } else { 5 }..rest.len().checked_sub(padding)?)?;
    let end = frame.len() - padding;
    loop {
        let (bits, has_value) = match rest.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let name = integer(&mut rest, bits)?;
        if !has_value {
            continue;
        }
        let is_spelled = name == 0 && AUTHORITY_NAMES.iter().any(|it| rest.starts_with(it));
        if name == 0 {
            skip_string(&mut rest)?;
        }
        let start = end - rest.len();
        if skip_string(&mut rest)? > 0 && (name == AUTHORITY || is_spelled) {
            return Some(start..end - rest.len());
        }
    }
}

/// Consumes an HPACK integer that starts in the low `bits` of the first byte.
fn integer(rest: &mut &[u8], bits: u8) -> Option<usize> {
    let most = (1 << bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & most;
    if number < most {
        return Some(number);
    }
    // An integer with more continuation bytes would exceed any frame's size.
    for shift in [0, 7, 14] {
        let byte = rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Consumes an HPACK string, and returns its length.
fn skip_string(rest: &mut &[u8]) -> Option<usize> {
    let length = integer(rest, 7)?;
    rest.split_off(..length).map(<[u8]>::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let [_, a, b, c] = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&[a, b, c, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Returns HEADERS frames whose `:authority` is `authority`, mixed with frames whose bytes only
    /// resemble that header.
    fn frames(authority: &[u8]) -> Vec<u8> {
        let headers = |name: &[u8]| [b"\x20\x83\x44\x02/a\0\x01n\x01v", name, authority].concat();
        let others = b"\x41\x03a/b";
        [
            vec![7; PREFACE_BYTES],
            frame(HEADERS, 4, &[&headers(b"\x41")[..], b"\xbe"].concat()),
            frame(HEADERS, 4, &headers(b"\x40\x0a:authority")),
            frame(HEADERS, 4, &headers(b"\0\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f")),
            frame(0, 0, others),
            frame(
                HEADERS,
                PADDED | PRIORITY,
                &[b"\x02prior", &*headers(b"\x11"), b"\0\0"].concat(),
            ),
            frame(HEADERS, PADDED, &[b"\x05\x83", &others[..]].concat()),
            frame(HEADERS, 0, b"\x41\0\x41\x7f"),
        ]
        .concat()
    }

    #[test]
    fn only_the_http2_authority_header_is_rewritten_however_the_input_is_split() {
        let long = [&b"\x7f\x49"[..], &[b'/'; 200]].concat();
        for sent in [frames(b"\x0ahttp://a:1"), frames(b"\x81\x1f"), frames(&long)] {
            for size in 1..sent.len() {
                let (mut inbound, mut space) = (InputBuffer::new(), vec![0; sent.len()]);
                let mut out = ReadBuf::new(&mut space);
                for piece in sent.chunks(size) {
                    inbound.arrived.extend_from_slice(piece);
                    inbound.pass_on(&mut out);
                }
                assert_eq!(out.filled(), frames(REPLACEMENT), "{size}");
            }
        }
    }
}
