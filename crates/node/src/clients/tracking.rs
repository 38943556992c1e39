//! Implements `CLIENT TRACKING`: turns applied changes into cache invalidations for this node's
//! connections.
//!
//! Every member applies all log entries, so each member serves its own connections and no tracking
//! state is replicated. If the node may have missed a change, or if per-key invalidation would take
//! too long, it invalidates the entire cache of every tracking client (`docs/design/clients.md`).

mod freshness;
mod prefixes;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::tracking::{Invalidation, Invalidations, TRACKED_BYTES_MAX, TrackingStats};
use quorate_consensus::ResourceShare;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;
use quorate_keyspace::{Change, KeyChange};
use quorate_replica::Replica;
use quorate_replica::effects::KeyChanges;

use self::freshness::StalenessProbe;
use self::prefixes::Prefixes;
pub(crate) use self::prefixes::prefix_bytes;
use self::table::Table;

/// Identifies a connection that has enabled tracking. IDs are never reused.
pub(crate) type ClientId = u64;

/// The maximum number of key lookups and invalidation deliveries in one event loop iteration.
/// Beyond this limit, all client caches are invalidated entirely.
const STEPS_MAX: usize = 256 * 1024;
/// The maximum number of keys tracked for one read. A larger read invalidates the client's whole
/// cache.
const READ_KEYS_MAX: usize = 8 * 1024;
/// The maximum number of keys that one tick evicts from the tracking table after its limit was
/// lowered.
const EVICTED_MAX: usize = 4 * 1024;

struct Client {
    queue: Rc<Invalidations>,
    /// The key prefixes that the client tracks. Empty unless the client is in broadcast mode
    /// (`BCAST`).
    prefixes: Vec<Bytes>,
}

/// Invalidating individual keys would exceed [`STEPS_MAX`], the budget of one event loop iteration.
struct LimitExceeded;

/// Counts the key lookups and invalidation deliveries of the current event loop iteration.
#[derive(Clone, Copy, Default)]
struct WorkCounter(usize);

impl WorkCounter {
    fn spend(&mut self, steps: usize) -> Result<(), LimitExceeded> {
        self.0 += steps;
        if self.0 > STEPS_MAX { Err(LimitExceeded) } else { Ok(()) }
    }
}

/// The invalidation work done in the current event loop iteration.
#[derive(Clone, Copy, Default)]
struct InvalidationWork {
    steps: WorkCounter,
    /// All client caches were invalidated in this event loop iteration. Connections run only
    /// between iterations, so later changes in the same iteration have nothing to invalidate.
    has_invalidated_all: bool,
}

#[derive(Default)]
pub(crate) struct Tracking {
    clients: BTreeMap<ClientId, Client>,
    last_id: ClientId,
    table: Table,
    prefixes: Prefixes,
    /// Verifies periodically that this node is up to date. `None` while no client uses tracking.
    freshness: Option<StalenessProbe>,
    /// This node cannot confirm that it has applied the latest writes.
    is_behind: bool,
    /// When the clients' queues were last checked for invalidations that slow reads delay.
    delays_checked_at: Mono,
    /// Discarded tracking tables. The next tick hands them off to be freed, because freeing a table
    /// would block the event loop for too long.
    garbage: Vec<Table>,
    iteration: InvalidationWork,
}

impl Tracking {
    pub(crate) fn figures(&self) -> TrackingStats {
        let keys = self.table.keys();
        let items = self.table.items();
        TrackingStats { keys, items, prefixes: self.prefixes.len() }
    }

    /// Sets the maximum number of tracked keys. With 0, only the memory limit applies.
    pub(crate) fn limit_keys(&mut self, keys_max: usize) {
        self.table.keys_max = keys_max;
    }

    /// Limits this member's tracking memory to `share` of the node's limits.
    pub(crate) fn keep_to(&mut self, share: ResourceShare) {
        self.table.bytes_max = share.of(TRACKED_BYTES_MAX);
    }

    pub(crate) fn register(&mut self, queue: Rc<Invalidations>) -> ClientId {
        self.last_id += 1;
        self.clients.insert(self.last_id, Client { queue, prefixes: Vec::new() });
        self.last_id
    }

    /// Removes a client. The keys that it has read stay in the tracking table until they change or
    /// are evicted.
    pub(crate) fn unregister(&mut self, id: ClientId) {
        if let Some(client) = self.clients.remove(&id) {
            self.prefixes.remove(id, &client.prefixes);
        }
        if self.clients.is_empty() {
            self.clear_table();
            self.freshness = None;
            self.is_behind = false;
        }
    }

    pub(crate) fn add_prefixes(&mut self, id: ClientId, prefixes: &[Bytes]) {
        self.prefixes.add(id, prefixes);
        if let Some(client) = self.clients.get_mut(&id) {
            client.prefixes.extend_from_slice(prefixes);
        }
    }

