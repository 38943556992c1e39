//! Divides a machine's memory limit between its members, if the cluster has shards.
//!
//! Members tell each other the limits of their machines, and each divides the smallest one itself.
//! If they told their shares, a machine that is still empty, or has died, would hold a large shard
//! down to its own small share.

use crate::replica::Replica;

/// With eviction, the root may grow by the free memory divided by this. It evicts nothing, so the
/// shards make room as it grows.
const ROOT_GROWTH_PART: u64 = 32;
/// Shares change in steps of an equal part divided by this. A limit that moved with each write
/// would never count as reached for long enough to raise an alarm.
const STEPS: u64 = 64;

/// The other members on this machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Neighbours {
    /// The number of shards.
    pub shards: u16,
    /// What the data of the other shards take.
    pub shards_bytes: u64,
    /// What the root's data take; `None` for the root itself.
    pub root_bytes: Option<u64>,
}

impl Neighbours {
    /// What their data take together.
    pub(crate) fn bytes(self) -> u64 {
        self.shards_bytes + self.root_bytes.unwrap_or_default()
    }

    /// A part of `limit` that does not depend on the data.
    pub(crate) fn equal_part(self, limit: u64) -> u64 {
        if limit == u64::MAX { limit } else { limit / u64::from(self.shards.max(1)) }
    }

    /// The part of `limit` for a member that holds `own_bytes`.
    fn share(self, limit: u64, own_bytes: u64, evicts: bool) -> u64 {
        if limit == u64::MAX {
            return limit;
        }
        let of_root = |held: u64| held + limit.saturating_sub(held) / ROOT_GROWTH_PART;
        let members = u64::from(self.shards) + 1;
        let share = match self.root_bytes {
            None if evicts => of_root(own_bytes),
            Some(held) if evicts => self.equal_part(limit.saturating_sub(of_root(held))),
            _ => own_bytes + limit.saturating_sub(own_bytes + self.bytes()) / members,
        };
        let step = (limit / members / STEPS).max(1);
        (share - share % step).max(1)
    }
}

/// What a member knows about the memory of its machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryShare {
    pub(crate) neighbours: Neighbours,
    /// This machine's limit.
    pub(crate) machine_bytes: u64,
    /// The smallest limit of all machines.
    pub(crate) smallest_bytes: u64,
}

impl Replica {
    /// From now on, this replica's memory limit is that of a machine with these other members.
    pub fn share_memory(&mut self, neighbours: Neighbours) {
        let machine_bytes = self.machine_memory_bytes();
        let smallest_bytes = self.memory_share.map_or(self.memory_limit, |it| it.smallest_bytes);
        self.local.memory_share = Some(MemoryShare { neighbours, machine_bytes, smallest_bytes });
        self.take_smallest_limit(smallest_bytes);
    }

    /// The limit that a machine needs for this member to hold `own_bytes`.
    pub fn machine_bytes_for(&self, own_bytes: u64) -> u64 {
        let Some(MemoryShare { neighbours, .. }) = self.memory_share else { return own_bytes };
        match neighbours.root_bytes {
            Some(of_root) if self.keyspace().eviction_policy().evicts() => {
                of_root + own_bytes * u64::from(neighbours.shards)
            }
            _ => own_bytes + neighbours.bytes(),
        }
    }

    /// Takes the smallest memory limit of all members, or this replica's share of it.
    pub(crate) fn take_smallest_limit(&mut self, smallest_bytes: u64) {
        let Some(share) = self.memory_share else {
            self.local.memory_limit = smallest_bytes;
            return;
        };
        let MemoryShare { neighbours, machine_bytes, .. } = share;
        let keyspace = self.keyspace();
        let (used, evicts) = (keyspace.used_bytes(), keyspace.eviction_policy().evicts());
        self.local.memory_share = Some(MemoryShare { smallest_bytes, ..share });
        self.local.memory_limit = neighbours.share(smallest_bytes, used, evicts);
        // Buffers and scripts are sized by this. On the disk engine, data takes no part of it.
        let own = if self.keyspace().may_be_cold() {
            0
        } else {
            neighbours.share(machine_bytes, used, evicts)
        };
        self.local.settings.max_memory_bytes = own.max(neighbours.equal_part(machine_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LIMIT: u64 = 1000 * MIB;

    /// The shares of the root and the shards, which hold `held`, in this order.
    fn shares(held: [u64; 5], evicts: bool) -> [u64; 5] {
        let held = held.map(|mib| mib * MIB);
        std::array::from_fn(|member| {
            let own = if member == 0 { 0 } else { held[member] };
            let shards_bytes = held[1..].iter().sum::<u64>() - own;
            let root_bytes = (member != 0).then_some(held[0]);
            Neighbours { shards: 4, shards_bytes, root_bytes }.share(LIMIT, held[member], evicts)
        })
    }

    #[test]
    fn a_member_gets_what_it_holds_and_an_equal_part_of_the_rest() {
        assert_eq!(shares([0; 5], false), [200 * MIB; 5]);
        assert_eq!(shares([0, 875, 0, 0, 0], false), [25, 900, 25, 25, 25].map(|it| it * MIB));
        let full = shares([100, 300, 300, 300, 0], false);
        assert_eq!(full, [100 * MIB, 300 * MIB, 300 * MIB, 300 * MIB, 1]);
    }

    #[test]
    fn with_eviction_the_shards_get_equal_parts_of_what_the_root_leaves() {
        let [root, shards @ ..] = shares([200, 700, 0, 0, 0], true);
        assert_eq!(root, 225 * MIB);
        assert_eq!(shards, [775 * MIB / 4; 4]);
    }

    #[test]
    fn no_limit_stays_none() {
        let neighbours = Neighbours { shards: 4, shards_bytes: MIB, root_bytes: Some(MIB) };
        assert_eq!(neighbours.share(u64::MAX, MIB, false), u64::MAX);
        assert_eq!(neighbours.equal_part(u64::MAX), u64::MAX);
    }
}
