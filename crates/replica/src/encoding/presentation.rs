//! Defines the replicated record of how a cluster presents its topology to Redis clients.
//!
//! The record is written once, when the cluster is created or reaches [`PRESENTATION_FORMAT`], so
//! that the defaults of a later version or deployment do not affect existing clients.

use bytes::Bytes;
use quorate_consensus::codec::{DecodeError, WireReader};

/// The first cluster format that stores the [`TopologySettings`].
pub const PRESENTATION_FORMAT: u64 = 6;

/// The key of the system record.
pub(crate) const RECORD: &[u8] = b"presentation";

/// The values of the settings `always-primary` and `cluster-direct-routing`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopologySettings {
    /// True if followers report themselves as primaries.
    pub is_always_primary: bool,
    /// True if Redis Cluster clients see the leaders of the shards as masters. Nodes ignore the
    /// stored value.
    pub has_direct_routing: bool,
    /// True if the leader that stored this record ran version 0.6.0 with `always-primary` enabled
    /// explicitly. On a node with `initial-always-primary`, this counts like `is_always_primary`.
    pub had_explicit_always_primary: bool,
}

impl TopologySettings {
    pub(crate) fn encode(self) -> Bytes {
        let flags =
            [self.is_always_primary, self.has_direct_routing, self.had_explicit_always_primary];
        flags.into_iter().map(u8::from).collect()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let is_always_primary = reader.bool()?;
        let has_direct_routing = reader.bool()?;
        let had_explicit_always_primary = reader.bool()?;
        reader.end()?;
        Ok(Self { is_always_primary, has_direct_routing, had_explicit_always_primary })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::members::ConfChangeMetadata;

    #[test]
    fn the_encoding_is_fixed() {
        let presentation =
            TopologySettings { is_always_primary: true, ..TopologySettings::default() };
        let note = ConfChangeMetadata::Presentation(presentation);
        assert_eq!(note.encode(), [14, 3, 1, 0, 0].as_slice());
        assert_eq!(ConfChangeMetadata::decode(note.encode()), Ok(note));
    }
}
