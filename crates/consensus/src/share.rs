//! Divides a node's resource limits among the replicas that it hosts (`docs/design/memory.md`).

/// With less than this, one ordinary entry would fill a queue.
const BYTES_MIN: usize = 1024 * 1024;

/// One of the equal parts of a process's limits. With shards, each member has one, and gets
/// another when members come or go.
///
/// It is for limits at which work waits or is repeated, and which let one item of any size pass.
/// Where a client would be refused, the members count together instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    members: u16,
}

impl Default for Share {
    fn default() -> Self {
        Self::WHOLE
    }
}

impl Share {
    /// That of a node without shards.
    pub const WHOLE: Self = Self { members: 1 };

    /// That of the root, and of each of its `shards` shards.
    pub fn with_shards(shards: u16) -> Self {
        Self { members: shards.saturating_add(1) }
    }

    /// How many members the process has.
    pub fn members(self) -> u16 {
        self.members
    }

    /// A member's part of a limit.
    #[inline]
    pub fn of(self, bytes: usize) -> usize {
        if self == Self::WHOLE {
            return bytes;
        }
        (bytes / usize::from(self.members)).max(bytes.min(BYTES_MIN))
    }

    /// As [`Share::of`].
    #[inline]
    pub fn of_u64(self, bytes: u64) -> u64 {
        usize::try_from(bytes).map_or(bytes, |bytes| self.of(bytes) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_add_up_to_the_limit_unless_that_leaves_less_than_a_mebibyte() {
        assert_eq!(Share::WHOLE.of(7), 7);
        assert_eq!(Share::with_shards(3).of(32 << 20), 8 << 20);
        assert_eq!(Share::with_shards(64).of(32 << 20), 1 << 20);
        assert_eq!(Share::with_shards(64).of_u64(4096), 4096, "no part exceeds the whole");
    }
}
