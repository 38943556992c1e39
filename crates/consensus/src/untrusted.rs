//! Provides the fuzzing entry point, which feeds arbitrary network or disk bytes to every decoder
//! in this crate.
//!
//! Each decoder must either reject or decode the input. It must not panic, loop forever, or
//! allocate more than the size of the input.

use bytes::{Bytes, BytesMut};

use crate::codec::WireReader;
use crate::configuration::{ConfigurationChange, MembershipConfig};
use crate::message;
use crate::peers;
use crate::snapshot::{TransferPiece, decode_done, encode_done};

/// Checks that a value decoded from `bytes` survives an encode and decode round trip. Returns 1 if
/// `decode` accepts `bytes`, and 0 otherwise.
///
/// # Panics
/// The round trip changed the value.
fn come_back<T: std::fmt::Debug, E>(
    bytes: &Bytes,
    decode: impl Fn(Bytes) -> Result<T, E>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> usize {
    let Ok(first) = decode(bytes.clone()) else { return 0 };
    let second = decode(encode(&first).into()).ok().map(|again| format!("{again:?}"));
    assert_eq!(second, Some(format!("{first:?}")), "it comes back as something else");
    1
}

/// Gives `bytes` to every decoder for data of peers and snapshots; returns how many accept them.
///
/// # Panics
/// A decoded value has changed after it was encoded and decoded again.
pub fn decode_everything(bytes: &[u8]) -> usize {
    let shared = Bytes::copy_from_slice(bytes);
    let mut taken = come_back(&shared, message::decode, |message| {
        let mut out = Vec::new();
        message::encode(message, &mut out);
        out
    });
    taken += come_back(&shared, ConfigurationChange::decode, |change| change.encode().to_vec());
    taken += come_back(&shared, MembershipConfig::decode, MembershipConfig::encode);
    taken += come_back(&shared, TransferPiece::decode, |piece| {
        let mut out = Vec::new();
        piece.encode(&mut out);
        out
    });
    taken += come_back(&shared, decode_done, |(group, transfer, arrived)| {
        let mut out = Vec::new();
        encode_done(&mut out, *group, *transfer, *arrived);
        out
    });
    taken += peers::decode_handshake(&shared);
    taken += peers::decode_frames(&mut BytesMut::from(bytes));
    let mut reader = WireReader::new(shared);
    while reader.left() > 0 && reader.text().is_ok() {
        taken += 1;
    }
    taken
}
