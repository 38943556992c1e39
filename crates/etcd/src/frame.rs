//! Implements gRPC message framing: each message is preceded by a compression flag and a four-byte
//! length.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::status::{Code, Status};

const PREFIX_BYTES: usize = 5;

/// Encodes `message` with its gRPC prefix.
pub fn framed(message: &impl prost::Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    // Saturate an oversized length. The receiver rejects it, and so never misparses the rest.
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(&mut out);
    out.into()
}

/// Splits a stream's chunks into messages. A message that arrives in one chunk is not copied.
#[derive(Debug, Default)]
pub struct Deframer {
    /// The beginning of a message, from earlier chunks.
    begun: BytesMut,
    /// The unconsumed part of the latest chunk.
    piece: Bytes,
}

impl Deframer {
    /// Adds the next chunk of the stream.
    pub fn push(&mut self, piece: Bytes) {
        self.begun.extend_from_slice(&self.piece);
        self.piece = piece;
    }

    /// Bytes that were added, and not yet returned in a message.
    pub fn held_bytes(&self) -> usize {
        self.begun.len() + self.piece.len()
    }

    /// Returns the length of the next message, if its prefix has arrived.
    pub(crate) fn announced(&self) -> Option<usize> {
        let mut bytes = (&self.begun[..]).chain(&self.piece[..]);
        bytes.try_get_u8().and_then(|_| bytes.try_get_u32()).ok().map(|length| length as usize)
    }

    /// The next message, if all of it has arrived.
    ///
    /// # Errors
    /// The message is compressed, or longer than `bytes_max`. Both are detected from its prefix.
    pub fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Status> {
        if self.begun.is_empty() {
            return Ok(end_of_first(&self.piece, bytes_max)?.map(|end| {
                self.piece.advance(PREFIX_BYTES);
                self.piece.split_to(end - PREFIX_BYTES)
            }));
        }
        self.push(Bytes::new());
        let Some(end) = end_of_first(&self.begun, bytes_max)? else { return Ok(None) };
        // Copy the remainder, so that an idle stream does not retain the large buffer.
        let all = std::mem::take(&mut self.begun).freeze();
        self.piece = Bytes::copy_from_slice(all.get(end..).unwrap_or_default());
        Ok(Some(all.slice(PREFIX_BYTES..end)))
    }
}

/// Where the first message in `bytes` ends, if it is complete.
fn end_of_first(bytes: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    let Some(([is_compressed, length @ ..], rest)) = bytes.split_first_chunk::<PREFIX_BYTES>()
    else {
        return Ok(None);
    };
    if *is_compressed != 0 {
        let text = "compressed messages are not supported: turn compression off in the client";
        return Err(Status::new(Code::Unimplemented, text));
    }
    let length = u32::from_be_bytes(*length) as usize;
    if length > bytes_max {
        return Err(Status::too_large(bytes_max));
    }
    Ok((rest.len() >= length).then_some(PREFIX_BYTES + length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::UnlockRequest;

    #[test]
    fn messages_are_the_same_however_the_stream_is_cut() {
        let keys = ["", "a", "a longer key"];
        let framed = keys.map(|key| framed(&UnlockRequest { key: key.into() }));
        let stream = framed.concat();
        for size in 1..=stream.len() {
            let (mut deframer, mut found) = (Deframer::default(), Vec::new());
            for piece in stream.chunks(size) {
                deframer.push(Bytes::copy_from_slice(piece));
                found.extend(std::iter::from_fn(|| deframer.next(100).unwrap()));
            }
            assert_eq!(found, framed.clone().map(|one| one.slice(PREFIX_BYTES..)), "{size}");
            assert_eq!(deframer.held_bytes(), 0);
        }
    }

    #[test]
    fn an_oversized_or_compressed_message_is_rejected_by_its_frame_header() {
        let code = |prefix: &'static [u8]| {
            let mut deframer = Deframer::default();
            deframer.push(prefix.into());
            deframer.next(100).map_err(|status| status.code)
        };
        assert_eq!(code(b"\0\0\0\0\x64"), Ok(None));
        assert_eq!(code(b"\0\0\0\0\x65"), Err(Code::InvalidArgument));
        assert_eq!(code(b"\x01\0\0\0\0"), Err(Code::Unimplemented));
    }
}
