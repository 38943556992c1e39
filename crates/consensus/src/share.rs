//! Divides a node's resource limits among the replicas that it hosts (`docs/design/memory.md`).

/// The minimum size of a replica's share of a node-wide limit. With less, one ordinary entry would
/// fill a queue.
const BYTES_MIN: usize = 1024 * 1024;

/// An equal fraction of the node's resource limits. In a sharded cluster, each replica (member) on
/// the node has one share, which is recalculated when replicas are added or removed.
///
/// Shares apply to limits that delay or retry work, and that always admit one item of any size.
/// Limits that reject client requests are counted across all members instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceShare {
    members: u16,
}

impl Default for ResourceShare {
    fn default() -> Self {
        Self::WHOLE
    }
}

impl ResourceShare {
    /// The share of the only member on a node without shards.
    pub const WHOLE: Self = Self { members: 1 };

    /// Returns the share of each member on a node that hosts the root group and `shards` shards.
    pub fn with_shards(shards: u16) -> Self {
        Self { members: shards.saturating_add(1) }
    }

    /// Returns the number of Raft members among which the node's limits are divided.
    pub fn members(self) -> u16 {
        self.members
    }

    /// Returns one member's share of the node-wide limit `bytes`.
    #[inline]
    pub fn of(self, bytes: usize) -> usize {
        if self == Self::WHOLE {
            return bytes;
        }
        (bytes / usize::from(self.members)).max(bytes.min(BYTES_MIN))
    }

    /// Returns one member's share of the node-wide limit `bytes`, like [`ResourceShare::of`]
    /// for a `u64`.
    #[inline]
    pub fn of_u64(self, bytes: u64) -> u64 {
        usize::try_from(bytes).map_or(bytes, |bytes| self.of(bytes) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_divided_evenly_among_replicas_with_a_minimum_of_one_mebibyte() {
        assert_eq!(ResourceShare::WHOLE.of(7), 7);
        assert_eq!(ResourceShare::with_shards(3).of(32 << 20), 8 << 20);
        assert_eq!(ResourceShare::with_shards(64).of(32 << 20), 1 << 20);
        assert_eq!(ResourceShare::with_shards(64).of_u64(4096), 4096, "no part exceeds the whole");
    }
}
