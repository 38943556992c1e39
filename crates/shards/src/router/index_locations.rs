//! Remembers which shard has each search index, so that a search does not depend on other shards.
//!
//! A location is only a hint: if the shard reports an unknown index, the router asks all shards.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::scope::FullScope;
use quorate_api::shards::ShardId;
use quorate_env::Mono;

use super::layout::Layout;

/// A full table forgets its oldest location. Only existing indexes enter the table.
const LOCATIONS_MAX: usize = 1024;
/// An index with a longer name is not remembered, so its searches go to all shards.
const NAME_BYTES_MAX: usize = 1024;
/// How often one search asks all shards again while a location is [unconfirmed](Uniqueness).
pub(super) const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(10);

/// The database and the name with which a command refers to an index.
pub(super) type IndexName = (u8, Vec<u8>);

/// Whether other shards are known to have no index of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uniqueness {
    /// Every other shard has reported the index as missing.
    Confirmed,
    /// Some shard did not respond, and could have a second index of this name. The first search
    /// after this time asks all shards again.
    Unconfirmed(Mono),
}

pub(super) struct Location {
    pub(super) shard: ShardId,
    /// The shard's data at the time of the response. A split of the shard changes this scope, and
    /// may move the index.
    pub(super) scope: FullScope,
    pub(super) certainty: Uniqueness,
}

/// One table for all routers of a node, because a connection can change routers while another shard
/// is unavailable.
#[derive(Clone, Default)]
pub(super) struct SharedIndexLocations(Arc<Mutex<IndexLocations>>);

impl SharedIndexLocations {
    pub(super) fn lock(&self) -> MutexGuard<'_, IndexLocations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(super) struct IndexLocations {
    /// Each location, with the value of `insertions` when it was stored.
    by_name: BTreeMap<IndexName, (u64, Location)>,
    insertions: u64,
}

impl IndexLocations {
    /// Returns the only shard that a search needs to ask, or `None` if it must ask all shards.
    pub(super) fn shard_for(
        &mut self,
        name: &IndexName,
        layout: &Layout,
        now: Mono,
    ) -> Option<ShardId> {
        let (_, location) = self.by_name.get_mut(name)?;
        if layout.scope_of(location.shard) != location.scope {
            return None;
        }
        if let Uniqueness::Unconfirmed(due) = &mut location.certainty
            && *due <= now
        {
            // Postpone the next confirmation, so that only this search waits for all shards.
            *due = now + CONFIRMATION_INTERVAL;
            return None;
        }
        Some(location.shard)
    }

    pub(super) fn remember(&mut self, name: IndexName, location: Location) {
        if name.1.len() > NAME_BYTES_MAX {
            return;
        }
        self.insertions += 1;
        self.by_name.insert(name, (self.insertions, location));
        if self.by_name.len() > LOCATIONS_MAX {
            let oldest = self.by_name.values().map(|(insertion, _)| *insertion).min();
            self.by_name.retain(|_, (insertion, _)| Some(*insertion) != oldest);
        }
    }

    pub(super) fn forget(&mut self, name: &IndexName) {
        self.by_name.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::ShardMap;

    use super::*;

    #[test]
    fn a_full_table_forgets_its_oldest_location() {
        let layout = Layout::new(ShardMap::even(2).into(), None);
        let shard = ShardId(2);
        let location =
            || Location { shard, scope: layout.scope_of(shard), certainty: Uniqueness::Confirmed };
        let name = |number: usize| (0, number.to_string().into_bytes());
        let mut table = IndexLocations::default();
        for number in (0..=LOCATIONS_MAX).rev() {
            table.remember(name(number), location());
        }
        table.remember((0, vec![b'x'; NAME_BYTES_MAX + 1]), location());

        assert_eq!(table.by_name.len(), LOCATIONS_MAX);
        let mut shard_for = |number| table.shard_for(&name(number), &layout, Mono::default());
        assert_eq!(shard_for(LOCATIONS_MAX), None);
        assert_eq!(shard_for(LOCATIONS_MAX - 1), Some(shard));
    }
}
