//! Abstracts the transport of a call's messages: protobuf over gRPC, or JSON through the gateway.

#[cfg(test)]
mod tests;

use std::task::{Context, Poll};

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_api::limits::TXN_DEPTH_MAX;
use quorate_api::versioned::{Refusal, TxnLimits};

use crate::frame::framed;
use crate::messages::{Message, TxnRequest};
use crate::peer::QueuedResponse;
use crate::status::Status;

/// The maximum number of JSON fields and list elements per allowed transaction operation. Each
/// value needs far more memory than its few bytes of text.
const JSON_VALUES_PER_OP: usize = 16;

/// The transport of one call's requests and responses. Several futures of one task share it.
pub(crate) trait CallTransport {
    /// The next request, which may have `bytes_max` bytes; `None` after the last one.
    fn poll_receive(&self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<RecvResult>;
    /// Returns whether the next request waits for the node's memory, and not for the client.
    fn awaits_memory(&self) -> bool;
    /// Resolves when the client has read enough for another response.
    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Status>>;
    /// Queues a response. A stream must call [`CallTransport::poll_ready`] before each.
    fn send(&self, response: QueuedResponse) -> Result<(), Status>;
}

pub(crate) type RecvResult = Result<Option<Bytes>, Status>;

/// The encoding of a call's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Protobuf. Responses get gRPC's prefix.
    Protobuf,
    /// JSON.
    Json,
    /// JSON, with each response as a line of a stream.
    JsonLines,
}

impl Format {
    /// Writes a response.
    pub fn encode(self, message: &impl Message) -> Bytes {
        let (before, after): (&[u8], &[u8]) = match self {
            Self::Protobuf => return framed(message),
            Self::Json => (b"", b""),
            Self::JsonLines => (b"{\"result\":", b"}\n"),
        };
        let mut out = before.to_vec();
        message.to_json(&mut out);
        out.extend_from_slice(after);
        out.into()
    }

    /// Returns an upper bound on the output size of [`Format::encode`], without encoding.
    pub(crate) fn bytes_at_most(self, message: &impl Message) -> usize {
        /// The size of the gRPC prefix, or of the JSON wrapper around a streamed message.
        const AROUND_BYTES: usize = 12;
        let is_json = self != Self::Protobuf;
        AROUND_BYTES + if is_json { message.json_bytes_at_most() } else { message.encoded_len() }
    }

    /// Reads a request. Transactions need [`Format::decode_txn`].
    ///
    /// # Errors
    /// The bytes are not a valid message of this type.
    pub fn decode<M: Message>(self, bytes: Bytes) -> Result<M, Status> {
        self.decode_within(bytes, TxnLimits::DEFAULT)
    }

    fn decode_within<M: Message>(self, bytes: Bytes, limits: TxnLimits) -> Result<M, Status> {
        if self == Self::Protobuf {
            return M::decode(bytes).map_err(undecodable);
        }
        if matches!(bytes.trim_ascii(), b"" | b"null") {
            return Ok(M::default());
        }
        // Estimate the number of values from these characters, which never occur in base64.
        let values = bytes.iter().filter(|byte| matches!(byte, b',' | b'{' | b'[')).count();
        if values > JSON_VALUES_PER_OP * limits.total() {
            return Err(Refusal::TooManyOps.into());
        }
        M::from_json(&serde_json::from_slice(&bytes).map_err(undecodable)?).map_err(undecodable)
    }

    /// Decodes a transaction. Its operations are counted first, because an empty operation needs
    /// two bytes on the wire but hundreds in memory.
    ///
    /// # Errors
    /// It is not a transaction, or has too many operations or levels.
    pub fn decode_txn(self, bytes: Bytes, limits: TxnLimits) -> Result<TxnRequest, Status> {
        if self == Self::Protobuf {
            count_txn(&bytes, 1, &mut limits.total())?;
        }
        self.decode_within(bytes, limits)
    }
}

fn undecodable(why: impl std::fmt::Display) -> Status {
    Status::invalid(format!("the request can't be decoded: {why}"))
}

/// Subtracts the conditions and operations of an encoded [`TxnRequest`] from `left`.
fn count_txn(txn: &[u8], depth: usize, left: &mut usize) -> Result<(), Status> {
    const OPERATIONS: [u32; 2] = [2, 3];
    const NESTED: u32 = 4;
    if depth > TXN_DEPTH_MAX {
        return Err(Refusal::TooManyOps.into());
    }
    each_field(txn, &mut |tag, operation| {
        *left = left.checked_sub(1).ok_or(Refusal::TooManyOps)?;
        if !OPERATIONS.contains(&tag) {
            return Ok(());
        }
        each_field(operation, &mut |tag, nested| {
            if tag == NESTED { count_txn(nested, depth + 1, left) } else { Ok(()) }
        })
    })
}

type FieldVisitor<'a> = dyn FnMut(u32, &[u8]) -> Result<(), Status> + 'a;

/// Visits the length-delimited fields of `message`.
fn each_field(mut message: &[u8], visit: &mut FieldVisitor<'_>) -> Result<(), Status> {
    while !message.is_empty() {
        let (tag, wire) = decode_key(&mut message).map_err(undecodable)?;
        if wire != WireType::LengthDelimited {
            skip_field(wire, tag, &mut message, DecodeContext::default()).map_err(undecodable)?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut message).map_err(undecodable)?);
        let parts = length.ok().and_then(|length| message.split_at_checked(length));
        let (field, rest) = parts.ok_or_else(|| undecodable("a field is truncated"))?;
        visit(tag, field)?;
        message = rest;
    }
    Ok(())
}
