//! Defines the system record that stores the progress of housekeeping in removing old tombstones.

use crate::layout::codec::Decoder;

/// The state of housekeeping between entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HousekeepingState {
    /// Tombstones up to this revision may be gone. So a transaction aborts if it watched an absent
    /// key at an earlier revision.
    pub(crate) floor: u64,
    /// The next value of `floor`, and the timestamp at which that value was recorded.
    pub(crate) checkpoint: u64,
    pub(crate) checkpoint_ms: u64,
    /// The database and the bucket at which the removal of tombstones continues, or `None` once all
    /// tombstones below `floor` are gone.
    pub(crate) sweep: Option<(u8, u16)>,
}

impl HousekeepingState {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes =
            [self.floor, self.checkpoint, self.checkpoint_ms].map(u64::to_be_bytes).concat();
        if let Some((db, bucket)) = self.sweep {
            bytes.push(db);
            bytes.extend_from_slice(&bucket.to_be_bytes());
        }
        bytes
    }

    /// The reverse of [`HousekeepingState::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let (floor, checkpoint, checkpoint_ms) = (decoder.u64()?, decoder.u64()?, decoder.u64()?);
        let sweep = if decoder.is_empty() { None } else { Some((decoder.u8()?, decoder.u16()?)) };
        decoder.is_empty().then_some(Self { floor, checkpoint, checkpoint_ms, sweep })
    }
}
