//! Fuzzes gRPC framing and the codecs of etcd's messages.
//!
//! Framing must produce the same messages however the input is split. A message that is decoded
//! from protobuf or JSON must survive a round trip through either format.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use quorate_api::versioned::TxnLimits;
use quorate_etcd::Format;
use quorate_etcd::frame::Deframer;
use quorate_etcd::messages::{
    AuthenticateRequest, LeaseGrantRequest, Message, ProclaimRequest, StatusResponse, TxnRequest,
    WatchRequest, WatchResponse,
};

/// Deframes `stream` in chunks of `step` bytes. Returns the messages, and whether one was rejected.
fn messages(stream: &[u8], step: usize) -> (Vec<Bytes>, bool) {
    let (mut deframer, mut found) = (Deframer::default(), Vec::new());
    for piece in stream.chunks(step.max(1)) {
        deframer.push(Bytes::copy_from_slice(piece));
        loop {
            match deframer.next(1000) {
                Ok(Some(message)) => found.push(message),
                Ok(None) => break,
                Err(_) => return (found, true),
            }
        }
    }
    (found, false)
}

fn survives<M: Message + std::fmt::Debug>(message: &M) {
    let protobuf = Format::Protobuf.encode(message).slice(5..);
    assert_eq!(Format::Protobuf.decode::<M>(protobuf).as_ref(), Ok(message));
    assert_eq!(Format::Json.decode::<M>(Format::Json.encode(message)).as_ref(), Ok(message));
}

fn read<M: Message + std::fmt::Debug>(format: Format, bytes: &Bytes) {
    format.decode::<M>(bytes.clone()).iter().for_each(survives);
}

fuzz_target!(|input: &[u8]| {
    let Some((step, bytes)) = input.split_first() else { return };
    assert_eq!(messages(bytes, usize::from(*step)), messages(bytes, bytes.len()));
    let bytes = Bytes::copy_from_slice(bytes);
    let limits = TxnLimits::DEFAULT;
    Format::Protobuf.decode_txn(bytes.clone(), limits).iter().for_each(survives::<TxnRequest>);
    Format::Json.decode_txn(bytes.clone(), limits).iter().for_each(survives::<TxnRequest>);
    for format in [Format::Protobuf, Format::Json] {
        read::<WatchRequest>(format, &bytes);
        read::<WatchResponse>(format, &bytes);
        read::<LeaseGrantRequest>(format, &bytes);
        read::<AuthenticateRequest>(format, &bytes);
        read::<ProclaimRequest>(format, &bytes);
        read::<StatusResponse>(format, &bytes);
    }
});
