//! Encodes and decodes peer frames, which are `length u32 | crc32c u32 | kind u8 | payload` in
//! little endian. The checksum covers the kind and the payload, because TCP's checksum misses one
//! corruption in some ten thousand.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::codec::DecodeError;

/// The largest payload of a frame: an entry with its message around it, or a part of a snapshot.
pub const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The size of a frame header, which precedes the payload.
pub(super) const HEADER_BYTES: usize = 9;

/// How many bytes a connection checksums, encrypts, sends or receives before it yields to other
/// tasks, so that a large entry does not delay heartbeats.
pub(super) const TURN_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The tag of a keepalive frame. Its payload is empty, or is a new keepalive interval multiplier.
const BEAT: u8 = 5;

/// What a frame contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// A Raft message, preceded by its group ID as a varint.
    Raft,
    /// A part of a snapshot.
    Snapshot,
    /// The receiver's report of whether a snapshot transfer succeeded.
    SnapshotDone,
    /// A message of a higher layer, which this crate does not interpret.
    Node,
}

impl FrameKind {
    const ALL: [(u8, Self); 4] =
        [(1, Self::Raft), (2, Self::Snapshot), (3, Self::SnapshotDone), (4, Self::Node)];

    fn tag(self) -> u8 {
        Self::ALL.iter().find(|(_, kind)| *kind == self).map_or(0, |(tag, _)| *tag)
    }

    fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == tag).map(|(_, kind)| *kind)
    }
}

/// The checksum of a frame before its payload is added.
pub(super) fn empty_sum(kind: FrameKind) -> u32 {
    crc32c::crc32c(&[kind.tag()])
}

/// Encodes the frame header for a payload of at most [`FRAME_BYTES_MAX`].
pub(super) fn header(kind: FrameKind, payload_bytes: usize, sum: u32) -> [u8; HEADER_BYTES] {
    let [l0, l1, l2, l3] = u32::try_from(payload_bytes).unwrap_or(u32::MAX).to_le_bytes();
    let [s0, s1, s2, s3] = sum.to_le_bytes();
    [l0, l1, l2, l3, s0, s1, s2, s3, kind.tag()]
}

/// Appends a keepalive frame, which may announce a new [interval multiplier](super::beat).
pub(super) fn put_beat(out: &mut Vec<u8>, stretch: Option<u8>) {
    let sum = crc32c::crc32c_append(crc32c::crc32c(&[BEAT]), stretch.as_slice());
    out.extend_from_slice(&u32::from(stretch.is_some()).to_le_bytes());
    out.extend_from_slice(&sum.to_le_bytes());
    out.push(BEAT);
    out.extend(stretch);
}

/// Splits a connection's byte stream into frames. It computes checksums as the bytes arrive, so
/// that completing a large frame causes no long pause.
#[derive(Debug, Default)]
pub(super) struct Deframer {
    /// How many bytes of the current frame, starting at its kind byte, the checksum `sum` covers.
    checked: usize,
    sum: u32,
    /// The keepalive interval multiplier that the peer last announced; 0 if none.
    pub(super) stretch: u8,
}

