//! Tracks changes of the slot map, and whether a connection has read the current map.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_api::Topology;
use quorate_api::topology::Master;
use quorate_env::Mono;

/// How long after a change a scan may still use the previous list of masters, although its client
/// has refreshed the map in the background.
const SCAN_GRACE: Duration = Duration::from_secs(600);

/// The slot map that a connection has read with CLUSTER SLOTS, SHARDS or NODES.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownMap {
    None,
    /// Becomes `Outdated` when the map changes.
    Current,
    /// Becomes `Current` when the connection reads a map that is older than [`SCAN_GRACE`].
    Outdated,
}

#[derive(Debug, PartialEq, Eq)]
struct Owner {
    id: String,
    is_myself: bool,
    is_available: bool,
    slots: Vec<RangeInclusive<u16>>,
}

/// The masters in the order of CLUSTER SLOTS.
#[derive(Debug, Default)]
pub(crate) struct SlotMap {
    owners: Vec<Owner>,
    changed_at: Mono,
}

impl SlotMap {
    /// Adopts the masters of `topology`, and returns true if they have changed.
    pub(crate) fn update(&mut self, topology: &Topology, now: Mono) -> bool {
        let owner = |master: &Master| Owner {
            id: master.member.id.clone(),
            is_myself: master.member.is_myself,
            is_available: master.member.has_data_to_offer() && !topology.is_cut_off,
            slots: master.slots.clone(),
        };
        let owners = Vec::from_iter(topology.masters.iter().map(owner));
        if owners == self.owners {
            return false;
        }
        *self = Self { owners, changed_at: now };
        true
    }

    /// Returns true if the last change is older than [`SCAN_GRACE`].
    pub(crate) fn is_settled(&self, now: Mono) -> bool {
        now.since(self.changed_at) >= SCAN_GRACE
    }

    /// Returns true if this node is a master that can leave the keys to the first master.
    pub(crate) fn defers_to_first(&self) -> bool {
        let Some(first) = self.owners.first() else { return false };
        // Comparing the IDs prevents two nodes with different maps from deferring to each other.
        first.is_available && self.owners.iter().any(|it| it.is_myself && first.id < it.id)
    }

    /// Returns true if another node is the master of `slot`.
    pub(crate) fn is_foreign(&self, slot: u16) -> bool {
        let others = self.owners.iter().filter(|owner| !owner.is_myself);
        others.flat_map(|owner| &owner.slots).any(|range| range.contains(&slot))
    }
}
