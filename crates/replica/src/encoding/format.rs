//! Defines the cluster format, the version number that governs the encoding of log entries, peer
//! messages and replicated state.
//!
//! It is replicated state, so all members switch at the same entry. A binary supports a range of
//! formats, and the cluster writes the highest that *all* members support. In a rolling upgrade the
//! leader raises it after the last member is upgraded. From then on an older binary refuses to
//! start, and the members refuse its connections.

use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_consensus::peers::Formats;

/// The range of cluster formats that this version supports.
///
/// Formats 1 to 6 are released and must not change. Any change to replicated state needs format 7.
pub const FORMATS: Formats = Formats { lowest: 1, highest: 7 };

/// The key of the system record that stores the format. Without the record, the format is 1.
pub(crate) const RECORD: &[u8] = quorate_keyspace::CLUSTER_FORMAT;

/// From this cluster format on, a client stays blocked if its retry finds a key of another type. In
/// older formats the retry fails, so a leader must see the element before it proposes a retry.
pub(crate) const CARRIED_FORMAT: u64 = 3;

/// Encodes the format record.
pub fn encode(format: u64) -> bytes::Bytes {
    let mut out = Vec::new();
    put_varint(&mut out, format);
    out.into()
}

/// Reads what [`encode`] wrote.
pub fn decode(bytes: bytes::Bytes) -> Result<u64, DecodeError> {
    let mut reader = WireReader::new(bytes);
    let format = reader.varint()?;
    reader.end()?;
    Ok(format)
}

/// Explains why a binary that supports `formats` can't join a cluster of `format`, if it can't.
pub fn mismatch(format: u64, formats: Formats) -> Option<String> {
    let Formats { lowest, highest } = formats;
    if format > highest {
        Some(format!(
            "the cluster writes format {format}, but this node's version only supports formats \
             up to {highest}: run a newer version"
        ))
    } else if format < lowest {
        Some(format!(
            "the cluster writes format {format}, but this node's version requires at least \
             format {lowest}: first run a version that supports both formats on all members"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_format_outside_the_supported_range_is_reported_as_a_mismatch() {
        let formats = Formats { lowest: 2, highest: 3 };
        assert!(mismatch(1, formats).unwrap().contains("at least format 2"));
        assert_eq!((mismatch(2, formats), mismatch(3, formats)), (None, None));
        assert!(mismatch(4, formats).unwrap().contains("formats up to 3"));
    }

    #[test]
    fn a_format_comes_back_as_it_was_written() {
        assert_eq!(decode(encode(300)), Ok(300));
        assert!(decode(bytes::Bytes::new()).is_err());
    }
}