impl Deframer {
    /// Removes the first frame from `buffer`, and any keepalive frames before it; `None` when it is
    /// not complete yet. Skips frames of a kind that only later versions know.
    ///
    /// # Errors
    /// A frame is too large or has a wrong checksum. The caller must close the connection.
    pub(super) fn take(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<Option<(FrameKind, Bytes)>, DecodeError> {
        while let Some((tag, payload)) = self.take_any(buffer)? {
            match FrameKind::from_tag(tag) {
                Some(kind) => return Ok(Some((kind, payload))),
                None if tag == BEAT => self.stretch = *payload.first().unwrap_or(&self.stretch),
                None => tracing::debug!(tag, "a frame of an unknown kind"),
            }
        }
        Ok(None)
    }

    fn take_any(&mut self, buffer: &mut BytesMut) -> Result<Option<(u8, Bytes)>, DecodeError> {
        let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [l0, l1, l2, l3, s0, s1, s2, s3, tag] = *header;
        let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        if len > FRAME_BYTES_MAX {
            return Err(DecodeError::Range);
        }
        let whole = HEADER_BYTES + len;
        let fresh = buffer.get(HEADER_BYTES - 1 + self.checked..whole.min(buffer.len()));
        let fresh = fresh.unwrap_or_default();
        self.sum = crc32c::crc32c_append(self.sum, fresh);
        self.checked += fresh.len();
        if buffer.len() < whole {
            buffer.reserve(whole - buffer.len());
            return Ok(None);
        }
        self.checked = 0;
        if std::mem::take(&mut self.sum) != u32::from_le_bytes([s0, s1, s2, s3]) {
            return Err(DecodeError::Range);
        }
        let mut frame = buffer.split_to(whole).freeze();
        frame.advance(HEADER_BYTES);
        Ok(Some((tag, frame)))
    }
}

/// Appends a small frame.
#[cfg(test)]
pub(super) fn put(out: &mut Vec<u8>, kind: FrameKind, write: impl FnOnce(&mut Vec<u8>)) -> bool {
    let mut outbox = super::outbox::Outbox::default();
    let is_queued = outbox.push(kind, write, None);
    out.extend_from_slice(outbox.chunk());
    is_queued
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn take(buffer: &mut BytesMut) -> Result<Option<(FrameKind, Bytes)>, DecodeError> {
        Deframer::default().take(buffer)
    }

    #[test]
    fn a_frame_has_a_stable_encoding() {
        let mut out = Vec::new();
        assert!(put(&mut out, FrameKind::Node, |out| out.extend_from_slice(b"hi")));
        let sum = crc32c::crc32c(b"\x04hi").to_le_bytes();
        assert_eq!(out, [&[2, 0, 0, 0][..], &sum, b"\x04hi"].concat());
    }

    #[test]
    fn the_decoder_skips_heartbeats_between_frames() {
        let mut out = Vec::new();
        put_beat(&mut out, None);
        put_beat(&mut out, Some(27));
        assert!(put(&mut out, FrameKind::Node, |out| out.extend_from_slice(b"hi")));
        put_beat(&mut out, None);
        let mut buffer = BytesMut::from(&out[..]);
        let hi = (FrameKind::Node, Bytes::from_static(b"hi"));
        let mut deframer = Deframer::default();
        assert_eq!(deframer.take(&mut buffer), Ok(Some(hi)));
        assert_eq!((deframer.take(&mut buffer), deframer.stretch), (Ok(None), 27));
        assert!(buffer.is_empty());
    }

    #[test]
    fn the_decoder_skips_frames_of_an_unknown_kind() {
        let mut out = Vec::new();
        let future = b"\x2aof a kind to come";
        out.extend_from_slice(&17_u32.to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(future).to_le_bytes());
        out.extend_from_slice(future);
        assert!(put(&mut out, FrameKind::Node, |out| out.extend_from_slice(b"hi")));
        let hi = (FrameKind::Node, Bytes::from_static(b"hi"));
        assert_eq!(take(&mut BytesMut::from(&out[..])), Ok(Some(hi)));
    }

    #[test]
    fn a_flipped_bit_ends_the_stream() {
        let mut out = Vec::new();
        assert!(put(&mut out, FrameKind::Raft, |out| out.extend_from_slice(b"payload")));
        for bit in 32..out.len() * 8 {
            let mut damaged = out.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(take(&mut BytesMut::from(&damaged[..])).is_err(), "bit {bit}");
        }
    }

    proptest! {
        #[test]
        fn frames_survive_any_split_of_the_stream(payloads: Vec<Vec<u8>>, step in 1..50_usize) {
            let mut wire = Vec::new();
            for payload in &payloads {
                prop_assert!(put(&mut wire, FrameKind::Snapshot, |out| out.extend_from_slice(payload)));
            }
            let mut buffer = BytesMut::new();
            let (mut got, mut deframer) = (Vec::new(), Deframer::default());
            for piece in wire.chunks(step) {
                buffer.extend_from_slice(piece);
                while let Some((kind, payload)) = deframer.take(&mut buffer).unwrap() {
                    prop_assert_eq!(kind, FrameKind::Snapshot);
                    got.push(payload.to_vec());
                }
                if buffer.len() >= HEADER_BYTES {
                    prop_assert_eq!(deframer.checked, buffer.len() - (HEADER_BYTES - 1));
                }
            }
            prop_assert_eq!(got, payloads);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let mut buffer = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = take(&mut buffer) {}
        }
    }
}