    /// Records that client `id` is about to read `keys`, so that it is notified when they change.
    pub(crate) fn read(&mut self, id: ClientId, keys: &[&[u8]]) {
        let Some(client) = self.clients.get(&id) else { return };
        let is_broadcast = !client.prefixes.is_empty();
        if is_broadcast && !self.is_behind {
            return;
        }
        if keys.len() > READ_KEYS_MAX {
            return client.queue.push(Invalidation::All);
        }
        if self.is_behind {
            return client.queue.push(keys.iter().copied().map(Bytes::copy_from_slice).collect());
        }
        // A read evicts only as much from the table as it adds. If the limit was lowered, `on_tick`
        // evicts the remaining excess.
        let before = self.table.size();
        for key in keys {
            self.table.add(key, id, |reader| self.clients.contains_key(&reader));
        }
        while self.table.is_over_limit(before) {
            self.evict();
        }
    }

    fn evict(&mut self) {
        if let Some((key, readers)) = self.table.evict() {
            self.send(&readers, &[key].into_iter().collect());
        }
    }

    fn send(&self, to: &[ClientId], invalidation: &Invalidation) {
        for client in to.iter().filter_map(|id| self.clients.get(id)) {
            client.queue.push(invalidation.clone());
        }
    }

    /// Sends the invalidations for the changes made by an applied log entry or a snapshot.
    pub(crate) fn changed(&mut self, changed: &KeyChanges) {
        if self.clients.is_empty() || self.iteration.has_invalidated_all {
            return;
        }
        let is_ignored = |change: &Change| {
            planted::is(PlantedBug::SnapshotKeepsCaches) && *change == Change::Snapshot
        };
        let affects_all_keys =
            changed.changes.iter().any(|change| change.concerns_any_key() && !is_ignored(change));
        if affects_all_keys || self.invalidate_keys(changed).is_err() {
            self.invalidate_all();
        }
    }

    fn invalidate_keys(&mut self, changed: &KeyChanges) -> Result<(), LimitExceeded> {
        let mut steps = self.iteration.steps;
        let mut matches = prefixes::KeysByPrefix::default();
        for change in &changed.changes {
            let Change::Key { revision, key: (_, key), kind } = change else { continue };
            let author = match kind {
                KeyChange::Event(_) => continue,
                // An expiry has no author. The command only noticed that the key had expired, so
                // its client must be notified too, even with `NOLOOP`.
                KeyChange::Expired => None,
                KeyChange::Written | KeyChange::Removed | KeyChange::Groups => {
                    changed.author_of(*revision)
                }
            };
            steps.spend(1)?;
            if let Some((key, readers)) = self.table.take(key, author) {
                steps.spend(readers.len())?;
                self.send(&readers, &[key].into_iter().collect());
            }
            self.prefixes.find(key, author, &mut matches, &mut steps)?;
        }
        self.prefixes.deliver(matches, &mut steps, |to, keys| self.send(to, keys))?;
        self.iteration.steps = steps;
        Ok(())
    }

    /// Resets the work budget and the invalidation state at the end of an event loop iteration,
    /// because connections run next and may cache keys again.
    pub(crate) fn end_turn(&mut self) {
        self.iteration = InvalidationWork::default();
    }

    pub(crate) fn invalidate_all(&mut self) {
        self.clients.values().for_each(|client| client.queue.push(Invalidation::All));
        self.iteration.has_invalidated_all = true;
        self.clear_table();
    }

    fn clear_table(&mut self) {
        if self.table.keys() > 0 {
            let empty = Table::new(self.table.keys_max, self.table.bytes_max);
            self.garbage.push(std::mem::replace(&mut self.table, empty));
        }
    }

    /// Frees discarded tables, invalidates all client caches if this node may have missed writes,
    /// limits the delay of invalidations, and evicts tracked keys above the limit.
    pub(crate) fn on_tick(&mut self, replica: &mut Replica) {
        if !self.garbage.is_empty() {
            replica.free(Box::new(std::mem::take(&mut self.garbage)));
        }
        if self.clients.is_empty() {
            return replica.record_all_changes(false);
        }
        let freshness = self.freshness.get_or_insert_with(|| StalenessProbe::new(replica));
        let is_behind = !freshness.check(replica) && !planted::is(PlantedBug::CutOffKeepsCaches);
        if is_behind && !self.is_behind {
            tracing::info!("this node may have missed writes: its clients drop their caches");
            self.invalidate_all();
        }
        self.is_behind = is_behind;
        let now = replica.boottime();
        if now.since(self.delays_checked_at) >= replica.election_timeout() {
            self.delays_checked_at = now;
            self.clients.values().for_each(|client| client.queue.limit_delay());
        }
        for _ in 0..EVICTED_MAX {
            if !self.table.is_over_limit(table::Size::default()) {
                break;
            }
            self.evict();
        }
    }
}
