//! Encodes errors that one member sends to another: a tag for the kind, then the reason.

use quorate_api::Error;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes};

/// Appends `error` without its hint (the leader's address), because the receiver knows the members'
/// addresses itself.
pub fn encode(error: &Error, out: &mut Vec<u8>) {
    out.push(match error {
        Error::NotApplied { .. } => 10,
        Error::Unknown { .. } => 11,
        Error::Overloaded { .. } => 12,
        Error::Stopped { .. } => 13,
    });
    put_bytes(out, error.reason().as_bytes());
}

/// Reads what [`encode`] wrote after `tag`.
pub fn decode(tag: u8, reader: &mut WireReader) -> Result<Error, DecodeError> {
    Ok(match tag {
        10 => Error::not_applied(reader.text()?),
        11 => Error::unknown(reader.text()?),
        12 => Error::Overloaded { reason: reader.text()?.into() },
        13 => Error::Stopped { reason: reader.text()?.into() },
        other => return Err(DecodeError::Tag(other.into())),
    })
}
